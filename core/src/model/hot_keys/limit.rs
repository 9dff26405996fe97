//! Per-key rate limiting with one token bucket for each hot key.
//!
//! A bucket holds one second of requests and is replenished at the limit. A bucket that was unused for a
//! second is full, which is equivalent to having none, so only active buckets need to be kept. Only the keys
//! at the top of the sketch get a bucket.

use crate::base::id::Millis;
use crate::model::request::Problem;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The cost of one request, scaled so that a limit of one per second adds one unit per millisecond.
const REQUEST: u64 = 1_000;
/// The time for an empty bucket to fill.
const FULL_MS: u64 = 1_000;
/// The maximum number of buckets. Beyond it, the least recently used one is evicted.
const BUCKETS_MAX: usize = 256;
/// The longest retry delay returned to a client.
const RETRY_MS_MAX: u64 = 1_000;

/// The token buckets, by storage key.
#[derive(Default)]
pub(super) struct Limits {
    buckets: BTreeMap<Bytes, Bucket>,
}

struct Bucket {
    level: u64,
    at: Millis,
}

impl Limits {
    /// Takes one request from the key's bucket, or fails with a retry delay. `request_rate` is the key's
    /// current requests per second.
    pub(super) fn take(
        &mut self,
        now: Millis,
        storage_key: &Bytes,
        limit_per_s: u32,
        request_rate: f64,
    ) -> Result<(), Problem> {
        let full = u64::from(limit_per_s) * REQUEST;
        if !self.buckets.contains_key(storage_key) {
            self.evict_if_full(now);
        }
        let fresh = || Bucket { level: full, at: now };
        let bucket = match self.buckets.get_mut(storage_key) {
            Some(bucket) => bucket,
            None => self.buckets.entry(Bytes::copy_from_slice(storage_key)).or_insert_with(fresh),
        };
        let filled = now.since(bucket.at).min(FULL_MS) * u64::from(limit_per_s);
        bucket.level = (bucket.level + filled).min(full);
        bucket.at = bucket.at.max(now);
        if let Some(left) = bucket.level.checked_sub(REQUEST) {
            bucket.level = left;
            return Ok(());
        }
        // The delay is the time until one request fits, multiplied by how far demand exceeds the limit.
        let one_ms = (REQUEST - bucket.level).div_ceil(u64::from(limit_per_s).max(1));
        let crowd = (request_rate / f64::from(limit_per_s.max(1))).clamp(1.0, RETRY_MS_MAX as f64);
        let retry_after_ms = ((one_ms as f64 * crowd) as u64).clamp(1, RETRY_MS_MAX) as u32;
        Err(Problem::KeyTooHot { limit_per_s, retry_after_ms })
    }

    fn evict_if_full(&mut self, now: Millis) {
        if self.buckets.len() < BUCKETS_MAX {
            return;
        }
        self.buckets.retain(|_, bucket| now.since(bucket.at) < FULL_MS);
        if self.buckets.len() >= BUCKETS_MAX
            && let Some(oldest) =
                self.buckets.iter().min_by_key(|(_, bucket)| bucket.at).map(|(key, _)| key.clone())
        {
            self.buckets.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_gets_its_rate_and_no_more_however_much_is_asked() {
        let (mut limits, key) = (Limits::default(), Bytes::from_static(b"key"));
        let mut taken = 0;
        for ms in 0..10_000 {
            for _ in 0..10 {
                taken += u32::from(limits.take(Millis(ms), &key, 100, 10_000.0).is_ok());
            }
        }
        // Ten seconds at the limit, plus the bucket's initial contents.
        assert_eq!(taken, 100 * 10 + 100 - 1);
    }

    #[test]
    fn the_retry_delay_lasts_until_a_request_fits_and_grows_with_demand() {
        let (mut limits, key) = (Limits::default(), Bytes::from_static(b"key"));
        while limits.take(Millis(0), &key, 10, 10.0).is_ok() {}
        for (request_rate, expected_ms) in [(1.0, 100), (10.0, 100), (50.0, 500), (1e9, 1_000)] {
            match limits.take(Millis(0), &key, 10, request_rate) {
                Err(Problem::KeyTooHot { limit_per_s: 10, retry_after_ms }) => {
                    assert_eq!(retry_after_ms, expected_ms)
                }
                other => panic!("{other:?}"),
            }
        }
        limits.take(Millis(100), &key, 10, 10.0).unwrap();
    }

    #[test]
    fn buckets_are_bounded() {
        let mut limits = Limits::default();
        for i in 0..10 * BUCKETS_MAX as u64 {
            limits.take(Millis(i / 10_000), &Bytes::from(i.to_be_bytes().to_vec()), 5, 1.0).unwrap();
            assert!(limits.buckets.len() <= BUCKETS_MAX);
        }
    }
}
