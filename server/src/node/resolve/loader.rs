//! Loads and unloads modules, when `loads` says so.

use super::loads::{Load, Message};
use super::{Shared, convert, find_built_in};
use crate::node::inbox::Input;
use merganser_core::base::id::PluginHash;
use merganser_plugin_host as host;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};

impl Shared {
    /// Runs a load on a thread of its own, and reports its end to the scheduler.
    pub(super) fn start_load(self: &Arc<Self>, load: Load, scheduler: &mpsc::Sender<Message>) {
        let not_started = Message::Ended { load: load.clone(), must_retry: true };
        let (shared, ends) = (Arc::clone(self), scheduler.clone());
        let started = std::thread::Builder::new().name("plugin-compile".into()).spawn(move || {
            // A panic must not block the queue.
            let is_settled = catch_unwind(AssertUnwindSafe(|| shared.load(&load))).unwrap_or(false);
            // After a failure, the calls fail too, so none waits for more than one attempt.
            shared.lanes.release(load.hash);
            let _ = ends.send(Message::Ended { load, must_retry: !is_settled });
        });
        if started.is_err() {
            self.metrics.plugin_host_failures.add(1);
            let _ = scheduler.send(not_started);
        }
    }

    /// Performs a load. Returns `false` if it failed transiently and must be retried.
    fn load(&self, load: &Load) -> bool {
        let plugin = convert::hash(load.hash);
        self.metrics.plugin_loads.add(1);
        self.claims.add(plugin);
        let result = match self.host.load_with(&load.module, self.priorities.apply(load)) {
            Err(error) if error.is_transient() => {
                self.metrics.plugin_host_failures.add(1);
                tracing::warn!(%plugin, %error, "plugin_load_put_off");
                return false;
            }
            Ok(loaded) if loaded.hash != plugin => Err("the module does not match its hash".to_owned()),
            Ok(loaded) => Ok(convert::facts(loaded)),
            Err(error) => Err(error.to_string()),
        };
        if let (Err(error), Some(built_in)) = (&result, find_built_in(load.hash)) {
            tracing::error!(plugin = built_in.name, %error, "built_in_refused");
        }
        self.driver.send(Input::PluginLoaded { hash: load.hash, result });
        true
    }

    /// Unloads all uploaded modules except these.
    pub(super) fn keep(&self, hashes: &BTreeSet<PluginHash>) {
        self.priorities.keep(hashes);
        self.breakers.lock().retain(|(_, hash), _| hashes.contains(hash) || find_built_in(*hash).is_some());
        let built_in = host::embedded().map(|known| PluginHash(known.hash.0));
        let kept: BTreeSet<_> =
            hashes.iter().copied().chain(built_in).map(|hash| format!("{hash:?}")).collect();
        self.metrics.plugin_calls_by_module.keep(|module| kept.contains(module));
        self.claims.set(hashes.iter().map(|hash| convert::hash(*hash)).collect(), &self.host);
    }
}
