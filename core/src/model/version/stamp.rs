//! A hybrid logical clock (Kulkarni et al., OPODIS 2014). It stays close to wall time and above every
//! timestamp that it has seen, except those from a skewed clock.
//!
//! ```text
//!   an `lww` write is stored ─▶ observe ─▶ near: the next timestamp is above it
//!                                      └─▶ far ahead: the clock ignores it, and writers read the key first
//! ```
//!
//! Timestamps order `lww` writes (R15). Elsewhere they only inform people and plugins, and never determine
//! causality. `membership::clocks` decides whose clock is skewed.

use crate::base::id::Millis;

/// The largest tolerated difference between two clocks (R15).
pub const SKEW_MS_MAX: u64 = 500;

/// A hybrid logical timestamp, ordered by time and then by the logical counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// Milliseconds since the Unix epoch.
    pub millis: u64,
    /// Distinguishes timestamps within one millisecond.
    pub logical: u32,
}

impl Stamp {
    /// Returns the next timestamp. It saturates at the maximum, where dots break the tie.
    pub fn next(self) -> Stamp {
        match (self.logical.checked_add(1), self.millis.checked_add(1)) {
            (Some(logical), _) => Stamp { logical, ..self },
            (None, Some(millis)) => Stamp { millis, logical: 0 },
            (None, None) => self,
        }
    }

    /// Returns whether the timestamp is so far ahead of `now` that it must come from a skewed clock.
    pub fn is_far_ahead(self, now: Millis) -> bool {
        self.millis.saturating_sub(now.0) > SKEW_MS_MAX
    }
}

/// Issues timestamps, which increase unless the wall clock jumps far back.
#[derive(Clone, Debug, Default)]
pub struct Clock {
    last: Stamp,
    /// The highest timestamp of any `lww` write stored on this node.
    highest: Stamp,
}

impl Clock {
    /// Returns a timestamp above `after`, and above all issued or observed ones that are not far ahead of
    /// `now`.
    pub fn issue(&mut self, now: Millis, after: Stamp) -> Stamp {
        let wall = Stamp { millis: now.0, logical: 0 };
        let near = [self.last, self.highest, after].into_iter().filter(|stamp| !stamp.is_far_ahead(now));
        let floor = near.max().unwrap_or_default();
        self.last = if wall > floor { wall } else { floor.next() };
        if self.last > after { self.last } else { after.next() }
    }

    /// Records the timestamp of a stored `lww` write.
    pub fn observe(&mut self, stamp: Stamp) {
        self.highest = self.highest.max(stamp);
    }

    /// Returns the highest timestamp observed.
    pub fn highest(&self) -> Stamp {
        self.highest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(millis: u64) -> Stamp {
        Stamp { millis, logical: 0 }
    }

    #[test]
    fn stamps_increase_when_the_clock_stands_still_or_goes_back() {
        let mut clock = Clock::default();
        let mut last = Stamp::default();
        for now in [5, 5, 5, 3, 9, 1] {
            let stamp = clock.issue(Millis(now), Stamp::default());
            assert!(stamp > last);
            last = stamp;
        }
        let seen = Stamp { millis: 400, logical: u32::MAX };
        assert!(clock.issue(Millis(9), seen) > seen);
    }

    #[test]
    fn what_was_seen_is_followed_by_half_a_second_and_no_more() {
        for (seen, issued) in [
            (900, stamp(1_000)),
            (1_500, Stamp { millis: 1_500, logical: 1 }),
            (1_501, stamp(1_000)),
            (u64::MAX, stamp(1_000)),
        ] {
            let mut clock = Clock::default();
            clock.observe(stamp(seen));
            assert_eq!(clock.issue(Millis(1_000), Stamp::default()), issued, "{seen}");
        }
    }

    #[test]
    fn a_write_over_a_stamp_from_far_ahead_is_above_it_and_drags_no_other_along() {
        let mut clock = Clock::default();
        for far in [stamp(9_000_000_000_000_000), Stamp { millis: u64::MAX, logical: 7 }] {
            assert!(clock.issue(Millis(1_000), far) > far);
            assert_eq!(clock.issue(Millis(2_000), Stamp::default()).millis, 2_000);
        }
        // The local clock was wrong and has been corrected.
        clock.issue(Millis(u64::MAX), Stamp::default());
        assert_eq!(clock.issue(Millis(3_000), Stamp::default()), stamp(3_000));
        let last = Stamp { millis: u64::MAX, logical: u32::MAX };
        assert_eq!(last.next(), last);
    }
}
