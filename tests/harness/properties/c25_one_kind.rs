//! C25, one kind: on all nodes and at all times a keyspace has one kind and one `n`, and each of its epochs has one policy.
//!
//! In: every catalog that a node obeys. Out: a violation. Absent: a keyspace that has the name of a dropped one, which has another id.

use super::{Check, broken};
use merganser_core::catalog::{Catalog, Settings};
use merganser_core::id::KeyspaceId;
use std::collections::BTreeMap;

/// By keyspace and epoch, the settings that were seen first.
#[derive(Debug, Default)]
pub struct Kinds(BTreeMap<KeyspaceId, BTreeMap<u64, Settings>>);

impl Kinds {
    /// A node obeys this catalog.
    pub fn on_catalog(&mut self, node: &str, catalog: &Catalog) -> Check {
        for (name, entry) in &catalog.keyspaces {
            let (now, epochs) = (&entry.settings, self.0.entry(entry.id).or_default());
            if epochs.values().any(|seen| (seen.policy.kind(), seen.n) != (now.policy.kind(), now.n)) {
                return broken("C25", format!("{name} has another kind or n at {node}"));
            }
            let seen = epochs.entry(entry.epoch).or_insert_with(|| now.clone());
            if (&seen.policy, &seen.plugin_config) != (&now.policy, &now.plugin_config) {
                return broken(
                    "C25",
                    format!("epoch {} of {name} has another policy at {node}", entry.epoch),
                );
            }
        }
        Ok(())
    }
}
