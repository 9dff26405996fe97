//! The stored progress of copying, which lets a restarted node repeat only one chunk.
//!
//! ```text
//!   body   format 1 │ mark u64 │ sectors of an arc │ copied arcs │ count │ (arc │ receiver u64 │ storage key) …
//! ```
//!
//! The record is not synced, since losing it only costs time. It is validated when read.

use crate::base::id::NodeId;
use crate::base::ring::{Arcs, RingArc, SECTORS};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::cluster::placement::Placement;
use crate::model::storage_key;
use crate::protocol::event::{Record, WriteOp};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

const FORMAT: u8 = 1;

/// How far this node has copied its data for one membership change.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Progress {
    /// Identifies the change that this progress belongs to. See [`Progress::mark`].
    pub(super) mark: u64,
    /// The number of sectors per arc, chosen by how much this node stored when it began.
    pub(super) arc_sectors: u16,
    pub(super) copied: Arcs,
    /// The cursors of the arcs that are partly copied.
    pub(super) cursors: BTreeMap<RingArc, Cursor>,
}

/// The position within an arc. Receivers are served in the order of their ids.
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

    /// Returns a hash of the current change and of the disks involved. Progress is reset if a disk changes: a
    /// new disk lacks what was sent, and a lost one makes other nodes send its keys.
    pub(super) fn mark(place: &Placement) -> u64 {
        let (layout, mut hasher) = (place.metadata_service.layout(), blake3::Hasher::new());
        let disks =
            layout.involved().into_iter().filter_map(|node| layout.disks.get(&node).map(|disk| disk.0));
        for word in
            [place.metadata_service.metadata().head.generation, layout.placed.0].into_iter().chain(disks)
        {
            hasher.update(&word.to_be_bytes());
        }
        // Stored progress whose mark lacks this word does not cover the ranges that donors copy for a leaver.
        let has_leavers = layout.moving.as_ref().is_some_and(|moving| !moving.leavers.is_empty());
        if has_leavers {
            hasher.update(b"donors");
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
