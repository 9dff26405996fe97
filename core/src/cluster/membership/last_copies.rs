//! Keeps an outdated data directory while it may hold the last copy of a key, and notices when all copies of a range are gone.
//!
//! The members decide that a directory is outdated (`own_disk`). Setting it aside loses nothing only if the other replicas are
//! intact, which is not so after a restore of several nodes. So the node first waits, without serving, until every other member
//! says in its gossip that it is intact. A member says so only after all others have examined its own directory, so two outdated
//! nodes never rely on each other. If the wait does not end, an operator chooses between the data and an empty directory.
//!
//! A directory that the operator declares restored gets a new disk id with the low 32 bits of the old one. By
//! those, members tell it from an empty disk. They raise an alert if all replicas of a range began empty before any
//! of them was intact again.

use super::own_disk::DiskVerdict;
use super::{Membership, Peer};
use crate::base::id::NodeId;
use crate::model::presence::RejoinReason;
use crate::protocol::event::{Effect, Notice};
use crate::runtime::step::StepContext;
use std::collections::BTreeSet;

/// The first notice comes after so many periods of gossip, when the members have normally answered.
const FIRST_NOTICE_PERIODS: u64 = 20;
/// The notice is repeated at this interval.
const NOTICE_INTERVAL_MS: u64 = 60_000;

/// The final verdict that this node's data directory is outdated.
pub(super) struct Outdated {
    pub(super) reason: RejoinReason,
    /// When operators are next told that the directory is kept, in the node's own time.
    notice_at_ms: u64,
}

impl Membership {
    /// Whether this node serves from a directory that every member has examined and that needs no rebuild.
    pub(super) fn is_intact(&self) -> bool {
        let has_examined = |(node, peer): (&NodeId, &Peer)| {
            peer.is_candidate || self.join_state.has_answered(*node) || self.is_forgotten(*node)
        };
        self.is_serving()
            && !self.is_rebuilding()
            && self.disk_verdict() == DiskVerdict::Undisputed
            && self.peers.iter().all(has_examined)
    }

    /// Records whether a member reports being intact.
    pub(super) fn on_intact_report(&mut self, from: NodeId, is_intact: bool) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.is_intact = is_intact;
            peer.began_empty &= !is_intact;
        }
    }

    /// Whether this outdated directory must stay for now. If so, the node stops serving.
    pub(super) fn keeps_outdated_disk(&mut self, ctx: &mut StepContext, reason: RejoinReason) -> bool {
        let is_doubtful = |(node, peer): &(&NodeId, &Peer)| {
            !peer.is_candidate && (!peer.is_intact || self.is_down(**node) || self.is_forgotten(**node))
        };
        let waits_for: Vec<NodeId> = self.peers.iter().filter(is_doubtful).map(|(node, _)| *node).collect();
        let has_single_copies = self.has_single_copies;
        if waits_for.is_empty() && !has_single_copies {
            return false;
        }
        self.join_state.stop_serving();
        let local_ms = self.time.local_ms();
        let notice_at_ms = local_ms + FIRST_NOTICE_PERIODS * ctx.config.gossip_period_ms;
        let outdated = self.join_state.outdated.get_or_insert(Outdated { reason, notice_at_ms });
        if local_ms >= outdated.notice_at_ms {
            outdated.notice_at_ms = local_ms + NOTICE_INTERVAL_MS;
            ctx.effects.push(Effect::Notice(Notice::OutdatedDiskKept {
                reason,
                waits_for,
                has_single_copies,
            }));
        }
        true
    }

    /// The members, this one included, that have come back with an empty directory and are not rebuilt yet.
    pub(crate) fn began_empty(&self) -> BTreeSet<NodeId> {
        let others = self.peers.iter().filter(|(_, peer)| peer.began_empty).map(|(node, _)| *node);
        let is_empty_too = self.is_rebuilding() && self.own.boot_info.replaced_a_disk_with_an_empty_one();
        others.chain(is_empty_too.then_some(self.own.node)).collect()
    }
}
