//! Which keys may be collected during a membership change.
//!
//! A round asks only a key's scope, so no other node may have a state of the key. That stays true during a change for
//! the slots that have the same scope before and after it. The GC coordinator and every member check this.
//!
//! Every plan of the change gives such a slot the scope that it had before, so no other node is sent its states. A
//! restart or a lost disk alters neither ring, and needs no further rule. A read that outlasts a change repairs
//! nobody once its coordinator has left the scope.

use super::{GcView, TombstoneGc};
use crate::base::mutant::mutant;
use crate::base::ring::RingToken;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::KeyspaceEntry;
use crate::model::config::Config;
use crate::model::layout::OtherScopes;

/// Returns whether only the present scope of a key can have its states, whatever change is in progress.
pub(crate) fn has_stable_scope(
    config: &Config,
    metadata_service: &MetadataService,
    entry: &KeyspaceEntry,
    token: RingToken,
) -> bool {
    if mutant!(config, CollectsWhileMoving) {
        return true;
    }
    match metadata_service.other_scopes() {
        OtherScopes::Nowhere => true,
        OtherScopes::Anywhere => false,
        OtherScopes::Known { ring, altered } => {
            let factor = metadata_service.replica_map(entry).factor();
            !altered.contains(&entry.name)
                && metadata_service.ring().has_same_replicas(ring, factor, config.fallbacks_max, token)
        }
    }
}

impl GcView<'_> {
    /// Returns whether the keys in the slot of `token` may be collected.
    pub(super) fn may_collect(&self, entry: &KeyspaceEntry, token: RingToken) -> bool {
        !self.is_paused() && has_stable_scope(self.config, self.place.metadata_service, entry, token)
    }

    /// Returns whether no key may be collected, so that none needs to be looked for.
    pub(super) fn is_paused(&self) -> bool {
        match self.place.metadata_service.other_scopes() {
            // Outside a change, the sweep is already running.
            OtherScopes::Nowhere => self.may_store_former_copies(),
            OtherScopes::Known { .. } => false,
            OtherScopes::Anywhere => true,
        }
    }

    /// Returns whether this disk may have records of keys of which this node is not a primary. A change sweeps them
    /// only at its end, so meanwhile a fallback replica looks for a record of each key that it confirms.
    pub(super) fn may_store_former_copies(&self) -> bool {
        !self.is_settled && !mutant!(self.config, CollectsWhileMoving)
    }
}

impl TombstoneGc {
    /// Drops the unclosed markers of the keys that may not be collected, as a restart would, because they would keep a
    /// key from reaching a node that gains it. The others stay, since another member may have closed their round.
    pub(super) fn forget_paused_markers(&mut self, cluster_view: &GcView) {
        self.gc_markers.forget_unclosed(|keyspace, slot| {
            let entry = cluster_view.place.metadata_service.by_id(keyspace);
            entry.is_none_or(|entry| !cluster_view.may_collect(&entry, slot.first_token()))
        });
    }
}
