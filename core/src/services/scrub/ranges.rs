//! The queue of damaged ranges that wait to be rebuilt, each with the progress of an interrupted rebuild.

use super::progress::Rebuild;
use crate::base::id::Millis;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum number of queued ranges. Further ones are found again later.
const RANGES_MAX: usize = 1024;

/// A set of damaged ranges, none of which contains another.
#[derive(Default)]
pub(super) struct Ranges(BTreeMap<(Bytes, Bytes), Waiting>);

struct Waiting {
    /// The rebuild is not tried before this time.
    at: Millis,
    /// An interrupted rebuild, to be resumed where it stopped.
    begun: Option<Rebuild>,
}

impl Ranges {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether `range` lies within one of the ranges.
    pub(super) fn covers(&self, range: &(Bytes, Bytes)) -> bool {
        self.0.keys().any(|(from, to)| *from <= range.0 && range.1 <= *to)
    }

    /// Adds a range. Returns `false` if it is already covered or empty, or if the set is full.
    pub(super) fn add(&mut self, range: (Bytes, Bytes), at: Millis, begun: Option<Rebuild>) -> bool {
        if self.covers(&range) || self.0.len() >= RANGES_MAX || range.0 >= range.1 {
            return false;
        }
        self.forget(&range);
        self.0.insert(range, Waiting { at, begun });
        true
    }

    /// Removes the ranges that lie within `range`, since they are rebuilt with it. Fetching them again from a
    /// peer that has been damaged in the meantime would report keys as lost that are on this disk.
    pub(super) fn forget(&mut self, range: &(Bytes, Bytes)) {
        self.0.retain(|(from, to), _| !(range.0 <= *from && *to <= range.1));
    }

    /// Removes and returns the range that has been due longest, among those whose first key `is_able`
    /// accepts.
    pub(super) fn take_due(
        &mut self,
        now: Millis,
        is_able: impl Fn(&Bytes) -> bool,
    ) -> Option<((Bytes, Bytes), Option<Rebuild>)> {
        let due = self.0.iter().filter(|((from, _), waiting)| waiting.at <= now && is_able(from));
        let range = due.min_by_key(|(_, waiting)| waiting.at).map(|(range, _)| range.clone())?;
        self.0.remove(&range).map(|waiting| (range, waiting.begun))
    }
}
