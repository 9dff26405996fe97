//! Read-only cluster state for the request path, with queries that several components share.

use crate::base::id::NodeId;
use crate::base::mutant::mutant;
use crate::base::ring::{PlanVersion, Primaries, Ring};
use crate::cluster::membership::{MemberState, Membership};
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::Protocol;
use crate::model::config::Config;
use crate::model::request::Problem;
use crate::model::target::Target;
use crate::model::version::{Context, KeyState, Shown};
use crate::services::tombstone_gc::GcMarkers;
use bytes::Bytes;

/// Borrows the ring, metadata, membership and GC markers, read-only, for one handler call.
#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ring: &'a Ring,
    pub(crate) keyspaces: &'a MetadataService,
    pub(crate) membership: &'a Membership,
    pub(crate) gc_markers: &'a GcMarkers,
}

impl<'a> ClusterView<'a> {
    pub(crate) fn primaries(&self, target: &Target) -> &'a Primaries {
        self.ring.primaries(target.token, target.n())
    }

    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        self.membership.is_reachable(node)
    }

    /// Returns how many of these nodes are reachable.
    pub(crate) fn count_reachable(&self, nodes: &[NodeId]) -> u32 {
        nodes.iter().filter(|node| self.is_reachable(**node)).count() as u32
    }

    /// Returns a key's reachable fallback replicas, nearest first. They may include this node.
    pub(crate) fn reachable_fallbacks(&self, target: &Target) -> Vec<NodeId> {
        let fallbacks = self.ring.fallbacks(target.token, target.n());
        fallbacks
            .iter()
            .copied()
            .filter(|node| self.is_reachable(*node) && self.ring.is_fallback(*node, target.token, target.n()))
            .collect()
    }

    /// Returns whether a node stores its own copy of a key: as a primary, a future primary, or a former one
    /// that still counts.
    pub(crate) fn holds(&self, node: NodeId, target: &Target) -> bool {
        self.ring.holds(node, target.token, target.n())
    }

    /// Returns whether this node must not store a key, because a membership change assigned it to other
    /// nodes.
    pub(crate) fn is_foreign(&self, target: &Target) -> bool {
        self.ring.version() != PlanVersion::FIRST && !self.holds(self.config.node, target)
    }

    /// Returns whether both this node and `node` use protocol version 4 or later.
    pub(crate) fn speaks_v4(&self, node: NodeId) -> bool {
        self.speaks(node, Protocol::V4)
    }

    /// Returns whether both this node and `node` use this protocol version or a later one.
    pub(crate) fn speaks(&self, node: NodeId, protocol: Protocol) -> bool {
        self.config.protocol.min(self.membership.protocol_of(node)) >= protocol
    }

    /// Returns whether a node is reachable and not suspected of having failed.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.is_reachable(node) && self.membership.state_of(node) == MemberState::Up
    }

    /// Returns whether a key's absence here proves that this node never acknowledged it. That is not so while
    /// the disk is being rebuilt (R17).
    pub(crate) fn has_complete_data(&self) -> bool {
        !self.membership.is_rebuilding() || mutant!(self.config, RebuildingAnswers)
    }

    /// Encodes and signs a context as a token for clients.
    pub(crate) fn context_token(&self, target: &Target, context: &Context) -> Bytes {
        self.keyspaces.token_signer().sign(target.entry.id, &target.key, context)
    }

    /// Returns the context token that covers everything that a state has seen.
    pub(crate) fn context_token_for_state(&self, target: &Target, state: &KeyState) -> Bytes {
        self.context_token(target, &Context::of_state(state, target.if_ancestors(|| Shown::Unknown)))
    }

    /// Verifies a client's context token and returns its context.
    pub(crate) fn verify_context_token(&self, target: &Target, token: &Bytes) -> Result<Context, Problem> {
        self.keyspaces.token_signer().open(target.entry.id, &target.key, token)
    }
}
