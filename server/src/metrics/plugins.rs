//! Plugins' calls by keyspace and module: time, fuel, memory, failures.
//!
//! In: what each call used. Out: series for whoever reads the figures, as many as there are keyspaces that ask plugins, up to
//! [`SERIES_MAX`]. Absent: calls that were refused before they began.

use super::Counter;
use super::histogram::{FUEL, Histogram, MEMORY_BYTES, MICROS};
use merganser_plugin_host::Stats;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Beyond so many, calls are counted together.
const SERIES_MAX: usize = 200;
const OTHERS: &str = "(others)";

/// Of one keyspace and module.
#[derive(Debug)]
pub(crate) struct Series {
    pub(crate) micros: Histogram,
    pub(crate) fuel: Histogram,
    pub(crate) memory_bytes: Histogram,
    pub(crate) failed: Counter,
}

/// By keyspace, and the beginning of the module's hash.
#[derive(Debug, Default)]
pub(crate) struct PluginCalls(Mutex<BTreeMap<(String, String), Arc<Series>>>);

impl PluginCalls {
    pub(crate) fn note(&self, keyspace: &str, module: &str, stats: &Stats, failed: bool) {
        let series = self.series(keyspace, module);
        series.micros.note(stats.micros);
        series.fuel.note(stats.fuel);
        series.memory_bytes.note(stats.memory_bytes);
        series.failed.add(failed.into());
    }

    fn series(&self, keyspace: &str, module: &str) -> Arc<Series> {
        let mut all = self.0.lock();
        let mut key = (keyspace.to_owned(), module.to_owned());
        if !all.contains_key(&key) && all.len() >= SERIES_MAX {
            key = (OTHERS.to_owned(), OTHERS.to_owned());
        }
        let fresh = || {
            Arc::new(Series {
                micros: Histogram::new(MICROS),
                fuel: Histogram::new(FUEL),
                memory_bytes: Histogram::new(MEMORY_BYTES),
                failed: Counter::default(),
            })
        };
        Arc::clone(all.entry(key).or_insert_with(fresh))
    }

    /// Forgets the modules that are not kept.
    pub(crate) fn keep(&self, kept: impl Fn(&str) -> bool) {
        self.0.lock().retain(|(_, module), _| module == OTHERS || kept(module));
    }

    /// Removes the series of a keyspace.
    pub(crate) fn forget(&self, keyspace: &str) {
        self.0.lock().retain(|(name, _), _| name != keyspace);
    }

    pub(crate) fn all(&self) -> Vec<((String, String), Arc<Series>)> {
        self.0.lock().iter().map(|(key, series)| (key.clone(), Arc::clone(series))).collect()
    }
}
