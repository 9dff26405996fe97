//! Zones: the maximal key spans that have one compaction strategy.
//!
//! Each zone is compacted on its own, and new tables end where their zone does. A table from before a change
//! of strategy may cross zones, and is split by the first compaction that needs a part of it.

use crate::key_span::{self, KeySpan};
use crate::table::SortedRun;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Zone {
    pub(crate) keys: KeySpan,
    pub(crate) is_leveled: bool,
}

impl Zone {
    /// Returns the positions of the runs that have tables in this zone.
    pub(crate) fn runs(&self, runs: &[SortedRun]) -> impl Iterator<Item = usize> {
        (0..runs.len()).filter(move |at| !runs[*at].overlapping(&self.keys).is_empty())
    }
}

/// Returns sorted zones that cover all keys. The `leveled` spans may overlap or be empty.
pub(crate) fn zones(leveled: &[KeySpan]) -> Vec<Zone> {
    let (all, mut spans) = (KeySpan::all(), Vec::new());
    leveled
        .iter()
        .filter_map(|span| span.intersection(&all))
        .for_each(|span| key_span::add(&mut spans, span));
    let mut zones: Vec<_> =
        all.without(&spans).into_iter().map(|keys| Zone { keys, is_leveled: false }).collect();
    zones.extend(spans.into_iter().map(|keys| Zone { keys, is_leveled: true }));
    zones.sort();
    zones
}
