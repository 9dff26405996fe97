//! Damaged ranges that wait for their repair, and how far it has come.
//!
//! In: ranges as they are found, repairs that had to stop. Out: which is due. Absent: the repair itself, see `refill`; how far one has come, see `progress`.

use super::progress::Refill;
use crate::id::Millis;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Ranges remembered; those beyond are found again.
const RANGES_MAX: usize = 1024;

/// Damaged ranges, apart from one another.
#[derive(Default)]
pub(super) struct Ranges(BTreeMap<(Bytes, Bytes), Waiting>);

struct Waiting {
    /// It is not tried before.
    at: Millis,
    /// A repair that had to stop, to go on where it was.
    begun: Option<Refill>,
}

impl Ranges {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether a range lies within one of them.
    pub(super) fn covers(&self, range: &(Bytes, Bytes)) -> bool {
        self.0.keys().any(|(from, to)| *from <= range.0 && range.1 <= *to)
    }

    /// Whether it was not known.
    pub(super) fn add(&mut self, range: (Bytes, Bytes), at: Millis, begun: Option<Refill>) -> bool {
        if self.covers(&range) || self.0.len() >= RANGES_MAX || range.0 >= range.1 {
            return false;
        }
        self.forget(&range);
        self.0.insert(range, Waiting { at, begun });
        true
    }

    /// What lies within a range is repaired with it. Asked for once more, a peer that was damaged meanwhile could not give it,
    /// and keys were called lost that are on this disk.
    pub(super) fn forget(&mut self, range: &(Bytes, Bytes)) {
        self.0.retain(|(from, to), _| !(range.0 <= *from && *to <= range.1));
    }

    /// Takes out the one that has been due longest, of those whose first key is able to be repaired now.
    pub(super) fn take_due(
        &mut self,
        now: Millis,
        is_able: impl Fn(&Bytes) -> bool,
    ) -> Option<((Bytes, Bytes), Option<Refill>)> {
        let due = self.0.iter().filter(|((from, _), waiting)| waiting.at <= now && is_able(from));
        let range = due.min_by_key(|(_, waiting)| waiting.at).map(|(range, _)| range.clone())?;
        self.0.remove(&range).map(|waiting| (range, waiting.begun))
    }
}
