//! Request timeouts, and the deadline (`until`) by which a write may take effect.
//!
//! A request's timeout is shortened to fit its call's deadline, so that the client gets a typed outcome instead
//! of a bare `DEADLINE_EXCEEDED`. A write without `until` gets one, counted from the earliest time at which
//! it may have arrived ([`Pauses`]).

use crate::base::config::Config;
use merganser_core::base::uptime::{HEARTBEAT_MS, Pauses, UNTIL_AHEAD_MS_MAX, Uptime};
use merganser_core::model::request::{Changes, Operation, Request, WATCH_WAIT_MS_MAX, Watch};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A fifth of a call's deadline is left for the network, and at most this much.
const MARGIN_MS_MAX: u64 = 200;
/// The time allowed for a request body of any size.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Each multiple of this size adds one second, so the largest batch gets about 4 minutes.
const UPLOAD_BYTES_PER_S: usize = 256 << 10;

/// Returns the total time allowed for a request of which `bytes` have arrived.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    UPLOAD_TIMEOUT + Duration::from_secs_f64(bytes as f64 / UPLOAD_BYTES_PER_S as f64)
}

/// Tracks the node's uptime and its pauses.
pub(crate) struct RequestClock {
    boot_id: u64,
    began: Instant,
    timeout_ms: u64,
    timeout_ms_max: u64,
    pauses: Mutex<Pauses>,
}

/// The time at which the node read a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) at: Uptime,
    /// How long the request may have waited before that because the node was paused.
    pub(crate) waited_ms: u64,
}

/// The deadline of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    arrival: Arrival,
    /// The time until the deadline, less the margin.
    timeout_ms: u64,
    /// The whole time, unless the call is a stream, whose requests are sent later.
    whole_ms: Option<u64>,
}

impl Deadline {
    /// Returns this deadline for the requests of a stream.
    pub(crate) fn of_stream(self) -> Deadline {
        Deadline { whole_ms: None, ..self }
    }
}

impl RequestClock {
    /// Starts the clock. `began` is the origin of the uptime of this boot. Until the clock is dropped, its
    /// heartbeat runs on the caller's runtime, which must be the one that reads requests.
    pub(crate) fn start(config: &Config, boot_id: u64, began: Instant) -> Arc<RequestClock> {
        let (timeout_ms, timeout_ms_max) = (config.limits.timeout_ms, config.limits.timeout_ms_max);
        let pauses = Mutex::default();
        let clock = Arc::new(RequestClock { boot_id, began, timeout_ms, timeout_ms_max, pauses });
        let weak = Arc::downgrade(&clock);
        tokio::spawn(async move {
            while weak.upgrade().map(|clock| clock.now()).is_some() {
                tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
            }
        });
        clock
    }

    pub(crate) fn now(&self) -> Arrival {
        let running_ms = self.began.elapsed().as_millis() as u64;
        let waited_ms = self.pauses.lock().observe(running_ms);
        Arrival { at: Uptime { boot_id: self.boot_id, running_ms }, waited_ms }
    }

    /// Returns the deadline of a call that begins now, and whose client waits for `ms`.
    pub(crate) fn deadline(&self, ms: u64) -> Deadline {
        Deadline { arrival: self.now(), whole_ms: Some(ms), timeout_ms: ms - (ms / 5).min(MARGIN_MS_MAX) }
    }

    /// Sets the timeout of a request, the `until` of a write that has none, and how long before that it was sent.
    pub(crate) fn fit(&self, request: &mut Request, arrival: Arrival, deadline: Option<Deadline>) {
        let now = arrival.at;
        let whole_ms = deadline.and_then(|deadline| deadline.whole_ms);
        let wait_ms = request.timeout_ms.into_iter().chain(whole_ms).min().unwrap_or(self.timeout_ms);
        let timeout_ms = request.timeout_ms.unwrap_or(self.timeout_ms).min(self.timeout_ms_max);
        let mut until = now.implied_until(arrival.waited_ms, timeout_ms);
        if let Some(Deadline { arrival: call, timeout_ms: call_ms, .. }) = deadline {
            let left_ms = (call.at.running_ms + call_ms).saturating_sub(now.running_ms);
            if let Operation::Watch(Watch { wait_ms, .. }) | Operation::Changes(Changes { wait_ms, .. }) =
                &mut request.operation
                && *wait_ms <= WATCH_WAIT_MS_MAX
            {
                // Leave time for the reads that follow a change.
                *wait_ms = u64::from(*wait_ms).min(left_ms - timeout_ms.min(left_ms / 2)) as u32;
            }
            if left_ms < timeout_ms {
                request.timeout_ms = Some(left_ms.max(1));
            }
            until.running_ms =
                until.running_ms.min(call.at.implied_until(call.waited_ms, call_ms).running_ms);
        }
        let is_mistaken = |given: Uptime| {
            given.boot_id == now.boot_id && given.running_ms > now.running_ms + UNTIL_AHEAD_MS_MAX
        };
        if !request.operation.is_write() {
            return;
        }
        if request.until.is_none_or(is_mistaken) {
            let began = deadline.filter(|_| whole_ms.is_some()).map_or(arrival, |call| call.arrival);
            let sent_ms = began.at.running_ms.saturating_sub(began.waited_ms);
            (request.until, request.lead_ms) = (Some(until), Some(until.running_ms.saturating_sub(sent_ms)));
        } else {
            request.lead_ms = Some(wait_ms);
        }
    }
}

/// The pauses that requests still queued on a pipeline may have waited through. A client can write further ahead than the node reads
/// in the second after a pause, so a pause counts until the stream is next found empty.
#[derive(Default)]
pub(crate) struct Backlog {
    waited_ms: u64,
}

impl Backlog {
    /// Returns the arrival of a request that is read now.
    pub(crate) fn next(&mut self, now: Arrival) -> Arrival {
        self.waited_ms = self.waited_ms.max(now.waited_ms);
        Arrival { waited_ms: self.waited_ms, ..now }
    }

    /// Records that no request is waiting on the stream.
    pub(crate) fn mark_empty(&mut self) {
        self.waited_ms = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::messages::convert;
    use crate::services::request_ids::RequestIds;
    use crate::transports::grpc::deadline::timeout_ms;
    use merganser_proto::v1;

    const BOOT_ID: u64 = 7;

    /// Returns the timeout and the `until` that a put gets.
    fn fitted(clock: &RequestClock, put: v1::PutRequest, grpc_timeout: &str) -> (Option<u64>, u64) {
        let mut request = convert::put(put, &RequestIds::default().of_user(None)).unwrap();
        clock.fit(&mut request, clock.now(), timeout_ms(grpc_timeout).map(|ms| clock.deadline(ms)));
        (request.timeout_ms, request.until.unwrap().running_ms)
    }

    fn clock() -> Arc<RequestClock> {
        RequestClock::start(&Config::default(), BOOT_ID, Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_fits_the_grpc_deadline_less_a_margin() {
        let clock = clock();
        for (timeout_ms, grpc_timeout, expected) in [
            (0, "", (None, 2_000)),
            (0, "1S", (Some(800), 800)),
            (0, "100000u", (Some(80), 80)),
            (0, "1M", (None, 2_000)),
            (0, "0n", (Some(1), 0)),
            (300, "1S", (Some(300), 300)),
            (9_000, "5000m", (Some(4_800), 4_800)),
            (u32::MAX, "99999999H", (Some(u32::MAX.into()), 60_000)),
            (0, "soon", (None, 2_000)),
            (0, "1é", (None, 2_000)),
        ] {
            let put = v1::PutRequest { timeout_ms, ..Default::default() };
            assert_eq!(fitted(&clock, put, grpc_timeout), expected, "{timeout_ms} {grpc_timeout}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_was_sent_as_long_before_its_until_as_its_sender_waits() {
        let clock = clock();
        let until = Some(v1::Moment { session: BOOT_ID, running_ms: 700, store_by_ms: 0 });
        let (short, long) = (clock.deadline(1_000), clock.deadline(5_000));
        // The message arrives after the headers.
        tokio::time::sleep(Duration::from_millis(50)).await;
        for (until, timeout_ms, deadline, expected) in [
            (None, 0, None, 2_000),
            (None, 0, Some(short), 800),
            (None, 0, Some(long), 2_050),
            (None, 0, Some(long.of_stream()), 2_000),
            (None, u32::MAX, None, 60_000),
            (until, 900, Some(short), 900),
            (until, 5_000, Some(short), 1_000),
            (until, 0, Some(long), 5_000),
            (until, 0, Some(long.of_stream()), 2_000),
            (until, 0, None, 2_000),
        ] {
            let put = v1::PutRequest { until, timeout_ms, ..Default::default() };
            let mut request = convert::put(put, &RequestIds::default().of_user(None)).unwrap();
            clock.fit(&mut request, clock.now(), deadline);
            assert_eq!(request.lead_ms, Some(expected), "{until:?} {timeout_ms} {deadline:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_only_a_plausible_until_keeps_a_write_from_being_late() {
        let clock = clock();
        tokio::time::advance(Duration::from_secs(5)).await;
        for (given, expected) in [(None, 2_000), (Some(6_000), 6_000), (Some(50_003_000), 2_000)] {
            let until = given.map(|running_ms| v1::Moment { session: BOOT_ID, running_ms, store_by_ms: 0 });
            assert_eq!(fitted(&clock, v1::PutRequest { until, ..Default::default() }, "").1, expected);
        }
        let mut backlog = Backlog::default();
        assert_eq!(backlog.next(clock.now()).waited_ms, 5_000);

        // The heartbeat distinguishes an idle node from a paused one.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(fitted(&clock, v1::PutRequest::default(), "").1, 12_000);
        assert_eq!(backlog.next(clock.now()).waited_ms, 5_000);
        backlog.mark_empty();
        assert_eq!(backlog.next(clock.now()).waited_ms, 0);
    }
}
