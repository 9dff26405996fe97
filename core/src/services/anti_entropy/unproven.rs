//! Tracks which slots keep a branch from being proven during one pass.
//!
//! Under steady writes, the leaves of a branch may never be equal all at once, and the leaf of a busy slot may never
//! be equal at all. So each slot counts by itself: when its leaf is equal in any reply, or, in a rebuild, when all its
//! keys were compared and all differences stored. Each side then has what the other had when the branch first differed.

use super::tree::branch_of;
use crate::base::id::Millis;
use crate::base::ring::Slot;
use std::collections::BTreeMap;

/// The slots of a pass that have differed and do not count yet.
#[derive(Default)]
pub(super) struct Unproven {
    /// Whether a repaired slot counts. Outside a rebuild it does not, so that a wrong leaf stays visible.
    counts_repairs: bool,
    /// For each branch, when it first differed, and its remaining slots.
    branches: BTreeMap<u8, (Millis, Vec<Slot>)>,
}

impl Unproven {
    pub(super) fn new(counts_repairs: bool) -> Unproven {
        Unproven { counts_repairs, branches: BTreeMap::new() }
    }

    /// Records which leaves of a branch differ now, in order. If that proves the branch, returns as of when.
    pub(super) fn compared(&mut self, now: Millis, branch: u8, differing: &[Slot]) -> Option<Millis> {
        if differing.is_empty() {
            self.branches.remove(&branch);
            return Some(now);
        }
        self.branches.entry(branch).or_insert_with(|| (now, differing.to_vec()));
        self.retain(branch, |slot| differing.binary_search(slot).is_ok())
    }

    /// Records that a slot was repaired without skipping a key. If that proves its branch, returns as of when.
    pub(super) fn repaired(&mut self, slot: Slot) -> Option<Millis> {
        if !self.counts_repairs {
            return None;
        }
        self.retain(branch_of(slot), |other| *other != slot)
    }

    fn retain(&mut self, branch: u8, remains: impl FnMut(&Slot) -> bool) -> Option<Millis> {
        let (_, slots) = self.branches.get_mut(&branch)?;
        slots.retain(remains);
        if !slots.is_empty() {
            return None;
        }
        self.branches.remove(&branch).map(|(since, _)| since)
    }
}
