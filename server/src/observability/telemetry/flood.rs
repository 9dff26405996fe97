//! Rate-limits log lines per call site, and counts those that it suppresses.
//!
//! Debug and trace lines are never limited. Lines from plugins are exempt too, because they all share one
//! call site and are limited where they are produced.

use super::PLUGIN_TARGET;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::Context;

/// Maximum number of lines logged per call site and period.
const LOGGED_MAX: u32 = 20;
const PERIOD: Duration = Duration::from_secs(10);

/// The rate limiter's state for each call site.
#[derive(Default)]
pub(super) struct Flood {
    sites: Mutex<HashMap<Identifier, CallSite>>,
}

struct CallSite {
    since: Instant,
    logged: u32,
    suppressed: u64,
    line: String,
    target: &'static str,
}

/// The suppressed lines of one call site.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Suppressed {
    /// The first of them, without its fields.
    pub(super) line: String,
    pub(super) target: &'static str,
    pub(super) count: u64,
}

impl Flood {
    fn may_log(
        &self,
        now: Instant,
        site: Identifier,
        target: &'static str,
        line: impl FnOnce() -> String,
    ) -> bool {
        let mut sites = self.sites.lock();
        let site = sites.entry(site).or_insert_with(|| CallSite {
            since: now,
            logged: 0,
            suppressed: 0,
            line: String::new(),
            target,
        });
        if site.suppressed == 0 && now.duration_since(site.since) >= PERIOD {
            (site.since, site.logged) = (now, 0);
        }
        if site.logged < LOGGED_MAX {
            site.logged += 1;
            return true;
        }
        if site.suppressed == 0 {
            site.line = line();
        }
        site.suppressed += 1;
        false
    }

    /// Takes the counts of suppressed lines for periods that have ended, and starts new periods for them.
    pub(super) fn take_suppressed(&self, now: Instant) -> Vec<Suppressed> {
        let mut sites = self.sites.lock();
        let over = |site: &&mut CallSite| site.suppressed > 0 && now.duration_since(site.since) >= PERIOD;
        let take = |site: &mut CallSite| {
            let (line, count) = (std::mem::take(&mut site.line), std::mem::take(&mut site.suppressed));
            (site.since, site.logged) = (now, 0);
            Suppressed { line, target: site.target, count }
        };
        sites.values_mut().filter(over).map(take).collect()
    }
}

/// A tracing layer that applies the rate limit to each event.
pub(super) struct Layer(pub(super) Arc<Flood>);

impl<S: Subscriber> tracing_subscriber::Layer<S> for Layer {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let site = event.metadata();
        if *site.level() > Level::INFO || site.target() == PLUGIN_TARGET {
            return true;
        }
        let line = || {
            let mut message = Message::default();
            event.record(&mut message);
            message.0
        };
        self.0.may_log(Instant::now(), site.callsite(), site.target(), line)
    }
}

/// The message among an event's fields.
#[derive(Default)]
struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0 = format!("{value:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt as _;

    /// Counts the events that get through.
    #[derive(Clone, Default)]
    struct Through(Arc<Mutex<Vec<String>>>);

    impl<S: Subscriber> tracing_subscriber::Layer<S> for Through {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let mut message = Message::default();
            event.record(&mut message);
            self.0.lock().push(message.0);
        }
    }

    #[test]
    fn flood_from_one_call_site_logs_twenty_lines_and_a_summary() {
        let (flood, through) = (Arc::new(Flood::default()), Through::default());
        let subscriber = tracing_subscriber::registry().with(Layer(Arc::clone(&flood))).with(through.clone());
        tracing::subscriber::with_default(subscriber, || {
            for key in 0..100_000 {
                tracing::error!(key, "corrupt_record");
                if key % 10_000 == 0 {
                    // Other call sites and debug lines are not suppressed.
                    tracing::info!("another");
                    tracing::debug!(key, "detail");
                }
            }
            for _ in 0..100 {
                tracing::debug!("detail");
                tracing::warn!(target: PLUGIN_TARGET, "of a plugin");
            }
        });
        let count = |line: &str| through.0.lock().iter().filter(|told| *told == line).count();
        assert_eq!(count("corrupt_record"), LOGGED_MAX as usize);
        assert_eq!((count("another"), count("detail"), count("of a plugin")), (10, 110, 100));
        let now = Instant::now();
        assert_eq!(flood.take_suppressed(now), [], "the period is not over");
        let kept = flood.take_suppressed(now + PERIOD);
        let counts: Vec<(&str, u64)> = kept.iter().map(|kept| (kept.line.as_str(), kept.count)).collect();
        assert_eq!(counts, [("corrupt_record", 100_000 - u64::from(LOGGED_MAX))]);
        assert_eq!(flood.take_suppressed(now + 2 * PERIOD), [], "told once");
    }

    #[test]
    fn a_place_that_was_quiet_for_a_period_may_speak_again() {
        let (flood, through) = (Arc::new(Flood::default()), Through::default());
        let subscriber = tracing_subscriber::registry().with(Layer(Arc::clone(&flood))).with(through);
        tracing::subscriber::with_default(subscriber, || {
            for _ in 0..=LOGGED_MAX {
                tracing::warn!("again");
            }
        });
        let site = flood.sites.lock().keys().next().cloned().expect("one site");
        let now = Instant::now();
        let may = |now| flood.may_log(now, site.clone(), "", String::new);
        assert!(!may(now + PERIOD), "what was kept back is told first");
        assert_eq!(flood.take_suppressed(now + PERIOD).len(), 1);
        assert!(may(now + PERIOD));
    }
}
