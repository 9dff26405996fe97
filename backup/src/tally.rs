//! A checksum of a set of keys that does not depend on their order, which changes with the keyspace's name.
//!
//! Keys vanish from listings when they expire. They are therefore summed by the minute of their expiry, and
//! only minutes that are still ahead are compared.

use crate::interfaces::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MINUTE_MS: u64 = 60_000;
/// Keys that expire more than 30 days ahead share one sum with those that never do.
const MINUTES_MAX: u64 = 30 * 24 * 60;

#[derive(Serialize, Deserialize)]
pub(crate) struct Tally {
    began_ms: u64,
    sums: BTreeMap<u64, u128>,
}

impl Tally {
    pub(crate) fn new(began_ms: u64) -> Tally {
        Tally { began_ms, sums: BTreeMap::new() }
    }

    fn minute(&self, at_ms: u64) -> u64 {
        (at_ms.saturating_sub(self.began_ms) / MINUTE_MS).min(MINUTES_MAX)
    }

    pub(crate) fn add(&mut self, key: &[u8], summary: Summary) {
        let mut hash = [0; 16];
        blake3::Hasher::new().update(&summary.digest).update(key).finalize_xof().fill(&mut hash);
        let sum = self.sums.entry(self.minute(summary.expires_at_ms.unwrap_or(u64::MAX))).or_default();
        *sum = sum.wrapping_add(u128::from_le_bytes(hash));
    }

    /// Adds the keys of a tally that began at the same time.
    pub(crate) fn merge(&mut self, other: &Tally) {
        for (minute, added) in &other.sums {
            let sum = self.sums.entry(*minute).or_default();
            *sum = sum.wrapping_add(*added);
        }
    }

    /// Returns whether both have the same keys and states, apart from those that a clock which is up to a
    /// minute ahead of `now_ms` may see as expired.
    pub(crate) fn equals(&self, other: &Tally, now_ms: u64) -> bool {
        let first = self.minute(now_ms + 2 * MINUTE_MS);
        self.sums.range(first..).eq(other.sums.range(first..))
    }
}
