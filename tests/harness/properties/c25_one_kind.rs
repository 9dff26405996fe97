//! C25, one kind: on all nodes and at all times, a keyspace has one kind, and each of its epochs has one
//! policy. Its copies stay the same, unless an operator changes them.
//!
//! A keyspace that reuses the name of a dropped one has a different id, and is checked separately.

use super::{Check, violated};
use merganser_core::base::id::KeyspaceId;
use merganser_core::model::catalog::{Catalog, Settings};
use std::collections::BTreeMap;

/// The first settings observed for each keyspace and epoch.
#[derive(Debug, Default)]
pub struct Kinds(BTreeMap<KeyspaceId, BTreeMap<u64, Settings>>);

impl Kinds {
    /// Checks a catalog that a node has applied. `may_change` tells whether an operator changes copies.
    pub fn on_catalog(&mut self, node: &str, catalog: &Catalog, may_change: bool) -> Check {
        let copies = |it: &Settings| (!may_change).then(|| it.replication_factor());
        for (name, entry) in &catalog.keyspaces {
            let (now, epochs) = (&entry.settings, self.0.entry(entry.id).or_default());
            if epochs
                .values()
                .any(|seen| (seen.policy.kind(), copies(seen)) != (now.policy.kind(), copies(now)))
            {
                return violated("C25", format!("{name} has another kind or other copies at {node}"));
            }
            let seen = epochs.entry(entry.epoch).or_insert_with(|| now.clone());
            if (&seen.policy, &seen.plugin_config) != (&now.policy, &now.plugin_config) {
                return violated(
                    "C25",
                    format!("epoch {} of {name} has another policy at {node}", entry.epoch),
                );
            }
        }
        Ok(())
    }
}
