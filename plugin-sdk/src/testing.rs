//! Builds keys, siblings and operations for native tests, and provides seeded randomness for `generate`.

use crate::{Content, Dot, KeyInfo, Operation, Sibling, Stamp};

/// Returns a key in a keyspace called `test`, with no plugin configuration.
pub fn key(key: &str) -> KeyInfo {
    KeyInfo { keyspace: "test".into(), key: key.into(), config: Vec::new() }
}

/// Returns a sibling that `actor` wrote at time `millis`.
pub fn sibling(actor: u64, millis: u64, value: impl AsRef<[u8]>) -> Sibling {
    Sibling {
        dots: vec![Dot { actor, counter: 1 }],
        at: Stamp { millis, logical: 0 },
        content: Content::Value(value.as_ref().to_vec()),
        content_type: None,
    }
}

/// Returns a tombstone sibling: a concurrent delete by `actor` at time `millis`.
pub fn tombstone(actor: u64, millis: u64) -> Sibling {
    Sibling { content: Content::Tombstone, ..sibling(actor, millis, "") }
}

/// Returns one sibling per value. Actors and timestamps count up from 1.
pub fn siblings<V: AsRef<[u8]>>(values: &[V]) -> Vec<Sibling> {
    values.iter().zip(1..).map(|(value, n)| sibling(n, n, value)).collect()
}

/// Returns the `counter`th operation of `actor`, from 1, at `counter` milliseconds, with no id or context.
pub fn operation(body: impl AsRef<[u8]>, actor: u64, counter: u64) -> Operation {
    assert!(counter > 0, "counters begin at one");
    Operation {
        body: body.as_ref().to_vec(),
        dot: Dot { actor, counter },
        previous: counter - 1,
        at: Stamp { millis: counter, logical: 0 },
        op_id: Vec::new(),
        seen: None,
    }
}

/// A seeded pseudorandom generator (SplitMix64) for `generate`. Plugins have no other source of randomness.
#[derive(Debug, Clone)]
pub struct Choices(u64);

impl Choices {
    /// Creates a generator whose output depends on every byte of the seed.
    pub fn new(seed: &[u8]) -> Choices {
        let mut choices = Choices(seed.len() as u64);
        for &byte in seed {
            choices.0 ^= u64::from(byte);
            choices.next();
        }
        choices
    }

    /// Returns the next pseudorandom number.
    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..bound`. Panics if `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "nothing is below zero");
        self.next() % bound
    }

    /// Returns a pseudorandom element of `from`. Panics if it is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }
}

/// Returns a known common ancestor with this value, for a three-way merge.
#[cfg(feature = "three-way")]
pub fn base(value: impl AsRef<[u8]>) -> crate::Base {
    crate::Base::Value(crate::Kept { value: value.as_ref().to_vec(), content_type: None })
}
