//! The ids by which clients say that an operation is a retry, and what is kept of those whose operations were folded.
//!
//! An id of 16 bytes is a client's session and the number of the operation in it, both big-endian; any other
//! is hashed into a session of its own. Of folded operations a state keeps *runs*: numbers in sequence of one session,
//! with the minute of their stamps, so that they can be let go by age.

use std::ops::Deref;

use merganser_plugin_sdk::Rejection;

use crate::codec::{Reader, Writer};

/// Ids are kept for at least so long after their operation.
pub const RETENTION_MS: u64 = 10 * 60 * 1000;

const MINUTE_MS: u64 = 60 * 1000;
/// Minutes within which something less old than the retention may lie, the first and the last included.
const RETENTION_MINUTES: usize = (RETENTION_MS / MINUTE_MS) as usize + 2;
/// Minutes that a state may name: the year 10889 is far enough.
pub(crate) const MINUTE_MAX: u64 = (1 << 48) / MINUTE_MS;

/// The minute of a stamp.
pub(crate) fn minute_of(millis: u64) -> u64 {
    (millis / MINUTE_MS).min(MINUTE_MAX)
}

/// What was done before this minute is older than the retention: so many minutes were seen since in which something was done.
///
/// No distance is taken between two stamps. So a clock that leaps makes nothing older by more than one minute; and where little is done,
/// ids stay for longer.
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
    /// The client's.
    pub session: u64,
    /// Its operations, by number.
    pub sequence: u64,
}

impl OpId {
    /// None for the empty id, which never marks a retry.
    pub fn of(bytes: &[u8]) -> Option<OpId> {
        let half = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes);
        match bytes.len() {
            0 => None,
            16 => Some(OpId { session: half(&bytes[..8]).ok()?, sequence: half(&bytes[8..]).ok()? }),
            _ => {
                let hash = |basis| bytes.iter().fold(basis, step);
                Some(OpId { session: hash(0xcbf2_9ce4_8422_2325), sequence: hash(0x9ae1_6a3b_2f90_404f) })
            }
        }
    }
}

/// FNV-1a.
fn step(hash: u64, &byte: &u8) -> u64 {
    (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
}

/// Ids in sequence, of one minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Run {
    pub(crate) first: OpId,
    pub(crate) last: u64,
    pub(crate) minute: u64,
}

impl Run {
    pub(crate) fn end(&self) -> OpId {
        OpId { sequence: self.last, ..self.first }
    }
}

/// Makes runs of these: in order, none overlapping, what follows one another in a minute as one. Where two name the same id, the
/// first in order counts.
pub(crate) fn joined(mut runs: Vec<Run>) -> Vec<Run> {
    // Stable, because that is fast where parts are in order, and these are.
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
                continue;
            }
        }
        ordered.push(run);
    }
    ordered
}

/// Requires: the runs are as [`joined`] leaves them.
pub(crate) fn contains(runs: &[Run], id: OpId) -> bool {
    let at = runs.partition_point(|run| run.end() < id);
    runs.get(at).is_some_and(|run| run.first <= id)
}

/// Leaves out those from before the [`horizon`] of which no copy is left, and the oldest of those that are too many. The copies are in order.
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
        let mut minutes: Vec<u64> = runs.iter().map(|run| run.minute).collect();
        minutes.sort_unstable();
        let oldest = minutes[runs.len() - most];
        // Those of the oldest minute that fits in part go as a whole: which of them stay must not depend on their names.
        runs.retain(|run| run.minute > oldest || has_copy(run));
    }
}

/// Sessions that are remembered while ids become bytes or are made of them.
const PLACES: usize = 63;

/// Ids as bytes, one after another:
///
/// ```text
///   place of the session << 1 | whether the minute is another one     place 0: not remembered, it follows in eight bytes
///   distance from the session's last number     distance from the minute before, if it is another one
/// ```
///
/// The place of a session follows from its bits, and whichever was there last is remembered. So neither side searches or sorts, and
/// there is one way to write an id.
pub(crate) struct Names {
    /// Session, and its last number. An empty place is session 0, whose place is the first.
    places: [(u64, u64); PLACES],
    /// The place of the last id.
    last: usize,
    minute: u64,
}

impl Names {
    pub(crate) fn new() -> Names {
        Names { places: [(0, 0); PLACES], last: 0, minute: 0 }
    }

    /// Each bit of the session changes the highest ones of the product.
    #[inline]
    fn place(session: u64) -> usize {
        let mixed = session.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        ((mixed * PLACES as u64) >> 32) as usize
    }

    /// The next id of the client that wrote last, in the same minute.
    #[inline]
    pub(crate) fn next(&self) -> (OpId, u64) {
        let (session, sequence) = self.places[self.last];
        (OpId { session, sequence: sequence.wrapping_add(1) }, self.minute)
    }

    /// The next id was taken.
    #[inline]
    pub(crate) fn advance(&mut self) {
        let (_, sequence) = &mut self.places[self.last];
        *sequence = sequence.wrapping_add(1);
    }

    #[inline]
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
        // Whichever is remembered is written by its place, and by no other.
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
