//! Detects hot keys, and enforces a keyspace's per-key rate limit (`key_rate_max`).
//!
//! The coordinator reports every request here. Read and write rates are tracked separately, and decide
//! whether reads of a key are coalesced (see `reads::flights`). Memory use is bounded. Rates and limits are
//! per node, and a key has N coordinators.

mod limit;
mod sketch;

use crate::base::id::Millis;
use crate::model::request::Problem;
use crate::model::target::Target;
use bytes::Bytes;
use limit::Limits;
use sketch::Sketch;
use std::collections::BTreeMap;

/// Request rates and rate limits for the hottest keys on this node.
#[derive(Default)]
pub(crate) struct HotKeys {
    reads: Sketch,
    writes: Sketch,
    limits: Limits,
}

/// The request rates of one hot key.
#[derive(Clone, Debug, PartialEq)]
pub struct HotKeyView {
    /// The keyspace name.
    pub keyspace: String,
    /// The key.
    pub key: Bytes,
    /// Reads per second that this node coordinates.
    pub reads_per_s: f64,
    /// Writes per second that this node coordinates.
    pub writes_per_s: f64,
    /// The key's fraction of all requests that this node coordinates, from 0 to 1.
    pub share: f64,
}

impl HotKeys {
    /// Counts a request and applies the rate limit. Rejected requests count too.
    pub(crate) fn note(&mut self, now: Millis, target: &Target, is_write: bool) -> Result<(), Problem> {
        let sketch = if is_write { &mut self.writes } else { &mut self.reads };
        sketch.note(now, target);
        let Some(limit) = target.entry.settings.key_rate_max else { return Ok(()) };
        let (reads, writes) = (self.reads.per_s(now, target), self.writes.per_s(now, target));
        if reads.is_none() && writes.is_none() {
            return Ok(());
        }
        self.limits.take(now, &target.storage_key, limit, reads.unwrap_or(0.0) + writes.unwrap_or(0.0))
    }

    /// Returns whether the key is read at least `per_s` times per second. Always true if `per_s` is 0.
    pub(crate) fn is_read_often(&self, now: Millis, target: &Target, per_s: u32) -> bool {
        per_s == 0 || self.reads.per_s(now, target).is_some_and(|reads| reads >= f64::from(per_s))
    }

    /// Returns the most requested keys, hottest first.
    pub(crate) fn top(&self, now: Millis) -> Vec<HotKeyView> {
        let HotKeys { reads, writes, .. } = self;
        let total = (reads.total_per_s(now) + writes.total_per_s(now)).max(f64::MIN_POSITIVE);
        let mut views: BTreeMap<&Bytes, HotKeyView> = BTreeMap::new();
        let ranked = reads.top(now).map(|ranked| (false, ranked));
        for (is_write, ranked) in ranked.chain(writes.top(now).map(|ranked| (true, ranked))) {
            let view = views.entry(ranked.storage_key).or_insert_with(|| HotKeyView {
                keyspace: ranked.keyspace.to_owned(),
                key: ranked.key.clone(),
                reads_per_s: 0.0,
                writes_per_s: 0.0,
                share: 0.0,
            });
            let rate = if is_write { &mut view.writes_per_s } else { &mut view.reads_per_s };
            *rate = ranked.per_s;
            view.share += ranked.per_s / total;
        }
        let mut views: Vec<HotKeyView> = views.into_values().filter(|view| view.share > 0.0).collect();
        views.sort_by(|a, b| b.share.total_cmp(&a.share));
        views
    }
}

#[cfg(test)]
pub(crate) fn target(key: &str) -> Target {
    use crate::model::catalog::{KeyspaceEntry, Policy, Revision, Settings};
    let entry = KeyspaceEntry {
        id: KeyspaceEntry::id_of("k"),
        name: "k".into(),
        settings: Settings::new(Policy::Siblings),
        epoch: 1,
        former: Vec::new(),
        previous: None,
        revision: Revision { counter: 0, stamp: Default::default(), node: crate::base::id::NodeId(0) },
    };
    Target::new(std::sync::Arc::new(entry), key.as_bytes())
}

#[cfg(test)]
mod hot_keys_test;
