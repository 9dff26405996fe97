//! Keeps each keyspace's conflict log in step with the keyspace.
//!
//! A log is an internal `lww` keyspace with a time to live. The decree that changes a keyspace also creates,
//! updates or drops its log, so logged values never outlive a truncation or the end of a restore window.

use crate::base::id::Millis;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{CONFLICT_LOG_MS_DEFAULT, Catalog, KeyspaceEntry, Protocol, Revision};
use crate::model::version::Kind;
use crate::protocol::admin::AdminProblem;
use std::collections::{BTreeMap, BTreeSet};

impl MetadataService {
    /// Returns a keyspace that an admin request may name, which a conflict log is not.
    pub(super) fn user_keyspace(&self, name: &str) -> Result<KeyspaceEntry, AdminProblem> {
        let entry = self.catalog().keyspaces.get(name).filter(|_| !KeyspaceEntry::is_log_name(name));
        entry.cloned().ok_or_else(|| AdminProblem::NotFound { what: "keyspace", name: name.to_owned() })
    }

    /// Returns the keyspaces whose logs a finalization starts. One that merges at write has had a log, so its owner
    /// has declined it.
    pub(super) fn with_started_logs(&self, revision: Revision) -> BTreeMap<String, KeyspaceEntry> {
        let lacks_log = |entry: &&KeyspaceEntry| {
            self.catalog().protocol() < Protocol::V11
                && entry.settings.policy.kind() == Kind::Causal
                && entry.settings.conflict_log_ms.is_none()
                && !entry.settings.merge_at_write
        };
        let with_log = |entry: &KeyspaceEntry| {
            let mut entry = KeyspaceEntry { revision, ..entry.clone() };
            entry.settings.conflict_log_ms = Some(CONFLICT_LOG_MS_DEFAULT);
            (entry.name.clone(), entry)
        };
        self.catalog().keyspaces.values().filter(lacks_log).map(with_log).collect()
    }

    /// Adds the changes to conflict logs that follow from these changed entries.
    pub(super) fn plan_conflict_logs(&self, entries: &mut Catalog, revision: Revision) {
        let changed: BTreeSet<String> =
            entries.keyspaces.keys().chain(entries.dropped.keys()).cloned().collect();
        for source in changed {
            let (before, after) = (stored(self.catalog(), &source), stored(entries, &source));
            let has_same_keys = before.map(|entry| entry.id) == after.map(|entry| entry.id);
            let settings = after.and_then(|entry| entry.settings.of_conflict_log());
            let name = KeyspaceEntry::log_name(&source);
            let mut log = self.catalog().keyspaces.get(&name).cloned();
            if let Some(obsolete) = log.take_if(|_| settings.is_none() || !has_same_keys) {
                entries.dropped.insert(name.clone(), self.catalog().dropping(obsolete, Millis(0), revision));
            }
            if let Some(settings) = settings {
                let id = log.map_or_else(|| self.new_id(&name, revision), |log| log.id);
                let log = KeyspaceEntry {
                    id,
                    name,
                    settings,
                    epoch: 1,
                    former: Vec::new(),
                    previous: None,
                    revision,
                };
                entries.keyspaces.insert(log.name.clone(), log);
            }
        }
    }
}

/// Returns the keyspace of this name if it is in use or can be restored.
fn stored<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a KeyspaceEntry> {
    catalog.keyspaces.get(name).or_else(|| Some(&catalog.restorable(name, Millis(0))?.entry))
}
