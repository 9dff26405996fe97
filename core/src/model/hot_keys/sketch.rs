//! Estimates request rates with a count-min sketch of all keys, and tracks the hottest keys by name.
//!
//! Each key has one counter in each of four rows, chosen by bits of its ring token, which is already a hash.
//! The minimum of the four can overestimate but never underestimate. A key whose estimate exceeds that of the
//! coldest tracked key replaces it. All counts are halved every second, so a steady key's count stays between
//! one and two times its rate. A cold key costs four additions and a comparison.

use crate::base::id::Millis;
use crate::model::target::Target;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The number of rows. Each uses different bits of the ring token.
const ROWS: usize = 4;
/// The base-2 logarithm of the counters per row, which is the number of token bits that a row uses.
const COLUMNS_BITS: u32 = 12;
/// The maximum number of keys tracked by name.
const TOP_MAX: usize = 64;
/// The interval at which counts are halved.
pub(super) const HALVE_MS: u64 = 1_000;

/// A count-min sketch with a list of the hottest keys.
pub(super) struct Sketch {
    rows: Vec<u32>,
    /// The tracked keys, by ring token. Of two keys with the same token, the first is kept.
    top: BTreeMap<u64, Top>,
    /// The lowest count among the tracked keys when it was last computed.
    least: u32,
    total: u64,
    halved_at: Millis,
}

/// A tracked key.
struct Top {
    storage_key: Bytes,
    keyspace: String,
    key: Bytes,
    count: u32,
}

/// A tracked key and its rate.
pub(super) struct Ranked<'a> {
    pub(super) storage_key: &'a Bytes,
    pub(super) keyspace: &'a str,
    pub(super) key: &'a Bytes,
    pub(super) per_s: f64,
}

impl Default for Sketch {
    fn default() -> Sketch {
        Sketch {
            rows: vec![0; ROWS << COLUMNS_BITS],
            top: BTreeMap::new(),
            least: 0,
            total: 0,
            halved_at: Millis(0),
        }
    }
}

impl Sketch {
    /// Records one access.
    pub(super) fn note(&mut self, now: Millis, target: &Target) {
        self.halve(now);
        self.total += 1;
        let token = target.token.0;
        let estimate = self.add(token);
        if let Some(top) = self.top.get_mut(&token) {
            top.count += u32::from(top.storage_key == target.storage_key);
            return;
        }
        if self.top.len() >= TOP_MAX {
            if estimate <= self.least {
                return;
            }
            let Some((last, least)) =
                self.top.iter().map(|(token, top)| (*token, top.count)).min_by_key(|(_, count)| *count)
            else {
                return;
            };
            self.least = least;
            if estimate <= least {
                return;
            }
            self.top.remove(&last);
        }
        let top = Top {
            // Copy, so that a tracked key does not pin a larger buffer.
            storage_key: Bytes::copy_from_slice(&target.storage_key),
            keyspace: target.entry.name.clone(),
            key: Bytes::copy_from_slice(&target.key),
            count: estimate,
        };
        self.top.insert(token, top);
    }

    /// Increments only the key's lowest counters (conservative update), which limits the error for other
    /// keys. Returns the new estimate.
    fn add(&mut self, token: u64) -> u32 {
        let at: [usize; ROWS] = std::array::from_fn(|row| {
            let bits = (token >> (row as u32 * COLUMNS_BITS)) as usize & ((1 << COLUMNS_BITS) - 1);
            (row << COLUMNS_BITS) + bits
        });
        let estimate = at.iter().map(|at| self.rows[*at]).min().unwrap_or(0).saturating_add(1);
        for at in at {
            self.rows[at] = self.rows[at].max(estimate);
        }
        estimate
    }

    /// Returns how many halvings are due, and the time of the last one.
    fn halvings(&self, now: Millis) -> (u32, Millis) {
        let periods = now.since(self.halved_at) / HALVE_MS;
        let at = Millis(self.halved_at.0.saturating_add(periods * HALVE_MS));
        (u32::try_from(periods).unwrap_or(u32::MAX), at)
    }

    fn halve(&mut self, now: Millis) {
        let (halvings, at) = self.halvings(now);
        if halvings == 0 {
            return;
        }
        self.halved_at = at;
        if self.total > 0 {
            self.rows.iter_mut().for_each(|count| *count = halved(*count, halvings));
            self.top.values_mut().for_each(|top| top.count = halved(top.count, halvings));
            self.top.retain(|_, top| top.count > 0);
            self.total = self.total.checked_shr(halvings).unwrap_or(0);
            self.least = 0;
        }
    }

    /// Returns the expected count of a key that is accessed once per second, given the time since the last
    /// halving.
    fn count_per_rate(&self, now: Millis) -> f64 {
        let (_, halved_at) = self.halvings(now);
        1.0 + now.since(halved_at) as f64 / HALVE_MS as f64
    }

    /// Returns a key's accesses per second, or `None` if it is not tracked.
    pub(super) fn per_s(&self, now: Millis, target: &Target) -> Option<f64> {
        let top = self.top.get(&target.token.0).filter(|top| top.storage_key == target.storage_key)?;
        let count = halved(top.count, self.halvings(now).0);
        (count > 0).then(|| f64::from(count) / self.count_per_rate(now))
    }

    /// Returns the accesses per second of all keys.
    pub(super) fn total_per_s(&self, now: Millis) -> f64 {
        let total = self.total.checked_shr(self.halvings(now).0).unwrap_or(0);
        total as f64 / self.count_per_rate(now)
    }

    /// Returns the tracked keys, not sorted by rate.
    pub(super) fn top(&self, now: Millis) -> impl Iterator<Item = Ranked<'_>> {
        let (per_rate, (halvings, _)) = (self.count_per_rate(now), self.halvings(now));
        self.top.values().map(move |top| Ranked {
            storage_key: &top.storage_key,
            keyspace: &top.keyspace,
            key: &top.key,
            per_s: f64::from(halved(top.count, halvings)) / per_rate,
        })
    }
}

fn halved(count: u32, times: u32) -> u32 {
    count.checked_shr(times).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::super::target;
    use super::*;

    #[test]
    fn a_steady_key_shows_its_rate_and_is_forgotten_when_it_stops() {
        let mut sketch = Sketch::default();
        let hot = target("hot");
        for ms in 0..10_000 {
            sketch.note(Millis(ms), &hot);
        }
        for ms in [10_000, 10_500, 10_999] {
            let per_s = sketch.per_s(Millis(ms), &hot).expect("at the top");
            assert!((300.0..1_100.0).contains(&per_s), "{per_s} at {ms}");
        }
        assert!(sketch.per_s(Millis(10_000), &target("never")).is_none());
        assert!(sketch.per_s(Millis(60_000), &hot).is_none());
        assert_eq!(sketch.total_per_s(Millis(60_000)), 0.0);
    }

    #[test]
    fn the_hot_stand_out_among_many_more_keys_than_it_can_name() {
        let mut sketch = Sketch::default();
        let hot: Vec<Target> = (0..10).map(|i| target(&format!("hot{i}"))).collect();
        // 100,000 accesses to as many cold keys, and 1,000 to each hot one, within a second.
        for i in 0..100_000_u64 {
            sketch.note(Millis(1_000_000 + i / 110), &target(&format!("cold{i}")));
            if i % 10 == 0 {
                sketch.note(Millis(1_000_000 + i / 110), &hot[(i / 10 % 10) as usize]);
            }
        }
        let now = Millis(1_000_999);
        let mut top: Vec<(f64, Bytes)> =
            sketch.top(now).map(|ranked| (ranked.per_s, ranked.key.clone())).collect();
        top.sort_by(|a, b| b.0.total_cmp(&a.0));
        let named: Vec<&[u8]> = top.iter().take(10).map(|(_, key)| &key[..]).collect();
        assert!(named.iter().all(|key| key.starts_with(b"hot")), "{named:?}");
        for hot in &hot {
            let per_s = sketch.per_s(now, hot).expect("at the top");
            assert!((450.0..1_000.0).contains(&per_s), "{per_s}");
        }
        assert!((50_000.0..60_000.0).contains(&sketch.total_per_s(now)));
    }

    #[test]
    fn one_that_becomes_hot_takes_the_place_of_one_that_was() {
        let mut sketch = Sketch::default();
        for second in 0..40_u64 {
            let name = if second < 20 { "old" } else { "new" };
            for i in 0..TOP_MAX as u64 {
                let key = target(&format!("{name}{i}"));
                (0..20).for_each(|_| sketch.note(Millis(second * 1_000), &key));
            }
        }
        let now = Millis(39_999);
        assert!(sketch.top(now).all(|ranked| ranked.key.starts_with(b"new")));
        assert_eq!(sketch.top(now).count(), TOP_MAX);
    }
}
