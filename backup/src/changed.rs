//! Learns from the cluster's change logs which keys an increment must read.
//!
//! The logs are read before any key, so the new cursor leads to every change that this backup does not see. They are
//! read once for all segments of a part, because each request makes the nodes read their entries for all slots.

use crate::error::Cause;
use crate::increment::Increment;
use crate::interfaces::{BATCH_KEYS_MAX, ChangedPage, Cluster, Store};
use crate::manifest::{LogCursor, SavedKeyspace, Segment};
use crate::run::Position;
use bytes::Bytes;
use merganser_primitives::ring::RingToken;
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

/// What the logs say about some consecutive segments.
pub(crate) struct Changed {
    /// The keys that may have changed since the previous backup, in order, or why they are not known.
    keys: Result<Vec<Position>, String>,
    pub(crate) cursor: Option<Bytes>,
}

impl Changed {
    /// Returns the changed keys of one segment, if they are known.
    pub(crate) fn of(&self, segment: u32, segments: u32) -> Option<&[Position]> {
        let keys = self.keys.as_ref().ok()?;
        let edge = |segment: u32| {
            let slot = first_slot(segment as usize, segments);
            keys.partition_point(|key| u64::from(RingToken(key.token).slot().0) < slot)
        };
        Some(&keys[edge(segment)..edge(segment + 1)])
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
                Changed { keys: Err(format!("its change logs were not read: {cause}")), cursor: None }
            }
        };
        if changed.cursor.is_some() {
            // Every node has just answered, so a failed read of an earlier keyspace need not cost this one its cursor.
            self.is_degraded.set(false);
        }
        if let (Some(_), Err(reason)) = (previous, &changed.keys) {
            self.repository
                .progress
                .full_listings
                .borrow_mut()
                .insert(self.keyspace.name.clone(), reason.clone());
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
        for _ in 0..PAGES_MAX {
            let page = self.cluster.changed(&self.keyspace.name, slots, cursor).await?;
            cursor = page.cursor;
            let named = match page.keys {
                Ok(named) => named,
                Err(reason) => return Ok(Changed { keys: Err(reason), cursor }),
            };
            self.repository.progress.listed_keys.update(|listed| listed + named.len() as u64);
            for key in named {
                // A copy does not keep the whole reply in memory.
                if keys.insert(Position::of(self.keyspace, Bytes::copy_from_slice(&key))) {
                    bytes += key.len() + KEY_OVERHEAD_BYTES;
                }
            }
            if keys.len() > keys_max || bytes > BYTES_MAX {
                break;
            }
            if !page.more {
                return Ok(Changed { keys: Ok(Vec::from_iter(keys)), cursor });
            }
        }
        self.start_anew(slots, "too many keys have changed").await
    }

    /// Gets a cursor at the ends of the logs, for a backup that lists all keys.
    async fn start_anew(&self, slots: (u16, u16), reason: &str) -> Result<Changed, Cause> {
        Ok(match self.cluster.changed(&self.keyspace.name, slots, None).await? {
            ChangedPage { keys: Err(reason), cursor: None, .. } => {
                Changed { keys: Err(reason), cursor: None }
            }
            ChangedPage { cursor, .. } => Changed { keys: Err(reason.into()), cursor },
        })
    }

    /// Stores the new cursor with the saved segments, unless a replica that was left out may hold a write before it.
    pub(crate) fn keep_cursor(&self, changed: &Changed, segments: &mut [Segment]) {
        if self.is_local || self.replicas_read.get() == self.keyspace.n {
            let cursor =
                changed.cursor.as_ref().map(|it| LogCursor { segments: segments.len(), bytes: it.to_vec() });
            segments[0].cursor = cursor;
        }
    }
}
