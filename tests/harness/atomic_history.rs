//! What clients sent to atomic keys, and what they were told. C48 to C50 judge nothing else.

use crate::document::Document;
use bytes::Bytes;
use merganser_core::model::version::{Ballot, SKEW_MS_MAX};
use std::collections::BTreeSet;

/// The index of a write in its history. The value of a put names it.
pub type WriteIndex = usize;

/// The requests of a run.
#[derive(Debug, Default)]
pub struct AtomicHistory {
    /// The puts and deletes.
    pub writes: Vec<Write>,
    /// The answered gets, and the keys that scans, watches and backups showed or left out.
    pub reads: Vec<Read>,
    /// How far two clocks can differ, or `None` if they jump.
    pub skew_ms: Option<u64>,
}

/// A put or a delete, under one request id.
#[derive(Debug)]
pub struct Write {
    /// The index of its key.
    pub key: usize,
    /// Whether it is a delete.
    pub is_delete: bool,
    /// When it may take effect.
    pub condition: Condition,
    /// The time to live of a put.
    pub ttl_ms: Option<u64>,
    /// Its attempts, in order.
    pub attempts: Vec<Attempt>,
}

/// When a write may take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The write is blind.
    Always,
    /// The key has no value.
    Absent,
    /// The key has the value of this revision.
    Revision(Ballot),
}

/// One attempt of a write.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// When it was sent.
    pub begun_us: u64,
    /// When it was answered or, while its outcome is unknown, its `until`.
    pub ended_us: u64,
    /// What its client learned.
    pub answer: Answer,
}

/// What a client learned about an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The reply was `Uncertain`, or the client did not get it.
    Unknown,
    /// An error said that this attempt did nothing.
    Refused,
    /// The write has this revision.
    Wrote(Ballot),
    /// The condition did not hold, and no attempt had taken effect.
    Changed {
        /// Whether none can take effect later either.
        is_conclusive: bool,
    },
}

/// What a client was shown of one key.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    /// The index of the key.
    pub key: usize,
    /// When the request was sent.
    pub begun_us: u64,
    /// When it was answered.
    pub ended_us: u64,
    /// The kind of request.
    pub reader: Reader,
    /// What it showed.
    pub shown: Shown,
}

/// A kind of request that shows keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A get.
    Get,
    /// A page of a scan.
    Scan,
    /// The reply to a watch.
    Watch,
    /// A whole backup.
    Backup,
}

/// What a read says of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// It has the value of this put. A backup keeps no revision.
    Value(WriteIndex, Option<Ballot>),
    /// It has some value.
    Present,
    /// It has none.
    Absent,
    /// It has none, or one that expires.
    NothingLasting,
}

impl Write {
    /// Returns the attempts that may have taken effect.
    pub fn effective_attempts(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(|it| matches!(it.answer, Answer::Unknown | Answer::Wrote(_)))
    }
}

impl AtomicHistory {
    /// Returns the value of a put. It is a document with one field, so that any two edits overlap.
    pub fn value_of(write: WriteIndex) -> Bytes {
        Document { fields: [(0, write as u64)].into(), ..Document::default() }.encode()
    }

    /// Returns the put of this key that has this value, if there is one.
    pub fn put_of(&self, key: usize, value: &[u8]) -> Option<WriteIndex> {
        let index = *Document::decode(value)?.fields.get(&0)? as usize;
        self.writes.get(index).is_some_and(|write| write.key == key && !write.is_delete).then_some(index)
    }

    /// Returns the revisions under which clients have seen a write.
    pub fn revisions_of(&self, write: WriteIndex) -> BTreeSet<Ballot> {
        let acknowledged = self.writes[write].attempts.iter().filter_map(|attempt| match attempt.answer {
            Answer::Wrote(revision) => Some(revision),
            _ => None,
        });
        let read = self.reads.iter().filter_map(|read| match read.shown {
            Shown::Value(put, revision) if put == write => revision,
            _ => None,
        });
        acknowledged.chain(read).collect()
    }

    /// Returns how far two clocks can differ, if that is within what the nodes allow for.
    pub fn tolerated_skew_ms(&self) -> Option<u64> {
        self.skew_ms.filter(|skew_ms| *skew_ms <= SKEW_MS_MAX)
    }
}
