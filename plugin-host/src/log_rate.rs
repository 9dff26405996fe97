//! A token bucket that limits how many of a plugin's log lines reach the node's log, across all its calls.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// The number of lines allowed in a burst.
const BURST: f64 = 200.0;
/// The sustained rate, in lines per second.
const PER_S: f64 = 20.0;

/// The log rate limiter of one plugin.
#[derive(Debug)]
pub(crate) struct LogRate(Mutex<State>);

#[derive(Debug)]
struct State {
    left: f64,
    at: Instant,
    dropped: u64,
}

impl LogRate {
    pub(crate) fn new(now: Instant) -> LogRate {
        LogRate(Mutex::new(State { left: BURST, at: now, dropped: 0 }))
    }

    /// Returns `None` if the line must be dropped, and otherwise the number of lines dropped since the last
    /// one allowed.
    pub(crate) fn take(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let since = now.saturating_duration_since(state.at).as_secs_f64();
        state.left = (state.left + since * PER_S).min(BURST);
        state.at = now;
        if state.left < 1.0 {
            state.dropped += 1;
            return None;
        }
        state.left -= 1.0;
        Some(std::mem::take(&mut state.dropped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_flood_is_rate_limited_and_dropped_lines_are_counted() {
        let start = Instant::now();
        let rate = LogRate::new(start);
        // A thousand lines a second for ten seconds.
        let written =
            (0..10_000).filter(|line| rate.take(start + Duration::from_millis(*line)).is_some()).count();
        assert!((395..=405).contains(&written), "{written}");
        let reported = rate.take(start + Duration::from_secs(60));
        assert!(reported.is_some_and(|dropped| dropped > 0), "{reported:?}");
        assert_eq!(rate.take(start + Duration::from_secs(60)), Some(0));
    }
}
