//! Merges one page of each log into the keys of a reply. This module is pure.
//!
//! Each replica logs a write, but in its own order. One read of a key covers all entries that were polled before it,
//! so the cursor passes them wherever they are in their pages. Timestamps only decide which keys come first.

use super::cursor::{Cursor, Span};
use crate::base::id::{DiskId, Millis, NodeId};
use crate::model::change_log::Position;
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
    pub(super) time: Millis,
}

/// The changed keys of some pages.
pub(super) struct Merged {
    pub(super) logs: Vec<Polled>,
    pub(super) keys: Vec<Changed>,
    /// The index of each key in `keys`.
    places: BTreeMap<Bytes, usize>,
}

/// Removes the entries that the consumer has had. Returns an error if it has missed others.
pub(super) fn skip_delivered(cursor: &Cursor, logs: &mut [Polled]) -> Result<(), ResetCause> {
    for Polled { disk, page, .. } in logs {
        let position = cursor.position(*disk);
        if position < page.trimmed {
            return Err(ResetCause::Trimmed);
        }
        page.entries.retain(|(at, entry)| !cursor.has_passed((*disk, *at), entry));
        // A log that was rolled back answers with a gap. For a cursor without last entries, only positions tell.
        let next = page.entries.first().map_or(page.end, |(position, _)| *position);
        let furthest = cursor.spans(*disk).last().map_or(position, |(_, last)| *last);
        let is_rolled_back = page.end < furthest || position.contradicts(next);
        if is_rolled_back || page.entries.iter().any(|(_, entry)| entry.is_gap()) {
            return Err(ResetCause::Lost);
        }
    }
    Ok(())
}

impl Merged {
    /// Takes entries until they name `limit` keys, or until a log that has further pages runs out.
    pub(super) fn of(logs: Vec<Polled>, limit: usize) -> Merged {
        let mut merged = Merged { logs: Vec::new(), keys: Vec::new(), places: BTreeMap::new() };
        // With equal timestamps the logs take turns. Draining one would leave many spans in the others.
        let head =
            |log: usize, at: usize| logs[log].page.entries.get(at).map(|(_, it)| Reverse((it.time, at, log)));
        let mut heads: BinaryHeap<_> = (0..logs.len()).filter_map(|log| head(log, 0)).collect();
        while let Some(Reverse((time, at, log))) = heads.pop() {
            let page = &logs[log].page;
            let key = &page.entries[at].1.key;
            if !merged.places.contains_key(key) {
                merged.places.insert(key.clone(), merged.keys.len());
                merged.keys.push(Changed { key: key.clone(), loggers: Vec::new(), time });
            }
            let next = head(log, at + 1);
            if merged.keys.len() >= limit || (next.is_none() && page.upto < page.end) {
                break;
            }
            heads.extend(next);
        }
        for log in logs {
            merged.add(log);
        }
        merged
    }

    /// Adds the first or the next page of a log, without taking further keys.
    pub(super) fn add(&mut self, polled: Polled) {
        for (_, entry) in &polled.page.entries {
            if let Some(place) = self.places.get(&entry.key)
                && !self.keys[*place].loggers.contains(&polled.node)
            {
                self.keys[*place].loggers.push(polled.node);
            }
        }
        let Some(Polled { page, .. }) = self.logs.iter_mut().find(|log| log.node == polled.node) else {
            return self.logs.push(polled);
        };
        // The end stays that of the first page. Otherwise the consumer of a busy keyspace would never catch up.
        page.entries.extend(polled.page.entries);
        page.upto = polled.page.upto;
        page.last_entry = polled.page.last_entry.or(page.last_entry);
    }

    /// Moves the cursor past the entries of the first `delivered` keys, and sets its `more`. Returns the timestamp of
    /// the oldest change that is known to be waiting.
    pub(super) fn advance(&self, cursor: &mut Cursor, delivered: usize) -> Option<Millis> {
        let (mut more, mut times) = (false, Vec::new());
        for Polled { disk, page, .. } in &self.logs {
            let (mut passed, mut waiting) = (cursor.spans(*disk).to_vec(), Vec::new());
            passed.push((Position::START, cursor.position(*disk)));
            for (position, entry) in &page.entries {
                if self.places.get(&entry.key).is_some_and(|place| *place < delivered) {
                    passed.push((*position, *position));
                    continue;
                }
                if waiting.is_empty() && *position <= page.end {
                    times.push(entry.time);
                    more = true;
                }
                waiting.push(*position);
            }
            if waiting.is_empty() {
                passed.push((Position::START, page.upto));
            }
            let mut spans = join_spans(passed, &waiting, page.upto);
            let (_, position) = spans.remove(0);
            cursor.note_page(*disk, page);
            cursor.advance(*disk, position, spans);
            more |= page.upto < page.end;
        }
        cursor.more = more;
        let last_delivered = self.keys[..delivered].last().filter(|_| more).map(|changed| changed.time);
        times.into_iter().min().or(last_delivered)
    }
}

/// Sorts spans, and joins those between which no entry is `waiting`. That is known only up to `read_upto`.
fn join_spans(mut spans: Vec<Span>, waiting: &[Position], read_upto: Position) -> Vec<Span> {
    let waiting_before = |position: Position| waiting.partition_point(|it| *it < position);
    spans.sort_unstable();
    let mut joined: Vec<Span> = Vec::new();
    for (first, last) in spans {
        match joined.last_mut() {
            Some((_, end)) if first <= read_upto && waiting_before(first) <= waiting_before(*end) => {
                *end = last.max(*end);
            }
            _ => joined.push((first, last)),
        }
    }
    joined
}
