//! Encodes the parts of an atomic key's head that surround its version.

use crate::base::id::Millis;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::RequestMark;
use crate::model::version::acceptor::{Ballot, HISTORY_MAX, History, PastWrite};
use bytes::{BufMut, BytesMut};

/// A ballot, a time and a mark take at least this many bytes.
const WRITE_BYTES_MIN: usize = 19;

pub(crate) fn put_ballot(buffer: &mut BytesMut, ballot: Ballot) {
    buffer.varint(ballot.term);
    buffer.varint(ballot.number);
}

pub(crate) fn read_ballot(reader: &mut Reader) -> Result<Ballot, Malformed> {
    Ok(Ballot { term: reader.varint("ballot")?, number: reader.varint("ballot")? })
}

pub(super) fn put_history(head: &mut BytesMut, history: &History) {
    head.varint(history.kept_until.0);
    head.put_u8(u8::from(history.forgotten.is_some()));
    head.varint(history.writes.len() as u64);
    for write in history.forgotten.iter().chain(&history.writes) {
        put_ballot(head, write.revision);
        head.varint(write.at.0);
        head.put_slice(&write.request.0);
    }
}

pub(super) fn read_history(head: &mut Reader) -> Result<History, Malformed> {
    let kept_until = Millis(head.varint("history")?);
    let has_forgotten = head.flag("history")?;
    let count = head.count(WRITE_BYTES_MIN, "history")?;
    if count > HISTORY_MAX {
        return Err(Malformed("history"));
    }
    let forgotten = if has_forgotten { Some(read_write(head)?) } else { None };
    let mut writes = Vec::with_capacity(count);
    for _ in 0..count {
        writes.push(read_write(head)?);
    }
    Ok(History { writes, forgotten, kept_until })
}

fn read_write(head: &mut Reader) -> Result<PastWrite, Malformed> {
    let (revision, at) = (read_ballot(head)?, Millis(head.varint("history")?));
    Ok(PastWrite { revision, at, request: RequestMark(head.array("history")?) })
}
