//! A read-only view of which nodes hold which keys, which of them are reachable, and which keys this node has
//! in memory.
//!
//! `Node` builds a [`Placement`] and lends it to a component for one step.

use crate::base::id::{KeyspaceId, NodeId};
use crate::base::ring::{ReplicaMap, Ring, RingToken, Slot};
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::rebuilt::RebuiltRanges;
use crate::model::storage_key;
use crate::model::version::KeyState;
use bytes::Bytes;
use std::sync::Arc;

/// The ring, the cluster metadata, the members' status and the keys in memory, borrowed for one step.
pub(crate) struct Placement<'a> {
    pub(crate) own: NodeId,
    pub(crate) ring: &'a Ring,
    pub(crate) metadata_service: &'a MetadataService,
    pub(crate) copies: &'a dyn Copies,
    pub(crate) members: Members,
}

/// This node's in-memory copies of keys that are being written, by storage key. They are newer than the disk.
pub(crate) trait Copies {
    /// Returns whether work on a key is in progress.
    fn is_busy(&self, storage_key: &Bytes) -> bool;

    /// Returns a key's state, if it is in memory.
    fn state(&self, storage_key: &Bytes) -> Option<&KeyState>;

    /// Returns the join of the `lww` writes of a key that are on their way to the disk. They are made without a read, so
    /// the key has no state in memory.
    fn unstored_register(&self, _storage_key: &Bytes) -> Option<KeyState> {
        None
    }
}

/// The status of the members as this node sees it, including its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    /// The other members that a message about keys can probably reach.
    pub(crate) reachable: Vec<NodeId>,
    /// The members that were offline so long that their disks are no longer accepted.
    pub(crate) forgotten: Vec<NodeId>,
    /// Whether this node serves keys.
    pub(crate) is_serving: bool,
    /// Whether this node's disk replaced another one and has not yet been proven equal to the other replicas
    /// (R17).
    pub(crate) is_rebuilding: bool,
    /// The ranges of such a disk that already count.
    pub(crate) rebuilt_ranges: Option<Arc<RebuiltRanges>>,
    /// Whether this node is about to stop, and is handing off its hints.
    pub(crate) is_draining: bool,
    /// Whether this node still has keys of which it is no longer a primary, and is handing them over.
    pub(crate) is_handing_over: bool,
    /// This node's uptime, which no change of its clock affects.
    pub(crate) running_ms: u64,
}

/// Returns whether a disk that is being rebuilt needs nothing more for the slots from `first` to `last` or, if
/// `is_local`, nothing more from its own datacenter.
pub(crate) fn are_rebuilt(
    ranges: Option<&RebuiltRanges>,
    metadata_service: &MetadataService,
    keyspace: KeyspaceId,
    (first, last): (Slot, Slot),
    is_local: bool,
) -> bool {
    let (Some(ranges), Some(entry)) = (ranges, metadata_service.by_id(keyspace)) else { return false };
    if first > last {
        return false;
    }
    let map = metadata_service.replica_map(&entry);
    // A scan of atomic keys relies on their votes.
    let has_votes = ranges.fence.is_some() || entry.settings.policy != Policy::Atomic;
    (has_votes && ranges.cover_versions(keyspace, map, first, last))
        || (is_local && ranges.cover_locally(keyspace, map, metadata_service.ring(), first, last))
}

impl<'a> Placement<'a> {
    /// Returns the replicas of a keyspace.
    pub(crate) fn replica_map(&self, entry: &KeyspaceEntry) -> &'a ReplicaMap {
        self.metadata_service.replica_map(entry)
    }

    /// Returns whether a member is in another datacenter.
    pub(crate) fn is_remote(&self, node: NodeId) -> bool {
        self.ring.are_remote(self.own, node)
    }

    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.own || self.members.reachable.contains(&node)
    }

    /// Returns whether this node holds its own copy of the key at a storage key. Returns `true` for an
    /// unknown keyspace.
    pub(crate) fn holds(&self, storage_key: &Bytes) -> bool {
        self.position(storage_key).is_none_or(|(token, map)| map.holds(self.own, token))
    }

    /// Returns whether this node may store anything of the key at a storage key, either its own copy or
    /// hints.
    pub(crate) fn is_in_scope(&self, storage_key: &Bytes) -> bool {
        self.position(storage_key).is_none_or(|(token, map)| map.is_in_scope(self.own, token))
    }

    /// Returns whether this disk counts for reads of a range of one keyspace's storage keys (R17).
    pub(crate) fn has_complete_data(&self, from: &Bytes, to: &Bytes) -> bool {
        if !self.members.is_rebuilding {
            return true;
        }
        let slots = (storage_key::slot_at(from), storage_key::last_slot_before(to));
        let ranges = self.members.rebuilt_ranges.as_deref();
        are_rebuilt(ranges, self.metadata_service, storage_key::keyspace_of(from), slots, false)
    }

    /// Returns the ring token of the key at a storage key, and the replicas of its keyspace.
    fn position(&self, storage_key: &Bytes) -> Option<(RingToken, &ReplicaMap)> {
        let entry = self.metadata_service.by_id(storage_key::keyspace_of(storage_key))?;
        Some((storage_key::token_of(storage_key)?, self.replica_map(&entry)))
    }

    pub(crate) fn is_forgotten(&self, node: NodeId) -> bool {
        self.members.forgotten.contains(&node)
    }
}
