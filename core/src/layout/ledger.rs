//! What one node keeps of the chain: the latest document that it has learned, and its votes on the next one.
//!
//! ```text
//!   record "document"   a whole document; written anew when the decrees since weigh a sixteenth of it
//!   record "journal"    the disk that votes │ the decrees since that document │ the promise and the acceptance
//! ```
//!
//! Votes share a record with the decrees before them, so that no vote is durable before the document that it is about. In: records,
//! questions, chosen decrees. Out: votes, and the writes that must be synced before a vote is said. Absent: when to write (`keyspaces`).

use super::chain::Acceptor;
use super::{Decree, Document, Head, Layout, Question, Relation, Vote, codec};
use crate::catalog::Catalog;
use crate::config::Member;
use crate::id::DiskId;
use crate::mutant::Mutant;
use crate::record::{Record, WriteOp};
use crate::ring::TokenFunction;
use crate::storage_key;
use crate::wire::{Malformed, Reader};
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

/// The document is written anew when the decrees since weigh more than this part of it.
const TAIL_SHARE: usize = 16;
/// The same in bytes: the journal is written three times for each change.
const TAIL_BYTES_MAX: usize = 32 << 10;
const JOURNAL_FORMAT: u8 = 1;

/// See the head of this file.
#[derive(Clone, Debug)]
pub struct Ledger {
    document: Document,
    disk: DiskId,
    acceptor: Acceptor,
    /// The decrees since the document was last written whole, and their bytes.
    tail: Vec<Arc<Decree>>,
    tail_bytes: usize,
    /// Of the document as it was last written. None: the disk may not have it.
    stored_bytes: Option<usize>,
    /// Memory is ahead of the last write.
    is_unwritten: bool,
}

impl Ledger {
    /// The ledger of a disk that has never voted. Nothing is written before the first vote or decree.
    pub fn new(document: Document, disk: DiskId) -> Ledger {
        let (acceptor, tail) = (Acceptor::default(), Vec::new());
        Ledger { document, disk, acceptor, tail, tail_bytes: 0, stored_bytes: None, is_unwritten: false }
    }

    /// The ledger of these records. Without a document on the disk the first one follows from `members`.
    ///
    /// `disk` is what votes from now on, unless the journal names one. Where either record was damaged, the caller passes neither, and
    /// a random `disk`: votes may be lost.
    pub fn open(
        document: Option<Bytes>,
        journal: Option<Bytes>,
        members: &[Member],
        disk: DiskId,
    ) -> Result<Ledger, Malformed> {
        match (document, journal) {
            (None, None) => {
                let layout = Layout::first(members, TokenFunction::Nested);
                Ok(Ledger::new(Document::first(layout, Catalog::default()), disk))
            }
            (Some(catalog), None) if catalog.first() < Some(&codec::DOCUMENT_FORMAT) => {
                let (catalog, lost) = Catalog::decode_unchained(catalog)?;
                let mut layout = Layout::first(members, TokenFunction::EqualParts);
                layout.lost.extend(lost.map(|lost| (lost.node, lost.disk)));
                let mut first = Document::first(layout, catalog);
                first.head.version = first.head.version.max(lost.map_or(0, |lost| lost.counter + 1));
                Ok(Ledger { is_unwritten: true, ..Ledger::new(first, disk) })
            }
            (Some(document), Some(journal)) => Ledger::decode(document, journal),
            (Some(_), None) | (None, Some(_)) => {
                Err(Malformed("a document and its journal, of which one is missing"))
            }
        }
    }

    fn decode(document: Bytes, journal: Bytes) -> Result<Ledger, Malformed> {
        let (stored_bytes, mut r) = (Some(document.len()), Reader::new(document));
        let document = Document::read(&mut r)?;
        r.end("document")?;
        let mut r = Reader::new(journal);
        if r.u8("journal format")? != JOURNAL_FORMAT {
            return Err(Malformed("journal format"));
        }
        let mut ledger = Ledger::new(document, DiskId(r.u64("voting disk")?));
        for decree in Decree::read_all(&mut r)? {
            ledger.learn(&decree);
        }
        if Head::read(&mut r)? != ledger.document.head {
            return Err(Malformed("journal, which is that of another document"));
        }
        let acceptor = Acceptor::read(&mut r, ledger.document.head)?;
        r.end("journal")?;
        Ok(Ledger { acceptor, stored_bytes, is_unwritten: false, ..ledger })
    }

    /// The latest document that this node knows to be chosen.
    pub fn document(&self) -> &Document {
        &self.document
    }

    /// The disk that this node's votes are on.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    /// The same votes go by another disk's id from now on.
    pub(crate) fn move_to(&mut self, disk: DiskId) {
        (self.disk, self.is_unwritten) = (disk, true);
    }

    /// The decree that this node has accepted for the next version. It may be chosen or not.
    pub fn accepted(&self) -> Option<&Decree> {
        self.acceptor.accepted.as_ref().map(|(_, decree)| &**decree)
    }

    /// The highest number of a ballot that this node has promised for the next version.
    pub(crate) fn promised(&self) -> u64 {
        self.acceptor.promised.number
    }

    /// About what the document weighs.
    pub(crate) fn size_bytes(&self) -> usize {
        self.stored_bytes.map_or_else(|| self.document.encode().len(), |bytes| bytes + self.tail_bytes)
    }

    /// Votes. The vote may be said once all that [`Ledger::take_write`] gives is synced. None: the question is about another document.
    pub fn answer(&mut self, question: &Question, planted: Option<Mutant>) -> Option<Vote> {
        if question.base != self.document.head {
            return None;
        }
        let before = self.acceptor.clone();
        let vote = self.acceptor.answer(question);
        assert!(self.acceptor.promised >= before.promised, "R18: a promise is never taken back");
        let is_skipped = planted == Some(Mutant::PromiseNotSynced) && question.decree.is_none();
        self.is_unwritten |= self.acceptor != before && !is_skipped;
        Some(vote)
    }

    /// Takes in a chosen decree; false if the decree is not the next one.
    pub fn learn(&mut self, decree: &Arc<Decree>) -> bool {
        if decree.base != self.document.head {
            return false;
        }
        self.document.apply(decree);
        let mut bytes = BytesMut::new();
        decree.put(&mut bytes);
        self.tail.push(decree.clone());
        self.tail_bytes += bytes.len();
        (self.acceptor, self.is_unwritten) = (Acceptor::default(), true);
        true
    }

    /// Takes in a member's whole document; false unless the document is a later one of this chain, or of a later generation.
    pub fn adopt(&mut self, document: Document) -> bool {
        let is_later = document.relation(self.document.head) == Relation::Behind;
        if is_later {
            *self = Ledger { is_unwritten: true, ..Ledger::new(document, self.disk) };
        }
        is_later
    }

    /// The decrees that lead from `head` to here, if all of them are at hand.
    pub(crate) fn decrees_since(&self, head: Head) -> Option<&[Arc<Decree>]> {
        self.tail.iter().position(|decree| decree.base == head).map(|first| &self.tail[first..])
    }

    /// Whether memory is ahead of the last write.
    pub(crate) fn is_unwritten(&self) -> bool {
        self.is_unwritten
    }

    /// The batch that brings the disk up to date; None if there is nothing to write. One such batch is under way at a time.
    pub fn take_write(&mut self) -> Option<Vec<WriteOp>> {
        if !std::mem::take(&mut self.is_unwritten) {
            return None;
        }
        let put = |key, body| WriteOp::Put { key, record: Record { head: Bytes::new(), body } };
        let mut ops = Vec::new();
        if self.stored_bytes.is_none_or(|bytes| self.tail_bytes > (bytes / TAIL_SHARE).min(TAIL_BYTES_MAX)) {
            let document = self.document.encode();
            (self.stored_bytes, self.tail, self.tail_bytes) = (Some(document.len()), Vec::new(), 0);
            ops.push(put(storage_key::document(), document));
        }
        let mut journal = BytesMut::new();
        journal.put_u8(JOURNAL_FORMAT);
        journal.put_u64(self.disk.0);
        Decree::put_all(&self.tail, &mut journal);
        self.document.head.put(&mut journal);
        self.acceptor.put(&mut journal);
        ops.push(put(storage_key::journal(), journal.freeze()));
        Some(ops)
    }

    /// The disk has refused or lost a record: the next batch holds both.
    pub fn doubt_disk(&mut self) {
        (self.stored_bytes, self.is_unwritten) = (None, true);
    }

    /// A batch of both records that may go to the disk beside the batch under way. [`Ledger::take_write`] relies on neither afterwards.
    pub fn whole(&mut self) -> Vec<WriteOp> {
        self.doubt_disk();
        let ops = self.take_write().unwrap_or_default();
        self.doubt_disk();
        ops
    }
}
