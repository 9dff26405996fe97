//! The ids of a document's settled edits, by which a put is recognized that a device sends again days later.
//!
//! ```text
//!   per batch, newest first:  the dots settled so far │ timestamp │ ids, 7 B each
//! ```
//!
//! An edit is *settled* once all of the key's nodes have it. The list stays encoded, because most puts only copy it.

use crate::base::wire::{Reader, Writer};
use crate::model::version::codec::put_stamp;
use crate::model::version::context::{put_dots, read_dots, read_stamp};
use crate::model::version::{DotSet, EDITS_MAX, EditId, Stamp};
use bytes::{Bytes, BytesMut};

/// Batches are combined up to this size, because the dots of each take as much space as several ids.
const BATCH_IDS_MIN: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct SettledIds(pub(super) Bytes);

/// The ids that were settled together.
#[derive(PartialEq)]
pub(super) struct Batch {
    /// The edits that were settled in this batch or before it.
    pub(super) dots: DotSet,
    /// No edit of the batch is later than this.
    pub(super) stamp: Stamp,
    ids: Bytes,
}

impl Batch {
    pub(super) fn new(dots: DotSet, stamp: Stamp, ids: impl Iterator<Item = EditId>) -> Batch {
        Batch { dots, stamp, ids: ids.flat_map(|id| id.0).collect() }
    }

    fn ids(&self) -> impl ExactSizeIterator<Item = EditId> {
        self.ids.as_chunks().0.iter().copied().map(EditId)
    }
}

impl SettledIds {
    /// Returns the batches, newest first. It stops at a malformed one.
    pub(super) fn batches(&self) -> impl Iterator<Item = Batch> + use<> {
        let mut reader = Reader::new(self.0.clone());
        std::iter::from_fn(move || {
            let (dots, stamp) = (read_dots(&mut reader).ok()?, read_stamp(&mut reader).ok()?);
            Some(Batch { dots, stamp, ids: reader.bytes("ids").ok()? })
        })
    }

    /// Returns the ids for which `is_wanted` holds.
    pub(super) fn find(&self, is_wanted: impl Fn(EditId) -> bool) -> Vec<EditId> {
        let mut found = Vec::new();
        for batch in self.batches() {
            found.extend(batch.ids().filter(|id| is_wanted(*id)));
        }
        found
    }

    /// Adds batches, and drops those that have [`EDITS_MAX`] newer ids before them. Returns the newest dropped one.
    pub(super) fn add(&mut self, new: impl Iterator<Item = Batch>) -> Option<Batch> {
        let mut batches = Vec::from_iter(new.chain(self.batches()));
        batches.sort_by_key(|batch| std::cmp::Reverse(batch.stamp));
        batches.dedup();
        batches.dedup_by(|older, batch| {
            let is_small = batch.ids().len() + older.ids().len() <= BATCH_IDS_MIN;
            if is_small {
                batch.dots.join(&older.dots);
                batch.ids = [&batch.ids[..], &older.ids].concat().into();
            }
            is_small
        });
        let (mut encoded, mut count) = (BytesMut::with_capacity(2 * self.0.len()), 0);
        let dropped = batches.into_iter().find(|batch| {
            if count >= EDITS_MAX {
                return true;
            }
            count += batch.ids().len();
            put_dots(&mut encoded, &batch.dots);
            put_stamp(&mut encoded, batch.stamp);
            encoded.bytes(&batch.ids);
            false
        });
        self.0 = encoded.freeze();
        dropped
    }
}
