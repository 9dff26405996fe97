//! A hash table of packed GC markers, which holds a million of them in about 60 MB.
//!
//! A key is known only by a 128-bit hash, which is keyed so that no client can cause a collision. Two of its bytes
//! select a *bucket*, which is a string of rows:
//!
//! ```text
//!   row    the other 14 bytes of the hash │ length │ flags │ cohort │ time of creation │ compressed entry
//!   entry  marker │ unless it is closed: keyspace, slot, the last closed marker?
//! ```

use super::bucket::Bucket;
use super::cohorts::{Cohorts, Created};
use super::dictionary::Dictionary;
use super::{MarkerEntry, Unclosed};
use crate::base::id::KeyspaceId;
use crate::base::ring::Slot;
use crate::base::wire::{Malformed, Reader, Writer, take_array, take_varint};
use crate::model::version::causal::done::RETRY_WINDOW_MS;
use crate::protocol::message::tombstone_gc::GcAction;
use crate::services::tombstone_gc::gc_marker::GcMarker;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::ops::Range;

const BUCKETS: u32 = 1 << 16;
/// How often each bucket is swept in a marker's lifetime. A marker outlives it by at most this fraction.
const SWEEPS_PER_LIFETIME: u64 = 30;

const IS_UNCLOSED: u8 = 1;
const RETIRES: u8 = 2;
const HAS_REQUESTS: u8 = 4;

/// The part of a key's hash that identifies it within its bucket.
type RowId = [u8; 14];

/// The markers whose rounds have ended.
#[derive(Default)]
pub(super) struct PackedMarkers {
    pub(super) hash_key: [u8; 32],
    /// The buckets that have rows.
    buckets: BTreeMap<u32, Bucket>,
    /// Where the sweep moves the next bucket.
    block: BytesMut,
    dictionary: Dictionary,
    pub(super) totals: Totals,
    /// The bucket at which the next sweep continues.
    sweep_from: u32,
}

/// Sums over all rows.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) retirement_bytes: usize,
    unclosed: usize,
}

impl Totals {
    fn add(&mut self, flags: u8, bytes: usize) {
        self.rows += 1;
        self.bytes += bytes;
        self.retirement_bytes += if flags & RETIRES != 0 { bytes } else { 0 };
        self.unclosed += usize::from(flags & IS_UNCLOSED != 0);
    }

    fn subtract(&mut self, flags: u8, bytes: usize) {
        self.rows -= 1;
        self.bytes -= bytes;
        self.retirement_bytes -= if flags & RETIRES != 0 { bytes } else { 0 };
        self.unclosed -= usize::from(flags & IS_UNCLOSED != 0);
    }
}

struct Row<'a> {
    bytes: &'a [u8],
    id: RowId,
    flags: u8,
    created: Created,
    compressed: &'a [u8],
}

fn rows(mut bucket: &[u8]) -> impl Iterator<Item = Row<'_>> {
    std::iter::from_fn(move || {
        let start = bucket;
        let id = take_array(&mut bucket)?;
        let length = take_varint(&mut bucket)? as usize;
        let (flags, mut rest) = bucket.split_off(..length)?.split_first()?;
        let created = Created { cohort: take_varint(&mut rest)?, at_ms: take_varint(&mut rest)? };
        Some(Row {
            bytes: &start[..start.len() - bucket.len()],
            id,
            flags: *flags,
            created,
            compressed: rest,
        })
    })
}

fn rows_of(bucket: &Bucket) -> impl Iterator<Item = Row<'_>> {
    let [swept, added] = bucket.parts();
    rows(swept).chain(rows(added))
}

impl PackedMarkers {
    fn locate(&self, storage_key: &[u8]) -> (u32, RowId) {
        let hash = blake3::keyed_hash(&self.hash_key, storage_key);
        let [high, low, rest @ ..] = *hash.as_bytes();
        (u32::from(u16::from_be_bytes([high, low])), std::array::from_fn(|index| rest[index]))
    }

    pub(super) fn get(&self, storage_key: &[u8]) -> Option<MarkerEntry> {
        if self.buckets.is_empty() {
            return None;
        }
        let (bucket, id) = self.locate(storage_key);
        let row = rows_of(self.buckets.get(&bucket)?).find(|row| row.id == id)?;
        Some(self.unpack(&row))
    }

    /// Inserts the entry of a key that has none.
    pub(super) fn insert(&mut self, storage_key: &[u8], entry: &MarkerEntry) {
        let (bucket, id) = self.locate(storage_key);
        let mut row = BytesMut::new();
        self.append(&mut row, id, entry, HAS_REQUESTS);
        debug_assert!(
            rows(&row).any(|row| self.unpack(&row).gc_marker.is_packed_form_of(&entry.gc_marker)),
            "packing loses nothing"
        );
        self.buckets.entry(bucket).or_default().push(&row);
    }

    pub(super) fn remove(&mut self, storage_key: &[u8]) -> Option<MarkerEntry> {
        let (bucket, id) = self.locate(storage_key);
        let mut removed = None;
        self.rewrite(
            bucket..bucket + 1,
            |row| row.id == id,
            |table, row, _| removed = Some(table.unpack(row)),
        );
        removed
    }

    /// Replaces or drops the entries whose markers are not closed.
    pub(super) fn map_unclosed(&mut self, map: impl Fn(MarkerEntry) -> Option<MarkerEntry>) {
        if self.totals.unclosed == 0 {
            return;
        }
        self.rewrite(
            0..BUCKETS,
            |row| row.flags & IS_UNCLOSED != 0,
            |table, row, bucket| {
                if let Some(entry) = map(table.unpack(row)) {
                    table.append(bucket, row.id, &entry, row.flags & HAS_REQUESTS);
                }
            },
        );
    }

    /// Sweeps as many buckets as are due after `passed_ms`: drops expired markers, and shrinks those that no retry can
    /// need any more.
    pub(super) fn sweep(&mut self, cohorts: &Cohorts, passed_ms: u64, lifetime_ms: u64) {
        let due = (u64::from(BUCKETS) * SWEEPS_PER_LIFETIME * passed_ms).div_ceil(lifetime_ms.max(1));
        let end = (u64::from(self.sweep_from) + due).min(u64::from(BUCKETS)) as u32;
        self.rewrite(
            self.sweep_from..end,
            |row| {
                let age_ms = cohorts.age_ms(row.created);
                age_ms >= lifetime_ms || (age_ms >= RETRY_WINDOW_MS && row.flags & HAS_REQUESTS != 0)
            },
            |table, row, bucket| {
                if cohorts.age_ms(row.created) < lifetime_ms {
                    let mut entry = table.unpack(row);
                    entry.gc_marker.forget_requests();
                    table.append(bucket, row.id, &entry, 0);
                }
            },
        );
        // Unchanged buckets move too, because a single one would keep its whole block allocated.
        for (_, bucket) in self.buckets.range_mut(self.sweep_from..end) {
            bucket.move_to(&mut self.block);
        }
        self.sweep_from = end % BUCKETS;
        if self.buckets.is_empty() {
            self.dictionary = Dictionary::default();
            self.block = BytesMut::new();
        }
    }

    /// Removes the selected rows of some buckets. `replace` gets each, and may append another row to its bucket.
    fn rewrite(
        &mut self,
        buckets: Range<u32>,
        is_selected: impl Fn(&Row) -> bool,
        mut replace: impl FnMut(&mut PackedMarkers, &Row, &mut BytesMut),
    ) {
        let changes = |_: &u32, bucket: &mut Bucket| rows_of(bucket).any(|row| is_selected(&row));
        let mut new = BytesMut::new();
        for (number, old) in Vec::from_iter(self.buckets.extract_if(buckets, changes)) {
            new.clear();
            for row in rows_of(&old) {
                if is_selected(&row) {
                    self.totals.subtract(row.flags, row.bytes.len());
                    replace(self, &row, &mut new);
                } else {
                    new.put_slice(row.bytes);
                }
            }
            if !new.is_empty() {
                self.buckets.entry(number).or_default().push(&new);
            }
        }
    }

    fn append(&mut self, bucket: &mut BytesMut, id: RowId, entry: &MarkerEntry, mut flags: u8) {
        flags |= if entry.unclosed.is_some() { IS_UNCLOSED } else { 0 };
        flags |= if entry.gc_marker.fate == GcAction::Remove { 0 } else { RETIRES };
        let plain = encode(entry);
        let mut row = BytesMut::with_capacity(2 * plain.len());
        row.put_u8(flags);
        row.varint(entry.created.cohort);
        row.varint(entry.created.at_ms);
        self.dictionary.compress(&mut row, &plain, &entry.gc_marker.actors());
        let start = bucket.len();
        bucket.put_slice(&id);
        bucket.bytes(&row);
        self.totals.add(flags, bucket.len() - start);
    }

    fn unpack(&self, row: &Row) -> MarkerEntry {
        let plain = self.dictionary.expand(row.compressed).expect("the dictionary outlives the rows");
        decode(plain, row.created).expect("a marker that this process packed decodes")
    }
}

fn encode(entry: &MarkerEntry) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(2 * entry.gc_marker.outline.head.len());
    entry.gc_marker.pack(&mut buffer);
    if let Some(Unclosed { keyspace, slot, last_closed }) = &entry.unclosed {
        buffer.varint(u64::from(keyspace.0));
        buffer.put_u16(slot.0);
        if let Some(last_closed) = last_closed {
            last_closed.pack(&mut buffer);
        }
    }
    buffer
}

fn decode(bytes: Bytes, created: Created) -> Result<MarkerEntry, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut entry = MarkerEntry { gc_marker: GcMarker::unpack(&mut reader)?, created, unclosed: None };
    if !entry.gc_marker.closed {
        let keyspace = KeyspaceId(reader.varint_u32("keyspace")?);
        let slot = Slot(u16::from_be_bytes(reader.array("slot")?));
        let last_closed =
            if reader.remaining() > 0 { Some(Box::new(GcMarker::unpack(&mut reader)?)) } else { None };
        entry.unclosed = Some(Unclosed { keyspace, slot, last_closed });
    }
    Ok(entry)
}
