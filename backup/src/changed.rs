//! Learns from the cluster's change logs which keys an increment must read.
//!
//! The logs are read before any key, so the new cursor leads to every change that this backup does not see. They are
//! read once for all segments of a part, because each request makes the nodes read their entries for all slots.
//!
//! The new cursor is kept only if reads left out no replica of a slot that it covers. The next backup lists the other
//! slots in any case.
//!
//! A backup with `--verify` does not rely on the logs. A key that one backup read wrongly, for example as expired under
//! a wrong clock, would otherwise stay wrong until its next write. The logs also omit the steps of collection that no
//! reader can see, so a saved state may keep metadata that the cluster has dropped.

use crate::error::Cause;
use crate::increment::Increment;
use crate::interfaces::{BATCH_KEYS_MAX, ChangedPage, Cluster, Store};
use crate::manifest::{LogCursor, SavedKeyspace, Segment};
use crate::run::Position;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

/// The most memory for the changed keys.
const BYTES_MAX: usize = 256 << 20;
/// The memory that each takes besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 128;
/// The most pages, in case the logs grow faster than they are read.
const PAGES_MAX: usize = 10_000;
/// If more than one in so many keys changed, listing all costs less than fetching those.
const KEYS_PER_CHANGE_MIN: u64 = 4;

const SLOTS: usize = 1 << u16::BITS;

/// What the logs say about a slot.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Coverage {
    /// They name every change since the previous backup.
    Logged,
    /// It must be listed, but the new cursor leads to its later changes.
    Unknown,
    /// It must be listed, by the next backup too.
    Unavailable,
}

/// Consecutive slots of one segment that are read in the same way.
pub(crate) struct Span<'a> {
    pub(crate) slots: (u16, u16),
    pub(crate) coverage: Coverage,
    /// The keys that the logs name, in order.
    pub(crate) keys: &'a [Position],
}

/// What the logs say about some consecutive segments.
pub(crate) struct Changed {
    /// The keys that the logs name, in order.
    keys: Vec<Position>,
    /// One for each slot of the ring.
    coverage: Vec<Coverage>,
    /// Why slots must be listed.
    reason: String,
    pub(crate) cursor: Option<Bytes>,
}

impl Changed {
    fn all(coverage: Coverage, reason: String) -> Changed {
        Changed { keys: Vec::new(), coverage: vec![coverage; SLOTS], reason, cursor: None }
    }

    fn mark(&mut self, ranges: &[(u16, u16)], coverage: Coverage) {
        for &(first, last) in ranges {
            self.coverage[usize::from(first)..=usize::from(last)].fill(coverage);
        }
    }

    /// Takes the cursor of the last page.
    fn ending_with(mut self, page: ChangedPage) -> Changed {
        if page.cursor.is_none() {
            return Changed::all(Coverage::Unavailable, page.reason);
        }
        self.mark(&page.unavailable, Coverage::Unavailable);
        Changed { cursor: page.cursor, ..self }
    }

    /// Cuts a segment into spans, in order.
    pub(crate) fn spans(&self, segment: u32, segments: u32) -> Vec<Span<'_>> {
        let [mut first, end] = [segment, segment + 1].map(|it| first_slot(it as usize, segments) as usize);
        let keys_before = |slot: usize| self.keys.partition_point(|key| usize::from(key.slot()) < slot);
        let mut spans = Vec::new();
        for alike in self.coverage[first..end].chunk_by(|one, other| one == other) {
            let next = first + alike.len();
            let keys = &self.keys[keys_before(first)..keys_before(next)];
            spans.push(Span { slots: (first as u16, (next - 1) as u16), coverage: alike[0], keys });
            first = next;
        }
        spans
    }
}

fn first_slot(segment: usize, segments: u32) -> u64 {
    ((segment as u64) << u16::BITS) / u64::from(segments)
}

impl<S: Store, C: Cluster> Increment<'_, S, C> {
    /// Reads the logs for a part's share of the segments, which is never empty. A failure only costs a listing.
    pub(crate) async fn changed(
        &self,
        previous: Option<&SavedKeyspace>,
        share: Range<usize>,
        verifies: bool,
    ) -> Changed {
        let segments = self.layout.segments;
        let slots = (first_slot(share.start, segments) as u16, (first_slot(share.end, segments) - 1) as u16);
        let earlier = previous.map_or(&[][..], |saved| &saved.segments[share]);
        // Whatever one increment misses, all later ones lack too, until the keys are compared again.
        let read = match verifies {
            true => self.start_anew(slots, "this backup verifies what it reuses").await,
            false => self.read_logs(earlier, slots).await,
        };
        let changed = match read {
            Ok(changed) => changed,
            Err(cause) => {
                Changed::all(Coverage::Unavailable, format!("its change logs were not read: {cause}"))
            }
        };
        let coverage = &changed.coverage[usize::from(slots.0)..=usize::from(slots.1)];
        if previous.is_some() && !coverage.contains(&Coverage::Logged) {
            self.repository
                .progress
                .full_listings
                .borrow_mut()
                .insert(self.keyspace.name.clone(), (self.keyspace.clone(), changed.reason.clone()));
        }
        changed
    }

    async fn read_logs(&self, earlier: &[Segment], slots: (u16, u16)) -> Result<Changed, Cause> {
        let saved = earlier.first().and_then(|segment| segment.cursor.as_ref());
        let Some(saved) = saved.filter(|cursor| cursor.segments == earlier.len()) else {
            return self.start_anew(slots, "the previous backup has no log cursor, or had other parts").await;
        };
        let earlier_keys: u64 = earlier.iter().map(|segment| segment.keys).sum();
        let keys_max = BATCH_KEYS_MAX.max((earlier_keys / KEYS_PER_CHANGE_MIN) as usize);
        let (mut keys, mut bytes, mut cursor) = (BTreeSet::new(), 0, Some(Bytes::from(saved.bytes.clone())));
        let mut changed = Changed::all(Coverage::Logged, String::new());
        for _ in 0..PAGES_MAX {
            let page = self.cluster.changed(&self.keyspace.name, slots, cursor).await?;
            changed.mark(&page.unknown, Coverage::Unknown);
            if changed.reason.is_empty() {
                changed.reason.clone_from(&page.reason);
            }
            self.repository.progress.listed_keys.update(|listed| listed + page.keys.len() as u64);
            for key in &page.keys {
                // A copy does not keep the whole reply in memory.
                if keys.insert(Position::of(self.keyspace, Bytes::copy_from_slice(key))) {
                    bytes += key.len() + KEY_OVERHEAD_BYTES;
                }
            }
            if keys.len() > keys_max || bytes > BYTES_MAX {
                break;
            }
            if !page.more || page.cursor.is_none() {
                changed.keys = Vec::from_iter(keys);
                return Ok(changed.ending_with(page));
            }
            cursor = page.cursor;
        }
        self.start_anew(slots, "too many keys have changed").await
    }

    /// Gets a cursor at the ends of the logs, for a backup that lists all keys.
    async fn start_anew(&self, slots: (u16, u16), reason: &str) -> Result<Changed, Cause> {
        let page = self.cluster.changed(&self.keyspace.name, slots, None).await?;
        Ok(Changed::all(Coverage::Unknown, reason.into()).ending_with(page))
    }

    /// Stores the new cursor with the saved segments, unless a replica that was left out may hold a write before it.
    pub(crate) fn keep_cursor(&self, changed: &Changed, segments: &mut [Segment]) {
        if !self.has_lost_cursor.get() {
            let cursor =
                changed.cursor.as_ref().map(|it| LogCursor { segments: segments.len(), bytes: it.to_vec() });
            segments[0].cursor = cursor;
        }
    }
}
