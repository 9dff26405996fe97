//! Decides which undo logs a new version keeps (see `model::version::undo`).
//!
//! A log begins when one of the key's nodes is out of reach, because that node may be accepting retries. It ends once
//! all nodes have had time to catch up, or it holds no more writes from before they returned.

use crate::base::id::{Dot, Millis};
use crate::model::version::{Lineage, Past, SKEW_MS_MAX, UndoLog};
use crate::request_path::writes::pins::REPAIR_MS_MAX;
use std::cmp::Reverse;

/// The logs of a version may take as many bytes as its value, and at least this many. Every put stores them again.
const LOG_BYTES_MIN: usize = 64 << 10;
/// How many logs a version inherits. Each input of a join can bring its own.
const INHERITED_MAX: usize = 8;

/// Returns the longest logs that start within a client's lineage.
pub(super) fn inherited(pasts: &[Past], read: &Lineage) -> Vec<UndoLog> {
    let mut all = Vec::from_iter(pasts.iter().flat_map(|past| &past.undo_logs));
    all.sort_by_key(|log| Reverse(log.entries.len()));
    let mut logs: Vec<UndoLog> = Vec::new();
    for log in all {
        let is_new = logs.iter().all(|other| other.start != log.start);
        // The log of a live version is still growing, so it must not be crowded out while it is short.
        let is_live = pasts.iter().any(|past| past.ancestors()[0].dot == Some(log.start));
        if is_new && read.dots.contains(log.start) && (is_live || logs.len() < INHERITED_MAX) {
            logs.push(log.clone());
        }
    }
    logs
}

/// Gives the past of the write `own` its logs. The key's nodes have been `connected_for_ms`, or are not if that is `None`.
pub(super) fn keep(
    past: &mut Past,
    mut logs: Vec<UndoLog>,
    (own, value_bytes): (Dot, usize),
    wall: Millis,
    connected_for_ms: Option<u64>,
) {
    if connected_for_ms.is_some_and(|ms| logs.is_empty() || ms >= REPAIR_MS_MAX) {
        return;
    }
    let entries = past.undo_entries(&mut logs);
    logs.insert(0, UndoLog { start: own, entries });

    let mut bytes_left = value_bytes.max(LOG_BYTES_MIN);
    for mut log in logs {
        let Some(start) = past.index_of(log.start).map(|index| past.ancestors()[index].stamp) else {
            continue;
        };
        let oldest = log.truncate(bytes_left, start);
        let predates_return = connected_for_ms.is_none_or(|ms| oldest.after(ms) <= wall.after(SKEW_MS_MAX));
        // A join recognizes an attempt by its edit id.
        let has_ids = log.start == own || !past.edits.may_have_evicted(Millis(start.millis));
        if predates_return && has_ids && !log.entries.is_empty() {
            bytes_left -= log.entries.len();
            past.undo_logs.push(log);
        }
    }
}
