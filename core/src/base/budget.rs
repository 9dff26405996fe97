//! Rate limiting for background work such as hint replay and repair.
//!
//! A [`Budget`] is a token bucket of bytes. The bucket is small, so the work is spread out in small pieces
//! and a client request waits for at most one of them. While clients are active, [`ClientWork`] reduces the
//! rate to a fraction, because background work then competes with them.

use crate::base::id::Millis;

/// A token bucket of bytes. One large item may overdraw it, after which it has to fill up again.
#[derive(Default)]
pub(crate) struct Budget {
    bytes: i64,
    at: Millis,
}

/// A budget holds this many milliseconds' worth of its rate. Each burst then occupies the node for some tens
/// of microseconds.
const BURST_MS: i64 = 5;
/// The cost charged per key in addition to its bytes. Small keys cost CPU time on both nodes rather than
/// bandwidth.
pub(crate) const KEY_COST_BYTES: usize = 1 << 10;
/// While clients are active, the rate is divided by this.
const YIELD_DIVISOR: u64 = 8;
/// The reduced rate does not fall below this (unless the full rate does), so that queued work does not time
/// out.
const YIELD_BYTES_MIN: u64 = 1 << 20;
/// The full rate applies once clients have been idle for this long.
const QUIET_MS: u64 = 100;

impl Budget {
    /// Returns `Ok` if the budget may be spent now, or else the time at which to try again.
    pub(crate) fn check(&mut self, now: Millis, bytes_per_s: u64) -> Result<(), Millis> {
        let rate = i64::try_from(bytes_per_s).unwrap_or(i64::MAX).max(1);
        let most = (rate.saturating_mul(BURST_MS) / 1_000).max(1);
        // The elapsed time is capped: the bucket is full after a long pause anyway.
        let filled = rate.saturating_mul(now.since(self.at).min(60_000) as i64) / 1_000;
        if filled > 0 || now < self.at {
            (self.bytes, self.at) = (self.bytes.saturating_add(filled).min(most), now);
        }
        if self.bytes > 0 {
            return Ok(());
        }
        let missing = self.bytes.unsigned_abs().saturating_mul(1_000) / rate.unsigned_abs();
        Err(now.after(missing.clamp(1, 60_000)))
    }

    /// Deducts `bytes` from the budget.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(i64::try_from(bytes).unwrap_or(i64::MAX));
    }
}

/// Tracks when this node last did work for a client, whether its own or a peer's.
#[derive(Default)]
pub(crate) struct ClientWork {
    last: Millis,
}

impl ClientWork {
    /// Records client work at `now`.
    pub(crate) fn note(&mut self, now: Millis) {
        self.last = now;
    }

    /// Returns the part of a rate that is available for background work.
    pub(crate) fn background_rate(&self, now: Millis, bytes_per_s: u64) -> u64 {
        if now.since(self.last) > QUIET_MS {
            return bytes_per_s;
        }
        (bytes_per_s / YIELD_DIVISOR).max(bytes_per_s.min(YIELD_BYTES_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn over_time_as_much_goes_as_the_rate_says_in_whatever_pieces() {
        for piece in [100, 10_000, 3_000_000] {
            let (mut budget, mut now, mut spent) = (Budget::default(), Millis(5_000_000), 0u64);
            let rate = 1 << 20;
            while now.0 < 5_100_000 {
                match budget.check(now, rate) {
                    Ok(()) => {
                        budget.spend(piece);
                        spent += piece as u64;
                    }
                    Err(next) => {
                        assert!(next > now);
                        now = next;
                    }
                }
            }
            let fair = 100 * rate;
            assert!(spent > fair * 95 / 100 && spent < fair * 105 / 100 + piece as u64, "{piece}: {spent}");
        }
    }

    #[test]
    fn active_clients_reduce_the_rate_to_an_eighth_but_not_below_the_minimum() {
        const MIB: u64 = 1 << 20;
        let mut work = ClientWork::default();
        work.note(Millis(5_000));
        for (now, rate, left) in [
            (5_000, 80 * MIB, 10 * MIB),
            (5_100, 80 * MIB, 10 * MIB),
            (5_101, 80 * MIB, 80 * MIB),
            (5_000, 4 * MIB, MIB),
            (5_000, 1_000, 1_000),
        ] {
            assert_eq!(work.background_rate(Millis(now), rate), left, "{rate} at {now}");
        }
    }

    #[test]
    fn an_idle_budget_saves_up_only_one_burst() {
        let (mut budget, rate) = (Budget::default(), 1_000_000);
        for now in [Millis(1_000_000), Millis(2_000_000)] {
            let mut spent = 0;
            while budget.check(now, rate).is_ok() {
                budget.spend(1_000);
                spent += 1_000;
            }
            assert_eq!(spent, 5_000);
        }
    }

    #[test]
    fn a_clock_that_goes_back_does_not_stop_it() {
        let mut budget = Budget::default();
        assert_eq!(budget.check(Millis(1_000_000), 1_000), Ok(()));
        budget.spend(1_000);
        assert!(budget.check(Millis(1_000_000), 1_000).is_err());
        assert!(budget.check(Millis(500), 1_000).is_err());
        assert_eq!(budget.check(Millis(2_500), 1_000), Ok(()));
    }
}
