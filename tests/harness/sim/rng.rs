//! A seeded random number generator (splitmix64) whose output does not depend on the version of any crate.
//!
//! Each part of a run has its own stream ([`SeededRng::fork`]), so that one more fault does not change what
//! the clients do. The simulator has no other source of randomness.

/// A deterministic random number generator.
#[derive(Clone, Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> SeededRng {
        SeededRng(seed ^ 0x6d65_7267_616e_7365)
    }

    /// Derives an independent stream, identified by `label`.
    pub fn fork(&mut self, label: u64) -> SeededRng {
        SeededRng(self.next() ^ label.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Returns a uniformly random number.
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// Returns true with a probability of `permille` in 1,000.
    pub fn chance(&mut self, permille: u64) -> bool {
        self.below(1000) < permille
    }

    /// Returns a random element, or `None` if `from` is empty.
    pub(super) fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.below(from.len() as u64) as usize)
    }
}

/// The splitmix64 finalizer, which scrambles the bits of its input.
pub(super) fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
