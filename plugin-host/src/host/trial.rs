//! The calls of law checks and dry runs, and uploads that are compiled only to be checked.

use std::sync::{Arc, PoisonError};
use std::time::Instant;

use bytes::Bytes;

use super::{Host, Plugin, Purpose};
use crate::call::{Answer, Call, Failure, Stats};
use crate::compile::Priority;
use crate::error::Error;
use crate::laws::Settings;
use crate::limits::Limits;
use crate::plugin::{Loaded, PluginHash};
use crate::report::Report;

/// A compiled upload that the cluster may yet refuse. While it lives, [`Host::load`] takes over its code
/// instead of compiling again. Unless that has happened, dropping it leaves nothing behind.
pub struct Staged {
    host: Arc<Host>,
    plugin: Arc<Plugin>,
}

/// Calls a plugin for the law checker. The calls have an instance slot of their own, so no other call waits
/// for them, and they write no logs.
pub(crate) struct Trial<'a> {
    host: &'a Host,
    plugin: Arc<Plugin>,
    deadline: Option<Instant>,
}

/// Calls a plugin on real inputs, only to report its answers. The calls have instance slots of their own, so no
/// other call waits for them, and they write no logs.
#[derive(Clone)]
pub struct DryRun {
    host: Arc<Host>,
    plugin: Arc<Plugin>,
}

impl DryRun {
    /// Returns the plugin's metadata.
    pub fn loaded(&self) -> &Loaded {
        &self.plugin.loaded
    }

    /// Returns the limits of each call.
    pub fn limits(&self) -> &Limits {
        &self.host.limits
    }

    /// Like [`Host::call`]. For a failure, also returns the id for [`Host::failed_input`].
    pub fn call(&self, call: &Call) -> (Result<Answer, Failure>, Stats, Option<String>) {
        let (answer, stats, input_id, _) = self.call_with_report(call);
        (answer, stats, input_id)
    }

    /// Like [`DryRun::call`], with the report of [`Host::call_with_report`].
    pub fn call_with_report(
        &self,
        call: &Call,
    ) -> (Result<Answer, Failure>, Stats, Option<String>, Option<Report>) {
        let (answer, stats, report) = self.host.invoke(&self.plugin, call, Purpose::DryRun);
        let input_id = answer.as_ref().err().and_then(|failure| self.host.dry_run_inputs.keep(call, failure));
        (answer, stats, input_id, report)
    }

    /// Like [`Host::generate`].
    pub fn generate(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure> {
        self.host.value_from(&self.plugin, seed, Purpose::DryRun).0
    }
}

impl Host {
    /// Prepares dry runs of a loaded plugin.
    pub fn dry_run(self: &Arc<Host>, plugin: &PluginHash) -> Option<DryRun> {
        Some(DryRun { host: Arc::clone(self), plugin: self.find(plugin)? })
    }

    /// Admits and compiles a plugin like [`Host::load`], but does not load it.
    pub fn stage(self: &Arc<Host>, wasm: &[u8]) -> Result<Staged, Error> {
        let plugin = self.admit(wasm, Priority::Background, &self.staged)?;
        Ok(Staged { host: Arc::clone(self), plugin })
    }

    pub(crate) fn trial(&self, plugin: &PluginHash) -> Option<Trial<'_>> {
        Some(Trial { host: self, plugin: self.find(plugin)?, deadline: None })
    }
}

impl Staged {
    /// Returns the plugin's metadata.
    pub fn loaded(&self) -> &Loaded {
        &self.plugin.loaded
    }

    /// Prepares dry runs, for which the code stays in memory only.
    pub fn into_dry_run(self) -> DryRun {
        DryRun { host: Arc::clone(&self.host), plugin: Arc::clone(&self.plugin) }
    }

    pub(crate) fn trial(&self) -> Trial<'_> {
        Trial { host: &self.host, plugin: Arc::clone(&self.plugin), deadline: None }
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let (host, hash) = (&self.host, &self.plugin.loaded.hash);
        host.staged.write().unwrap_or_else(PoisonError::into_inner).remove(hash);
        if let Some(cache) = host.cache.as_ref().filter(|_| !host.contains(hash)) {
            cache.remove(&host.engine, hash);
        }
    }
}

impl Trial<'_> {
    /// Stops a call that is running at the deadline.
    pub(crate) fn until(self, deadline: Option<Instant>) -> Self {
        Trial { deadline, ..self }
    }

    pub(crate) fn loaded(&self) -> &Loaded {
        &self.plugin.loaded
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.host.limits
    }

    pub(crate) fn settings(&self) -> &Result<Settings, String> {
        &self.plugin.settings
    }

    pub(crate) fn call(&self, call: &Call) -> (Result<Answer, Failure>, Stats, Option<Report>) {
        self.host.invoke(&self.plugin, call, Purpose::Trial(self.deadline))
    }

    pub(crate) fn generate(&self, seed: &[u8]) -> (Result<Option<Bytes>, Failure>, Stats) {
        self.host.value_from(&self.plugin, seed, Purpose::Trial(self.deadline))
    }

    pub(crate) fn generate_operation(&self, seed: &[u8]) -> (Result<Option<Bytes>, Failure>, Stats) {
        self.host.operation_from(&self.plugin, seed, Purpose::Trial(self.deadline))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyInfo, built_in};

    #[test]
    fn a_second_dry_run_does_not_wait() {
        let host = Arc::new(Host::new(Limits::default()).unwrap());
        let lww = built_in().iter().find(|plugin| plugin.name == "lww").unwrap();
        host.load(lww.wasm).unwrap();
        let _first = host.dry_run_slots.acquire();
        let call = Call::Validate { key: KeyInfo::default(), value: Bytes::new() };
        assert_eq!(host.dry_run(&lww.hash).unwrap().call(&call).0, Ok(Answer::Valid));
    }
}
