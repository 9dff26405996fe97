//! Hedged reads: decides when to try a second node although the first has not failed.
//!
//! A node that hangs (paused, partitioned, or with a stuck disk) returns no error, so the client would have
//! to wait for a timeout. Instead, a read that takes much longer than usual is also sent to the next node,
//! and the first response wins. The unresponsive node is then tried last, for writes too.
//!
//! Writes are never hedged: two nodes that are unaware of each other would give one write two dots, and a
//! later write that replaced one would not replace the other.
//!
//! The delay follows observed latencies, so only a small share of reads is hedged even when all nodes are
//! slow.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The hedge delay as a multiple of the tail latency.
const TAIL_LATENCY_FACTOR: u64 = 4;

/// Estimates tail latency and derives the hedge delay from it.
#[derive(Debug)]
pub(crate) struct Hedge {
    min_delay: Duration,
    /// A rough estimate of the 99th percentile latency, which rises quickly and decays slowly. Concurrent
    /// updates may lose a sample, which is harmless.
    slow_micros: AtomicU64,
}

impl Hedge {
    pub(crate) fn new(min_delay: Duration) -> Hedge {
        Hedge { min_delay, slow_micros: AtomicU64::new(0) }
    }

    /// Records the latency of a response.
    pub(crate) fn record(&self, took: Duration) {
        let took = took.as_micros() as u64;
        let slow = self.slow_micros.load(Ordering::Relaxed);
        let slow = if took > slow { slow + (took - slow).div_ceil(4) } else { slow - (slow - took) / 256 };
        self.slow_micros.store(slow, Ordering::Relaxed);
    }

    /// Returns how long to wait for one node before also trying another.
    pub(crate) fn delay(&self) -> Duration {
        let slow = self.slow_micros.load(Ordering::Relaxed);
        self.min_delay.max(Duration::from_micros(slow.saturating_mul(TAIL_LATENCY_FACTOR)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_ms(samples: impl IntoIterator<Item = u64>) -> u64 {
        let hedge = Hedge::new(Duration::from_millis(250));
        samples.into_iter().for_each(|ms| hedge.record(Duration::from_millis(ms)));
        hedge.delay().as_millis() as u64
    }

    #[test]
    fn delay_is_minimal_for_fast_responses_and_grows_with_slow_ones() {
        assert_eq!(after_ms([]), 250);
        assert_eq!(after_ms([5; 1_000]), 250);
        let rarely_slow = (0..1_000).map(|n| if n % 500 == 0 { 40 } else { 5 });
        assert_eq!(after_ms(rarely_slow), 250);
        let slow_for_a_while = after_ms([400; 8]);
        assert!(slow_for_a_while > 1_200, "{slow_for_a_while}");
        assert_eq!(after_ms([400; 8].into_iter().chain([5; 3_000])), 250, "and back");
    }
}
