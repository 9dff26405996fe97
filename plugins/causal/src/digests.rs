//! A set of numbers that may say yes where it should say no, and never the other way round: whoever must know asks further.

/// Places that are looked at for one number. At most half are taken, so hardly any search is as long; whoever makes up ids for long
/// searches gets a yes.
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

    /// Where it is or can be, and what stands for it.
    #[inline]
    fn find(&self, number: u64) -> (Option<usize>, u32) {
        // Each bit of the number changes the highest ones of the product. An empty place is zero.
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

    /// Adds a number. Whether it may have been there.
    #[inline]
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        let (at, digest) = self.find(number);
        at.is_none_or(|at| std::mem::replace(&mut self.places[at], digest) != 0)
    }

    /// Whether it may be there.
    #[inline]
    pub(crate) fn contains(&self, number: u64) -> bool {
        self.find(number).0.is_none_or(|at| self.places[at] != 0)
    }
}
