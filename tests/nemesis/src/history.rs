//! The clients' requests and replies, by key. This history is the only input to the checkers.
//!
//! Each client records the start, end and outcome of every request. What a client *had seen* is taken from
//! the versions returned to it, never from what a server's context claims.

use merganser_client::{Content, Dot, Entry, State, proto::ConflictEntry};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Instant,
};

/// Microseconds since the run began.
pub(crate) type Micros = u64;

/// The clock that all tasks of a run share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock(Instant::now())
    }

    pub(crate) fn now(self) -> Micros {
        self.0.elapsed().as_micros() as Micros
    }
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The write was acknowledged. Its version is unknown only if the reply had no dot.
    Acked(Option<Dot>),
    /// The write may or may not become visible.
    Uncertain(Option<Dot>),
    /// The write was rejected, and must never become visible.
    Refused,
}

impl Outcome {
    pub(crate) fn acked(self) -> bool {
        matches!(self, Outcome::Acked(_))
    }

    pub(crate) fn dot(self) -> Option<Dot> {
        match self {
            Outcome::Acked(dot) | Outcome::Uncertain(dot) => dot,
            Outcome::Refused => None,
        }
    }
}

/// The kind of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// Puts a unique value that contains the write's id.
    Put,
    /// Stores a tombstone.
    Delete,
    /// Adds a unique element, the write's id, to a set.
    Add,
    /// Removes an element from a set.
    Remove(u64),
    /// Increments a counter.
    Increment(u64),
}

/// A write, from its first attempt to its last.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) id: u64,
    pub(crate) act: WriteKind,
    /// The dots of all versions that the write's context was built from.
    pub(crate) seen: Vec<Dot>,
    pub(crate) begin: Micros,
    pub(crate) end: Micros,
    pub(crate) outcome: Outcome,
    /// Whether the reply counted a fallback replica.
    pub(crate) sloppy: bool,
    /// The value's time to live.
    pub(crate) ttl: Option<Micros>,
}

impl Write {
    /// Returns whether the value may have expired by `until`.
    pub(crate) fn may_have_expired(&self, until: Micros, clock_skew_max: Micros) -> bool {
        self.ttl.is_some_and(|ttl| self.begin + ttl <= until.saturating_add(clock_skew_max))
    }

    /// Returns whether the value has certainly expired at `at`.
    pub(crate) fn has_expired(&self, at: Micros, clock_skew_max: Micros) -> bool {
        // The time of an uncertain write is unknown, and so is its expiry.
        self.outcome.acked() && self.ttl.is_some_and(|ttl| self.end + ttl + clock_skew_max < at)
    }
}

/// The content of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holds {
    /// The value of the write with this id.
    Value(u64),
    /// A tombstone.
    Tombstone,
    /// Bytes that no client of this key wrote.
    Foreign,
}

/// One version that a read returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shown {
    pub(crate) dots: Vec<Dot>,
    pub(crate) holds: Holds,
    pub(crate) stamp: (u64, u32),
    /// The inputs of a stored resolution; empty otherwise.
    pub(crate) merged_from: Vec<Dot>,
}

/// An entry of the conflict log.
#[derive(Clone, Debug)]
pub(crate) struct Logged {
    pub(crate) inputs: BTreeSet<Dot>,
    pub(crate) answer: Holds,
}

impl Logged {
    pub(crate) fn new(entry: ConflictEntry, keyspace: &str, key: &str) -> Logged {
        let answer = match entry.answer.and_then(|answer| answer.content) {
            Some(content) => id_of(&content.value, keyspace, key).map_or(Holds::Foreign, Holds::Value),
            None => Holds::Tombstone,
        };
        Logged { inputs: entry.inputs.into_iter().flat_map(|input| input.dots).map(dot).collect(), answer }
    }
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Saw {
    /// Zero or more versions, including tombstones.
    Versions(Vec<Shown>),
    /// The elements of a set.
    Elements(Vec<u64>),
    /// The value of a counter.
    Count(u64),
}

/// A read that succeeded, at the keyspace's quorum.
#[derive(Clone, Debug)]
pub(crate) struct Read {
    pub(crate) begin: Micros,
    pub(crate) end: Micros,
    pub(crate) saw: Saw,
    pub(crate) sloppy: bool,
}

/// All requests for one key.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyHistory {
    pub(crate) writes: Vec<Write>,
    pub(crate) reads: Vec<Read>,
}

type Keys = BTreeMap<(&'static str, String), Arc<Mutex<KeyHistory>>>;

/// The histories of all keys.
#[derive(Debug, Default)]
pub(crate) struct History {
    keys: Mutex<Keys>,
}

impl History {
    pub(crate) fn write(&self, keyspace: &'static str, key: &str, write: Write) {
        locked(&self.key(keyspace, key)).writes.push(write);
    }

    pub(crate) fn read(&self, keyspace: &'static str, key: &str, read: Read) {
        locked(&self.key(keyspace, key)).reads.push(read);
    }

    fn key(&self, keyspace: &'static str, key: &str) -> Arc<Mutex<KeyHistory>> {
        Arc::clone(locked(&self.keys).entry((keyspace, key.to_owned())).or_default())
    }

    /// Returns every key that a client has used, with its history.
    pub(crate) fn keys(&self) -> Vec<(&'static str, String, Arc<Mutex<KeyHistory>>)> {
        let keys = locked(&self.keys);
        keys.iter().map(|((keyspace, key), history)| (*keyspace, key.clone(), Arc::clone(history))).collect()
    }
}

/// Locks a mutex and ignores poisoning, because a panic under the lock has already ended the run.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Returns a write's value: its id, keyspace and key, padded to `size`.
pub(crate) fn value(id: u64, keyspace: &str, key: &str, size: usize) -> Vec<u8> {
    let mut value = format!("{id:016x} {keyspace}/{key} ").into_bytes();
    let filler = (id as u8 % 26) + b'a';
    value.resize(value.len().max(size), filler);
    value
}

/// Returns the id of the write that produced `bytes`, or `None` unless they are exactly what a write to this
/// key would put.
pub(crate) fn id_of(bytes: &[u8], keyspace: &str, key: &str) -> Option<u64> {
    let id = std::str::from_utf8(bytes.get(..16)?).ok()?;
    let id = u64::from_str_radix(id, 16).ok()?;
    (bytes == value(id, keyspace, key, bytes.len())).then_some(id)
}

/// Returns the versions in the result of `get_siblings`.
pub(crate) fn versions(entry: &Entry, keyspace: &str, key: &str) -> Vec<Shown> {
    let shown = entry.siblings().iter().map(|sibling| Shown {
        dots: sibling.dots.clone(),
        holds: match &sibling.content {
            Content::Tombstone => Holds::Tombstone,
            Content::Value(bytes) => id_of(bytes, keyspace, key).map_or(Holds::Foreign, Holds::Value),
        },
        stamp: (sibling.stamp.millis, sibling.stamp.logical),
        merged_from: match &sibling.receipt {
            None => Vec::new(),
            Some(receipt) => receipt.merged_from.iter().copied().map(dot).collect(),
        },
    });
    let shown: Vec<Shown> = shown.collect();
    debug_assert!(entry.state() != State::Found || !shown.is_empty(), "a found entry has a version");
    shown
}

fn dot(dot: merganser_client::proto::Dot) -> Dot {
    Dot { actor: merganser_client::ActorId(dot.actor), counter: dot.counter }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_names_its_write_and_nothing_else_does() {
        let bytes = value(0xfeed, "kept", "k1", 100);
        assert_eq!(bytes.len(), 100);
        assert_eq!(id_of(&bytes, "kept", "k1"), Some(0xfeed));
        assert_eq!(id_of(&bytes, "kept", "k2"), None, "of another key");
        assert_eq!(id_of(&bytes[..99], "kept", "k1"), Some(0xfeed), "a size is not part of the mark");
        let mut torn = bytes.clone();
        torn[60] ^= 1;
        assert_eq!(id_of(&torn, "kept", "k1"), None, "one bit is enough");
        assert_eq!(id_of(b"short", "kept", "k1"), None);
    }
}
