//! Records that a walk shows where they lie, to a reader who copies them at once.
//!
//! To hand a record over, a walk counts three references and moves the record through each layer. Most records need no merge, no fold and no
//! decompression, and a source lends those itself. In: records, in order. Out: the same to the reader, until the page is full. Deliberately
//! absent: which keys need a merge (`merge`).

use bytes::Bytes;

use crate::fragment::{Body, Fragment, Kind, Value};

/// Is shown the key, the head and the body of each record, and bytes in which that body lies: a long body is cheaper to share than to copy.
/// A lock of the memtable may be held meanwhile, so the borrower must not call the database.
pub type Borrower<'a> = &'a mut dyn FnMut(&[u8], &[u8], &[u8], &Bytes);

/// A page that is being lent.
pub(crate) struct Loan<'a> {
    pub(crate) borrower: Borrower<'a>,
    pub(crate) heads_only: bool,
    pub(crate) room: &'a mut Room,
}

/// What a page may still take. The record that passes the bytes is the last one.
pub(crate) struct Room {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

impl Room {
    pub(crate) fn is_used_up(&self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    pub(crate) fn take(&mut self, record_bytes: usize) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(record_bytes);
    }
}

impl Loan<'_> {
    /// Lends the whole state of a key; `body` is `None` where it is compressed or on disk. False: the body is needed, or the page is full.
    #[inline(always)]
    pub(crate) fn lend(&mut self, key: &[u8], head: &[u8], body: Option<&[u8]>, holder: &Bytes) -> bool {
        let body = if self.heads_only { Some(&[][..]) } else { body };
        let Some(body) = body.filter(|_| !self.room.is_used_up()) else { return false };
        self.room.take(key.len() + head.len() + body.len());
        (self.borrower)(key, head, body, holder);
        true
    }

    /// As [`Loan::lend`], of all fragments of a key. False also where they are several, or a remove.
    #[inline(always)]
    pub(crate) fn lend_fragments(&mut self, key: &[u8], fragments: &[Fragment]) -> bool {
        let [Fragment { kind: Kind::Put | Kind::Merge, head, value }] = fragments else { return false };
        match value {
            Value::Held(Body { stored, zstd: false, .. }) => self.lend(key, head, Some(stored), stored),
            Value::Held(_) | Value::At(..) => self.lend(key, head, None, head),
        }
    }
}

/// Whether a key comes before a limit; `None` is no limit.
#[inline(always)]
pub(crate) fn precedes(key: &[u8], limit: Option<&[u8]>) -> bool {
    limit.is_none_or(|limit| key < limit)
}
