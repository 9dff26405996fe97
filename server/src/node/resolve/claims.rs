//! Tracks which plugins each node of this process needs.
//!
//! In tests, several nodes share one engine, and one may still use a plugin that another has removed. A
//! module is therefore unloaded only when no node claims it.

use merganser_plugin_host::{Host, PluginHash, embedded};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

static CLAIMS: Mutex<BTreeMap<u64, BTreeSet<PluginHash>>> = Mutex::new(BTreeMap::new());
static NODES: AtomicU64 = AtomicU64::new(0);

/// One node's claims, which are released on drop.
pub(super) struct Claims(u64);

impl Claims {
    pub(super) fn new() -> Claims {
        Claims(NODES.fetch_add(1, Ordering::Relaxed))
    }

    /// Claims a plugin. Call this before loading it.
    pub(super) fn add(&self, plugin: PluginHash) {
        CLAIMS.lock().entry(self.0).or_default().insert(plugin);
    }

    /// Replaces this node's claims, and unloads the modules that no node claims.
    pub(super) fn set(&self, plugins: BTreeSet<PluginHash>, host: &Host) {
        // Hold the lock while unloading, so that no node claims a module that is about to be unloaded.
        let mut claims = CLAIMS.lock();
        claims.insert(self.0, plugins);
        let built_in = embedded().map(|plugin| plugin.hash);
        host.keep(&claims.values().flatten().copied().chain(built_in).collect());
    }
}

impl Drop for Claims {
    fn drop(&mut self) {
        CLAIMS.lock().remove(&self.0);
    }
}
