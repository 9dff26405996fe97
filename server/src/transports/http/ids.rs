//! The request ids of HTTP writes.
//!
//! Replicated types store ids as runs of consecutive numbers (`docs/decisions/retries.md`), so ids keep
//! that layout where they can: a prefix of 8 bytes, and a counter.

use hyper::header::HeaderName;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::atomic::{AtomicU64, Ordering};

/// The response header that has the id of a write.
pub(super) static HEADER: HeaderName = HeaderName::from_static("merganser-request-id");
/// Keys are spread over this many counters, so that the ids of a busy key are mostly consecutive.
const COUNTERS: usize = 4_096;
/// A number of this many digits is too small to be taken for a random id.
const COUNTER_DIGITS_MAX: usize = 14;

/// Assigns ids to writes without an `Idempotency-Key`, so that an uncertain one can still be retried safely.
pub(super) struct Ids {
    first_prefix: u64,
    counters: Vec<AtomicU64>,
}

impl Ids {
    pub(super) fn new(seed: [u8; 32]) -> Ids {
        let counters = std::iter::repeat_with(|| AtomicU64::new(1)).take(COUNTERS).collect();
        Ids { first_prefix: StdRng::from_seed(seed).random(), counters }
    }

    pub(super) fn next(&self, key: impl Hash) -> [u8; 16] {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let index = hasher.finish() % COUNTERS as u64;
        let counter = self.counters[index as usize].fetch_add(1, Ordering::Relaxed);
        joined(self.first_prefix.wrapping_add(index), counter)
    }
}

/// Returns the id that an `Idempotency-Key` stands for. All nodes and releases must agree on it.
pub(super) fn of_idempotency_key(key: &[u8]) -> [u8; 16] {
    if let Some(id) = hex::decode(key).ok().and_then(|id| id.try_into().ok()) {
        return id;
    }
    let (name, counter) = split_counter(key).map_or((key, None), |(name, counter)| (name, Some(counter)));
    let mut hash = [0; 16];
    blake3::Hasher::new().update(name).finalize_xof().fill(&mut hash);
    counter.map_or(hash, |counter| joined((u128::from_be_bytes(hash) >> 64) as u64, counter))
}

/// Splits a key such as `order-17` into `order-` and 17.
fn split_counter(key: &[u8]) -> Option<(&[u8], u64)> {
    let digits = key.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    let (name, number) = key.split_at(key.len() - digits);
    // A random key often ends in a digit too, but then mostly after a letter.
    if digits > COUNTER_DIGITS_MAX
        || number.starts_with(b"0")
        || name.last().is_some_and(u8::is_ascii_alphabetic)
    {
        return None;
    }
    Some((name, str::from_utf8(number).ok()?.parse().ok()?))
}

fn joined(prefix: u64, counter: u64) -> [u8; 16] {
    (u128::from(prefix) << 64 | u128::from(counter)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn id(key: &str) -> u128 {
        u128::from_be_bytes(of_idempotency_key(key.as_bytes()))
    }

    #[test]
    fn numbered_keys_get_consecutive_ids_and_different_keys_different_ones() {
        assert_eq!(id("order-18"), id("order-17") + 1);
        assert_eq!(hex::encode(&id("order-17").to_be_bytes()[..8]), blake3::hash(b"order-").to_hex()[..16]);
        assert_eq!(id("000102030405060708090a0b0c0d0e0F"), 0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f);
        let keys = ["order-17", "order-017", "order17", "order-", "order-0", "17", "a-99999999999999999999"];
        assert_eq!(keys.map(id).into_iter().collect::<BTreeSet<_>>().len(), keys.len());
    }

    #[test]
    fn assigned_ids_of_a_key_are_consecutive_among_those_of_others() {
        let ids = Ids::new([0; 32]);
        let [first, other, second] = ["a", "b", "a"].map(|key| u128::from_be_bytes(ids.next(key)));
        assert_eq!(second, first + 1);
        assert_ne!(other >> 64, first >> 64);
    }
}
