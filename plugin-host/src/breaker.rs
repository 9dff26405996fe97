//! A circuit breaker that stops calling a plugin that keeps failing. It does no I/O; the caller passes in the
//! time.
//!
//! ```text
//!         k failures, and most calls or time    backoff over
//!   closed ───────────────────────► open ───────────────────► one probe
//!     ▲                              ▲                            │
//!     │           answered           └──────── failed, longer ────┤
//!     └────────────────────────────────────────────────────────────┘
//! ```
//!
//! A pseudorandom delay per key decides which key probes, so that a failing key cannot take every probe by
//! being requested most often.
//!
//! The caller keeps one breaker per (keyspace, plugin hash). While it is open, reads return siblings and
//! writes continue (R7). It closes again automatically, so failures caused by a load spike need no operator.

use crate::call::{Answer, Failure};

/// When a breaker trips, and how long it backs off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BreakerOptions {
    /// The number of failures in one window that trips the breaker, provided that most calls in the window
    /// failed or the failed calls took half of the window's length.
    pub failures_max: u32,
    /// The length of a window.
    pub window_ms: u64,
    /// The initial backoff, for which the breaker stays open.
    pub backoff_first_ms: u64,
    /// The maximum backoff. The backoff doubles with each failed probe.
    pub backoff_max_ms: u64,
}

impl Default for BreakerOptions {
    fn default() -> Self {
        BreakerOptions { failures_max: 5, window_ms: 10_000, backoff_first_ms: 1_000, backoff_max_ms: 60_000 }
    }
}

/// Whether a plugin may be called now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permit {
    /// The call is allowed.
    Yes,
    /// The call is allowed as a probe, whose outcome decides whether the breaker closes. Other calls are
    /// rejected until that outcome is recorded.
    Probe,
    /// The call is not allowed. This key may probe from `until_ms` on.
    No {
        /// Milliseconds on the caller's clock.
        until_ms: u64,
    },
}

/// The state change caused by [`Breaker::record`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The breaker neither tripped nor closed.
    None,
    /// The breaker tripped; raise an alert.
    Tripped,
    /// The breaker closed again.
    Rearmed,
}

/// A circuit breaker for one plugin in one keyspace. Check [`Breaker::permit`] before each call, and pass the
/// outcome to [`Breaker::record`].
#[derive(Debug, Clone)]
pub struct Breaker {
    options: BreakerOptions,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Closed {
        failures: u32,
        calls: u32,
        /// The total duration of the failed calls.
        wasted_micros: u64,
        /// When the window began.
        since_ms: u64,
    },
    Open {
        until_ms: u64,
        backoff_ms: u64,
    },
    /// A probe is running. If its outcome is never recorded, another is allowed after the backoff.
    Probing {
        until_ms: u64,
        backoff_ms: u64,
    },
}

impl State {
    fn closed(now_ms: u64) -> State {
        State::Closed { failures: 0, calls: 0, wasted_micros: 0, since_ms: now_ms }
    }
}

impl Breaker {
    /// Creates a closed breaker.
    pub fn new(options: BreakerOptions) -> Breaker {
        Breaker { options, state: State::closed(0) }
    }

    /// Returns whether the plugin may be called for this key. A [`Permit::Probe`] must be followed by
    /// [`Breaker::record`].
    pub fn permit(&mut self, key: &[u8], now_ms: u64) -> Permit {
        let (State::Open { until_ms, backoff_ms } | State::Probing { until_ms, backoff_ms }) = self.state
        else {
            return Permit::Yes;
        };
        let until_ms = until_ms.saturating_add(jitter_ms(key, until_ms, backoff_ms));
        if now_ms < until_ms {
            return Permit::No { until_ms };
        }
        self.state = State::Probing { until_ms: now_ms.saturating_add(backoff_ms), backoff_ms };
        Permit::Probe
    }

    /// Records the outcome of a call that took `micros`. A rejection or an `unresolved` answer counts as a
    /// success. A missing module or a host failure is not the plugin's fault, and is ignored.
    pub fn record(&mut self, outcome: &Result<Answer, Failure>, micros: u64, now_ms: u64) -> Change {
        let failed = match outcome {
            Err(Failure::Missing | Failure::Host(_)) => return Change::None,
            outcome => outcome.is_err(),
        };
        match &mut self.state {
            State::Closed { failures, calls, wasted_micros, since_ms } => {
                if now_ms.saturating_sub(*since_ms) >= self.options.window_ms {
                    (*failures, *calls, *wasted_micros, *since_ms) = (0, 0, 0, now_ms);
                }
                *calls = calls.saturating_add(1);
                *failures = failures.saturating_add(u32::from(failed));
                *wasted_micros = wasted_micros.saturating_add(if failed { micros } else { 0 });
                let is_significant =
                    *failures > *calls / 2 || *wasted_micros / 1_000 >= self.options.window_ms / 2;
                if *failures < self.options.failures_max || !is_significant {
                    return Change::None;
                }
                let backoff_ms = self.options.backoff_first_ms;
                self.state = State::Open { until_ms: now_ms.saturating_add(backoff_ms), backoff_ms };
                Change::Tripped
            }
            // Ignore calls that began before the breaker tripped.
            State::Open { .. } => Change::None,
            State::Probing { .. } if !failed => {
                self.state = State::closed(now_ms);
                Change::Rearmed
            }
            State::Probing { backoff_ms, .. } => {
                let backoff_ms = backoff_ms.saturating_mul(2).min(self.options.backoff_max_ms);
                self.state = State::Open { until_ms: now_ms.saturating_add(backoff_ms), backoff_ms };
                Change::None
            }
        }
    }

    /// Returns whether calls are being rejected, for status pages.
    pub fn is_open(&self) -> bool {
        !matches!(self.state, State::Closed { .. })
    }

    /// Closes the breaker immediately, for the operator's `rearm` command.
    pub fn rearm(&mut self) {
        self.state = State::closed(0);
    }
}

/// Returns how long `key` waits after a backoff that ends at `until_ms`. The delay is less than half of the
/// backoff, and is different for each backoff.
fn jitter_ms(key: &[u8], until_ms: u64, backoff_ms: u64) -> u64 {
    let random_byte =
        blake3::Hasher::new().update(&until_ms.to_be_bytes()).update(key).finalize().as_bytes()[0];
    backoff_ms.saturating_mul(random_byte.into()) / 512
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: BreakerOptions =
        BreakerOptions { failures_max: 3, window_ms: 1_000, backoff_first_ms: 100, backoff_max_ms: 300 };

    fn tripped_at(now_ms: u64) -> Breaker {
        let mut breaker = Breaker::new(OPTIONS);
        assert_eq!(breaker.record(&Err(Failure::OutOfFuel), 0, now_ms), Change::None);
        assert_eq!(breaker.record(&Err(Failure::OutOfFuel), 0, now_ms), Change::None);
        assert_eq!(breaker.record(&Err(Failure::OutOfFuel), 0, now_ms), Change::Tripped);
        breaker
    }

    #[test]
    fn it_trips_when_most_calls_of_a_window_fail_and_not_by_a_few_among_many() {
        let mut breaker = Breaker::new(OPTIONS);
        for _ in 0..100 {
            breaker.record(&Ok(Answer::Unresolved("cannot say".into())), 0, 0);
            assert_eq!(breaker.record(&Err(Failure::Timeout), 0, 0), Change::None);
        }
        assert_eq!(breaker.permit(b"key", 0), Permit::Yes);
        // In a new window, earlier successes and failures no longer count.
        assert_eq!(breaker.record(&Err(Failure::Timeout), 0, 1_000), Change::None);
        assert_eq!(breaker.record(&Err(Failure::Timeout), 0, 1_000), Change::None);
        assert_eq!(breaker.record(&Err(Failure::Timeout), 0, 2_000), Change::None);
        assert_eq!(breaker.record(&Err(Failure::Host("no memory".into())), 0, 2_000), Change::None);
        assert!(tripped_at(0).is_open());
    }

    #[test]
    fn a_few_failures_among_many_answers_trip_it_if_they_take_half_of_the_time() {
        for (failures, micros, trips) in [(3, 100_000, false), (3, 170_000, true), (1, 900_000, false)] {
            let mut breaker = Breaker::new(OPTIONS);
            for _ in 0..100 {
                breaker.record(&Ok(Answer::Valid), 10_000, 0);
            }
            for _ in 0..failures {
                breaker.record(&Err(Failure::OutOfFuel), micros, 0);
            }
            assert_eq!(breaker.is_open(), trips, "{failures} of {micros} µs");
        }
    }

    /// Returns when a continuously requested key is next allowed to probe.
    fn next_probe_ms(breaker: &mut Breaker, from_ms: u64) -> u64 {
        (from_ms..from_ms + 1_000)
            .find(|now_ms| breaker.permit(b"key", *now_ms) == Permit::Probe)
            .expect("a probe")
    }

    #[test]
    fn one_probe_at_a_time_decides_and_the_back_off_doubles_to_its_cap() {
        let (mut breaker, mut now_ms) = (tripped_at(0), 0);
        for backoff_ms in [100, 200, 300, 300] {
            let probe_ms = next_probe_ms(&mut breaker, now_ms);
            assert!((backoff_ms..backoff_ms * 3 / 2).contains(&(probe_ms - now_ms)), "{backoff_ms}");
            assert!(matches!(breaker.permit(b"other", probe_ms + 1), Permit::No { .. }));
            now_ms = probe_ms + 10;
            assert_eq!(breaker.record(&Err(Failure::Trap("again".into())), 0, now_ms), Change::None);
        }
        now_ms = next_probe_ms(&mut breaker, now_ms);
        assert_eq!(breaker.record(&Ok(Answer::Delete), 0, now_ms), Change::Rearmed);
        assert_eq!(breaker.permit(b"key", now_ms), Permit::Yes);
    }

    #[test]
    fn a_key_that_asks_first_and_most_often_does_not_get_every_probe() {
        let healthy_probes = |tripped_ms: &u64| {
            let mut breaker = tripped_at(*tripped_ms);
            let mut calls =
                (*tripped_ms..).flat_map(|now_ms| ["poison", "poison", "healthy"].map(|key| (key, now_ms)));
            matches!(
                calls.find(|(key, now_ms)| breaker.permit(key.as_bytes(), *now_ms) == Permit::Probe),
                Some(("healthy", _))
            )
        };
        assert!((35..65).contains(&(0..100).filter(healthy_probes).count()));
    }

    #[test]
    fn a_lost_probe_does_not_keep_it_open_for_ever() {
        let mut breaker = tripped_at(0);
        let lost_ms = next_probe_ms(&mut breaker, 0);
        assert!(next_probe_ms(&mut breaker, lost_ms) < lost_ms + 150);
    }

    #[test]
    fn a_late_answer_does_not_close_it_and_a_missing_module_does_not_trip_it() {
        let mut breaker = tripped_at(0);
        assert_eq!(breaker.record(&Ok(Answer::Valid), 0, 1), Change::None);
        assert!(breaker.is_open());
        breaker.rearm();
        for _ in 0..10 {
            assert_eq!(breaker.record(&Err(Failure::Missing), 0, 0), Change::None);
        }
        assert!(!breaker.is_open());
    }
}
