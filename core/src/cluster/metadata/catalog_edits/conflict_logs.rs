//! Keeps each keyspace's conflict log in step with the keyspace.
//!
//! A log is an internal `lww` keyspace with a time to live. The decree that changes a keyspace also creates,
//! updates or drops its log, so logged values never outlive a truncation or the end of a restore window.

use super::change_request::within;
use crate::base::id::{KeyspaceId, Millis};
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{CONFLICT_LOG_MS_DEFAULT, Catalog, KEYSPACES_MAX, KeyspaceEntry, Revision};
use crate::model::version::Kind;
use crate::protocol::admin::AdminProblem;
use std::collections::BTreeSet;

impl MetadataService {
    /// Returns a keyspace that an admin request may name, which a conflict log is not.
    pub(super) fn user_keyspace(&self, name: &str) -> Result<KeyspaceEntry, AdminProblem> {
        let entry = self.catalog().keyspaces.get(name).filter(|_| !KeyspaceEntry::is_log_name(name));
        entry.cloned().ok_or_else(|| AdminProblem::NotFound { what: "keyspace", name: name.to_owned() })
    }

    /// Chooses an id for a new log that no other entry of its decree has.
    fn new_log_id(&self, name: &str, entries: &Catalog, revision: Revision) -> KeyspaceId {
        let names = [name.to_owned()].into_iter().chain((1u64..).map(|nth| format!("{name}/{nth}")));
        let mut ids = names.map(|name| self.new_id(&name, revision));
        ids.find(|id| entries.user_of(*id).is_none()).expect("a decree uses only a small fraction of all ids")
    }

    /// Adds the changes to conflict logs that follow from these changed entries.
    pub(super) fn plan_conflict_logs(
        &self,
        entries: &mut Catalog,
        revision: Revision,
    ) -> Result<(), AdminProblem> {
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
                let id = log.map_or_else(|| self.new_log_id(&name, entries, revision), |log| log.id);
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
        // The log of a keyspace that can be restored counts too, and no catalog with more entries could be decoded.
        let present = &self.catalog().keyspaces;
        match entries.keyspaces.keys().filter(|name| !present.contains_key(*name)).count() {
            0 => Ok(()),
            added => within("keyspaces and conflict logs", present.len() + added, 2 * KEYSPACES_MAX),
        }
    }
}

/// Gives an entry from before logs were the default its log, and returns whether it got one. An entry that merges at
/// write has had a log, so its owner has declined it.
pub(super) fn start_conflict_log(entry: &mut KeyspaceEntry) -> bool {
    let settings = &mut entry.settings;
    let lacks_log = settings.policy.kind() == Kind::Causal
        && settings.conflict_log_ms.is_none()
        && !settings.merge_at_write;
    if lacks_log {
        settings.conflict_log_ms = Some(CONFLICT_LOG_MS_DEFAULT);
    }
    lacks_log
}

/// Adds the keyspaces whose logs a finalization starts, including dropped ones that can be restored.
pub(super) fn start_conflict_logs(catalog: &Catalog, entries: &mut Catalog, revision: Revision) {
    for mut entry in catalog.stored().cloned() {
        if !start_conflict_log(&mut entry) {
            continue;
        }
        // Another member may have yet to propose a later revision of an inherited entry, which must still win.
        if entry.revision.counter > 0 {
            entry.revision = revision;
        }
        let name = entry.name.clone();
        if let Some(dropped) = catalog.restorable(&name, Millis(0)) {
            entries.dropped.insert(name, catalog.dropping(entry, dropped.until, revision));
        } else {
            entries.keyspaces.insert(name, entry);
        }
    }
}

/// Returns the keyspace of this name if it is in use or can be restored.
fn stored<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a KeyspaceEntry> {
    catalog.keyspaces.get(name).or_else(|| Some(&catalog.restorable(name, Millis(0))?.entry))
}
