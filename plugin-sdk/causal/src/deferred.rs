//! Removals from a set or map that have overtaken the writes which they remove.
//!
//! A client adds an element at one node, and removes it at another that lacks the addition. The state keeps the removal
//! with the missing dots, and hides such a write when it arrives. The next operation then drops both.
//!
//! ```text
//!   removals   count, then for each: actor, counter, minute, number of names, names, number of spans, spans
//!   span       actor, after, upto
//! ```

use std::collections::{BTreeMap, BTreeSet};

use merganser_plugin_sdk::{Operation, Rejection, Span};

use crate::codec::{Reader, Writer};
use crate::history::{History, Tally};
use crate::ids::MINUTE_MAX;

/// The weight of the deferred removals that an operation leaves: about a thousand removals of a UUID.
const DEFERRED_BYTES_MAX: usize = 128 << 10;
/// What a removal, and each of its spans, weighs without the names.
const PART_BYTES: usize = 40;

/// Deferred removals by the dot of their operation. As with writes, one that a history contains but lacks is done.
pub(crate) type Deferred = BTreeMap<(u64, u64), Removal>;
/// Ranges of dots, as `(actor, after, upto)`.
pub(crate) type Ranges = BTreeSet<(u64, u64, u64)>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Removal {
    minute: u64,
    /// Empty if all names are removed.
    pub(crate) names: BTreeSet<Vec<u8>>,
    pub(crate) missing: Ranges,
}

impl Removal {
    fn weight(&self) -> usize {
        PART_BYTES * (1 + self.missing.len()) + self.names.iter().map(|name| name.len() + 1).sum::<usize>()
    }
}

impl<T: Tally> History<T> {
    /// Defers the removal of the `missing` writes of these names, or of all names if there are none.
    pub(crate) fn defer(&mut self, operation: &Operation, names: BTreeSet<Vec<u8>>, missing: &[Span]) {
        let mut ranges = Ranges::new();
        for &Span { actor, after, upto } in missing {
            // The node no longer knows the dots of retired actors, but the history does.
            if !self.covers(actor, after, upto) {
                ranges.insert((actor, after, upto));
            }
        }
        if !ranges.is_empty() {
            let removal = Removal { minute: self.minute_of(operation), names, missing: ranges };
            self.deferred.insert(operation.dot.order(), removal);
        }
    }

    /// Returns the dots of the deferred removals that wait for nothing, or are too old or too many. Writes may never
    /// arrive, as when the key was deleted after them.
    pub(crate) fn finished_removals(&self, may_forget: bool) -> Vec<(u64, u64)> {
        let horizon = if may_forget && !self.deferred.is_empty() { self.horizon() } else { 0 };
        let mut by_age: Vec<_> = self.deferred.iter().collect();
        by_age.sort_by_key(|(_, removal)| removal.minute);
        let (mut finished, mut weight) = (Vec::new(), 0);
        for (&dot, removal) in by_age.into_iter().rev() {
            let has_all = removal.missing.iter().all(|&(actor, after, upto)| self.covers(actor, after, upto));
            if has_all || removal.minute < horizon || weight + removal.weight() > DEFERRED_BYTES_MAX {
                finished.push(dot);
            } else {
                weight += removal.weight();
            }
        }
        finished
    }

    /// Joins the deferred removals. It must come before the join of the spans, which tell which ones are done.
    pub(crate) fn join_deferred(&mut self, other: &History<T>) {
        self.deferred.retain(|dot, _| other.deferred.contains_key(dot) || !other.contains(*dot));
        for (&dot, removal) in &other.deferred {
            let is_kept = match self.deferred.get(&dot) {
                Some(known) => known < removal,
                None => !self.contains(dot),
            };
            if is_kept {
                self.deferred.insert(dot, removal.clone());
            }
        }
    }
}

/// Precedes the removals, if there are any. Releases before 0.1.4 reject it, as one actor without spans.
const PREFIX: [u8; 3] = [1, 0, 0];

pub(crate) fn write(deferred: &Deferred, writer: &mut Writer) {
    if deferred.is_empty() {
        return;
    }
    write_numbers(writer, PREFIX.map(u64::from));
    writer.number64(deferred.len() as u64);
    for (&(actor, counter), removal) in deferred {
        write_numbers(writer, [actor, counter, removal.minute]);
        writer.number64(removal.names.len() as u64);
        for name in &removal.names {
            writer.bytes(name);
        }
        writer.number64(removal.missing.len() as u64);
        for &range in &removal.missing {
            write_numbers(writer, range.into());
        }
    }
}

fn write_numbers(writer: &mut Writer, numbers: [u64; 3]) {
    for number in numbers {
        writer.number64(number);
    }
}

pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Deferred, Rejection> {
    let mut deferred = Deferred::new();
    let Some(rest) = reader.rest().strip_prefix(&PREFIX) else { return Ok(deferred) };
    *reader = Reader::part(rest);
    for _ in 0..reader.count()? {
        let dot = (reader.number64()?, reader.number64()?);
        let minute = reader.number(MINUTE_MAX.into())? as u64;
        let names = read_set(reader, |reader| Ok(reader.bytes()?.to_vec()))?;
        let missing =
            read_set(reader, |reader| Ok((reader.number64()?, reader.number64()?, reader.number64()?)))?;
        if deferred.last_key_value().is_some_and(|(last, _)| dot <= *last) {
            return Err(out_of_order());
        }
        deferred.insert(dot, Removal { minute, names, missing });
    }
    if deferred.is_empty() { Err(out_of_order()) } else { Ok(deferred) }
}

fn read_set<I: Ord>(
    reader: &mut Reader<'_>,
    read_item: impl Fn(&mut Reader<'_>) -> Result<I, Rejection>,
) -> Result<BTreeSet<I>, Rejection> {
    let mut items = BTreeSet::new();
    for _ in 0..reader.count()? {
        let item = read_item(reader)?;
        if items.last() >= Some(&item) {
            return Err(out_of_order());
        }
        items.insert(item);
    }
    Ok(items)
}

fn out_of_order() -> Rejection {
    Rejection::malformed("deferred removals are empty or not in order")
}
