//! Which ranges of a disk that is being rebuilt already count for reads and votes (R17, R24).
//!
//! A write that the lost disk acknowledged may be on any one of its key's other replicas. A slot is therefore rebuilt
//! once it has been compared with all of them. No other node matters.

use crate::base::id::{KeyspaceId, NodeId};
use crate::base::ring::{Overlap, ReplicaMap, Ring, Slot, WriteRole};
use crate::model::slot_range::{BRANCHES, LEAVES};
use std::collections::BTreeMap;

/// A set of the branches of a Merkle tree.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Branches([u64; BRANCHES / 64]);

impl Branches {
    pub(crate) const ALL: Branches = Branches([u64::MAX; BRANCHES / 64]);

    pub(crate) fn insert(&mut self, branch: u8) {
        self.0[usize::from(branch / 64)] |= 1 << (branch % 64);
    }

    /// Returns whether the set has the branches of all slots from `first` to `last`.
    pub(crate) fn cover(&self, first: Slot, last: Slot) -> bool {
        let mut branches = usize::from(first.0) / LEAVES..=usize::from(last.0) / LEAVES;
        branches.all(|branch| self.0[branch / 64] & (1 << (branch % 64)) != 0)
    }
}

/// What anti-entropy has proven of this disk. It is valid while its slots keep their replicas, and is not stored.
#[derive(Debug)]
pub(crate) struct RebuiltRanges {
    pub(crate) own: NodeId,
    /// The fence that precedes the proofs, or `None` if a round may still count a vote that this node has lost.
    pub(crate) fence: Option<u64>,
    /// Whether this disk has had a round with every reachable peer, and so has about its final size.
    pub(crate) is_filled: bool,
    /// The members whose disks are no longer accepted, and so are not waited for.
    pub(crate) forgotten: Vec<NodeId>,
    /// For each keyspace and peer, the branches in which this disk has everything that the peer had.
    pub(crate) proven: BTreeMap<KeyspaceId, BTreeMap<NodeId, Branches>>,
}

impl RebuiltRanges {
    /// Returns whether all slots from `first` to `last` are rebuilt.
    pub(crate) fn cover(&self, keyspace: KeyspaceId, map: &ReplicaMap, first: Slot, last: Slot) -> bool {
        self.fence.is_some() && self.cover_versions(keyspace, map, first, last)
    }

    /// Returns whether those slots have all versions, which is enough for quorum reads. They may still lack votes.
    pub(crate) fn cover_versions(
        &self,
        keyspace: KeyspaceId,
        map: &ReplicaMap,
        first: Slot,
        last: Slot,
    ) -> bool {
        map.overlaps_between(first, last).all(|it| self.proven_peers(keyspace, &it, |_| true).is_some())
    }

    /// Returns whether the slots have every write that had a quorum in this node's datacenter, which is one of several.
    /// That needs another replica there.
    pub(crate) fn cover_locally(
        &self,
        keyspace: KeyspaceId,
        map: &ReplicaMap,
        ring: &Ring,
        first: Slot,
        last: Slot,
    ) -> bool {
        let is_local = |peer: NodeId| !ring.are_remote(self.own, peer);
        ring.datacenters().len() > 1
            && map
                .overlaps_between(first, last)
                .all(|it| self.proven_peers(keyspace, &it, is_local) > Some(0))
    }

    /// Counts the other replicas of some slots that `is_needed` accepts. Returns `None` if the proof with one of them
    /// is missing, or if this node is no replica, since only shared slots are compared.
    fn proven_peers(
        &self,
        keyspace: KeyspaceId,
        overlap: &Overlap,
        is_needed: impl Fn(NodeId) -> bool,
    ) -> Option<usize> {
        let proven = self.proven.get(&keyspace)?;
        let has_second_quorum = overlap.duty == Some(WriteRole::Quorum);
        let further = overlap.other.iter().filter(|node| has_second_quorum && !overlap.read.contains(node));
        let (mut is_replica, mut peers) = (false, 0);
        for &node in overlap.read.iter().chain(further) {
            if node == self.own {
                is_replica = true;
            } else if is_needed(node) && !self.forgotten.contains(&node) {
                if !proven.get(&node)?.cover(overlap.first, overlap.last) {
                    return None;
                }
                peers += 1;
            }
        }
        is_replica.then_some(peers)
    }
}
