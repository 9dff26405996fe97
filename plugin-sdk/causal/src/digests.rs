//! An approximate set of numbers, with false positives but no false negatives. Callers verify a positive.

/// The most slots probed for one number. The table is at most half full, so probes are rarely this long; ids
/// crafted to cause longer ones get a positive answer.
const SEARCH_MAX: usize = 32;

pub(crate) struct Digests {
    places: Vec<u32>,
    shift: u32,
}

impl Digests {
    pub(crate) fn for_up_to(count: usize) -> Digests {
        let places = (2 * count).max(2).next_power_of_two();
        Digests { places: vec![0; places], shift: 64 - places.ilog2() }
    }

    /// Returns the slot that holds or can hold the number, and the number's digest.
    #[inline]
    fn find(&self, number: u64) -> (Option<usize>, u32) {
        // Every bit of the number affects the high bits of the product. An empty slot is zero.
        let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (mut at, digest) = ((mixed >> self.shift) as usize, (mixed >> 16) as u32 | 1);
        for _ in 0..SEARCH_MAX {
            match self.places.get(at) {
                Some(&held) if held == 0 || held == digest => return (Some(at), digest),
                Some(_) => at += 1,
                None => at = 0,
            }
        }
        (None, digest)
    }

    /// Adds a number. Returns whether it may already have been present.
    #[inline]
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        let (at, digest) = self.find(number);
        at.is_none_or(|at| std::mem::replace(&mut self.places[at], digest) != 0)
    }

    /// Returns whether the number may be present.
    #[inline]
    pub(crate) fn contains(&self, number: u64) -> bool {
        self.find(number).0.is_none_or(|at| self.places[at] != 0)
    }
}
