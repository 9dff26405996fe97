//! Bounds the work of proving the steps of a replay, which is cubic in the kept values and runs on the event loop.
//!
//! Work is counted and not timed, because all replicas must choose the same steps.

use std::cell::Cell;

/// How many spans and listed edits one search may visit. Another value can change the result of a join.
const WORK_MAX: usize = 1 << 23;
/// What the allocations of an intersection cost, in the same unit.
const ALLOCATION_WORK: usize = 64;

/// The work that one search has done.
pub(super) struct Work {
    done: Cell<usize>,
    /// The length of the longest lineage.
    spans: usize,
}

impl Work {
    pub(super) fn new(spans: usize) -> Work {
        Work { done: Cell::new(0), spans: spans.max(1) }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.done.get() > WORK_MAX
    }

    pub(super) fn add(&self, work: usize) {
        self.done.set(self.done.get().saturating_add(work));
    }

    pub(super) fn add_comparisons(&self, lineages: usize) {
        self.add(lineages * self.spans);
    }

    pub(super) fn add_intersection(&self) {
        self.add(self.spans * self.spans + ALLOCATION_WORK);
    }
}
