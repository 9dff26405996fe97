//! C6, Merkle trees: the sum and the counts that a node's tree has for a slot match the keys on its disk.
//!
//! The check runs when the cluster is idle, and counts how many leaves were compared and how many were stale.

use super::world::World;
use crate::properties::{Check, violated};
use merganser_core::base::id::KeyspaceId;
use merganser_core::base::ring::{Slot, token};
use merganser_core::model::version::codec;
use merganser_core::services::anti_entropy::leaf::{Change, Share, Total};
use std::collections::BTreeMap;

impl World {
    /// Compares every node's leaves with leaves recomputed from its disk.
    pub(super) fn check_trees(&mut self) -> Check {
        let slot = |index: usize| {
            let key = &self.history.keys[index];
            (key.keyspace_id, token(key.keyspace_id, &key.key).slot())
        };
        let slots: Vec<(KeyspaceId, Slot)> = (0..self.history.keys.len()).map(slot).collect();
        let (mut compared, mut stale) = (0, 0);
        for machine in self.machines.iter() {
            let Some(process) = &machine.process else { continue };
            let mut rebuilt: BTreeMap<(KeyspaceId, Slot), Total> = BTreeMap::new();
            // Storage drops expired bytes on its own, but a leaf counts them until their key is written
            // again. These counts are "approximate" (api.md, "Scans").
            let mut slots_with_expiry = Vec::new();
            for (key, slot) in self.history.keys.iter().zip(&slots) {
                let sum = rebuilt.entry(*slot).or_default();
                if let Ok(Some(record)) = process.db.get(&key.storage_key)
                    && let Ok((state, value_bytes)) = codec::outline_with_size(&record.head)
                {
                    let share = Share::of(&key.key, &state, value_bytes);
                    sum.add(share);
                    slots_with_expiry
                        .extend(Change::between(share, Share::NONE).counts.is_none().then_some(*slot));
                }
            }
            for ((keyspace, slot), Total { sum, mut counts }) in rebuilt {
                if let Some(kept) = process.node.slot_counts(keyspace, slot) {
                    if slots_with_expiry.contains(&(keyspace, slot)) {
                        counts.value_bytes = kept.value_bytes;
                    }
                    if !kept.agrees_with(counts) {
                        let name = &machine.name;
                        return violated(
                            "C6",
                            format!("{name} {slot:?}: the tree counts {kept:?}, its keys {counts:?}"),
                        );
                    }
                }
                match process.node.leaf(keyspace, slot) {
                    Some(known) if known == sum => compared += 1,
                    Some(known) => {
                        let name = &machine.name;
                        return violated(
                            "C6",
                            format!("{name} {slot:?}: the tree has {known:?}, its keys {sum:?}"),
                        );
                    }
                    None => stale += 1,
                }
            }
        }
        *self.coverage.entry("leaf as rebuilt".into()).or_default() += compared;
        *self.coverage.entry("leaf stale at the end".into()).or_default() += stale;
        Ok(())
    }
}
