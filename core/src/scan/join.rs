//! The pages of several replicas, joined key by key. Pure.
//!
//! In: records in the order of their keys, one list of each replica. Out: what each key holds at all of them together, or what the keys come
//! to. Absent: who is asked, and where a page ends.

use super::{Answer, Held, Range};
use crate::event::Record;
use crate::id::Millis;
use crate::request::Counts;
use crate::rows::{Cursor, Row, Rows};
use crate::version::KeyState;
use crate::version::codec;
use bytes::Bytes;

/// What replicas hold of one key.
pub(super) struct Copies {
    /// The first one that came with values; without any, one whose body may be missing.
    record: Record,
    /// The heads that differ from that one. As a rule there are none.
    other_heads: Vec<Bytes>,
    /// How many replicas hold the key.
    holders: usize,
}

impl Copies {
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

    /// Whether all of so many replicas hold the same. Heads may differ in what is no part of a key's causality.
    pub(super) fn are_equal(&self, replicas: usize) -> bool {
        let digest = |head| codec::outline(head).ok().map(|state| state.digest());
        self.holders >= replicas
            && self.other_heads.iter().all(|head| digest(head) == digest(&self.record.head))
    }

    /// What the copies come to; None: nothing that is live.
    #[inline]
    pub(super) fn joined(self, wall: Millis, with_values: bool) -> Option<Held> {
        // All say the same, and one has sent all of it.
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
                // One that cannot be read is there, and a get says what is wrong with it.
                (Err(_), _) => return Some(if with_values { Held::Apart } else { Held::Unsaid }),
            }
        }
        let state = state.filter(|state| state.is_live(wall))?;
        if !with_values {
            return Some(Held::Unsaid);
        }
        let whole = codec::state(&self.record).ok().filter(|whole| whole.digest() == state.digest());
        Some(whole.map_or(Held::Apart, |state| Held::State(Box::new(state))))
    }

    /// Adds what the copies hold, if that is something.
    pub(super) fn count(&self, wall: Millis, counts: &mut Counts) {
        let states = self.heads().filter_map(|head| codec::sized(head).ok());
        let state = states.reduce(|mut mine, theirs| {
            let _ = mine.sync(&theirs);
            mine
        });
        let Some(state) = state.filter(|state| state.is_live(wall)) else { return };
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

/// The answers of replicas, key by key.
pub(super) struct Joined<'a> {
    /// Each replica's rows, and how far they were read.
    answers: Vec<(&'a Rows, Cursor<'a>)>,
    range: &'a Range,
    /// The key that was given last. A peer whose records are in no order is taken at its word no further.
    last: Option<&'a [u8]>,
}

impl<'a> Joined<'a> {
    /// Only keys of `range` are given.
    pub(super) fn new(answers: &'a [Answer], range: &'a Range) -> Joined<'a> {
        let answers = answers.iter().map(|answer| (&answer.records, answer.records.iter())).collect();
        Joined { answers, range, last: None }
    }

    /// The key that was given last.
    pub(super) fn last_key(&self) -> Option<&'a [u8]> {
        self.last
    }

    /// Goes past the keys ahead that have the same head at all replicas, for as long as `takes` takes them. Their rows are of a replica that
    /// has sent values, if one has. None: there are no such keys.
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

/// Whether a key is in what is left of a range behind the key `last`.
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
        let mut copies = Copies { record: records.next()?, other_heads: Vec::new(), holders: 1 };
        records.for_each(|record| copies.add(record));
        Some((rows.share(key), copies))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a key; a capital has another head. What was alike comes in brackets, any other key with its holders.
    fn told(replicas: &[&str], backwards: bool) -> String {
        let row = |letter: u8| {
            (
                vec![letter.to_ascii_lowercase()].into(),
                Record { head: vec![letter].into(), body: Bytes::new() },
            )
        };
        let answers = Vec::from_iter(
            replicas
                .iter()
                .map(|keys| Answer { records: keys.bytes().map(row).collect(), upto: Bytes::new() }),
        );
        let range = Range { from: "b".into(), to: "y".into(), backwards };
        let (mut joined, mut told) = (Joined::new(&answers, &range), String::new());
        loop {
            if let Some(rows) = joined.alike(|_| true) {
                told += &format!("[{}]", String::from_iter(rows.iter().map(|row| row.key[0] as char)));
            }
            let Some((key, copies)) = joined.next() else { return told };
            told += &format!("{}{}", key[0] as char, copies.holders);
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
            assert_eq!(told(replicas, backwards), expected, "{replicas:?}");
        }
    }
}
