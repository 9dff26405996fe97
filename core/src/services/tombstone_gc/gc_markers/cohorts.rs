//! The ages of GC markers. The markers of one scope form a *cohort*, and age together.
//!
//! Markers age only with the periods that this node actually runs, so a node that was paused for an hour resumes with
//! the markers it had. A marker also does not age while a member of its key's scope is down, because that member's
//! messages may be delayed for just as long.

use crate::base::id::NodeId;
use crate::base::ring::Scope;
use std::collections::BTreeMap;

/// When a marker was created, by its cohort's clock.
#[derive(Clone, Copy)]
pub(super) struct Created {
    pub(super) cohort: u64,
    pub(super) at_ms: u64,
}

/// The cohorts that have unexpired markers.
#[derive(Default)]
pub(super) struct Cohorts {
    ids: BTreeMap<Scope, u64>,
    clocks: BTreeMap<u64, Clock>,
    last_id: u64,
}

#[derive(Default)]
struct Clock {
    now_ms: u64,
    last_marker_ms: u64,
}

impl Cohorts {
    /// Registers a new marker.
    pub(super) fn add(&mut self, scope: Scope) -> Created {
        let cohort = *self.ids.entry(scope).or_insert(self.last_id + 1);
        self.last_id = self.last_id.max(cohort);
        let clock = self.clocks.entry(cohort).or_default();
        clock.last_marker_ms = clock.now_ms;
        Created { cohort, at_ms: clock.now_ms }
    }

    /// Returns the age of a marker.
    pub(super) fn age_ms(&self, created: Created) -> u64 {
        self.clocks.get(&created.cohort).map_or(u64::MAX, |clock| clock.now_ms - created.at_ms)
    }

    /// Ages the cohorts that have no member in `away`, and drops those whose markers have all expired.
    pub(super) fn age(&mut self, by_ms: u64, away: &[NodeId], lifetime_ms: u64) {
        self.ids.retain(|scope, id| {
            let clock = self.clocks.entry(*id).or_default();
            if !away.iter().any(|node| scope.contains(node)) {
                clock.now_ms += by_ms;
            }
            let is_needed = clock.now_ms - clock.last_marker_ms < lifetime_ms;
            if !is_needed {
                self.clocks.remove(id);
            }
            is_needed
        });
    }
}
