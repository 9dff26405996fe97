//! Evidence records, which preserve for later inspection the contents that the scrub replaced and the ranges
//! that may have lost keys.
//!
//! ```text
//!   record   head: format 1 │ at │ peer │ digest of own │ digest of the other      body: both records
//!   loss     head: format 2 │ at │ from │ to │ the peers that could not read all of it either
//! ```
//!
//! They are stored under `storage_key::evidence`. Only the newest is kept for each key or range, and at most
//! [`EVIDENCE_MAX`] in total.

use super::{Scrub, Task};
use crate::base::id::{Millis, NodeId};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::storage_key;
use crate::model::version::{Digest, codec};
use crate::protocol::event::{Durability, Record, ScanPage, StorageFailure, WriteOp};
use crate::runtime::step::{PageSize, StepContext};
use bytes::{BufMut, Bytes, BytesMut};

const FORMAT: u8 = 1;
const LOSS_FORMAT: u8 = 2;
/// The maximum number of evidence records. Further ones are only counted.
const EVIDENCE_MAX: usize = 1024;

/// A local record that the scrub replaced, and its replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// When the record was replaced, by this node's clock.
    pub at: Millis,
    /// The peer that supplied the replacement.
    pub peer: NodeId,
    /// The digest of the local content, or `None` if its bytes did not match their own digest.
    pub mine: Option<Digest>,
    /// The digest of the replacement's content, or `None` if that content is not comparable.
    pub winner: Option<Digest>,
    /// The local record that was replaced.
    pub own: Record,
    /// The replacement.
    pub taken: Record,
}

impl Evidence {
    /// Encodes the evidence.
    pub fn record(&self) -> Record {
        let mut head = BytesMut::with_capacity(64);
        head.put_u8(FORMAT);
        head.varint(self.at.0);
        head.put_u64(self.peer.0);
        for digest in [self.mine, self.winner] {
            head.put_u8(u8::from(digest.is_some()));
            head.put_slice(&digest.map_or([0; 16], |digest| digest.0));
        }
        let mut body = BytesMut::new();
        codec::put_record(&mut body, &self.own);
        codec::put_record(&mut body, &self.taken);
        Record { head: head.freeze(), body: body.freeze() }
    }

    /// Decodes an evidence record.
    pub fn decode(record: &Record) -> Result<Evidence, Malformed> {
        let mut head = Reader::new(record.head.clone());
        if head.u8("evidence format")? != FORMAT {
            return Err(Malformed("evidence format"));
        }
        let at = Millis(head.varint("evidence time")?);
        let peer = NodeId(head.u64("evidence peer")?);
        let mut digest = || -> Result<Option<Digest>, Malformed> {
            let is_there = head.u8("evidence digest")? != 0;
            let digest = Digest(head.array("evidence digest")?);
            Ok(is_there.then_some(digest))
        };
        let (mine, winner) = (digest()?, digest()?);
        head.end("evidence")?;
        let mut body = Reader::new(record.body.clone());
        let (own, taken) = (codec::read_record(&mut body)?, codec::read_record(&mut body)?);
        body.end("evidence")?;
        Ok(Evidence { at, peer, mine, winner, own, taken })
    }
}

/// A damaged range that was discarded although another replica could not fully read it either.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// When the range was discarded, by this node's clock.
    pub at: Millis,
    /// The first storage key that may be lost, inclusive.
    pub from: Bytes,
    /// The exclusive end of the range.
    pub to: Bytes,
    /// The peers that also lost part of the range.
    pub peers: Vec<NodeId>,
}

impl Loss {
    /// Encodes the loss.
    pub fn record(&self) -> Record {
        let mut head = BytesMut::with_capacity(64);
        head.put_u8(LOSS_FORMAT);
        head.varint(self.at.0);
        head.bytes(&self.from);
        head.bytes(&self.to);
        head.varint(self.peers.len() as u64);
        self.peers.iter().for_each(|peer| head.put_u64(peer.0));
        Record::of_head(head.freeze())
    }

    /// Decodes a loss record.
    pub fn decode(record: &Record) -> Result<Loss, Malformed> {
        let mut head = Reader::new(record.head.clone());
        if head.u8("loss format")? != LOSS_FORMAT {
            return Err(Malformed("loss format"));
        }
        let at = Millis(head.varint("loss time")?);
        let (from, to) = (head.bytes("loss range")?, head.bytes("loss range")?);
        let peers = head.count(8, "loss peers")?;
        let peers =
            (0..peers).map(|_| Ok(NodeId(head.u64("loss peer")?))).collect::<Result<_, Malformed>>()?;
        head.end("loss")?;
        Ok(Loss { at, from, to, peers })
    }
}

impl Scrub {
    /// Starts counting the evidence records on disk.
    pub(super) fn count_evidence(&mut self, ctx: &mut StepContext) {
        let (from, to) = storage_key::evidences();
        let page = PageSize::heads(2 * EVIDENCE_MAX, 1 << 20);
        self.tasks.scan(ctx, Task::Evidence, (from, to), page);
    }

    /// Counts the existing evidence records against the limit.
    pub(super) fn evidence_counted(&mut self, result: Result<ScanPage, StorageFailure>) {
        if let Ok(page) = result {
            self.evidence += page.entries.len();
        }
    }

    pub(super) fn keep_evidence(&mut self, ctx: &mut StepContext, of: &Bytes, record: Record) {
        if self.evidence >= EVIDENCE_MAX {
            self.seen.evidence_dropped += 1;
            return;
        }
        self.evidence += 1;
        let op = WriteOp::Put { key: storage_key::evidence(of), record };
        ctx.write(vec![op], Durability::Sync);
    }
}
