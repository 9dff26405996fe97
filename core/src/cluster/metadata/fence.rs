//! Raises the plan before a node recovers lost data, if any key may have votes (R24, R26).
//!
//! A proposer may still count a vote that this node has lost. No other replica need know of that vote yet, so a
//! comparison with them would not bring it back. Under a new plan they refuse the rest of that round.
//!
//! The scrub does the same before it rewrites an unreadable range.

use super::MetadataService;
use super::catalog_edits::change_request::{ChangeRequest, Plan};
use crate::base::id::NodeId;
use crate::base::ring::PlanVersion;
use crate::cluster::membership::Membership;
use crate::model::catalog::Protocol;
use crate::model::layout::VoteConditions;
use crate::model::version::Kind;

/// Counts this process's losses, and how many of them a new plan has followed.
#[derive(Default)]
pub(super) struct Fences {
    requested: u64,
    chosen: u64,
}

impl MetadataService {
    /// Asks for a new plan, because this node may have lost votes.
    pub(crate) fn request_fence(&mut self) {
        self.fences.requested += 1;
    }

    /// Returns whether no round can still count a vote that this node has lost.
    pub(crate) fn is_fenced(&self) -> bool {
        self.fences.chosen == self.fences.requested || !self.may_have_votes()
    }

    /// Identifies the last plan that this process has had raised. Returns `None` while it needs another.
    pub(crate) fn fence(&self) -> Option<u64> {
        self.is_fenced().then_some(self.fences.chosen)
    }

    /// Returns whether a peer may rebuild from this node. With a plan that is not durable, this node could crash
    /// and then vote in a round that the plan was meant to end.
    pub(crate) fn may_serve_rebuild(&self) -> bool {
        self.is_plan_durable() || !self.may_have_votes()
    }

    fn may_have_votes(&self) -> bool {
        self.by_id.values().any(|entry| self.runs_paxos(entry.settings.policy.kind()))
    }

    /// Returns whether keys of this kind are atomic, or have their checked writes ordered by Paxos.
    pub(crate) fn runs_paxos(&self, kind: Kind) -> bool {
        match kind {
            Kind::Atomic => true,
            Kind::Causal | Kind::Lww => self.catalog().protocol() >= Protocol::V11,
            Kind::Lattice => false,
        }
    }

    /// Drops the request of a member that holds no keys, and so has no vote to lose. Otherwise every new node would
    /// raise the plan, and void the preview that is about to give it keys.
    pub(super) fn skip_needless_fence(&mut self, own: NodeId) {
        let layout = self.layout();
        let has_keys = layout.members.iter().any(|member| member.ring.id == own && member.ring.weight > 0.0);
        // Once this disk is listed, the layout is newer than the loss.
        if self.is_listed(own) && layout.moving.is_none() && !has_keys {
            self.fences.chosen = self.fences.requested;
        }
    }

    pub(super) fn fence_request(&self) -> Option<ChangeRequest> {
        (!self.is_fenced()).then_some(ChangeRequest::Fence(self.fences.requested))
    }

    pub(super) fn plan_fence(&self, membership: &Membership, version: u64) -> Plan {
        let mut layout = self.next_layout(membership);
        layout.plan = PlanVersion(version);
        Plan::of_layout(layout, VoteConditions::default())
    }

    pub(super) fn on_fence_chosen(&mut self, requested: u64) {
        self.fences.chosen = self.fences.chosen.max(requested);
    }
}
