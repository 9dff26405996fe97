//! Throttles plugin uploads, backups and scans of whole keyspaces in favor of ordinary reads and writes.
//!
//! Compiling a module or building a page occupies a CPU for milliseconds, and delays any get that arrives
//! meanwhile. The higher the clients' load, the smaller a page is, and the longer the pause after it.
//! Scans of one partition count as ordinary requests.
//!
//! The size of a page decides how long a get can wait behind it. A pause does not shorten that wait, so it is short
//! at a light load. A switch between idle and busy would be simpler, but a few requests a second would then limit a
//! backup across datacenters to one small page for each round trip.

use crate::observability::metrics::Metrics;
use merganser_core::model::request::{Operation, Request, SCAN_BYTES_MAX, SCAN_KEYS_MAX, Show, Want};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Clients count as active for this long after a request. The load is measured over at least this long.
const WINDOW: Duration = Duration::from_millis(100);
/// The most time of the event loop that one client request is taken to cost. Without this bound, a backup
/// would count its own pages as load.
const REQUEST_MICROS_MAX: u64 = 250;
/// The pause between uploads: a multiple of the last upload's duration, and a maximum.
const UPLOAD_PAUSE: (u32, Duration) = (50, Duration::from_secs(8));
/// Up to this load, pages have their full size and no pause. Above it, they shrink in proportion.
const LIGHT_LOAD: f64 = 0.01;
/// The size of a page at [`LIGHT_LOAD`], and the smallest size.
const PAGE_BYTES: (u32, u32) = (1 << 20, 32 << 10);
/// A page has at most one key for this many of its bytes.
const BYTES_PER_KEY: u32 = 256;
/// At a load of one half, the pause is this many times as long as building the page took. It grows with the square
/// of busy to idle time, so that it costs a twentieth of the rate at a load of a tenth.
const PAUSE_AT_HALF_LOAD: f64 = 4.0;
/// A timer fires about this much too late, which is as long as a small page takes.
const TIMER_DELAY: Duration = Duration::from_millis(1);
/// A page from another datacenter takes long without occupying this node, so the pause has a limit.
const PAGE_PAUSE_MAX: Duration = Duration::from_millis(20);

/// Measures the clients' load, and delays uploads and full scans.
pub(crate) struct Throttle {
    metrics: Arc<Metrics>,
    activity: Mutex<Activity>,
    /// When the next upload may start. The lock also serializes uploads.
    next_upload_at: tokio::sync::Mutex<Option<Instant>>,
}

struct Activity {
    last_request: Option<Instant>,
    /// When the current window began, and how long the event loop had worked by then.
    began: (Instant, u64),
    /// The client requests in the current window.
    requests: u64,
    /// The share of the previous window that the event loop worked for clients, from 0 to 1.
    load: f64,
}

impl Activity {
    /// Ends the current window if it is long enough.
    fn advance(&mut self, now: Instant, metrics: &Metrics) {
        let (began, worked_before) = self.began;
        if now - began < WINDOW {
            return;
        }
        let worked = metrics.driver_turn_micros.get();
        let for_clients = (worked - worked_before).min(self.requests * REQUEST_MICROS_MAX);
        self.load = (for_clients as f64 / (now - began).as_micros() as f64).min(1.0);
        (self.began, self.requests) = ((now, worked), 0);
    }
}

/// The limits for one page, under a load that is more than light.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageLimits {
    load: f64,
}

impl PageLimits {
    pub(super) fn bytes(self) -> u32 {
        let (most, least) = PAGE_BYTES;
        ((f64::from(most) * LIGHT_LOAD / self.load) as u32).max(least)
    }

    pub(super) fn keys(self) -> u32 {
        self.bytes() / BYTES_PER_KEY
    }

    /// Returns the number of keys that fill a page, if each has about this size. All replicas but one read the heads of
    /// as many keys as a page may have, and that work is wasted for the keys that do not fit.
    pub(super) fn keys_of_size(self, key_bytes: u32) -> u32 {
        self.keys().min(self.bytes() / key_bytes.max(1) + 1)
    }

    /// Builds a page, then pauses.
    pub(super) async fn page<T>(self, work: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let page = work.await;
        let times = PAUSE_AT_HALF_LOAD * (self.load / (1.0 - self.load).max(LIGHT_LOAD)).powi(2);
        let pause = began.elapsed().mul_f64(times).min(PAGE_PAUSE_MAX);
        if pause > TIMER_DELAY {
            sleep(pause - TIMER_DELAY).await;
        }
        page
    }
}

impl Throttle {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Throttle {
        let began = (Instant::now(), metrics.driver_turn_micros.get());
        let activity = Mutex::new(Activity { last_request: None, began, requests: 0, load: 0.0 });
        Throttle { metrics, activity, next_upload_at: tokio::sync::Mutex::default() }
    }

    /// Reduces the page size of a request that must be throttled with [`PageLimits::page`], and returns its
    /// limits. Any request other than a full scan, a long poll or part of a backup counts as client activity.
    pub(super) fn limit(&self, request: &mut Request) -> Option<PageLimits> {
        if matches!(
            request.operation,
            Operation::Watch(_)
                | Operation::Changes(_)
                | Operation::Import { .. }
                | Operation::Get { want: Want::State, .. }
        ) {
            return None;
        }
        let (Operation::Scan(scan), true) = (&mut request.operation, request.key.is_empty()) else {
            let mut activity = self.activity.lock();
            let now = Instant::now();
            activity.advance(now, &self.metrics);
            activity.requests += 1;
            activity.last_request = Some(now);
            return None;
        };
        if scan.limit > SCAN_KEYS_MAX || scan.show.bytes_max() > Some(SCAN_BYTES_MAX) {
            // It will be refused.
            return None;
        }
        let limits = self.page_limits()?;
        scan.limit = scan.limit.min(limits.keys());
        if let Show::Values { bytes_max } | Show::States { bytes_max } = &mut scan.show {
            *bytes_max = limits.bytes().min(*bytes_max);
        }
        Some(limits)
    }

    /// Returns the limits for a page that begins now, or `None` if the load is light.
    pub(super) fn page_limits(&self) -> Option<PageLimits> {
        let mut activity = self.activity.lock();
        activity.advance(Instant::now(), &self.metrics);
        (activity.load > LIGHT_LOAD).then_some(PageLimits { load: activity.load })
    }

    /// Processes an upload once the pause after the previous one is over.
    pub(super) async fn upload<T>(&self, work: impl Future<Output = T>) -> T {
        let mut until = self.next_upload_at.lock().await;
        if let Some(until) = until.filter(|_| self.clients_are_active()) {
            sleep_until(until).await;
        }
        let began = Instant::now();
        // Compilation continues even if the caller disconnects.
        *until = Some(began + UPLOAD_PAUSE.1);
        let done = work.await;
        *until = Some(Instant::now() + pause(began, UPLOAD_PAUSE));
        done
    }

    fn clients_are_active(&self) -> bool {
        self.activity.lock().last_request.is_some_and(|at| at.elapsed() < WINDOW)
    }
}

fn pause(began: Instant, (times, most): (u32, Duration)) -> Duration {
    (began.elapsed() * times).min(most)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::messages::convert;
    use merganser_proto::v1;

    fn scan(partition: &'static str, limit: u32) -> Request {
        convert::scan(v1::ScanRequest { key: partition.into(), limit, ..Default::default() }).unwrap()
    }

    /// Returns a throttle after one window with these requests, in which the event loop worked for this long.
    async fn loaded(requests: u32, worked_ms: u64) -> Throttle {
        let throttle = Throttle::new(Arc::default());
        for _ in 0..requests {
            assert!(throttle.limit(&mut scan("ada", 1)).is_none());
        }
        throttle.metrics.driver_turn_micros.add(1_000 * worked_ms);
        tokio::time::advance(WINDOW).await;
        throttle
    }

    #[tokio::test(start_paused = true)]
    async fn pages_follow_the_load() {
        // The keys of a page, and the pause after one that took 9 ms.
        for (requests, worked_ms, keys, pause_ms) in [
            (0, 90, 4_096, 0),
            // The event loop is busy, but not with these few requests.
            (3, 90, 4_096, 0),
            (40, 90, 409, 0),
            (100, 90, 163, 4),
            // Many cheap requests count by the time that they take.
            (4_000, 25, 163, 4),
            (4_000, 100, 128, 20),
        ] {
            let mut page = scan("", SCAN_KEYS_MAX);
            let limits = loaded(requests, worked_ms).await.limit(&mut page);
            assert!(matches!(page.operation, Operation::Scan(scan) if scan.limit == keys), "{requests}");
            assert_eq!(limits.is_some(), keys < SCAN_KEYS_MAX);
            if let Some(limits) = limits {
                let began = Instant::now();
                limits.page(tokio::time::advance(Duration::from_millis(9))).await;
                // The pause allows for the delay of a real timer.
                assert!((began.elapsed().as_millis() - 9).abs_diff(pause_ms) <= 1, "{requests}");
            }
        }
    }

    #[test]
    fn a_page_asks_only_for_keys_that_fit() {
        let limits = PageLimits { load: 0.1 };
        assert_eq!([0, 100, 1_100, 1 << 20].map(|bytes| limits.keys_of_size(bytes)), [409, 409, 96, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn throttling_ends_with_the_load() {
        let throttle = loaded(4_000, 100).await;
        assert!(throttle.page_limits().is_some());
        assert!(throttle.limit(&mut scan("", u32::MAX)).is_none(), "an oversized scan stays oversized");
        tokio::time::advance(WINDOW).await;
        assert!(throttle.page_limits().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_are_spaced_only_while_clients_are_active() {
        for (took_ms, at_work, waits_ms) in [(10, false, 0), (10, true, 500), (1_000, true, 8_000)] {
            let way = Throttle::new(Arc::default());
            way.upload(tokio::time::advance(Duration::from_millis(took_ms))).await;
            if at_work {
                way.limit(&mut scan("ada", 1));
            }
            let asked = Instant::now();
            assert_eq!(way.upload(async { asked.elapsed() }).await.as_millis(), waits_ms);
        }
    }
}
