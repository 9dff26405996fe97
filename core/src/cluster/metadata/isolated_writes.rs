//! Whether a group of members could acknowledge writes without the others. Such writes are lost if the group is
//! declared lost, or if their keyspace is dropped or truncated without it.

use super::MetadataService;
use crate::base::id::NodeId;
use crate::base::ring::{LocalReplicas, RingArc};
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::quorum::Count;
use std::collections::BTreeSet;

impl MetadataService {
    /// Returns whether `group` could acknowledge a write of some key, at the keyspace's W or at a local quorum.
    /// Lower levels that a client asks for do not count, because any single node meets `ONE`.
    pub(super) fn could_acknowledge_alone(&self, group: &BTreeSet<NodeId>, entry: &KeyspaceEntry) -> bool {
        if group.is_empty() {
            return false;
        }
        // The keyspace may have been dropped, and its cached map with it.
        let (replica_map, settings) = (self.metadata().replica_map(self.ring(), entry), &entry.settings);
        for overlap in replica_map.overlaps(RingArc::WHOLE) {
            let replicas = replica_map.read_set(overlap.first.first_token());
            if settings.policy == Policy::Atomic {
                // No datacenter has a quorum of its own.
                let primaries = replicas.primaries();
                let held = primaries.iter().filter(|node| group.contains(node)).count();
                if held > primaries.len() / 2 {
                    return true;
                }
                continue;
            }
            for LocalReplicas { primaries, members, .. } in replicas.by_datacenter() {
                let needed =
                    Count::of_writes(settings).among(primaries).min(Count::Majority.among(primaries));
                // Under a sloppy quorum, any holder of the datacenter may be a fallback replica.
                let counts = |node: &&NodeId| match settings.sloppy {
                    true => members.contains(node) && self.ring().holds_any(**node),
                    false => primaries.contains(node),
                };
                if group.iter().filter(counts).count() as u32 >= needed.max(1) {
                    return true;
                }
            }
        }
        false
    }
}
