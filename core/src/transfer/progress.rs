//! How far a node is with copying, as its disk keeps it: a restart repeats one chunk (E40).
//!
//! ```text
//!   body   format 1 │ mark u64 │ sectors of an arc │ copied arcs │ count │ (arc │ receiver u64 │ storage key) …
//! ```
//!
//! The record is not synced, and nothing but time depends on it. In: bytes of the disk, never trusted. Out: the record. Absent: what is
//! copied next (`copy`).

use crate::event::{Record, WriteOp};
use crate::id::NodeId;
use crate::placement::Placement;
use crate::ring::{Arcs, RingArc, SECTORS};
use crate::storage_key;
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

const FORMAT: u8 = 1;

/// See the head of this file.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Progress {
    /// Of the change for which it holds.
    pub(super) mark: u64,
    /// So many make an arc, by what this node stored when it began.
    pub(super) arc_sectors: u16,
    pub(super) copied: Arcs,
    /// Of arcs that were begun.
    pub(super) cursors: BTreeMap<RingArc, Cursor>,
}

/// Receivers come in the order of their ids.
#[derive(Debug, PartialEq)]
pub(super) struct Cursor {
    pub(super) to: NodeId,
    /// The storage key with which the next chunk begins.
    pub(super) from: Bytes,
}

impl Progress {
    pub(super) fn new(mark: u64, arc_sectors: u16) -> Progress {
        Progress { mark, arc_sectors, ..Progress::default() }
    }

    /// Names the change under way with the disks that take part. A new disk lacks what was sent, and a lost one has others send.
    pub(super) fn mark(place: &Placement) -> u64 {
        let (layout, mut hasher) = (place.keyspaces.layout(), blake3::Hasher::new());
        let disks =
            layout.involved().into_iter().filter_map(|node| layout.disks.get(&node).map(|disk| disk.0));
        for word in [place.keyspaces.document().head.generation, layout.placed.0].into_iter().chain(disks) {
            hasher.update(&word.to_be_bytes());
        }
        let hash = hasher.finalize();
        u64::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
    }

    pub(super) fn op(&self) -> WriteOp {
        let mut b = BytesMut::new();
        b.put_u8(FORMAT);
        b.put_u64(self.mark);
        b.put_u16(self.arc_sectors);
        self.copied.put(&mut b);
        b.varint(self.cursors.len() as u64);
        for (arc, Cursor { to, from }) in &self.cursors {
            arc.put(&mut b);
            b.put_u64(to.0);
            b.bytes(from);
        }
        WriteOp::Put {
            key: storage_key::copy_progress(),
            record: Record { head: Bytes::new(), body: b.freeze() },
        }
    }

    pub(super) fn decode(record: Record) -> Result<Progress, Malformed> {
        let mut r = Reader::new(record.body);
        let (format, mark, arc_sectors) =
            (r.u8("progress")?, r.u64("mark")?, u16::from_be_bytes(r.array("sectors")?));
        if format != FORMAT || !(1..=SECTORS).contains(&arc_sectors) {
            return Err(Malformed("progress"));
        }
        let mut progress = Progress { copied: Arcs::read(&mut r)?, ..Progress::new(mark, arc_sectors) };
        for _ in 0..r.count(13, "cursors")? {
            let arc = RingArc::read(&mut r)?;
            progress.cursors.insert(arc, Cursor { to: NodeId(r.u64("receiver")?), from: r.bytes("cursor")? });
        }
        r.end("progress").map(|()| progress)
    }
}
