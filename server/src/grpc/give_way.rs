//! Uploads and scans of whole keyspaces give way to clients that read and write keys.
//!
//! Compiling a module, or putting a page together, holds a CPU for milliseconds, and a get that comes meanwhile waits. So while
//! clients are at work, each upload and each page is followed by a rest (`docs/decisions/anti-entropy.md`). In: requests as they come.
//! Out: smaller pages, rests. Absent: scans of one partition, which are queries like any other.

use merganser_core::request::{Operation, Request, SCAN_BYTES_MAX, SCAN_KEYS_MAX, Show};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Clients are at work for so long after a request.
const AT_WORK: Duration = Duration::from_millis(100);
/// The next upload waits so many times as long as the last one took, and at most so long.
const UPLOAD_REST: (u32, Duration) = (50, Duration::from_secs(8));
/// The answer with a page waits so many times as long as the page took, and at most so long.
const PAGE_REST: (u32, Duration) = (2, Duration::from_millis(20));
/// A page while clients are at work.
const PAGE_KEYS_MAX: u32 = 128;
const PAGE_BYTES_MAX: u32 = 32 << 10;

/// See the head of this file.
#[derive(Default)]
pub(crate) struct GiveWay {
    last_request: Mutex<Option<Instant>>,
    /// Until when uploads rest. Uploads take their turns at this lock.
    upload_rest: tokio::sync::Mutex<Option<Instant>>,
}

impl GiveWay {
    /// Whether a request is to give way, by [`GiveWay::page`]. Then the request asks for a small page now. Any other request counts as work of a client.
    pub(super) fn applies_to(&self, request: &mut Request) -> bool {
        let (Operation::Scan(scan), true) = (&mut request.operation, request.key.is_empty()) else {
            *self.last_request.lock() = Some(Instant::now());
            return false;
        };
        let is_refused = scan.limit > SCAN_KEYS_MAX
            || matches!(scan.show, Show::Values { bytes_max } if bytes_max > SCAN_BYTES_MAX);
        if is_refused || !self.clients_are_at_work() {
            return false;
        }
        scan.limit = scan.limit.min(PAGE_KEYS_MAX);
        if let Show::Values { bytes_max } = &mut scan.show {
            *bytes_max = PAGE_BYTES_MAX.min(*bytes_max);
        }
        true
    }

    /// Makes a page, and rests.
    pub(super) async fn page<T>(work: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let page = work.await;
        sleep(rest(began, PAGE_REST)).await;
        page
    }

    /// Takes an upload in, once the rest after the one before is over.
    pub(super) async fn upload<T>(&self, work: impl Future<Output = T>) -> T {
        let mut until = self.upload_rest.lock().await;
        if let Some(until) = until.filter(|_| self.clients_are_at_work()) {
            sleep_until(until).await;
        }
        let began = Instant::now();
        // The compiler goes on though the caller may hang up.
        *until = Some(began + UPLOAD_REST.1);
        let done = work.await;
        *until = Some(Instant::now() + rest(began, UPLOAD_REST));
        done
    }

    fn clients_are_at_work(&self) -> bool {
        self.last_request.lock().is_some_and(|at| at.elapsed() < AT_WORK)
    }
}

fn rest(began: Instant, (times, most): (u32, Duration)) -> Duration {
    (began.elapsed() * times).min(most)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::convert;
    use merganser_proto::v1;

    fn scan(partition: &'static str, limit: u32) -> Request {
        convert::scan(v1::ScanRequest { key: partition.into(), limit, ..Default::default() }).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_scan_of_everything_gives_way_only_while_clients_are_at_work() {
        let way = GiveWay::default();
        assert!(!way.applies_to(&mut scan("", 1_000)));
        assert!(!way.applies_to(&mut scan("ada", 1_000)));
        let mut page = scan("", 1_000);
        assert!(way.applies_to(&mut page));
        assert!(matches!(page.operation, Operation::Scan(scan) if scan.limit == PAGE_KEYS_MAX));
        assert!(!way.applies_to(&mut scan("", u32::MAX)), "what is refused is refused at any time");
        tokio::time::advance(AT_WORK).await;
        assert!(!way.applies_to(&mut scan("", 1_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_rests_after_the_one_before_only_while_clients_are_at_work() {
        for (took_ms, at_work, waits_ms) in [(10, false, 0), (10, true, 500), (1_000, true, 8_000)] {
            let way = GiveWay::default();
            way.upload(tokio::time::advance(Duration::from_millis(took_ms))).await;
            if at_work {
                way.applies_to(&mut scan("ada", 1));
            }
            let asked = Instant::now();
            assert_eq!(way.upload(async { asked.elapsed() }).await.as_millis(), waits_ms);
        }
    }
}
