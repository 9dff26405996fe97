//! Joins the pages of several replicas, key by key. This module is pure.
//!
//! The input is one list of records per replica, in key order. The output is the joined state of each key, or
//! the counts of the keys.

use super::{Answer, Held, Range};
use crate::base::id::Millis;
use crate::base::rows::{Cursor, Row, Rows};
use crate::model::request::{Counts, KeyExport, LoneValues, OpenConflict};
use crate::model::storage_key;
use crate::model::version::codec;
use crate::model::version::{Digest, KeyState, Kind};
use crate::protocol::event::Record;
use bytes::Bytes;

/// The replicas' copies of one key.
pub(crate) struct Copies {
    /// The first record that came with values or, if none did, one whose body may be missing.
    record: Record,
    /// The heads that differ from that record's. Usually there are none.
    other_heads: Vec<Bytes>,
    /// How many replicas hold the key.
    pub(super) holders: usize,
}

impl Copies {
    pub(crate) fn of(record: Record) -> Copies {
        Copies { record, other_heads: Vec::new(), holders: 1 }
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.record.head.len() + self.record.body.len()
    }

    fn heads(&self) -> impl Iterator<Item = &Bytes> {
        std::iter::once(&self.record.head).chain(&self.other_heads)
    }

    fn add(&mut self, mut other: Record) {
        self.holders += 1;
        if self.record.body.is_empty() {
            std::mem::swap(&mut self.record, &mut other);
        }
        if self.heads().all(|head| *head != other.head) {
            self.other_heads.push(other.head);
        }
    }

    /// Returns whether all `replicas` hold the same state. Heads may differ in fields that are not part of
    /// causality.
    pub(super) fn are_equal(&self, replicas: usize) -> bool {
        let digest = |head| codec::outline(head).ok().map(|state| state.digest_of_versions());
        self.holders >= replicas
            && self.other_heads.iter().all(|head| digest(head) == digest(&self.record.head))
    }

    /// Returns whether no copy covers all the others. An outdated copy looks like that once garbage collection has
    /// removed its dots from the others.
    pub(super) fn are_concurrent(&self) -> bool {
        if self.other_heads.is_empty() {
            return false;
        }
        let states = Vec::from_iter(self.heads().filter_map(|head| codec::outline(head).ok()));
        let Some(mut joined) = states.first().cloned() else { return false };
        for state in &states[1..] {
            let _ = joined.sync(state);
        }
        let digest = joined.digest_of_versions();
        states.iter().all(|state| state.digest_of_versions() != digest)
    }

    /// Returns the digest of the join if that may show a collected version: the key is live, but one of the
    /// `replicas` has no record of it, or the copies are concurrent.
    pub(super) fn doubtful_join(&self, replicas: usize, wall: Millis) -> Option<Digest> {
        if self.holders >= replicas && !self.are_concurrent() {
            return None;
        }
        self.sized(wall).map(|state| state.digest_of_versions())
    }

    /// Returns whether an atomic key has no round in progress, and needs none for its expiry.
    pub(super) fn is_quiescent(&self, wall: Millis) -> bool {
        matches!(codec::outline(&self.record.head), Ok(KeyState::Atomic(it)) if it.is_quiescent() && !it.has_expired(wall))
    }

    /// Returns the join of the copies, or `None` if nothing is live.
    #[inline]
    pub(super) fn joined(self, wall: Millis, with_values: bool) -> Option<Held> {
        // Fast path: all heads are equal, and one replica sent the whole record.
        if with_values
            && self.other_heads.is_empty()
            && let Ok(state) = codec::state(&self.record)
        {
            return state.is_live(wall).then(|| Held::State(Box::new(state)));
        }
        let mut state: Option<KeyState> = None;
        for head in self.heads() {
            match (codec::outline(head), &mut state) {
                (Ok(theirs), Some(mine)) => drop(mine.sync(&theirs)),
                (Ok(theirs), None) => state = Some(theirs),
                // An undecodable key is listed, and a get reports the error.
                (Err(_), _) => return Some(if with_values { Held::NeedsGet } else { Held::NotRequested }),
            }
        }
        let state = state.filter(|state| state.is_live(wall))?;
        if !with_values {
            return Some(Held::NotRequested);
        }
        let whole = codec::state(&self.record)
            .ok()
            .filter(|whole| whole.digest_of_versions() == state.digest_of_versions());
        Some(whole.map_or(Held::NeedsGet, |state| Held::State(Box::new(state))))
    }

    /// Returns the key for a backup, or `None` if nothing is live.
    pub(super) fn export(self, storage_key: &Bytes, wall: Millis, with_values: bool) -> Option<KeyExport> {
        let key = storage_key::into_key(storage_key.clone())?;
        let mut others = self.other_heads.iter().map(codec::outline);
        let decoded = codec::outline_with_size(&self.record.head).and_then(|(mut state, body_bytes)| {
            let sent = state.digest_of_versions();
            others.try_for_each(|other| other.map(|other| drop(state.sync(&other))))?;
            Ok((state, sent, body_bytes))
        });
        // An undecodable key must not pass for deleted.
        let Ok((state, sent, body_bytes)) = decoded else {
            return Some(KeyExport::unread(key));
        };
        let mut digest = if self.other_heads.is_empty() { sent } else { state.digest_of_versions() };
        let is_whole = with_values && digest == sent && body_bytes == self.record.body.len();
        let mut record = (is_whole && self.size_bytes() <= LoneValues::ROW_BYTES_MAX).then_some(self.record);
        if state.kind() == Kind::Atomic {
            let whole = record.and_then(|record| codec::state(&record).ok());
            record = whole.map(|whole| codec::record(&whole.for_backup()));
            digest = state.clone().for_backup().digest();
        } else if state.kind() == Kind::Lattice || state.consensus().is_some() {
            // Encoding a damaged value again would give it a matching digest.
            if let Some(Ok(whole)) =
                record.as_ref().filter(|record| codec::is_sound(record)).map(codec::state)
            {
                record = Some(codec::record(&whole.for_backup()));
            }
        }
        state.is_live(wall).then_some(KeyExport { key, digest, expires_at: state.values_expire_at(), record })
    }

    /// Returns the conflict in the joined copies, if they have one.
    pub(crate) fn conflict(&self, storage_key: &Bytes, wall: Millis) -> Option<OpenConflict> {
        let state = self.sized(wall)?;
        let state = state.live_at(wall);
        let (mut versions, since) = state.versions();
        if let KeyState::Causal(siblings) = state.as_ref() {
            versions = siblings.len_distinct(wall);
        }
        let key = storage_key::into_key(storage_key.clone()).filter(|_| versions > 1)?;
        Some(OpenConflict { key, versions: versions as u32, value_bytes: codec::sized_bytes(&state), since })
    }

    /// Joins the heads as [`codec::sized`] decodes them. Returns `None` if nothing is live.
    fn sized(&self, wall: Millis) -> Option<KeyState> {
        let states = self.heads().filter_map(|head| codec::sized(head).ok());
        let state = states.reduce(|mut mine, theirs| {
            let _ = mine.sync(&theirs);
            mine
        });
        state.filter(|state| state.is_live(wall))
    }

    /// Adds the joined copies to `counts`, if they are live.
    pub(crate) fn count(&self, wall: Millis, counts: &mut Counts) {
        let Some(state) = self.sized(wall) else { return };
        let state = state.live_at(wall);
        counts.keys += 1;
        counts.value_bytes += codec::sized_bytes(&state);
        let (versions, since) = state.versions();
        counts.versions += versions as u64;
        if versions > 1 {
            counts.conflicts += 1;
            counts.oldest_conflict = counts.oldest_conflict.into_iter().chain(since).min();
        }
    }
}

/// An iterator over the replicas' replies, key by key.
pub(super) struct Joined<'a> {
    /// Each replica's rows, and how far they were read.
    answers: Vec<(&'a Rows, Cursor<'a>)>,
    range: &'a Range,
    /// The last key returned. Records that a peer sent out of order are skipped.
    last: Option<&'a [u8]>,
}

impl<'a> Joined<'a> {
    /// Creates an iterator that returns only keys within `range`.
    pub(super) fn new(answers: &'a [Answer], range: &'a Range) -> Joined<'a> {
        let answers = answers.iter().map(|answer| (&answer.records, answer.records.iter())).collect();
        Joined { answers, range, last: None }
    }

    /// Returns the last key returned.
    pub(super) fn last_key(&self) -> Option<&'a [u8]> {
        self.last
    }

    /// Consumes the next keys that have the same head on all replicas, for as long as `takes` accepts them.
    /// Returns their rows, from a replica that sent values if there is one, or `None` if there are no such
    /// keys.
    #[inline]
    pub(super) fn alike(&mut self, mut takes: impl FnMut(Row<'a>) -> bool) -> Option<Rows> {
        let mean_bytes = |rows: &Rows| rows.size_bytes() / rows.count().max(1);
        let fullest = (0..self.answers.len()).max_by_key(|at| mean_bytes(self.answers[*at].0))?;
        let (rows, begin) = self.answers.remove(fullest);
        let (mut place, mut last, mut count) = (begin, self.last, 0);
        loop {
            let mut behind = place;
            let Some(row) = behind.next().filter(|row| is_ahead(self.range, last, row.key)) else { break };
            if !(self.answers.iter().all(|(_, other)| other.is_at_like(row)) && takes(row)) {
                break;
            }
            self.answers.iter_mut().for_each(|(_, other)| other.pass_like(row));
            (place, last, count) = (behind, Some(row.key), count + 1);
        }
        self.answers.insert(fullest, (rows, place));
        self.last = last;
        (count > 0).then(|| begin.rows_before(place, count))
    }
}

/// Returns whether `key` lies in the part of a range after the key `last`.
#[inline(always)]
fn is_ahead(range: &Range, last: Option<&[u8]>, key: &[u8]) -> bool {
    match last {
        None => *key >= range.from && *key < range.to,
        Some(last) if range.backwards => *key >= range.from && key < last,
        Some(last) => key > last && *key < range.to,
    }
}

impl Iterator for Joined<'_> {
    type Item = (Bytes, Copies);

    fn next(&mut self) -> Option<(Bytes, Copies)> {
        let (range, last) = (self.range, self.last);
        let ahead = self.answers.iter_mut().filter_map(|(rows, place)| {
            while !is_ahead(range, last, place.peek()?.key) {
                place.next();
            }
            Some((place.peek()?.key, *rows))
        });
        let (key, rows) =
            if range.backwards { ahead.max_by_key(|it| it.0) } else { ahead.min_by_key(|it| it.0) }?;
        self.last = Some(key);
        let holders =
            self.answers.iter_mut().filter(|(_, place)| place.peek().is_some_and(|row| row.key == key));
        let mut records = holders.filter_map(|(rows, place)| Some(rows.record(place.next()?)));
        let mut copies = Copies::of(records.next()?);
        records.for_each(|record| copies.add(record));
        Some((rows.share(key), copies))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes the join of some replies. Each letter is a key, and a capital has a different head. In the
    /// result, identical keys are in brackets, and any other key is followed by its number of holders.
    fn describe(replicas: &[&str], backwards: bool) -> String {
        let row = |letter: u8| {
            (
                vec![letter.to_ascii_lowercase()].into(),
                Record { head: vec![letter].into(), body: Bytes::new() },
            )
        };
        let answers = Vec::from_iter(replicas.iter().map(|keys| Answer {
            records: keys.bytes().map(row).collect(),
            upto: Bytes::new(),
            stretch: None,
        }));
        let range = Range { from: "b".into(), to: "y".into(), backwards };
        let (mut joined, mut text) = (Joined::new(&answers, &range), String::new());
        loop {
            if let Some(rows) = joined.alike(|_| true) {
                text += &format!("[{}]", String::from_iter(rows.iter().map(|row| row.key[0] as char)));
            }
            let Some((key, copies)) = joined.next() else { return text };
            text += &format!("{}{}", key[0] as char, copies.holders);
        }
    }

    #[test]
    fn keys_come_once_in_order_and_within_the_range_whatever_replicas_send() {
        for (replicas, backwards, expected) in [
            (&["bcd", "bcd"][..], false, "[bcd]"),
            (&["bcde", "bCde", "bcde"], false, "[b]c3[de]"),
            (&["bde", "bcd"], false, "[b]c1[d]e1"),
            (&["edb", "dcb"], true, "e1[d]c1[b]"),
            (&["bc", ""], false, "b1c1"),
            (&["abddcey", "abddcey"], false, "b2[d]e2"),
            (&["yedeba"], true, "e1[d]b1"),
        ] {
            assert_eq!(describe(replicas, backwards), expected, "{replicas:?}");
        }
    }
}
