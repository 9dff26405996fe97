//! Calls that are short enough for an event loop.
//!
//! Creating and clearing an instance takes several times as long as validating a small value, so validations reuse
//! one. Their answer says only whether a value is valid. Other calls compute values on which nodes must agree, and so
//! always get a fresh instance.

use super::{Host, Plugin, Purpose};
use crate::call::{Answer, Call, Failure, Stats};
use crate::engine::{self, KEPT_INSTANCES_MAX};
use crate::exports::Running;
use crate::plugin::PluginHash;
use crate::report::Report;
use crate::sandbox::Guest;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;
use wasmtime::Store;
use wasmtime::component::Instance;

/// The most memory of an inline call. Fuel does not pay for setting up and clearing it.
pub const INLINE_MEMORY_BYTES_MAX: u64 = 512 << 10;

/// An instance that has validated a value, and can do so again.
pub(super) struct Validator {
    plugin: PluginHash,
    store: Store<Guest>,
    instance: Instance,
}

impl Host {
    /// Like [`Host::call_briefly`], but never waits, discards log lines, and allows only [`INLINE_MEMORY_BYTES_MAX`]. A
    /// failure says nothing about the plugin, so make the call again in full. The module must be trusted to be quick,
    /// and to keep no state between validations.
    pub fn call_inline(
        &self,
        plugin: &PluginHash,
        call: &Call,
        fuel: u64,
    ) -> (Result<Answer, Failure>, Stats, Option<Report>) {
        let Some(plugin) = self.find(plugin) else { return (Err(Failure::Missing), Stats::default(), None) };
        let Ok(mut kept) = self.validators.try_lock() else {
            return (Err(Failure::Timeout), Stats::default(), None);
        };
        if !matches!(call, Call::Validate { .. }) {
            return self.invoke(&plugin, call, Purpose::Inline(fuel));
        }
        let started = Instant::now();
        let validator = kept.extract_if(.., |it| it.plugin == plugin.loaded.hash).next();
        let outcome = catch_unwind(AssertUnwindSafe(|| self.validate(&plugin, validator, call, fuel)));
        let mut stats = Stats { micros: started.elapsed().as_micros() as u64, ..Stats::default() };
        let Ok(Ok((answer, validator))) = outcome else { return (Err(Failure::OutOfFuel), stats, None) };
        stats.fuel = fuel - validator.store.get_fuel().unwrap_or(0).min(fuel);
        stats.memory_bytes = validator.store.data().memory_bytes;
        // The next call must have room to grow.
        if stats.memory_bytes <= INLINE_MEMORY_BYTES_MAX * 3 / 4 {
            kept.truncate(KEPT_INSTANCES_MAX as usize - 1);
            kept.insert(0, validator);
        }
        (self.within_limits(answer), stats, None)
    }

    fn validate(
        &self,
        Plugin { loaded, compiled, .. }: &Plugin,
        kept: Option<Validator>,
        call: &Call,
        fuel: u64,
    ) -> wasmtime::Result<(Answer, Validator)> {
        let (mut store, instance) = match kept {
            Some(Validator { store, instance, .. }) => (store, Some(instance)),
            None => (self.new_store(&loaded.hash, compiled, INLINE_MEMORY_BYTES_MAX, None), None),
        };
        store.set_fuel(fuel)?;
        engine::limit_time(&mut store, self.limits.cpu_time, None);
        let instance = instance.map_or_else(|| compiled.pre.instantiate(&mut store), Ok)?;
        let (answer, _) = Running { exports: &compiled.exports, store: &mut store, instance }.invoke(call)?;
        Ok((answer, Validator { plugin: loaded.hash, store, instance }))
    }
}
