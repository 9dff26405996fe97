//! Raises the epoch of a change feed when its logs cannot tell consumers what has changed.

use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{Catalog, KeyspaceEntry, Revision};

impl MetadataService {
    /// Raises the feed epoch of those changed keyspaces that were not logged so far, or whose readers now see other
    /// values although no key has been written.
    pub(super) fn plan_change_feeds(&self, entries: &mut Catalog, revision: Revision) {
        let view_of = |entry: &KeyspaceEntry| {
            (entry.id, entry.epoch, entry.settings.delete_semantics, entry.settings.is_logged())
        };
        for entry in entries.keyspaces.values_mut().filter(|entry| entry.settings.change_feed_ms.is_some()) {
            if self.by_id(entry.id).is_none_or(|before| view_of(&before) != view_of(entry)) {
                // The time keeps a keyspace from repeating an epoch of an earlier one with its name.
                let epoch = &mut entry.settings.feed_history.epoch;
                *epoch = revision.stamp.millis.max(*epoch + 1);
            }
        }
    }
}
