//! Merges one page of each log into the keys of a reply. This module is pure.
//!
//! Each replica logs a write, so the pages mostly repeat each other. Taking the entries in the order of their
//! timestamps brings those of one write into one reply, which has the key once. Timestamps decide nothing else: a log
//! is always consumed in its own order.

use super::cursor::Cursor;
use crate::base::id::{DiskId, Millis, NodeId};
use crate::model::request::ResetCause;
use crate::protocol::message::change_log::LogPage;
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// A page of a member's log.
pub(super) struct Polled {
    pub(super) node: NodeId,
    pub(super) disk: DiskId,
    pub(super) page: LogPage,
}

/// A changed key.
pub(super) struct Changed {
    pub(super) key: Bytes,
    /// The nodes whose entries name it.
    pub(super) loggers: Vec<NodeId>,
    /// The timestamp of its first entry.
    time: Millis,
}

/// The changed keys of some pages.
pub(super) struct Merged {
    logs: Vec<Polled>,
    pub(super) keys: Vec<Changed>,
    /// For each log and each of its entries that was taken, how many of `keys` must be delivered to pass it.
    needed: Vec<Vec<usize>>,
}

/// Removes the entries that the consumer has had. Returns an error if it has missed others.
pub(super) fn skip_delivered(cursor: &Cursor, logs: &mut [Polled]) -> Result<(), ResetCause> {
    for Polled { disk, page, .. } in logs {
        let position = cursor.position(*disk);
        if position < page.trimmed {
            return Err(ResetCause::Trimmed);
        }
        page.entries.retain(|(_, entry)| !cursor.has_passed(entry));
        // A log that was rolled back answers with a gap. With a cursor or a node of release 0.1.3, only positions tell.
        let next = page.entries.first().map_or(page.end, |(position, _)| *position);
        let is_rolled_back = page.end < position || position.contradicts(next);
        if is_rolled_back || page.entries.iter().any(|(_, entry)| entry.is_gap()) {
            return Err(ResetCause::Lost);
        }
    }
    Ok(())
}

impl Merged {
    /// Takes entries until they name `limit` keys, or until a log that has further pages runs out.
    pub(super) fn of(logs: Vec<Polled>, limit: usize) -> Merged {
        let (mut keys, mut needed) = (Vec::<Changed>::new(), vec![Vec::new(); logs.len()]);
        let mut places: BTreeMap<&Bytes, usize> = BTreeMap::new();
        let head =
            |log: usize, at: usize| logs[log].page.entries.get(at).map(|(_, it)| Reverse((it.time, log)));
        let mut heads: BinaryHeap<_> = (0..logs.len()).filter_map(|log| head(log, 0)).collect();
        let mut is_full = false;
        while let Some(Reverse((time, log))) = heads.pop() {
            let Polled { node, page, .. } = &logs[log];
            let key = &page.entries[needed[log].len()].1.key;
            let place = match places.get(key) {
                Some(place) => *place,
                // The other logs may still repeat keys that have been taken.
                None if is_full => continue,
                None => {
                    places.insert(key, keys.len());
                    keys.push(Changed { key: key.clone(), loggers: Vec::new(), time });
                    keys.len() - 1
                }
            };
            if !keys[place].loggers.contains(node) {
                keys[place].loggers.push(*node);
            }
            needed[log].push(place + 1);
            let next = head(log, needed[log].len());
            is_full |= keys.len() >= limit || (next.is_none() && page.upto < page.end);
            heads.extend(next);
        }
        Merged { logs, keys, needed }
    }

    /// Moves the cursor past the entries of the first `delivered` keys, and sets its `more`. Returns the timestamp of
    /// the oldest change that is known to be waiting.
    pub(super) fn advance(&self, cursor: &mut Cursor, delivered: usize) -> Option<Millis> {
        let (mut more, mut waiting) = (false, Vec::new());
        for (Polled { disk, page, .. }, needed) in self.logs.iter().zip(&self.needed) {
            let passed = needed.iter().take_while(|keys| **keys <= delivered).count();
            if let Some((_, next)) = page.entries.get(passed) {
                waiting.push(next.time);
                let before = passed.checked_sub(1).map(|last| page.entries[last].0);
                cursor.advance(*disk, page, before.unwrap_or(cursor.position(*disk)));
            } else {
                cursor.advance(*disk, page, page.upto);
            }
            more |= passed < page.entries.len() || page.upto < page.end;
        }
        cursor.more = more;
        let last_delivered = self.keys[..delivered].last().filter(|_| more).map(|changed| changed.time);
        waiting.into_iter().min().or(last_delivered)
    }
}
