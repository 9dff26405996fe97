//! Encodes the parts of an atomic key's head that surround its version.

use crate::base::id::Millis;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::RequestMark;
use crate::model::version::acceptor::{Ballot, HISTORY_MAX, History, PastWrite};
use bytes::{BufMut, BytesMut};

/// A ballot, a time and a mark take at least this many bytes.
const WRITE_BYTES_MIN: usize = 19;
/// How the creation is stored: not at all, after the list, or as `LISTED` plus its index in the list.
const NO_CREATION: u8 = 0;
const UNLISTED: u8 = 1;
const LISTED: u8 = 2;

pub(crate) fn put_ballot(buffer: &mut BytesMut, ballot: Ballot) {
    buffer.varint(ballot.term);
    buffer.varint(ballot.number);
}

pub(crate) fn read_ballot(reader: &mut Reader) -> Result<Ballot, Malformed> {
    Ok(Ballot { term: reader.varint("ballot")?, number: reader.varint("ballot")? })
}

/// Appends a history. That of checked writes `has_stamps`.
pub(super) fn put_history(head: &mut BytesMut, history: &History, has_stamps: bool) {
    head.varint(history.kept_until.0);
    head.put_u8(u8::from(history.forgotten.is_some()));
    head.varint(history.writes.len() as u64);
    for write in history.forgotten.iter().chain(&history.writes) {
        put_write(head, write, has_stamps);
    }
    let Some(creation) = &history.creation else { return head.put_u8(NO_CREATION) };
    match history.writes.iter().position(|write| write == creation) {
        Some(index) => head.put_u8(LISTED + index as u8),
        None => {
            head.put_u8(UNLISTED);
            put_write(head, creation, has_stamps);
        }
    }
}

fn put_write(head: &mut BytesMut, write: &PastWrite, has_stamps: bool) {
    put_ballot(head, write.revision);
    head.varint(write.at.0);
    if has_stamps {
        head.varint(u64::from(write.logical));
    }
    head.put_slice(&write.request.0);
}

pub(super) fn read_history(head: &mut Reader, has_stamps: bool) -> Result<History, Malformed> {
    let kept_until = Millis(head.varint("history")?);
    let has_forgotten = head.flag("history")?;
    let count = head.count(WRITE_BYTES_MIN, "history")?;
    if count > HISTORY_MAX {
        return Err(Malformed("history"));
    }
    let forgotten = if has_forgotten { Some(read_write(head, has_stamps)?) } else { None };
    let mut writes = Vec::with_capacity(count);
    for _ in 0..count {
        writes.push(read_write(head, has_stamps)?);
    }
    let creation = match head.u8("creation")? {
        NO_CREATION => None,
        UNLISTED => Some(read_write(head, has_stamps)?),
        listed => Some(*writes.get(usize::from(listed - LISTED)).ok_or(Malformed("creation"))?),
    };
    Ok(History { writes, forgotten, creation, kept_until })
}

fn read_write(head: &mut Reader, has_stamps: bool) -> Result<PastWrite, Malformed> {
    let (revision, at) = (read_ballot(head)?, Millis(head.varint("history")?));
    let logical = if has_stamps { head.varint("history")? } else { 0 };
    let logical = u32::try_from(logical).map_err(|_| Malformed("history"))?;
    Ok(PastWrite { revision, at, logical, request: RequestMark(head.array("history")?) })
}
