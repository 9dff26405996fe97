//! What the rooms on the path of a request may look at, and the questions that several of them ask.
//!
//! A sight is borrowed for one visit and copies nothing. In: the ring, the keyspaces, the members, the graves. Out: answers.
//! Absent: any change to them.

use crate::catalog::Protocol;
use crate::config::Config;
use crate::fence::Graves;
use crate::id::NodeId;
use crate::keyspaces::Keyspaces;
use crate::membership::Membership;
use crate::mutant::Mutant;
use crate::request::Problem;
use crate::ring::{PlanVersion, Primaries, Ring};
use crate::target::Target;
use crate::version::{Context, KeyState};
use bytes::Bytes;

/// See the head of this file.
#[derive(Clone, Copy)]
pub(crate) struct Sight<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ring: &'a Ring,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) membership: &'a Membership,
    pub(crate) graves: &'a Graves,
}

impl<'a> Sight<'a> {
    pub(crate) fn primaries(&self, target: &Target) -> &'a Primaries {
        self.ring.primaries(target.token, target.n())
    }

    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        self.membership.is_reachable(node)
    }

    /// How many of these nodes can be reached.
    pub(crate) fn count_reachable(&self, nodes: &[NodeId]) -> u32 {
        nodes.iter().filter(|node| self.is_reachable(**node)).count() as u32
    }

    /// Those beyond a key's primaries that can be reached, nearest first; perhaps this node.
    pub(crate) fn reachable_stand_ins(&self, target: &Target) -> Vec<NodeId> {
        let stand_ins = self.ring.stand_ins(target.token, target.n());
        stand_ins
            .iter()
            .copied()
            .filter(|node| self.is_reachable(*node) && self.ring.stands_in(*node, target.token, target.n()))
            .collect()
    }

    /// Whether a node keeps a key as its own: as a primary, or as one that is to become one or still counts as one.
    pub(crate) fn holds(&self, node: NodeId, target: &Target) -> bool {
        self.ring.holds(node, target.token, target.n())
    }

    /// Whether nothing is to be stored under a key here: members have changed, and the key is other nodes'.
    pub(crate) fn is_foreign(&self, target: &Target) -> bool {
        self.ring.version() != PlanVersion::FIRST && !self.holds(self.config.node, target)
    }

    /// Whether both this node and `node` speak protocol 4 or a later one.
    pub(crate) fn speaks_v4(&self, node: NodeId) -> bool {
        self.config.protocol.min(self.membership.protocol_of(node)) >= Protocol::V4
    }

    /// Whether a key that this node lacks was never acknowledged here. A disk that is being refilled cannot say so (R17).
    pub(crate) fn answers_in_full(&self) -> bool {
        !self.membership.is_refilling() || self.config.has(Mutant::RefillingAnswers)
    }

    /// A context as clients carry it.
    pub(crate) fn token(&self, target: &Target, context: &Context) -> Bytes {
        self.keyspaces.sealer().seal(target.entry.id, &target.key, context)
    }

    /// The token that covers all that a state has seen.
    pub(crate) fn token_of_all(&self, target: &Target, state: &KeyState) -> Bytes {
        self.token(target, &Context::of(&state.seen(), state))
    }

    /// The context in a client's token.
    pub(crate) fn opened(&self, target: &Target, token: &Bytes) -> Result<Context, Problem> {
        self.keyspaces.sealer().open(target.entry.id, &target.key, token)
    }
}
