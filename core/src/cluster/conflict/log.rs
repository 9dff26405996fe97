//! The entries of a conflict log, and the rows that store them in the log's keyspace.
//!
//! ```text
//!   partition            sort key            value
//!   hash of the key      id │ part number    up to 1 MiB of the entry
//!   "index"              id                  the key
//!
//!   id      highest timestamp of the inputs │ hash of the entry
//!   entry   format │ size │ created? │ key │ delete semantics │ inputs │ bases │ plugin? │ epoch │ answer │ report?
//! ```
//!
//! An entry names no node and no time of its own, so a repeated one overwrites itself. Part 0 is written last,
//! which makes an entry complete once that part exists.

use super::{Answer, Conflict, SUBMITTED};
use crate::base::id::{Dot, Millis, PluginHash};
use crate::base::key;
use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::cluster::view::for_plugin;
use crate::model::catalog::codec::{put_delete_semantics, read_delete_semantics};
use crate::model::plugin::{Base, MergeReport, PluginSibling};
use crate::model::request::SiblingView;
use crate::model::version::{Deletion, KeyState};
use crate::protocol::message::forward::{put_optional, put_sibling, read_optional, read_sibling};
use crate::protocol::message::merge::{put_report, read_report};
use bytes::{BufMut, Bytes, BytesMut};

/// The partition that lists all entries in order of time.
pub const INDEX: &[u8] = b"index";
const FORMAT: u8 = 1;
/// The format of an entry that says when its key was created.
const FORMAT_WITH_CREATION: u8 = 2;
/// The epoch of an entry that no policy has answered. Those of policies start at 1.
const BY_HAND: u64 = 0;
/// No three-way merge nests its bases more deeply.
const DEPTH_MAX: usize = 65;

/// Returns the partition that holds the entries of a key. It is a hash, because the key may be as long as a key
/// can be.
pub fn partition(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&blake3::hash(key).to_hex().as_bytes()[..32])
}

/// Identifies an entry. Ids sort by the time of the conflict's latest write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId(pub [u8; 16]);

impl EntryId {
    /// The number of leading bytes that hold the time.
    const TIME_BYTES: usize = 6;

    fn new(millis: u64, encoded: &[u8]) -> EntryId {
        let mut id = [0; 16];
        let (time, hash) = id.split_at_mut(EntryId::TIME_BYTES);
        time.copy_from_slice(&millis.to_be_bytes()[8 - EntryId::TIME_BYTES..]);
        hash.copy_from_slice(&blake3::hash(encoded).as_bytes()[..hash.len()]);
        EntryId(id)
    }

    /// Returns the id with which the sort key of an index row or a part begins.
    pub fn of_sort_key(sort_key: &[u8]) -> Option<EntryId> {
        sort_key.first_chunk().copied().map(EntryId)
    }

    /// Returns the Unix time of the conflict's latest write, in milliseconds.
    pub fn millis(self) -> u64 {
        self.0[..EntryId::TIME_BYTES].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }

    /// Returns the full key of this entry's index row.
    pub fn index_key(self) -> Bytes {
        [INDEX, &key::SEPARATOR, &self.0].concat().into()
    }

    /// Returns the full key of one part of this entry. `key` is the key that had the conflict.
    pub fn part_key(self, key: &[u8], part: u16) -> Bytes {
        [&partition(key)[..], &key::SEPARATOR, &self.0, &part.to_be_bytes()].concat().into()
    }
}

/// A resolution that was computed. It was shown to a reader, or was about to be stored.
#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    /// The inputs.
    pub conflict: Conflict,
    /// The plugin that answered, or `None` if a user did, or the delete semantics alone hid a version.
    pub plugin: Option<PluginHash>,
    /// The policy epoch.
    pub epoch: u64,
    /// The result.
    pub answer: Answer,
    /// What a three-way plugin discarded.
    pub report: Option<MergeReport>,
}

impl LogEntry {
    /// Returns the entry of an answer that a user has chosen.
    pub fn by_hand(conflict: Conflict, answer: Answer) -> LogEntry {
        LogEntry { conflict, plugin: None, epoch: BY_HAND, answer, report: None }
    }

    /// Returns whether a user chose the answer.
    pub fn is_by_hand(&self) -> bool {
        self.epoch == BY_HAND
    }

    /// Returns when the last of the input values expires, as their resolution does. `None` if one never expires.
    pub fn expires_at(&self) -> Option<Millis> {
        let mut values = self.conflict.inputs.iter().filter(|input| input.content.is_some());
        values.try_fold(None, |latest, value| Some(latest.max(Some(value.expires_at?))))?
    }

    /// Returns whether clients may see the entry at `now`. `created` is the time of the key's creation, or `None` if the key
    /// has no value.
    pub fn is_served(&self, created: Option<Millis>, now: Millis) -> bool {
        let has_expired = |input: &SiblingView| input.expires_at.is_some_and(|at| at <= now);
        // An answer that has left the key without a value must be undoable too.
        let has_ended_key = match &self.answer {
            Answer::Deleted => true,
            Answer::Value { value, .. } if self.is_by_hand() => self
                .conflict
                .inputs
                .iter()
                .any(|input| input.content.as_ref() == Some(value) && has_expired(input)),
            Answer::Value { .. } | Answer::Siblings => false,
        };
        self.expires_at().is_none_or(|at| at > now)
            && (has_ended_key || created.is_some_and(|created| created <= self.conflict.created))
    }

    /// Returns the time to live of rows that are written at `now`, to a log with this retention.
    pub fn ttl_ms(&self, retention_ms: u64, now: Millis) -> u64 {
        // A time to live of 0 would never end.
        self.expires_at().map_or(retention_ms, |at| at.since(now).min(retention_ms)).max(1)
    }

    /// Returns whether this delete has seen the entry's inputs, and is not itself the entry's answer. `current` is the
    /// state of the key at any time after the delete.
    pub fn ends_with(&self, deletion: &Deletion, current: &KeyState) -> bool {
        let KeyState::Causal(current) = current else { return false };
        let Deletion { dot: own, seen, replaced, latest } = deletion;
        let mut dots = self.conflict.inputs.iter().flat_map(|input| &input.dots);
        let is_answer =
            self.is_by_hand() && self.answer == Answer::Deleted && dots.any(|dot| replaced.contains(dot));
        // A value that does not follow the delete may be the result of any entry that no context can identify.
        let is_contested = current.iter().any(|(dot, _)| dot == own);
        let has_survivor = current.values().any(|(_, version)| is_contested || version.stamp <= *latest);
        let is_seen = |input: &SiblingView| {
            let is_retired =
                |dot: &Dot| dot != own && current.seen().last(dot.actor) == 0 && input.stamp <= *latest;
            let is_unnamed = |dot: &Dot| *dot == SUBMITTED || is_retired(dot);
            input.dots.iter().all(|dot| seen.contains(*dot) || (!has_survivor && is_unnamed(dot)))
        };
        !is_answer && self.conflict.inputs.iter().all(is_seen)
    }

    /// Returns the keys and values that store the entry. They must be written from the last to the first.
    pub fn rows(&self) -> Vec<(Bytes, Bytes)> {
        let Conflict { key, inputs, .. } = &self.conflict;
        let encoded = self.encode();
        let id = EntryId::new(inputs.iter().map(|input| input.stamp.millis).max().unwrap_or(0), &encoded);
        let parts = encoded
            .chunks(VALUE_BYTES_MAX)
            .zip(0..)
            .map(|(part, number)| (id.part_key(key, number), encoded.slice_ref(part)));
        parts.chain([(id.index_key(), key.clone())]).collect()
    }

    fn encode(&self) -> Bytes {
        let LogEntry {
            conflict: Conflict { key, inputs, delete_semantics, bases, created },
            plugin,
            epoch,
            answer,
            report,
        } = self;
        let mut b = BytesMut::from(&[FORMAT, 0, 0, 0, 0][..]);
        if *created > Millis(0) {
            b[0] = FORMAT_WITH_CREATION;
            b.varint(created.0);
        }
        b.bytes(key);
        put_delete_semantics(&mut b, *delete_semantics);
        put_siblings(&mut b, inputs.iter().cloned());
        put_bases(&mut b, bases);
        b.put_u8(u8::from(plugin.is_some()));
        plugin.iter().for_each(|plugin| b.put_slice(&plugin.0));
        b.varint(*epoch);
        match answer {
            Answer::Deleted => b.put_u8(0),
            Answer::Siblings => b.put_u8(1),
            Answer::Value { value, content_type } => {
                b.put_u8(2);
                b.bytes(value);
                put_optional(&mut b, content_type.as_ref());
            }
        }
        if let Some(report) = report {
            put_report(&mut b, report);
        }
        let size = b.len() as u32;
        b[1..5].copy_from_slice(&size.to_be_bytes());
        b.freeze()
    }

    /// Returns how many parts the entry with this part 0 has.
    pub fn part_count(first_part: &[u8]) -> Result<u16, Malformed> {
        let Some([FORMAT | FORMAT_WITH_CREATION, size @ ..]) = first_part.first_chunk::<5>() else {
            return Err(Malformed("log entry format"));
        };
        Ok((u32::from_be_bytes(*size) as usize).div_ceil(VALUE_BYTES_MAX) as u16)
    }

    /// Decodes an entry from all its parts, in order.
    pub fn decode(id: EntryId, parts: &[Bytes]) -> Result<LogEntry, Malformed> {
        let encoded = Bytes::from(parts.concat());
        if usize::from(LogEntry::part_count(&encoded)?) != parts.len()
            || EntryId::new(id.millis(), &encoded) != id
        {
            return Err(Malformed("log entry: its parts do not match its id"));
        }
        let mut reader = Reader::new(encoded.slice(5..));
        let r = &mut reader;
        let conflict = Conflict {
            created: Millis(if encoded[0] == FORMAT_WITH_CREATION { r.varint("creation")? } else { 0 }),
            key: r.bytes("key")?,
            delete_semantics: read_delete_semantics(r)?,
            inputs: read_siblings(r)?,
            bases: read_bases(r, 0)?,
        };
        let plugin = if r.u8("plugin")? == 0 { None } else { Some(PluginHash(r.array("plugin")?)) };
        let epoch = r.varint("epoch")?;
        let answer = match r.u8("answer")? {
            0 => Answer::Deleted,
            1 => Answer::Siblings,
            2 => Answer::Value { value: r.bytes("answer")?, content_type: read_optional(r)? },
            _ => return Err(Malformed("answer")),
        };
        let report = if r.remaining() > 0 { Some(read_report(r)?) } else { None };
        reader.end("log entry")?;
        Ok(LogEntry { conflict, plugin, epoch, answer, report })
    }
}

fn put_siblings(b: &mut BytesMut, siblings: impl ExactSizeIterator<Item = SiblingView>) {
    b.varint(siblings.len() as u64);
    siblings.for_each(|sibling| put_sibling(b, &sibling));
}

fn read_siblings(r: &mut Reader) -> Result<Vec<SiblingView>, Malformed> {
    (0..r.count(12, "siblings")?).map(|_| read_sibling(r)).collect()
}

fn put_bases(b: &mut BytesMut, bases: &[Base]) {
    b.varint(bases.len() as u64);
    for base in bases {
        match base {
            Base::None => b.put_u8(0),
            Base::Lost => b.put_u8(1),
            Base::Value { value, content_type } => {
                b.put_u8(2);
                b.bytes(value);
                put_optional(b, content_type.as_ref());
            }
            Base::Merged { siblings, bases } | Base::Replay { siblings, bases, .. } => {
                b.put_u8(if matches!(base, Base::Merged { .. }) { 3 } else { 4 });
                let view = |PluginSibling { dots, stamp, content, content_type }| SiblingView {
                    content,
                    content_type,
                    ..SiblingView::of(Bytes::new(), dots, stamp)
                };
                put_siblings(b, siblings.iter().cloned().map(view));
                put_bases(b, bases);
            }
        }
    }
}

fn read_bases(r: &mut Reader, depth: usize) -> Result<Vec<Base>, Malformed> {
    let base = |r: &mut Reader| match r.u8("base")? {
        0 => Ok(Base::None),
        1 => Ok(Base::Lost),
        2 => Ok(Base::Value { value: r.bytes("base")?, content_type: read_optional(r)? }),
        3 if depth < DEPTH_MAX => Ok(Base::Merged {
            siblings: read_siblings(r)?.into_iter().map(for_plugin).collect(),
            bases: read_bases(r, depth + 1)?,
        }),
        4 if depth == 0 => Ok(Base::Replay {
            siblings: read_siblings(r)?.into_iter().map(for_plugin).collect(),
            bases: read_bases(r, depth + 1)?,
            is_guess: false,
        }),
        _ => Err(Malformed("base")),
    };
    (0..r.count(1, "bases")?).map(|_| base(r)).collect()
}
