//! Operation ids, which identify retries, and their retention after operations are folded.
//!
//! A 16-byte id is a client's session and a sequence number, both big-endian; any other id is hashed into a
//! session of its own. For folded operations a state keeps *runs*: consecutive sequence numbers of one
//! session, with the minute of their timestamps, so that they can expire. One minute can bring more runs than a
//! state keeps, so runs are also grouped into *generations*, and the oldest generation is dropped first.

use std::cmp::Reverse;
use std::ops::Deref;

use merganser_plugin_sdk::Rejection;

use crate::codec::{Reader, Writer};

/// The minimum time for which an operation's id is kept.
pub const RETENTION_MS: u64 = 10 * 60 * 1000;

const MINUTE_MS: u64 = 60 * 1000;
/// How many distinct minutes the retention period can touch, including the first and the last.
const RETENTION_MINUTES: usize = (RETENTION_MS / MINUTE_MS) as usize + 2;
/// The latest minute that a state may contain, in the year 10889.
pub(crate) const MINUTE_MAX: u64 = (1 << 48) / MINUTE_MS;

/// How many runs complete a generation. A state exceeds its limit of runs by about this many.
const GENERATION_RUNS: usize = 128;

/// Returns the minute of a timestamp.
pub(crate) fn minute_of(millis: u64) -> u64 {
    (millis / MINUTE_MS).min(MINUTE_MAX)
}

/// Returns the minute before which ids have expired, because enough later minutes contain operations.
///
/// Only distinct minutes are counted; timestamps are never subtracted. A clock jump therefore ages an id by
/// at most one minute, and ids of rarely written keys are kept longer.
pub(crate) fn horizon(of: impl Iterator<Item = u64>) -> u64 {
    let mut minutes: Vec<u64> = Vec::new();
    for minute in of {
        // Most come in order.
        if minutes.last() != Some(&minute) {
            minutes.push(minute);
        }
    }
    if minutes.len() <= RETENTION_MINUTES {
        return 0;
    }
    minutes.sort_unstable();
    minutes.dedup();
    minutes.len().checked_sub(RETENTION_MINUTES).map_or(0, |at| minutes[at])
}

/// An operation's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpId {
    /// The client's session.
    pub session: u64,
    /// The operation's number within the session.
    pub sequence: u64,
}

impl OpId {
    /// Parses an id. Returns `None` for the empty id, which never marks a retry.
    pub fn of(bytes: &[u8]) -> Option<OpId> {
        let half = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes);
        match bytes.len() {
            0 => None,
            16 => Some(OpId { session: half(&bytes[..8]).ok()?, sequence: half(&bytes[8..]).ok()? }),
            _ => {
                let hash = |basis| bytes.iter().fold(basis, step);
                Some(OpId { session: hash(FNV_BASIS), sequence: hash(0x9ae1_6a3b_2f90_404f) })
            }
        }
    }

    /// Returns the id for a hash that the first format kept in its place. Zero stood for no id.
    pub(crate) fn of_first_hash(hash: u64) -> Option<OpId> {
        (hash != 0).then_some(OpId { session: hash, sequence: 0 })
    }

    /// Returns the id that an operation has if it was recorded in the first format.
    pub(crate) fn in_first_format(bytes: &[u8]) -> OpId {
        OpId { session: bytes.iter().fold(FNV_BASIS, step).max(1), sequence: 0 }
    }
}

const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// FNV-1a.
fn step(hash: u64, &byte: &u8) -> u64 {
    (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
}

/// Consecutive ids of one session, from the same minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Run {
    pub(crate) first: OpId,
    pub(crate) last: u64,
    pub(crate) minute: u64,
    /// How many generations have begun since the run last grew.
    pub(crate) age: u32,
}

impl Run {
    pub(crate) fn end(&self) -> OpId {
        OpId { sequence: self.last, ..self.first }
    }
}

/// Normalizes runs: sorts them, removes overlaps, and merges adjacent runs of the same minute. If two runs
/// contain the same id, the first in sort order keeps it.
pub(crate) fn joined(mut runs: Vec<Run>) -> Vec<Run> {
    // The stable sort is fast on partly sorted input such as this.
    runs.sort();
    let mut ordered: Vec<Run> = Vec::with_capacity(runs.len());
    for mut run in runs {
        if let Some(last) = ordered.last_mut()
            && last.first.session == run.first.session
        {
            if run.last <= last.last {
                continue;
            }
            run.first.sequence = run.first.sequence.max(last.last + 1);
            if run.first.sequence == last.last + 1 && run.minute == last.minute {
                last.last = run.last;
                last.age = last.age.min(run.age);
                continue;
            }
        }
        ordered.push(run);
    }
    ordered
}

/// Returns whether a run contains `id`. The runs must be normalized by [`joined`].
pub(crate) fn contains(runs: &[Run], id: OpId) -> bool {
    let at = runs.partition_point(|run| run.end() < id);
    runs.get(at).is_some_and(|run| run.first <= id)
}

/// Appends the runs of later operations, which makes all others older than those.
pub(crate) fn append(runs: &mut Vec<Run>, later: Vec<Run>) {
    if runs.is_empty() {
        *runs = later;
    } else if let Some(oldest) = later.iter().map(|run| run.age).max() {
        grow_older(runs, oldest.saturating_add(1));
        runs.extend(later);
    }
}

/// Begins a new generation if the newest is complete.
pub(crate) fn close_generation(runs: &mut [Run]) {
    if runs.len() < GENERATION_RUNS {
        // So few runs need no order, and ages of zero take no space.
        for run in runs {
            run.age = 0;
        }
    } else if runs.iter().filter(|run| run.age == 0).count() >= GENERATION_RUNS {
        grow_older(runs, 1);
    }
}

fn grow_older(runs: &mut [Run], generations: u32) {
    for run in runs {
        run.age = run.age.saturating_add(generations);
    }
}

/// Drops the runs before the [`horizon`], and those that at least `most` others are known to follow, unless they
/// contain one of the sorted `copies`.
pub(crate) fn retain(
    runs: &mut Vec<Run>,
    horizon: u64,
    copies: &impl Deref<Target = Vec<OpId>>,
    most: usize,
) {
    let has_copy = |run: &Run| {
        let at = copies.partition_point(|&id| id < run.first);
        copies.get(at).is_some_and(|id| *id <= run.end())
    };
    runs.retain(|run| run.minute >= horizon || has_copy(run));
    if runs.len() > most {
        let recency = |run: &Run| (run.minute, Reverse(run.age));
        let mut recencies: Vec<_> = runs.iter().map(recency).collect();
        let oldest = *recencies.select_nth_unstable(runs.len() - most).1;
        // The order within a generation is unknown, so the one at the boundary stays whole.
        runs.retain(|run| recency(run) >= oldest || has_copy(run));
    }
}

/// The size of the session cache that is used to encode and decode ids.
const PLACES: usize = 63;

/// Encodes and decodes a sequence of ids:
///
/// ```text
///   cache slot << 1 | whether the minute changed     slot 0: not cached, the session follows in eight bytes
///   difference from the session's last number     difference from the previous minute, if it changed
/// ```
///
/// A session's slot is a hash of its bits, and each slot caches the last session that used it. Neither side
/// searches or sorts, and each id has exactly one encoding.
pub(crate) struct Names {
    /// Each slot's session and its last number. An empty slot holds session 0, which hashes to the first.
    places: [(u64, u64); PLACES],
    /// The slot of the last id.
    last: usize,
    minute: u64,
}

impl Names {
    pub(crate) fn new() -> Names {
        Names { places: [(0, 0); PLACES], last: 0, minute: 0 }
    }

    /// Returns the session's slot. Every bit of the session affects the high bits of the product.
    #[inline]
    fn place(session: u64) -> usize {
        let mixed = session.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        ((mixed * PLACES as u64) >> 32) as usize
    }

    /// Returns the predicted id: the next one of the client that wrote last, in the same minute.
    #[inline]
    pub(crate) fn next(&self) -> (OpId, u64) {
        let (session, sequence) = self.places[self.last];
        (OpId { session, sequence: sequence.wrapping_add(1) }, self.minute)
    }

    /// Consumes the predicted id.
    #[inline]
    pub(crate) fn advance(&mut self) {
        let (_, sequence) = &mut self.places[self.last];
        *sequence = sequence.wrapping_add(1);
    }

    #[inline(always)]
    pub(crate) fn write(&mut self, writer: &mut Writer, id: OpId, minute: u64) {
        self.last = Names::place(id.session);
        let is_later = u64::from(minute != self.minute);
        let (session, last) = &mut self.places[self.last];
        if *session == id.session {
            writer.number64((self.last as u64 + 1) << 1 | is_later);
        } else {
            writer.number64(is_later);
            writer.fixed64(id.session);
            (*session, *last) = (id.session, 0);
        }
        writer.distance(std::mem::replace(last, id.sequence), id.sequence);
        if is_later == 1 {
            writer.distance(std::mem::replace(&mut self.minute, minute), minute);
        }
    }

    #[inline(always)]
    pub(crate) fn read(&mut self, reader: &mut Reader<'_>) -> Result<(OpId, u64), Rejection> {
        let head = reader.number64()?;
        let known = head >> 1;
        let session = match known {
            0 => reader.fixed64()?,
            _ => self.places.get((known - 1) as usize).map_or(0, |(session, _)| *session),
        };
        let place = Names::place(session);
        let (held, last) = &mut self.places[place];
        // A cached session must be encoded by its own slot, and in no other way.
        if known == 0 && *held != session {
            (*held, *last) = (session, 0);
        } else if known != place as u64 + 1 {
            return Err(Rejection::malformed("a session is not in its one form"));
        }
        *last = reader.from(*last)?;
        let id = OpId { session, sequence: *last };
        self.last = place;
        if head & 1 == 1 {
            let minute = reader.from(self.minute)?;
            if minute == self.minute || minute > MINUTE_MAX {
                return Err(Rejection::malformed("a minute is out of range, or no other one"));
            }
            self.minute = minute;
        }
        Ok((id, self.minute))
    }
}
