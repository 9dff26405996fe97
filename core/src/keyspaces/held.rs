//! Which modules this node holds, and that it lets go of the others: their bytes on the disk, their compiled code in memory and in
//! files.
//!
//! Held is what a name points to, what a keyspace uses or used lately, and what is being pushed. Whatever made a module
//! unneeded (a removal, a push that was refused, a crash between two writes), it is found by comparing, not by being told. In: the
//! catalog, what is under way. Out: removals of records, and the list of what the shell keeps. Absent: how modules come in (`modules`).

use super::{Keyspaces, Task};
use crate::event::{Durability, Effect, ScanPage, StorageFailure, WriteOp};
use crate::id::PluginHash;
use crate::storage_key;
use crate::turn::{PageSize, Turn};
use std::collections::BTreeSet;

/// Records of modules that are looked at once. What is beyond is found at the start after.
const RECORDS_MAX: usize = 4_096;
/// The same in bytes, of keys alone.
const HEAD_BYTES_MAX: usize = 1 << 20;

impl Keyspaces {
    /// What the catalog needs, and what is built in.
    pub(super) fn named_or_kept(&self) -> BTreeSet<PluginHash> {
        let mut hashes = self.kept.clone();
        hashes.extend(self.plugins().map(|plugin| plugin.hash));
        hashes
    }

    /// Modules that are being pushed through this node.
    fn arriving(&self) -> impl Iterator<Item = PluginHash> + '_ {
        let uploads = self.loading.iter().filter(|(_, loading)| loading.is_upload()).map(|(hash, _)| *hash);
        // An uncertain push may yet be chosen.
        let accepted = self.ledger.accepted().into_iter().flat_map(|decree| decree.entries.live_plugins());
        let inherited = self.inherited.iter().flat_map(|document| document.catalog.live_plugins());
        uploads.chain(self.proposals.pushes()).chain(accepted.chain(inherited).map(|plugin| plugin.hash))
    }

    /// Lets go of modules that are needed no more.
    pub(super) fn forget_modules(&mut self, turn: &mut Turn) {
        let mut needed = self.named_or_kept();
        let before = needed.len();
        needed.extend(self.arriving());
        // What is being pushed may yet be refused.
        self.untidy = needed.len() > before;
        let at_hand = self.ready.iter().chain(self.loading.keys());
        let gone: BTreeSet<PluginHash> = at_hand.filter(|hash| !needed.contains(*hash)).copied().collect();
        if gone.is_empty() {
            return;
        }
        self.ready.retain(|hash| !gone.contains(hash));
        self.loading.retain(|hash, _| !gone.contains(hash));
        self.remove_modules(turn, gone.into_iter().collect());
        turn.effects.push(Effect::KeepPlugins { hashes: needed });
    }

    fn remove_modules(&mut self, turn: &mut Turn, gone: Vec<PluginHash>) {
        let ops = gone.into_iter().map(|hash| WriteOp::Remove { key: storage_key::module(hash) }).collect();
        turn.write(ops, Durability::Interval);
    }

    /// At the start: what an earlier boot left behind goes.
    pub(super) fn look_for_modules(&mut self, turn: &mut Turn) {
        turn.effects.push(Effect::KeepPlugins { hashes: self.named_or_kept() });
        // A cluster to which nothing was ever pushed has none.
        if !self.catalog().plugins.is_empty() {
            let page = PageSize::heads(RECORDS_MAX, HEAD_BYTES_MAX);
            self.tasks.scan(turn, Task::Modules, storage_key::modules(), page);
        }
    }

    /// Modules that are on the disk.
    pub(super) fn modules_found(&mut self, turn: &mut Turn, result: Result<ScanPage, StorageFailure>) {
        // Where it cannot be read, the next start looks again.
        let Ok(page) = result else { return };
        let mut needed = self.named_or_kept();
        needed.extend(self.arriving());
        let found = page.entries.iter().filter_map(|(key, _)| storage_key::module_of(key));
        let gone: Vec<PluginHash> = found.filter(|hash| !needed.contains(hash)).collect();
        if !gone.is_empty() {
            self.remove_modules(turn, gone);
        }
    }
}
