//! A consumer's position, which it sends back with each request. It is signed like a page token.
//!
//! A cursor names the keyspace's feed epoch, which rises whenever stored states change their meaning without being
//! written: after a truncation, a restore, a new policy, or a time without a feed. An outdated cursor is reset. A
//! damaged one, or one of another keyspace, is the caller's mistake and is refused.

use crate::base::id::{DiskId, KeyspaceId};
use crate::base::ring::Slot;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::catalog::KeyspaceEntry;
use crate::model::change_log::{LogEntry, Position, put_positions, read_positions};
use crate::model::request::{Problem, ResetCause, Segment};
use crate::model::version::{BadToken, TokenSigner};
use crate::protocol::message::change_log::LogPage;
use crate::protocol::message::forward::{put_optional, read_optional};
use crate::request_path::cluster_view::ClusterView;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

const FORMAT: u8 = 1;
/// Cursors are signed for an id that no keyspace has. No other token can then pass for one, and a cursor from before a
/// truncation can be told from a forged one.
const SIGNED_FOR: KeyspaceId = KeyspaceId(0);
/// A cursor keeps the positions of this many vanished disks, in addition to one for each member. They let it skip
/// the copies of their entries.
const VANISHED_DISKS_EXTRA: usize = 32;
const CHECKSUM_BYTES: usize = 4;
/// The most spans that a cursor keeps, so that it fits in a URL. The entries of further ones are delivered again.
const SPANS_MAX: usize = 256;

/// The first and the last position of consecutive entries.
pub(super) type Span = (Position, Position);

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
    /// The entries after those positions that have been delivered too, in ascending order.
    spans: BTreeMap<DiskId, Vec<Span>>,
    /// The newest entry of each of those logs when it was last polled. A log that lacks it has been rolled back.
    last_seen: BTreeMap<DiskId, Position>,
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
            spans: BTreeMap::new(),
            last_seen: BTreeMap::new(),
            listing: None,
            lists_next: false,
            more: false,
        }
    }

    /// Verifies a client's cursor, and narrows it to the segment of `fresh`, the new cursor for its request. Returns
    /// `None` for an intact cursor whose signing key this cluster lacks, since cursors outlive keys and clusters.
    pub(super) fn open(
        cluster_view: &ClusterView,
        token: &Bytes,
        fresh: &Cursor,
    ) -> Result<Option<Cursor>, Problem> {
        let invalid = |field, reason: &str| Problem::InvalidArgument { field, reason: reason.to_owned() };
        let read = TokenSigner::split_page_token(token).and_then(|(_, bytes)| Cursor::decode(&bytes).ok());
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
        match cluster_view.metadata_service.token_signer().verify_page_token(SIGNED_FOR, token) {
            Ok(_) => Ok(Some(Cursor { slots: fresh.slots, ..cursor })),
            // Another node may have the key, and can spare the consumer a listing.
            Err(BadToken::UnknownKey) if may_lack_metadata(cluster_view) => Err(Problem::UnknownSeal),
            Err(_) => Ok(None),
        }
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

    /// Returns the newest entry that a disk's log is known to have had.
    pub(super) fn last_seen(&self, disk: DiskId) -> Position {
        self.last_seen.get(&disk).copied().unwrap_or(Position::START)
    }

    /// Returns the entries after a disk's position that have been delivered.
    pub(super) fn spans(&self, disk: DiskId) -> &[Span] {
        self.spans.get(&disk).map_or(&[], Vec::as_slice)
    }

    /// Records the newest entry that a page of a disk's log names.
    pub(super) fn note_page(&mut self, disk: DiskId, page: &LogPage) {
        if let Some(entry) = page.last_entry {
            self.last_seen.insert(disk, entry);
        }
    }

    /// Records that a disk's log has been delivered up to `position`, and in `spans` after it.
    pub(super) fn advance(&mut self, disk: DiskId, position: Position, spans: Vec<Span>) {
        self.positions.retain(|(it, _)| *it != disk);
        self.positions.push((disk, position));
        if spans.is_empty() {
            self.spans.remove(&disk);
        } else {
            self.spans.insert(disk, spans);
        }
    }

    /// Returns whether the entry at a position of a disk's log, or one of which it is a copy, has been delivered.
    pub(super) fn has_passed(&self, place: (DiskId, Position), entry: &LogEntry) -> bool {
        let is_in_span = |(disk, position): &(DiskId, Position)| {
            let spans = self.spans(*disk);
            let next = spans.partition_point(|(_, last)| last < position);
            spans.get(next).is_some_and(|(first, _)| first <= position)
        };
        // A gap may stand for all entries up to its source, which no span covers.
        entry.sources.iter().any(|(disk, position)| self.position(*disk) >= *position)
            || (!entry.is_gap() && entry.sources.iter().chain([&place]).any(is_in_span))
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
        // The entries are usually close to the positions, so the XOR keeps them short.
        let spans_max = SPANS_MAX / self.spans.len().max(1);
        for (disk, position) in &self.positions[forgotten..] {
            let entry = self.last_seen(*disk);
            b.varint(entry.boots);
            b.varint(entry.sequence ^ position.sequence);
            let spans = self.spans(*disk);
            put_spans(&mut b, *position, &spans[..spans.len().min(spans_max)]);
        }
        let checksum = checksum(&b);
        b.put_slice(&checksum);
        signer.sign_page_token(SIGNED_FOR, &b)
    }

    fn decode(bytes: &Bytes) -> Result<Cursor, Malformed> {
        let r = &mut Reader::new(bytes.clone());
        if r.u8("cursor format")? != FORMAT {
            return Err(Malformed("cursor format"));
        }
        let slot = |r: &mut Reader| r.array("slot").map(|bytes| Slot(u16::from_be_bytes(bytes)));
        let mut cursor = Cursor {
            keyspace: r.string("keyspace")?,
            epoch: r.varint("feed epoch")?,
            generation: r.varint("generation")?,
            datacenter: r.string("datacenter")?,
            slots: (slot(r)?, slot(r)?),
            positions: read_positions(r)?,
            spans: BTreeMap::new(),
            last_seen: BTreeMap::new(),
            listing: read_optional(r)?,
            lists_next: r.flag("turn")?,
            more: r.flag("more")?,
        };
        // A saved cursor without last entries ends here.
        if r.remaining() == 0 {
            return Ok(cursor);
        }
        for (disk, position) in &cursor.positions {
            let (boots, sequence) = (r.varint("entry")?, r.varint("entry")? ^ position.sequence);
            cursor.last_seen.insert(*disk, Position { boots, sequence });
            let spans = read_spans(r, *position)?;
            if !spans.is_empty() {
                cursor.spans.insert(*disk, spans);
            }
        }
        let expected = checksum(&bytes[..bytes.len() - r.remaining()]);
        if r.array::<CHECKSUM_BYTES>("checksum")? != expected {
            return Err(Malformed("checksum"));
        }
        Ok(cursor)
    }
}

/// Appends the spans that are in the same boot as `position`, as the distances between their bounds.
fn put_spans(b: &mut BytesMut, position: Position, spans: &[Span]) {
    let count = spans.partition_point(|(_, last)| last.boots == position.boots);
    b.varint(count as u64);
    let mut previous = position.sequence;
    for (first, last) in &spans[..count] {
        b.varint(first.sequence - previous);
        b.varint(last.sequence - first.sequence);
        previous = last.sequence;
    }
}

fn read_spans(r: &mut Reader, mut position: Position) -> Result<Vec<Span>, Malformed> {
    let mut next = |r: &mut Reader| -> Result<Position, Malformed> {
        position.sequence = position.sequence.checked_add(r.varint("span")?).ok_or(Malformed("span"))?;
        Ok(position)
    };
    (0..r.count(2, "spans")?).map(|_| Ok((next(r)?, next(r)?))).collect()
}

/// Returns a checksum, which tells a damaged cursor from one that another key has signed.
fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash = blake3::hash(bytes);
    std::array::from_fn(|at| hash.as_bytes()[at])
}

/// Returns whether a member that is up has other metadata than this node.
fn may_lack_metadata(cluster_view: &ClusterView) -> bool {
    let (membership, own) = (cluster_view.membership, cluster_view.metadata_service.metadata().head.digest);
    membership.linked().any(|node| cluster_view.is_up(node) && membership.catalog_of(node) != Some(own))
}
