//! A consumer's position, which it sends back with each request. It is signed like a page token.

use crate::base::id::{DiskId, KeyspaceId};
use crate::base::ring::Slot;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::catalog::KeyspaceEntry;
use crate::model::change_log::{LogEntry, Position, put_positions, read_positions};
use crate::model::request::{Problem, ResetCause, Segment};
use crate::model::version::{BadToken, TokenSigner};
use crate::protocol::message::forward::{put_optional, read_optional};
use crate::request_path::cluster_view::ClusterView;
use bytes::{BufMut, Bytes, BytesMut};

const FORMAT: u8 = 1;
/// Cursors are signed for an id that no keyspace has. No other token can then pass for one, and a cursor from before a
/// truncation can be told from a forged one.
const SIGNED_FOR: KeyspaceId = KeyspaceId(0);
/// A cursor keeps the positions of this many vanished disks, in addition to one for each member. They let it skip
/// the copies of their entries.
const VANISHED_DISKS_EXTRA: usize = 32;

/// What a consumer has been sent.
#[derive(Clone)]
pub(super) struct Cursor {
    keyspace: String,
    pub(super) epoch: u64,
    /// The generation of the cluster metadata.
    generation: u64,
    datacenter: String,
    /// The first and the last slot of the consumer's segment.
    pub(super) slots: (Slot, Slot),
    /// How far each disk's log has been delivered. The disk that was read longest ago comes first.
    positions: Vec<(DiskId, Position)>,
    /// The storage key at which the listing continues, or `None` once it is complete.
    pub(super) listing: Option<Bytes>,
    /// Whether the listing has the next turn. It alternates with the changes, so that neither starves.
    pub(super) lists_next: bool,
    /// The `more` of the reply that carried this cursor.
    pub(super) more: bool,
}

impl Cursor {
    /// Returns a cursor that has read nothing.
    pub(super) fn new(cluster_view: &ClusterView, entry: &KeyspaceEntry, segment: Segment) -> Cursor {
        Cursor {
            keyspace: entry.name.clone(),
            epoch: entry.settings.feed_history.epoch,
            generation: cluster_view.metadata_service.metadata().head.generation,
            datacenter: cluster_view.membership.datacenter().to_string(),
            slots: segment.slots(),
            positions: Vec::new(),
            listing: None,
            lists_next: false,
            more: false,
        }
    }

    /// Verifies a client's cursor, and narrows it to the segment of `fresh`, the new cursor for its request.
    pub(super) fn open(signer: &TokenSigner, token: &Bytes, fresh: &Cursor) -> Result<Cursor, Problem> {
        let invalid = |field, reason: &str| Problem::InvalidArgument { field, reason: reason.to_owned() };
        let read = match signer.verify_page_token(SIGNED_FOR, token) {
            Ok(bytes) => Cursor::read(&mut Reader::new(bytes)).ok(),
            Err(BadToken::UnknownKey) => return Err(Problem::UnknownSeal),
            Err(_) => None,
        };
        let Some(cursor) = read.filter(|cursor| cursor.keyspace == fresh.keyspace) else {
            let reason = "was altered, or does not belong to this keyspace's change feed; pass the cursor of the \
                previous reply, or none to list the keyspace again";
            return Err(invalid("cursor", reason));
        };
        if fresh.slots.0 < cursor.slots.0 || cursor.slots.1 < fresh.slots.1 {
            let reason =
                "must lie within the segment of the cursor; to follow other keys, start without a cursor";
            return Err(invalid("segment", reason));
        }
        Ok(Cursor { slots: fresh.slots, ..cursor })
    }

    /// Returns why this cursor cannot be continued, given the new cursor for its request.
    pub(super) fn outdated_by(&self, fresh: &Cursor) -> Option<ResetCause> {
        if self.generation != fresh.generation {
            Some(ResetCause::Recovered)
        } else if self.epoch != fresh.epoch {
            Some(ResetCause::OtherEpoch)
        } else if self.datacenter != fresh.datacenter {
            Some(ResetCause::OtherDatacenter)
        } else {
            None
        }
    }

    /// Returns how far a disk's log has been delivered.
    pub(super) fn position(&self, disk: DiskId) -> Position {
        self.positions.iter().find(|(it, _)| *it == disk).map_or(Position::START, |(_, position)| *position)
    }

    pub(super) fn advance(&mut self, disk: DiskId, position: Position) {
        self.positions.retain(|(it, _)| *it != disk);
        self.positions.push((disk, position));
    }

    /// Returns whether an entry is the copy of one that has been delivered.
    pub(super) fn has_passed(&self, entry: &LogEntry) -> bool {
        entry.sources.iter().any(|(disk, position)| self.position(*disk) >= *position)
    }

    /// Encodes and signs the cursor for a cluster with this many members.
    pub(super) fn sign(&self, signer: &TokenSigner, members: usize) -> Bytes {
        let mut b = BytesMut::new();
        b.put_u8(FORMAT);
        b.bytes(self.keyspace.as_bytes());
        b.varint(self.epoch);
        b.varint(self.generation);
        b.bytes(self.datacenter.as_bytes());
        b.put_u16(self.slots.0.0);
        b.put_u16(self.slots.1.0);
        let forgotten = self.positions.len().saturating_sub(2 * members + VANISHED_DISKS_EXTRA);
        put_positions(&mut b, &self.positions[forgotten..]);
        put_optional(&mut b, self.listing.as_ref());
        b.put_slice(&[u8::from(self.lists_next), u8::from(self.more)]);
        signer.sign_page_token(SIGNED_FOR, &b)
    }

    fn read(r: &mut Reader) -> Result<Cursor, Malformed> {
        if r.u8("cursor format")? != FORMAT {
            return Err(Malformed("cursor format"));
        }
        let slot = |r: &mut Reader| r.array("slot").map(|bytes| Slot(u16::from_be_bytes(bytes)));
        Ok(Cursor {
            keyspace: r.string("keyspace")?,
            epoch: r.varint("feed epoch")?,
            generation: r.varint("generation")?,
            datacenter: r.string("datacenter")?,
            slots: (slot(r)?, slot(r)?),
            positions: read_positions(r)?,
            listing: read_optional(r)?,
            lists_next: r.flag("turn")?,
            more: r.flag("more")?,
        })
    }
}
