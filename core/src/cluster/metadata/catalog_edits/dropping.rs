//! Dropping, restoring and truncating keyspaces.
//!
//! ```text
//!   drop ─▶ reads and writes stop ─▶ a decree ends the restore window ─▶ every node purges the keys (`purge`)
//!               └▶ restore: the keyspace is back, unchanged
//!   truncate ─▶ the same keyspace, empty, with a new id; the keys of the old id are purged at once
//! ```

use super::change_request::{Plan, within};
use crate::base::id::{KeyspaceId, Millis};
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{Catalog, DROPPED_MAX, Dropped, KeyspaceEntry, Revision};
use crate::protocol::admin::AdminProblem;

impl MetadataService {
    /// Returns whether a keyspace's data must be purged.
    pub(crate) fn is_to_be_purged(&self, id: KeyspaceId) -> bool {
        self.ids_to_purge.contains(&id)
    }

    /// Returns the metadata version that last changed the keyspace of this name, whether it is live or
    /// dropped.
    pub(in crate::cluster::metadata) fn version_of_name(&self, name: &str) -> u64 {
        let live = self.catalog().keyspaces.get(name).map_or(0, |entry| entry.revision.counter);
        live.max(self.catalog().dropped.get(name).map_or(0, |dropped| dropped.revision.counter))
    }

    /// Returns the keyspaces whose data must be purged.
    pub(crate) fn keyspaces_to_purge(&self) -> Vec<KeyspaceId> {
        self.ids_to_purge.iter().copied().collect()
    }

    /// Returns the dropped keyspaces whose restore window has passed but whose keys are still kept.
    pub(in crate::cluster::metadata) fn expired(&self, at: Millis) -> impl Iterator<Item = &Dropped> {
        self.catalog().awaiting_purge().filter(move |dropped| dropped.until <= at)
    }

    /// Plans the decree that closes expired restore windows. The metadata log orders it against any restore,
    /// so no member purges a keyspace that was restored.
    pub(in crate::cluster::metadata) fn plan_expiry(&self, at: Millis, revision: Revision) -> Plan {
        let ended = self.expired(at).map(|dropped| Dropped { until: Millis(0), revision, ..dropped.clone() });
        Plan::new(of_dropped(ended))
    }

    /// Plans a drop. The keyspace can be restored before `until`.
    pub(in crate::cluster::metadata) fn plan_drop(
        &self,
        name: &str,
        until: Millis,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let catalog = self.catalog();
        // Dropping a keyspace again can shorten its restore window.
        let entry = match self.user_keyspace(name) {
            Err(problem @ AdminProblem::NotFound { .. }) => match catalog.dropped.get(name) {
                Some(dropped) if dropped.until > until => dropped.entry.clone(),
                _ => return Err(problem),
            },
            found => found?,
        };
        let names = catalog.dropped.keys().filter(|name| !KeyspaceEntry::is_log_name(name));
        within("names of dropped keyspaces", names.count() + 1, DROPPED_MAX)?;
        let dropped = catalog.dropping(entry, until, revision);
        Ok(Plan::new(of_dropped([dropped])))
    }

    pub(in crate::cluster::metadata) fn plan_restoration(
        &self,
        name: &str,
        now: Millis,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Some(dropped) = self.catalog().restorable(name, now) else {
            let what = "restorable dropped keyspace";
            return Err(AdminProblem::NotFound { what, name: name.to_owned() });
        };
        let entry = KeyspaceEntry { revision, ..dropped.entry.clone() };
        self.check_plugin(&entry.settings)?;
        let keyspaces = [(name.to_owned(), entry)].into();
        Ok(Plan::new(Catalog { keyspaces, ..Catalog::default() }))
    }

    /// Plans a truncation. Each node purges the old keys as soon as it learns of it.
    pub(in crate::cluster::metadata) fn plan_truncation(
        &self,
        name: &str,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let mut entry = self.user_keyspace(name)?;
        let dropped = self.catalog().dropping(entry.clone(), Millis(0), revision);
        entry.settings.restore.take_if(|restore| restore.is_complete);
        let mut entries = of_dropped([dropped]);
        let id = self.new_id(name, revision);
        entries.keyspaces.insert(name.to_owned(), KeyspaceEntry { id, revision, ..entry });
        Ok(Plan::new(entries))
    }
}

fn of_dropped(dropped: impl IntoIterator<Item = Dropped>) -> Catalog {
    let dropped = dropped.into_iter().map(|dropped| (dropped.entry.name.clone(), dropped)).collect();
    Catalog { dropped, ..Catalog::default() }
}
