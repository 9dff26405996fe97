//! C48, linearizability (P9, R24): the gets, scanned items and writes of an atomic key fit one order, in which
//! each takes effect between its request and its reply.
//!
//! A write with an unknown outcome takes effect before the `until` of its last attempt, or never. A value expires
//! once, and as close to its time as the clocks allow.
//!
//! The search is that of Wing and Gong: it tries each operation that can come next, and remembers its dead ends.

use super::{Check, c49_revisions, violated};
use crate::atomic_history::{Answer, AtomicHistory, Condition, Reader, Shown, WriteIndex};
use merganser_core::model::version::Ballot;
use std::collections::HashSet;

/// Slack for clocks that count whole milliseconds.
const ROUNDING_MS: u64 = 2;

/// Something that happens at one instant of an interval.
#[derive(Debug)]
struct Operation {
    begun_us: u64,
    ended_us: u64,
    what: What,
}

#[derive(Clone, Copy, Debug)]
enum What {
    Read(Shown),
    /// The write's condition does not hold.
    Changed(WriteIndex),
    /// The write takes effect. Without a revision that a client has seen, it need not happen at all.
    Write(WriteIndex, Option<Ballot>),
}

/// The state of a search: which operations are placed, and which of them wrote the key's value.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Prefix {
    is_placed: Vec<bool>,
    writer: Option<usize>,
}

/// Checks the gets, scans and writes of a key.
pub fn on_history(history: &AtomicHistory, key: usize) -> Check {
    check(history, key, "C48", &[Reader::Get, Reader::Scan])
}

/// Checks the writes of a key together with these kinds of reads.
pub(super) fn check(
    history: &AtomicHistory,
    key: usize,
    property: &'static str,
    readers: &[Reader],
) -> Check {
    let reads = history.reads.iter().filter(|read| read.key == key && readers.contains(&read.reader));
    let mut operations = Vec::new();
    for read in reads {
        let what = What::Read(read.shown);
        operations.push(Operation { begun_us: read.begun_us, ended_us: read.ended_us, what });
    }
    for write in (0..history.writes.len()).filter(|write| history.writes[*write].key == key) {
        add_write(history, write, &mut operations);
    }
    operations.sort_by_key(|operation| operation.ended_us);
    let search = Search { history, operations };
    let Err(prefix) = search.run() else { return Ok(()) };
    let value = prefix.writer.map(|writer| &search.operations[writer]);
    let next = Vec::from_iter(search.next(&prefix).into_iter().map(|index| &search.operations[index]));
    violated(property, format!("atomic key {key} is not linearizable: none of {next:?} can follow {value:?}"))
}

fn add_write(history: &AtomicHistory, index: WriteIndex, operations: &mut Vec<Operation>) {
    let write = &history.writes[index];
    let mut begun_us = write.effective_attempts().map(|attempt| attempt.begun_us).min().unwrap_or(u64::MAX);
    let ended_us = write.effective_attempts().map(|attempt| attempt.ended_us).max().unwrap_or(0);
    for attempt in write.attempts.iter().filter(|it| matches!(it.answer, Answer::Changed { .. })) {
        let what = What::Changed(index);
        operations.push(Operation { begun_us: attempt.begun_us, ended_us: attempt.ended_us, what });
        if c49_revisions::retry_finds_first_attempt(history, write) {
            begun_us = begun_us.max(attempt.begun_us);
        }
    }
    let revisions = history.revisions_of(index);
    for revision in &revisions {
        let reply = write.attempts.iter().find(|attempt| attempt.answer == Answer::Wrote(*revision));
        let ended_us = reply.map_or(ended_us, |reply| reply.ended_us);
        operations.push(Operation { begun_us, ended_us, what: What::Write(index, Some(*revision)) });
    }
    if begun_us <= ended_us {
        for _ in revisions.len()..c49_revisions::effects_max(history, write) {
            operations.push(Operation { begun_us, ended_us, what: What::Write(index, None) });
        }
    }
}

struct Search<'a> {
    history: &'a AtomicHistory,
    /// Ordered by their ends.
    operations: Vec<Operation>,
}

impl Search<'_> {
    /// Looks for a legal order. The error is the longest legal prefix.
    fn run(&self) -> Result<(), Prefix> {
        let mut longest = Prefix { is_placed: vec![false; self.operations.len()], writer: None };
        let (mut open, mut tried) = (vec![longest.clone()], HashSet::new());
        let length = |prefix: &Prefix| prefix.is_placed.iter().position(|is_placed| !is_placed);
        while let Some(mut prefix) = open.pop() {
            // A read changes nothing, so placing it at once rules out no order.
            while let Some(read) = self.next(&prefix).into_iter().find(|it| self.is_true(*it, prefix.writer))
            {
                prefix.is_placed[read] = true;
            }
            let Some(first) = length(&prefix) else { return Ok(()) };
            if !tried.insert(prefix.clone()) {
                continue;
            }
            self.extend(&prefix, first, &mut open);
            if Some(first) >= length(&longest) {
                longest = prefix;
            }
        }
        Err(longest)
    }

    /// Returns the operations that no other one must precede.
    fn next(&self, prefix: &Prefix) -> Vec<usize> {
        let left = || (0..self.operations.len()).filter(|index| !prefix.is_placed[*index]);
        let first_end_us = left().next().map_or(0, |first| self.operations[first].ended_us);
        left().filter(|index| self.operations[*index].begun_us <= first_end_us).collect()
    }

    /// Adds each prefix that is one change longer, the likeliest last. `first` is the operation that ends next.
    fn extend(&self, prefix: &Prefix, first: usize, open: &mut Vec<Prefix>) {
        let placing = |index: usize, writer| {
            let mut is_placed = prefix.is_placed.clone();
            is_placed[index] = true;
            Prefix { is_placed, writer }
        };
        let revision_of = |index: usize| match self.operations[index].what {
            What::Write(_, revision) if !prefix.is_placed[index] => revision,
            _ => None,
        };
        // Writes take effect in the order of their revisions (C49).
        let lowest = (first..self.operations.len()).filter_map(revision_of).min();
        let mut certain = None;
        for index in self.next(prefix) {
            let What::Write(write, revision) = self.operations[index].what else { continue };
            if self.holds(write, prefix.writer) {
                let longer = placing(index, (!self.history.writes[write].is_delete).then_some(index));
                match revision {
                    None => open.push(longer),
                    Some(_) if revision == lowest => certain = Some(longer),
                    Some(_) => {}
                }
            }
        }
        let expiry = prefix.writer.and_then(|writer| self.expiry_us(writer));
        if expiry.is_some_and(|(earliest_us, _)| earliest_us <= self.operations[first].ended_us) {
            open.push(Prefix { writer: None, ..prefix.clone() });
        }
        if let What::Write(_, None) = self.operations[first].what {
            open.push(placing(first, prefix.writer));
        }
        open.extend(certain);
    }

    /// Returns the put that an operation applies, and its revision.
    fn put(&self, writer: Option<usize>) -> Option<(WriteIndex, Option<Ballot>)> {
        match self.operations[writer?].what {
            What::Write(write, revision) => Some((write, revision)),
            What::Read(_) | What::Changed(_) => None,
        }
    }

    /// Returns the earliest and the latest time at which a value expires, if it has a time to live.
    fn expiry_us(&self, writer: usize) -> Option<(u64, u64)> {
        let ttl_ms = self.history.writes[self.put(Some(writer))?.0].ttl_ms?;
        // Clocks decide the length of a lease, and nothing else.
        let Some(skew_ms) = self.history.tolerated_skew_ms() else { return Some((0, u64::MAX)) };
        let (Operation { begun_us, ended_us, .. }, error_ms) =
            (&self.operations[writer], skew_ms + ROUNDING_MS);
        Some((begun_us + ttl_ms.saturating_sub(error_ms) * 1_000, ended_us + (ttl_ms + error_ms) * 1_000))
    }

    fn holds(&self, write: WriteIndex, writer: Option<usize>) -> bool {
        match self.history.writes[write].condition {
            Condition::Always => true,
            Condition::Absent => writer.is_none(),
            Condition::Revision(base) => self.put(writer).is_some_and(|(_, revision)| revision == Some(base)),
        }
    }

    /// Returns whether an operation changes nothing, and tells the truth about the value of `writer`.
    fn is_true(&self, index: usize, writer: Option<usize>) -> bool {
        let (operation, expiry) = (&self.operations[index], writer.and_then(|it| self.expiry_us(it)));
        if expiry.is_some_and(|(_, latest_us)| latest_us < operation.begun_us) {
            return false;
        }
        match operation.what {
            What::Write(..) => false,
            What::Changed(write) => !self.holds(write, writer),
            What::Read(Shown::Value(put, None)) => self.put(writer).is_some_and(|(write, _)| write == put),
            What::Read(Shown::Value(put, revision)) => self.put(writer) == Some((put, revision)),
            What::Read(Shown::Present) => writer.is_some(),
            What::Read(Shown::Absent) => writer.is_none(),
            What::Read(Shown::NothingLasting) => writer.is_none() || expiry.is_some(),
        }
    }
}
