//! Zero-copy scans, which lend records by reference to a caller that copies them immediately.
//!
//! Returning an owned record updates three reference counts and moves the record through each iterator layer.
//! Most records need no merging, folding or decompression, so a source can pass them directly to the caller
//! until the page is full. `merge` decides which keys qualify.

use bytes::Bytes;

use crate::fragment::{Body, Fragment, Kind, Value};

/// A callback that receives each record's key, head and body, and the buffer that contains the body, since a
/// large body is cheaper to share than to copy. A memtable lock may be held during the call, so the callback
/// must not call the database.
pub type Borrower<'a> = &'a mut dyn FnMut(&[u8], &[u8], &[u8], &Bytes);

/// The state of a zero-copy scan of one page.
pub(crate) struct Loan<'a> {
    pub(crate) borrower: Borrower<'a>,
    pub(crate) heads_only: bool,
    pub(crate) budget: &'a mut PageBudget,
}

/// The remaining capacity of a page. The record that reaches the byte limit is the last one.
pub(crate) struct PageBudget {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

impl PageBudget {
    pub(crate) fn is_exhausted(&self) -> bool {
        self.records == 0 || self.bytes == 0
    }

    pub(crate) fn consume(&mut self, record_bytes: usize) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(record_bytes);
    }
}

impl Loan<'_> {
    /// Lends a key's complete state. `body` is `None` if it is compressed or on disk. Returns false if such a
    /// body is needed or the page is full.
    #[inline(always)]
    pub(crate) fn lend(&mut self, key: &[u8], head: &[u8], body: Option<&[u8]>, holder: &Bytes) -> bool {
        let body = if self.heads_only { Some(&[][..]) } else { body };
        let Some(body) = body.filter(|_| !self.budget.is_exhausted()) else { return false };
        self.budget.consume(key.len() + head.len() + body.len());
        (self.borrower)(key, head, body, holder);
        true
    }

    /// Like [`Loan::lend`], given all fragments of a key. Also returns false if there are several, or if the
    /// only one is a remove.
    #[inline(always)]
    pub(crate) fn lend_fragments(&mut self, key: &[u8], fragments: &[Fragment]) -> bool {
        let [Fragment { kind: Kind::Put | Kind::Merge, head, value }] = fragments else { return false };
        match value {
            Value::Held(Body { stored, zstd: false, .. }) => self.lend(key, head, Some(stored), stored),
            Value::Held(_) | Value::At(..) => self.lend(key, head, None, head),
        }
    }
}

/// Returns whether `key` is less than `limit`. `None` means no limit.
#[inline(always)]
pub(crate) fn precedes(key: &[u8], limit: Option<&[u8]>) -> bool {
    limit.is_none_or(|limit| key < limit)
}
