//! Finds the *hidden* writes of a set or map: those that are still in an entry, although they count as removed.
//!
//! A write is hidden by a deferred removal (`deferred.rs`), or because another attempt of its operation is gone
//! (`duplicates.rs`). A join cannot drop it, because the join would not be associative. Queries leave it out instead,
//! and an operation drops it before the history forgets the reason.

use std::collections::BTreeMap;

use merganser_plugin_sdk::Rejection;

use crate::deferred::Ranges;
use crate::dot_map::{Payload, Writes};
use crate::duplicates::Duplicates;
use crate::entries::RawEntry;
use crate::history::History;

/// All that a history has which can hide a write. Usually it has nothing.
pub(crate) struct Filter<'h> {
    pub(crate) duplicates: Duplicates,
    /// The dots that are removed under all names.
    cleared: Ranges,
    removed: BTreeMap<&'h [u8], Vec<&'h Ranges>>,
}

impl<'h> Filter<'h> {
    pub(crate) fn of(history: &'h History<()>) -> Filter<'h> {
        let mut filter =
            Filter { duplicates: Duplicates::of(history), cleared: Ranges::new(), removed: BTreeMap::new() };
        for removal in history.deferred.values() {
            if removal.names.is_empty() {
                filter.cleared.extend(&removal.missing);
            }
            for name in &removal.names {
                filter.removed.entry(name).or_default().push(&removal.missing);
            }
        }
        filter
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.duplicates.is_empty() && self.cleared.is_empty() && self.removed.is_empty()
    }

    /// Returns the dots of an entry's hidden writes.
    #[inline]
    pub(crate) fn hidden<'a>(
        &self,
        entry: &RawEntry<'a, impl Payload<'a>>,
    ) -> Result<Vec<(u64, u64)>, Rejection> {
        if self.is_empty() {
            return Ok(Vec::new());
        }
        let removed = self.removed.get(entry.name).map_or(&[][..], Vec::as_slice);
        let (mut hidden, mut live_attempts) = (Vec::new(), Vec::new());
        let mut count = 0;
        entry.for_each_dot(|dot| {
            count += 1;
            if contains(&self.cleared, dot) || removed.iter().any(|ranges| contains(ranges, dot)) {
                hidden.push(dot);
            } else if self.duplicates.contains(dot) {
                live_attempts.push(dot);
            }
        })?;
        if !hidden.is_empty() && hidden.len() < count {
            add_predecessors(&mut hidden, &entry.writes()?);
            live_attempts.retain(|dot| !hidden.contains(dot));
        }
        hidden.extend(
            live_attempts.iter().filter(|dot| self.duplicates.has_lost_attempt(**dot, &live_attempts)),
        );
        Ok(hidden)
    }
}

/// Adds the writes that the `removed` ones have outranked instead of replacing them. A deferred removal does not name
/// those, so it would uncover an earlier value.
fn add_predecessors<'a>(removed: &mut Vec<(u64, u64)>, writes: &Writes<impl Payload<'a>>) {
    let mut unvisited = removed.clone();
    while let Some(dot) = unvisited.pop() {
        for earlier in writes.get(&dot).into_iter().flat_map(Payload::predecessors) {
            if !removed.contains(earlier) {
                removed.push(*earlier);
                unvisited.push(*earlier);
            }
        }
    }
}

fn contains(ranges: &Ranges, (actor, counter): (u64, u64)) -> bool {
    ranges.range((actor, 0, 0)..(actor, counter, 0)).any(|&(_, _, upto)| counter <= upto)
}
