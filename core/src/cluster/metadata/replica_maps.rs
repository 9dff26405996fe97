//! The replicas of each keyspace under the current plan.
//!
//! Work in flight holds the catalog entry with which it began, and a change may alter the replication factor
//! meanwhile. Replicas are therefore looked up here by keyspace id.

use crate::base::id::KeyspaceId;
use crate::base::ring::{Factors, ReplicaMap, ReplicationFactor, Ring};
use crate::model::catalog::KeyspaceEntry;
use crate::model::layout::{Metadata, OtherScopes};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Beyond this number, the maps that no keyspace uses any more are discarded.
const UNUSED_MAX: usize = 64;

/// One map for all keyspaces with the same replication factors.
pub(super) struct ReplicaMaps {
    by_id: BTreeMap<KeyspaceId, Arc<ReplicaMap>>,
    used: BTreeMap<Factors, Arc<ReplicaMap>>,
    /// Maps of purged keyspaces, for the work that is still in flight on them.
    unused: BTreeMap<Factors, Arc<ReplicaMap>>,
    /// For such work after a plan change, which has made it start over.
    last_resort: ReplicaMap,
    pub(super) other_scopes: OtherScopes,
}

impl ReplicaMaps {
    pub(super) fn new(metadata: &Metadata, ring: &Ring) -> ReplicaMaps {
        let last_resort = ring.replica_map(ReplicationFactor::of(1), None);
        let (by_id, used, unused) = Default::default();
        let other_scopes = metadata.layout.other_scopes(ring);
        let mut maps = ReplicaMaps { by_id, used, unused, last_resort, other_scopes };
        maps.follow_catalog(metadata, ring);
        maps
    }

    /// Adds and removes keyspaces. The ring must be the one that these maps were made for.
    pub(super) fn follow_catalog(&mut self, metadata: &Metadata, ring: &Ring) {
        self.unused.append(&mut self.used);
        self.by_id.clear();
        for entry in metadata.catalog.stored() {
            let map = self.used.entry(metadata.layout.factors_of(entry)).or_insert_with_key(|factors| {
                self.unused.remove(factors).unwrap_or_else(|| Arc::new(metadata.replica_map(ring, entry)))
            });
            self.by_id.insert(entry.id, map.clone());
        }
        if self.unused.len() > UNUSED_MAX {
            self.unused.clear();
        }
    }

    pub(super) fn of(&self, entry: &KeyspaceEntry) -> &ReplicaMap {
        let purged = || {
            let factors = (entry.settings.replication_factor(), None);
            self.used.get(&factors).or_else(|| self.unused.get(&factors))
        };
        self.by_id.get(&entry.id).or_else(purged).map_or(&self.last_resort, Arc::as_ref)
    }

    /// Returns the distinct maps of all keyspaces.
    pub(super) fn all(&self) -> impl Iterator<Item = &ReplicaMap> {
        self.used.values().map(Arc::as_ref)
    }
}
