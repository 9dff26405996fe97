//! The ids of folded operations, searched in encoded form: there may be thousands, and most calls look up one or none.
//!
//! ```text
//!   sessions   count, then eight bytes for each, sorted
//!   runs       for each session in turn: distance from the end of its previous run, length,
//!              difference from the previous run's minute << 1 | whether the session has another run
//!   ages       the age of each run, or nothing if all are zero
//! ```
//!
//! The ages come last because the modules of release 0.1.2 have none, and stop reading after the runs.

use std::cmp::Ordering;

use merganser_plugin_sdk::Rejection;

use crate::codec::{Reader, Writer, unzigzag, zigzag};
use crate::ids::{MINUTE_MAX, OpId, Run};

/// Sorted, disjoint runs. For bytes that [`Packed::check`] rejects, it contains the runs that decode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Packed(Vec<u8>);

/// Compares bytes where any total order will do. Wasm compares eight bytes as fast as one.
pub(crate) fn compare_words(ours: &[u8], theirs: &[u8]) -> Ordering {
    let ((ours, our_rest), (theirs, their_rest)) = (ours.as_chunks(), theirs.as_chunks());
    let word = |chunk: &[u8; 8]| u64::from_le_bytes(*chunk);
    ours.iter().map(word).cmp(theirs.iter().map(word)).then_with(|| our_rest.cmp(their_rest))
}

impl Ord for Packed {
    fn cmp(&self, other: &Packed) -> Ordering {
        compare_words(&self.0, &other.0)
    }
}

impl PartialOrd for Packed {
    fn partial_cmp(&self, other: &Packed) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Packed {
    /// Packs runs, which must be normalized by [`crate::ids::joined`].
    pub(crate) fn of(runs: &[Run]) -> Packed {
        if runs.is_empty() {
            return Packed(Vec::new());
        }
        let mut sessions: Vec<u64> = runs.iter().map(|run| run.first.session).collect();
        sessions.dedup();
        let mut writer = Writer::part(11 * runs.len() + 2);
        writer.number64(sessions.len() as u64);
        sessions.iter().for_each(|&session| writer.fixed64(session));
        let (mut end, mut minute) = (0, 0);
        for (at, run) in runs.iter().enumerate() {
            let follows = runs.get(at + 1).is_some_and(|next| next.first.session == run.first.session);
            writer.number64(run.first.sequence - end);
            writer.number64(run.last - run.first.sequence);
            writer.number64(zigzag(run.minute.wrapping_sub(minute) as i64) << 1 | u64::from(follows));
            (end, minute) = (if follows { run.last } else { 0 }, run.minute);
        }
        if runs.iter().any(|run| run.age > 0) {
            for run in runs {
                writer.number64(run.age.into());
            }
        }
        Packed(writer.finish())
    }

    /// Reads the bytes without validating them; lookups are safe on invalid data.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Packed, Rejection> {
        Ok(Packed(reader.bytes()?.to_vec()))
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.bytes(&self.0);
    }

    /// Returns the sessions, and a reader for their runs.
    fn parts(&self) -> Result<(&[[u8; 8]], Reader<'_>), Rejection> {
        let mut reader = Reader::part(&self.0);
        let count = if self.0.is_empty() { 0 } else { reader.count()? };
        Ok((reader.all_fixed64(count)?, reader))
    }

    /// Returns the runs with their ages.
    pub(crate) fn with_ages(&self) -> Vec<Run> {
        let mut runs = Vec::new();
        // Invalid bytes contain the runs that decode.
        let _ = self.decode(&mut runs);
        runs
    }

    fn decode(&self, runs: &mut Vec<Run>) -> Result<(), Rejection> {
        let (sessions, reader) = self.parts()?;
        let mut cursor = Cursor::new(sessions, reader);
        while let Some(run) = cursor.next()? {
            runs.push(run);
        }
        if cursor.reader.is_at_end() {
            return Ok(());
        }
        for run in runs.iter_mut() {
            let age = cursor.reader.number64()?;
            run.age = age.try_into().map_err(|_| Rejection::malformed("the age of a run is out of range"))?;
        }
        if runs.iter().all(|run| run.age == 0) {
            return Err(Rejection::malformed("ages that are all zero must be left out"));
        }
        cursor.reader.finish()
    }

    /// Returns the runs with an age of zero, which suffices for lookups.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Run> {
        let mut cursor = self.parts().ok().map(|(sessions, reader)| Cursor::new(sessions, reader));
        std::iter::from_fn(move || cursor.as_mut()?.next().ok()?)
    }

    /// Returns the sessions in ascending order.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = u64> {
        let sessions = self.parts().map_or(&[][..], |(sessions, _)| sessions);
        sessions.iter().map(|session| u64::from_le_bytes(*session))
    }

    pub(crate) fn has_session(&self, session: u64) -> bool {
        let sessions = self.parts().map_or(&[][..], |(sessions, _)| sessions);
        sessions.binary_search_by(|known| u64::from_le_bytes(*known).cmp(&session)).is_ok()
    }

    pub(crate) fn contains(&self, id: OpId) -> bool {
        self.has_session(id.session)
            && self.iter().find(|run| id <= run.end()).is_some_and(|run| run.first <= id)
    }

    /// Checks that the bytes are an encoding that [`Packed::of`] produces.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        let (sessions, _) = self.parts()?;
        let is_sorted = sessions.is_sorted_by(|a, b| u64::from_le_bytes(*a) < u64::from_le_bytes(*b));
        if !is_sorted || (sessions.is_empty() && !self.0.is_empty()) {
            return Err(Rejection::malformed("sessions are missing or not in order"));
        }
        self.decode(&mut Vec::new())
    }
}

/// A position in the encoded runs.
struct Cursor<'a> {
    sessions: &'a [[u8; 8]],
    reader: Reader<'a>,
    /// The last number of the session's previous run, if it has one.
    end: Option<u64>,
    minute: u64,
}

impl<'a> Cursor<'a> {
    fn new(sessions: &'a [[u8; 8]], reader: Reader<'a>) -> Cursor<'a> {
        Cursor { sessions, reader, end: None, minute: 0 }
    }

    #[inline]
    fn next(&mut self) -> Result<Option<Run>, Rejection> {
        let Some((session, rest)) = self.sessions.split_first() else { return Ok(None) };
        let (distance, length, head) =
            (self.reader.number64()?, self.reader.number64()?, self.reader.number64()?);
        // Adjacent runs of the same minute would have been merged.
        let is_apart = self.end.is_none() || distance > u64::from(head >> 1 == 0);
        let sequence = self.end.unwrap_or(0).checked_add(distance);
        let last = sequence.and_then(|sequence| sequence.checked_add(length));
        let minute = self.minute.wrapping_add(unzigzag(head >> 1) as u64);
        let (Some(sequence), Some(last), true, true) = (sequence, last, is_apart, minute <= MINUTE_MAX)
        else {
            return Err(Rejection::malformed("runs of ids are out of range or not in order"));
        };
        (self.end, self.minute) = (Some(last), minute);
        if head & 1 == 0 {
            (self.sessions, self.end) = (rest, None);
        }
        Ok(Some(Run {
            first: OpId { session: u64::from_le_bytes(*session), sequence },
            last,
            minute,
            age: 0,
        }))
    }
}
