//! What a node must do about keyspaces that are restored from backups.

use super::MetadataService;
use crate::base::id::KeyspaceId;
use crate::base::mutant::mutant;
use crate::base::ring::PlanVersion;
use crate::cluster::membership::Membership;
use crate::model::catalog::{Catalog, KeyspaceEntry};
use crate::runtime::step::StepContext;
use std::collections::BTreeSet;

/// Returns the keyspaces whose keys come from a backup.
pub(super) fn restored_in(catalog: &Catalog) -> BTreeSet<KeyspaceId> {
    catalog.stored().filter(|entry| entry.settings.restore.is_some()).map(|entry| entry.id).collect()
}

impl MetadataService {
    /// Replaces this node's actor when it first learns of a restored keyspace. The keys may contain dots of the
    /// actor that this node does not hold, and its next dot would claim to have overwritten them.
    pub(super) fn follow_restores(&mut self, ctx: &mut StepContext, membership: &mut Membership) {
        let restored = restored_in(self.catalog());
        if !restored.is_subset(&self.restored) && !mutant!(ctx, RestoreKeepsActor) {
            membership.renew(ctx);
        }
        self.restored = restored;
    }

    /// Returns whether this node might still accept an import for a keyspace, now or after a crash. Until it no
    /// longer can, no tombstone may be collected, because a late import would bring the deleted value back.
    pub(crate) fn may_import(&self, entry: &KeyspaceEntry) -> bool {
        let is_durable = || self.is_durable(PlanVersion(entry.revision.counter));
        entry.settings.restore.as_ref().is_some_and(|restore| !restore.is_complete || !is_durable())
    }
}
