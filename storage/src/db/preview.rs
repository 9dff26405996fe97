//! Reads selected records before an open changes any file, so that the caller can refuse the database.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::replay::FoundLog;
use crate::error::Error;
use crate::fragment::{Fragment, Kind};
use crate::record::Record;
use crate::table::{ReadMode, SortedRun};
use crate::wal::deltas::DeltaDecoder;
use crate::wal::reader::LogContents;

/// Returns the records of the keys that exist and are not damaged. `logs` are ordered oldest first, and `runs` newest
/// first.
pub(super) fn records(
    keys: &[Bytes],
    logs: &[(FoundLog, LogContents)],
    runs: &[SortedRun],
) -> Result<BTreeMap<Bytes, Record>, Error> {
    let mut logged = BTreeMap::new();
    for (log, contents) in logs.iter().filter(|_| !keys.is_empty()) {
        let mut deltas = DeltaDecoder::default();
        for frame in &contents.frames {
            let ops = frame.writes(&log.path)?.into_iter().flatten();
            for op in ops.filter(|op| keys.contains(&op.key)) {
                let (key, fragment) = deltas.decode(op, &log.path, frame.offset)?;
                logged.insert(key, fragment);
            }
        }
    }
    let mut records = BTreeMap::new();
    for key in keys {
        let newest = logged.remove(key).or_else(|| newest_in_tables(runs, key));
        let record = newest.filter(|fragment| fragment.kind == Kind::Put).map(|put| put.into_record(key));
        records.extend(record.and_then(Result::ok).map(|record| (key.clone(), record)));
    }
    Ok(records)
}

/// Returns the key's newest fragment in the tables. Also returns `None` if the key is unreadable, which the
/// first read after the open reports.
fn newest_in_tables(runs: &[SortedRun], key: &[u8]) -> Option<Fragment> {
    for table in runs.iter().filter_map(|run| run.table_for(key)) {
        if !table.may_hold(key, ReadMode::Blocking).ok()?? {
            continue;
        }
        if table.health().is_excised(key) {
            return None;
        }
        if !table.health().is_removed(key) {
            let found = table.get(key, ReadMode::Blocking).ok()??;
            if let Some(newest) = found.into_iter().next() {
                return Some(newest);
            }
        }
    }
    None
}
