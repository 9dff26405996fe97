//! Removes plugin modules that are no longer needed: their bytes on disk, and their compiled code in memory
//! and in files.
//!
//! A module is needed if a name points to it, if a keyspace uses it or keeps it for rollback, or if it is
//! being pushed. Unneeded modules are found by comparing with that set rather than by reacting to events,
//! which covers every cause: a removal, a refused push, or a crash between two writes.

use crate::base::id::PluginHash;
use crate::cluster::metadata::{MetadataService, Task};
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, ScanPage, StorageFailure, WriteOp};
use crate::runtime::step::{PageSize, StepContext};
use std::collections::BTreeSet;

/// Maximum number of module records in one scan. Any others are found at the next start.
const RECORDS_MAX: usize = 4_096;
/// Maximum size of that scan in bytes, counting only keys.
const HEAD_BYTES_MAX: usize = 1 << 20;

impl MetadataService {
    /// Returns the modules that the catalog needs, and the built-in ones.
    pub(in crate::cluster::metadata) fn needed_modules(&self) -> BTreeSet<PluginHash> {
        let mut hashes = self.retained_modules.clone();
        hashes.extend(self.plugins().map(|plugin| plugin.hash));
        hashes
    }

    /// Returns the modules that are being pushed through this node.
    fn modules_being_pushed(&self) -> impl Iterator<Item = PluginHash> + '_ {
        let uploads = self.loading.iter().filter(|(_, loading)| loading.is_upload()).map(|(hash, _)| *hash);
        // An uncertain push may yet be chosen.
        let accepted = self.ledger.accepted().into_iter().flat_map(|decree| decree.entries.live_plugins());
        let inherited = self.inherited.iter().flat_map(|metadata| metadata.catalog.live_plugins());
        uploads.chain(self.proposals.pushes()).chain(accepted.chain(inherited).map(|plugin| plugin.hash))
    }

    /// Removes the modules that are no longer needed.
    pub(in crate::cluster::metadata) fn remove_unused_modules(&mut self, ctx: &mut StepContext) {
        let mut needed = self.needed_modules();
        let before = needed.len();
        needed.extend(self.modules_being_pushed());
        // What is being pushed may yet be refused.
        self.may_have_unused_modules = needed.len() > before;
        let at_hand = self.ready.iter().chain(self.loading.keys());
        let gone: BTreeSet<PluginHash> = at_hand.filter(|hash| !needed.contains(*hash)).copied().collect();
        if gone.is_empty() {
            return;
        }
        self.ready.retain(|hash| !gone.contains(hash));
        self.size_checking.retain(|hash| !gone.contains(hash));
        self.loading.retain(|hash, _| !gone.contains(hash));
        self.remove_modules(ctx, gone.into_iter().collect());
        ctx.effects.push(Effect::KeepPlugins { hashes: needed });
    }

    fn remove_modules(&mut self, ctx: &mut StepContext, gone: Vec<PluginHash>) {
        let ops = gone.into_iter().map(|hash| WriteOp::Remove { key: storage_key::module(hash) }).collect();
        ctx.write(ops, Durability::Interval);
    }

    /// Starts the scan for modules that an earlier boot left behind.
    pub(in crate::cluster::metadata) fn scan_stored_modules(&mut self, ctx: &mut StepContext) {
        ctx.effects.push(Effect::KeepPlugins { hashes: self.needed_modules() });
        // A cluster to which nothing was ever pushed has none.
        if !self.catalog().plugins.is_empty() {
            let page = PageSize::heads(RECORDS_MAX, HEAD_BYTES_MAX);
            self.tasks.scan(ctx, Task::Modules, storage_key::modules(), page);
        }
    }

    /// Removes the unneeded modules that the scan found.
    pub(in crate::cluster::metadata) fn on_modules_scanned(
        &mut self,
        ctx: &mut StepContext,
        result: Result<ScanPage, StorageFailure>,
    ) {
        // If the scan failed, the next start tries again.
        let Ok(page) = result else { return };
        let mut needed = self.needed_modules();
        needed.extend(self.modules_being_pushed());
        let found = page.entries.iter().filter_map(|(key, _)| storage_key::module_of(key));
        let gone: Vec<PluginHash> = found.filter(|hash| !needed.contains(hash)).collect();
        if !gone.is_empty() {
            self.remove_modules(ctx, gone);
        }
    }
}
