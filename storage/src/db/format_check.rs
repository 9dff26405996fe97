//! Shows the caller some of its records before an open changes any file, so that it can refuse a format that it does not know.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::replay::FoundLog;
use crate::cache::Cache;
use crate::error::Error;
use crate::fragment::{Fragment, Kind};
use crate::metrics::Counters;
use crate::record::Record;
use crate::table::{Patience, SortedRun};
use crate::wal::reader::LogContents;

/// A check that [`Db::open`](crate::Db::open) runs before it writes.
#[derive(Debug, Clone)]
pub struct FormatCheck {
    /// Keys that are only ever put or removed, and never merged.
    pub keys: Vec<Bytes>,
    /// Gets the records of those keys that exist and are not damaged. An error becomes [`Error::UnknownFormat`].
    pub check: fn(BTreeMap<Bytes, Record>) -> Result<(), String>,
}

impl FormatCheck {
    /// `logs` are in order from the oldest, `runs` from the newest.
    pub(super) fn run(
        &self,
        dir: &Path,
        logs: &[(FoundLog, LogContents)],
        runs: &[SortedRun],
    ) -> Result<(), Error> {
        let mut logged = BTreeMap::new();
        for (log, contents) in logs {
            for frame in &contents.frames {
                let ops = frame.writes(&log.path)?.into_iter().flatten();
                logged.extend(ops.filter(|(key, _)| self.keys.contains(key)));
            }
        }
        let mut records = BTreeMap::new();
        for key in &self.keys {
            let newest = logged.remove(key).or_else(|| newest_in_tables(runs, key));
            let record = newest.filter(|fragment| fragment.kind == Kind::Put).map(|put| put.into_record(key));
            records.extend(record.and_then(Result::ok).map(|record| (key.clone(), record)));
        }
        (self.check)(records).map_err(|what| Error::UnknownFormat { path: dir.to_owned(), what })
    }
}

/// None also where the key cannot be read: the first read after the open reports that.
fn newest_in_tables(runs: &[SortedRun], key: &[u8]) -> Option<Fragment> {
    let (cache, counters) = (Cache::new(0), Counters::default());
    let tables = runs.iter().filter_map(|run| run.table_for(key));
    for table in tables.filter(|table| table.may_hold(key, xxh3_64_with_seed(key, 0), 0)) {
        if table.health().is_excised(key) {
            return None;
        }
        if !table.health().is_removed(key) {
            let found = table.get(key, &cache, &counters, Patience::Waits).ok()??;
            if let Some(newest) = found.into_iter().next() {
                return Some(newest);
            }
        }
    }
    None
}
