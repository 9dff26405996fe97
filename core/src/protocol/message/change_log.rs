//! The messages with which a node reads another's change log, and their encoding. Input is never trusted.

use super::read_keyspace;
use crate::base::id::{DiskId, KeyspaceId, OpId};
use crate::base::ring::Slot;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::change_log::{LogEntry, Position};
use bytes::{BufMut, BytesMut};

/// A request for a page of a change log, or its reply.
#[derive(Clone, Debug, PartialEq)]
pub enum LogMessage {
    /// Requests a page.
    Read(OpId, LogRequest),
    /// The page, or `None` if the node has another disk or feed epoch, or cannot read its log at present.
    Page(OpId, Option<LogPage>),
}

/// A request for a page of a change log.
#[derive(Clone, Debug, PartialEq)]
pub struct LogRequest {
    /// The log's keyspace.
    pub keyspace: KeyspaceId,
    /// The feed epoch, which the node must have stored.
    pub epoch: u64,
    /// The disk to which `after` refers.
    pub disk: DiskId,
    /// The page begins after this position. With [`Position::END`], it only tells where the log ends.
    pub after: Position,
    /// The wanted slots, as inclusive ranges in ascending order. Gaps are always wanted.
    pub slots: Vec<(Slot, Slot)>,
    /// The most entries to look at, whether they are wanted or not.
    pub entries_max: u32,
    /// The [`LogPage::last_entry`] of a consumer's previous page, or [`Position::START`] if it has none. If the log
    /// never had that entry, the page is a gap.
    pub last_seen: Option<Position>,
}

/// A page of a change log.
#[derive(Clone, Debug, PartialEq)]
pub struct LogPage {
    /// The wanted entries, in order.
    pub entries: Vec<(Position, LogEntry)>,
    /// The position up to which the log was read.
    pub upto: Position,
    /// The position up to which all writes had finished. No entry appears at or before it any more.
    pub end: Position,
    /// The position up to which entries have been removed.
    pub trimmed: Position,
    /// Whether the disk is being rebuilt, so that the log lacks entries.
    pub is_rebuilding: bool,
    /// The position of the log's newest durable entry, if the request had a `last_seen`.
    pub last_entry: Option<Position>,
}

impl LogMessage {
    pub(super) fn put(&self, b: &mut BytesMut) {
        let (LogMessage::Read(op, _) | LogMessage::Page(op, _)) = self;
        b.put_u64(op.0);
        match self {
            LogMessage::Read(_, request) => {
                match request.last_seen {
                    None => b.put_u8(1),
                    Some(position) => {
                        b.put_u8(4);
                        position.put(b);
                    }
                }
                request.put(b);
            }
            LogMessage::Page(_, Some(page)) => {
                match page.last_entry {
                    None => b.put_u8(2),
                    Some(position) => {
                        b.put_u8(5);
                        position.put(b);
                    }
                }
                page.put(b);
            }
            LogMessage::Page(_, None) => b.put_u8(3),
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<LogMessage, Malformed> {
        let op = OpId(r.u64("op")?);
        match r.u8("log message")? {
            1 => Ok(LogMessage::Read(op, LogRequest::read(None, r)?)),
            2 => Ok(LogMessage::Page(op, Some(LogPage::read(None, r)?))),
            3 => Ok(LogMessage::Page(op, None)),
            4 => Ok(LogMessage::Read(op, LogRequest::read(Some(Position::read(r)?), r)?)),
            5 => Ok(LogMessage::Page(op, Some(LogPage::read(Some(Position::read(r)?), r)?))),
            _ => Err(Malformed("log message")),
        }
    }

    /// Returns the approximate encoded size.
    pub(super) fn size_bytes(&self) -> usize {
        let entry_bytes = |entry: &LogEntry| 24 + entry.key.len() + 16 * entry.sources.len();
        match self {
            LogMessage::Read(_, request) => 4 * request.slots.len(),
            LogMessage::Page(_, page) => {
                page.iter().flat_map(|page| &page.entries).map(|(_, entry)| entry_bytes(entry)).sum()
            }
        }
    }
}

impl LogRequest {
    /// Returns whether an entry is wanted.
    pub(crate) fn wants(&self, entry: &LogEntry) -> bool {
        let range = self.slots.get(self.slots.partition_point(|(_, last)| *last < entry.slot));
        entry.is_gap() || range.is_some_and(|(first, _)| *first <= entry.slot)
    }

    fn put(&self, b: &mut BytesMut) {
        b.varint(u64::from(self.keyspace.0));
        b.varint(self.epoch);
        b.put_u64(self.disk.0);
        self.after.put(b);
        b.varint(self.slots.len() as u64);
        for (first, last) in &self.slots {
            b.put_u16(first.0);
            b.put_u16(last.0);
        }
        b.varint(u64::from(self.entries_max));
    }

    fn read(last_seen: Option<Position>, r: &mut Reader) -> Result<LogRequest, Malformed> {
        let slot = |r: &mut Reader| r.array("slot").map(|bytes| Slot(u16::from_be_bytes(bytes)));
        Ok(LogRequest {
            keyspace: read_keyspace(r)?,
            epoch: r.varint("feed epoch")?,
            disk: DiskId(r.u64("disk")?),
            after: Position::read(r)?,
            slots: (0..r.count(4, "slots")?).map(|_| Ok((slot(r)?, slot(r)?))).collect::<Result<_, _>>()?,
            entries_max: r.varint_u32("entries")?,
            last_seen,
        })
    }
}

impl LogPage {
    fn put(&self, b: &mut BytesMut) {
        b.varint(self.entries.len() as u64);
        for (position, entry) in &self.entries {
            position.put(b);
            entry.put(b);
        }
        [self.upto, self.end, self.trimmed].into_iter().for_each(|position| position.put(b));
        b.put_u8(u8::from(self.is_rebuilding));
    }

    fn read(last_entry: Option<Position>, r: &mut Reader) -> Result<LogPage, Malformed> {
        let entry = |r: &mut Reader| Ok((Position::read(r)?, LogEntry::read(r)?));
        Ok(LogPage {
            entries: (0..r.count(7, "entries")?).map(|_| entry(r)).collect::<Result<_, _>>()?,
            upto: Position::read(r)?,
            end: Position::read(r)?,
            trimmed: Position::read(r)?,
            is_rebuilding: r.flag("rebuilding")?,
            last_entry,
        })
    }
}
