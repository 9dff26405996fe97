//! The pages of several replicas, joined key by key. Pure.
//!
//! In: records in the order of their keys, one list of each replica. Out: what each key holds at all of them together, or what the keys come
//! to. Absent: who is asked, and where a page ends.

use super::{Answer, Held};
use crate::event::Record;
use crate::id::Millis;
use crate::request::Counts;
use crate::version::KeyState;
use crate::version::codec::{self, Lone};
use bytes::Bytes;
use std::cmp::Ordering;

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
    pub(super) fn joined(mut self, wall: Millis, with_values: bool) -> Option<Held> {
        // As nearly always: all say the same, and one has sent all of it.
        if with_values && self.other_heads.is_empty() {
            self.record = match Lone::of(self.record) {
                Ok(lone) => return lone.is_live(wall).then_some(Held::Lone(lone)),
                Err(record) => record,
            };
            if let Ok(state) = codec::state(&self.record) {
                return state.is_live(wall).then(|| Held::State(Box::new(state)));
            }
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
pub(super) struct Joined {
    answers: Vec<std::vec::IntoIter<(Bytes, Record)>>,
    backwards: bool,
}

impl Joined {
    pub(super) fn new(answers: Vec<Answer>, backwards: bool) -> Joined {
        Joined { answers: answers.into_iter().map(|answer| answer.records.into_iter()).collect(), backwards }
    }
}

impl Iterator for Joined {
    type Item = (Bytes, Copies);

    #[inline]
    fn next(&mut self) -> Option<(Bytes, Copies)> {
        let backwards = self.backwards;
        let order = |one: &[u8], other: &[u8]| if backwards { other.cmp(one) } else { one.cmp(other) };
        let ahead = self.answers.iter_mut().filter(|records| !records.as_slice().is_empty());
        let first = ahead.min_by(|one, other| order(&one.as_slice()[0].0, &other.as_slice()[0].0))?;
        let (next, record) = first.next()?;
        let mut copies = Copies { record, other_heads: Vec::new(), holders: 1 };
        for records in &mut self.answers {
            // A peer whose records are in no order is taken at its word no further.
            while let Some(order) = records.as_slice().first().map(|(key, _)| order(key, &next))
                && order != Ordering::Greater
                && let Some((_, record)) = records.next()
            {
                if order == Ordering::Equal {
                    copies.add(record);
                }
            }
        }
        Some((next, copies))
    }
}
