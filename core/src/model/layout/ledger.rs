//! A node's durable share of the metadata log: the latest metadata that it has learned, and its votes on the
//! next version.
//!
//! ```text
//!   metadata record   a full snapshot; rewritten when the decrees since exceed a sixteenth of its size
//!   journal record    the voting disk │ the decrees since the snapshot │ the promise and the acceptance
//! ```
//!
//! Votes share a record with the decrees before them, so no vote is durable before the version that it is
//! about. The caller must sync the writes from [`Ledger::take_write`] before it sends a vote.

use super::paxos::Acceptor;
use super::{Decree, Head, Layout, Metadata, Relation, Vote, VoteRequest};
use crate::base::id::DiskId;
use crate::base::record::{Record, WriteOp};
use crate::base::ring::TokenFunction;
use crate::base::wire::{Malformed, Reader};
use crate::model::catalog::Catalog;
use crate::model::config::Member;
use crate::model::storage_key;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

/// The snapshot is rewritten when the decrees since exceed its size divided by this.
const TAIL_SHARE: usize = 16;
/// The snapshot is also rewritten when those decrees exceed this size, because the journal is written three
/// times for each change.
const TAIL_BYTES_MAX: usize = 32 << 10;
const JOURNAL_FORMAT: u8 = 1;

/// A node's latest metadata and its Paxos acceptor state, with the writes that make both durable.
#[derive(Clone, Debug)]
pub struct Ledger {
    metadata: Metadata,
    disk: DiskId,
    acceptor: Acceptor,
    /// The decrees since the last snapshot. `tail_bytes` is their encoded size.
    tail: Vec<Arc<Decree>>,
    tail_bytes: usize,
    /// The size of the last snapshot written, or `None` if the disk may not have it.
    stored_bytes: Option<usize>,
    /// Whether there are changes that no write contains yet.
    is_unwritten: bool,
}

impl Ledger {
    /// Creates the ledger of a disk that has never voted. Nothing is written before the first vote or decree.
    pub fn new(metadata: Metadata, disk: DiskId) -> Ledger {
        let (acceptor, tail) = (Acceptor::default(), Vec::new());
        Ledger { metadata, disk, acceptor, tail, tail_bytes: 0, stored_bytes: None, is_unwritten: false }
    }

    /// Opens a ledger from its two records. If there is no stored metadata, the first version is derived from
    /// `members`.
    ///
    /// `disk` becomes the voting disk, unless the journal names one. If either record was damaged, votes may
    /// have been lost, so the caller passes neither record and a random `disk`.
    pub fn open(
        metadata: Option<Bytes>,
        journal: Option<Bytes>,
        members: &[Member],
        disk: DiskId,
    ) -> Result<Ledger, Malformed> {
        match (metadata, journal) {
            (None, None) => {
                let layout = Layout::first(members, TokenFunction::Nested);
                Ok(Ledger::new(Metadata::first(layout, Catalog::default()), disk))
            }
            (Some(metadata), Some(journal)) => Ledger::decode(metadata, journal),
            (Some(_), None) | (None, Some(_)) => {
                Err(Malformed("ledger: either the metadata or its journal is missing"))
            }
        }
    }

    fn decode(metadata: Bytes, journal: Bytes) -> Result<Ledger, Malformed> {
        let (stored_bytes, mut r) = (Some(metadata.len()), Reader::new(metadata));
        let metadata = Metadata::read(&mut r)?;
        r.end("metadata")?;
        let mut r = Reader::new(journal);
        if r.u8("journal format")? != JOURNAL_FORMAT {
            return Err(Malformed("journal format"));
        }
        let mut ledger = Ledger::new(metadata, DiskId(r.u64("voting disk")?));
        for decree in Decree::read_all(&mut r)? {
            ledger.learn(&decree);
        }
        if Head::read(&mut r)? != ledger.metadata.head {
            return Err(Malformed("journal: it belongs to another metadata version"));
        }
        let acceptor = Acceptor::read(&mut r, ledger.metadata.head)?;
        r.end("journal")?;
        Ok(Ledger { acceptor, stored_bytes, is_unwritten: false, ..ledger })
    }

    /// Returns the latest metadata that this node knows to be chosen.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Returns the id of the disk that holds this node's votes.
    pub fn disk(&self) -> DiskId {
        self.disk
    }

    /// Keeps the votes, but under another disk id.
    pub(crate) fn move_to(&mut self, disk: DiskId) {
        (self.disk, self.is_unwritten) = (disk, true);
    }

    /// Returns the decree that this node has accepted for the next version. It may or may not be chosen.
    pub fn accepted(&self) -> Option<&Decree> {
        self.acceptor.accepted.as_ref().map(|(_, decree)| &**decree)
    }

    /// Returns the highest ballot number that this node has promised for the next version.
    pub(crate) fn promised(&self) -> u64 {
        self.acceptor.promised.number
    }

    /// Returns the approximate encoded size of the metadata.
    pub(crate) fn size_bytes(&self) -> usize {
        self.stored_bytes.map_or_else(|| self.metadata.encode().len(), |bytes| bytes + self.tail_bytes)
    }

    /// Votes on a request, or returns `None` if it is about another version. The vote may be sent once
    /// everything from [`Ledger::take_write`] is synced.
    pub fn answer(&mut self, question: &VoteRequest) -> Option<Vote> {
        if question.base != self.metadata.head {
            return None;
        }
        let before = self.acceptor.clone();
        let vote = self.acceptor.answer(question);
        assert!(self.acceptor.promised >= before.promised, "R18: a promise is never taken back");
        self.is_unwritten |= self.acceptor != before;
        Some(vote)
    }

    /// Applies a chosen decree. Returns false if it is not the next one.
    pub fn learn(&mut self, decree: &Arc<Decree>) -> bool {
        if decree.base != self.metadata.head {
            return false;
        }
        self.metadata.apply(decree);
        let mut bytes = BytesMut::new();
        decree.put(&mut bytes);
        self.tail.push(decree.clone());
        self.tail_bytes += bytes.len();
        (self.acceptor, self.is_unwritten) = (Acceptor::default(), true);
        true
    }

    /// Replaces the metadata with a member's, if that is a later version of this log or of a later
    /// generation. Returns whether it did.
    pub fn adopt(&mut self, metadata: Metadata) -> bool {
        let is_later = metadata.relation(self.metadata.head) == Relation::Behind;
        if is_later {
            *self = Ledger { is_unwritten: true, ..Ledger::new(metadata, self.disk) };
        }
        is_later
    }

    /// Returns the decrees that lead from `head` to the current version, if all are still in the journal.
    pub(crate) fn decrees_since(&self, head: Head) -> Option<&[Arc<Decree>]> {
        self.tail.iter().position(|decree| decree.base == head).map(|first| &self.tail[first..])
    }

    /// Returns whether there are changes that no write contains yet.
    pub(crate) fn is_unwritten(&self) -> bool {
        self.is_unwritten
    }

    /// Returns the batch that brings the disk up to date, or `None` if there is nothing to write. Only one
    /// such batch may be in flight.
    pub fn take_write(&mut self) -> Option<Vec<WriteOp>> {
        if !std::mem::take(&mut self.is_unwritten) {
            return None;
        }
        let put = |key, body| WriteOp::Put { key, record: Record { head: Bytes::new(), body } };
        let mut ops = Vec::new();
        if self.stored_bytes.is_none_or(|bytes| self.tail_bytes > (bytes / TAIL_SHARE).min(TAIL_BYTES_MAX)) {
            let metadata = self.metadata.encode();
            (self.stored_bytes, self.tail, self.tail_bytes) = (Some(metadata.len()), Vec::new(), 0);
            ops.push(put(storage_key::metadata(), metadata));
        }
        let mut journal = BytesMut::new();
        journal.put_u8(JOURNAL_FORMAT);
        journal.put_u64(self.disk.0);
        Decree::put_all(&self.tail, &mut journal);
        self.metadata.head.put(&mut journal);
        self.acceptor.put(&mut journal);
        ops.push(put(storage_key::journal(), journal.freeze()));
        Some(ops)
    }

    /// Makes the next batch contain both records, because a write failed or a record was lost.
    pub fn require_full_write(&mut self) {
        (self.stored_bytes, self.is_unwritten) = (None, true);
    }

    /// Returns a batch with both records that may be written concurrently with the one in flight.
    /// [`Ledger::take_write`] relies on neither afterwards.
    pub fn full_write(&mut self) -> Vec<WriteOp> {
        self.require_full_write();
        let ops = self.take_write().unwrap_or_default();
        self.require_full_write();
        ops
    }
}
