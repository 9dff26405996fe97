//! Who holds which keys, who of them can be asked now, and what is at hand here: what a room may look at in one turn.
//!
//! In: the ring, the keyspaces, keys that are being written, and what this node takes the members to be at this moment. Out: answers. Absent: how any of them
//! changes.

use crate::id::NodeId;
use crate::keyspaces::Keyspaces;
use crate::ring::{Ring, Token};
use crate::storage_key;
use crate::version::KeyState;
use bytes::Bytes;

/// See the head of this file.
pub(crate) struct Placement<'a> {
    pub(crate) own: NodeId,
    pub(crate) ring: &'a Ring,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) copies: &'a dyn Copies,
    pub(crate) members: Members,
}

/// This node's own copies of keys that are being written, by storage key: newer than its disk.
pub(crate) trait Copies {
    /// Whether work on a key is under way.
    fn is_busy(&self, storage_key: &Bytes) -> bool;

    /// A key's state, if it is at hand.
    fn state(&self, storage_key: &Bytes) -> Option<&KeyState>;
}

/// The members as this node takes them to be, and itself among them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    /// Of the others, those that a message about keys has a chance to reach.
    pub(crate) reachable: Vec<NodeId>,
    /// Those that were away for so long that their disk may not come back.
    pub(crate) forgotten: Vec<NodeId>,
    /// Of those that are linked, the ones with which this node speaks as the release before this one does.
    pub(crate) earlier: Vec<NodeId>,
    /// This node serves keys.
    pub(crate) is_serving: bool,
    /// This node's disk came after another one, and was not proven equal to the other replicas since (R17).
    pub(crate) is_refilling: bool,
    /// This node is about to be stopped, and gives away what it keeps for others.
    pub(crate) is_draining: bool,
}

impl Placement<'_> {
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.own || self.members.reachable.contains(&node)
    }

    /// Whether this node keeps the key at a storage key as its own. A key of no keyspace is nobody's concern.
    pub(crate) fn holds(&self, storage_key: &Bytes) -> bool {
        self.position(storage_key).is_none_or(|(token, n)| self.ring.holds(self.own, token, n))
    }

    /// Whether this node may keep anything of the key at a storage key: its own copy, or hints.
    pub(crate) fn is_in_scope(&self, storage_key: &Bytes) -> bool {
        self.position(storage_key).is_none_or(|(token, n)| self.ring.is_in_scope(self.own, token, n))
    }

    /// The token of the key at a storage key, and the copies of its keyspace.
    fn position(&self, storage_key: &Bytes) -> Option<(Token, usize)> {
        let entry = self.keyspaces.by_id(storage_key::keyspace_of(storage_key))?;
        Some((storage_key::token_of(storage_key)?, entry.settings.n as usize))
    }

    pub(crate) fn is_forgotten(&self, node: NodeId) -> bool {
        self.members.forgotten.contains(&node)
    }
}
