//! Notices that a node hangs, and ends the attempts that wait for it. docs/decisions/retries.md gives the reasons.
//!
//! While an attempt has no reply, its node is probed with `Now`. A node that answers is only slow, and keeps the attempt.
//!
//! All attempts at a node share its probes. Probes go on while it hangs, so no request has to find out whether it is
//! back. An attempt leaves only for a node that does not hang.
//!
//! A healthy node that misses `store_by_ms` answers `Late`, and the write is repeated there without that deadline. The
//! first slow write after a quiet time is thus done twice, so the caller's timeout must have room for two attempts.

use crate::{error::Error, link::Link};
use merganser_proto::v1;
use parking_lot::Mutex;
use std::{cell::Cell, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

/// The time between probes while a reply is due.
const PROBE_PERIOD: Duration = Duration::from_millis(200);
/// The time between probes during a long poll, and while the node hangs.
const SLOW_PROBE_PERIOD: Duration = Duration::from_secs(1);
/// The least time for which an attempt stays at its node.
const FAILOVER_MIN: Duration = Duration::from_millis(600);
/// A probe times out this much sooner than an attempt may leave, because it begins later.
const PROBE_DELAY: Duration = Duration::from_millis(250);
/// More than two clocks drift apart while a reading is fresh.
const CLOCK_DRIFT: Duration = Duration::from_millis(50);
/// How long a slow reply makes later attempts wait longer.
const SLOWEST_FOR: Duration = Duration::from_secs(10);

/// The recent behavior of one node.
#[derive(Debug, Default)]
pub(crate) struct Health {
    is_hung: watch::Sender<bool>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    is_probing: bool,
    probed_at: Option<Instant>,
    replies: u64,
    /// The longest recent attempt that succeeded, and when it ended.
    slowest: Option<(Duration, Instant)>,
}

impl State {
    fn slowest(&self, now: Instant) -> Duration {
        match self.slowest {
            Some((took, at)) if now - at < SLOWEST_FOR => took,
            _ => Duration::ZERO,
        }
    }

    fn failover_after(&self, now: Instant) -> Duration {
        FAILOVER_MIN.max(2 * self.slowest(now))
    }

    fn record_reply(&mut self, began: Instant) {
        let now = Instant::now();
        self.replies += 1;
        if now - began >= self.slowest(now) {
            self.slowest = Some((now - began, now));
        }
    }
}

/// How an attempt waits for its node.
#[derive(Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) is_long_poll: bool,
    /// Whether it ends early if the node hangs.
    pub(crate) may_leave: bool,
}

#[derive(Clone, Copy)]
struct Progress {
    leave_at: Option<Instant>,
    has_sent_write: bool,
}

tokio::task_local! {
    static PROGRESS: Cell<Progress>;
}

/// Notes that the current attempt is about to send a write, and returns the time by which that must be stored. Unless
/// the write `can_be_limited` in this way, the attempt stays at its node.
pub(crate) fn store_by(can_be_limited: bool) -> Option<Instant> {
    let note = |progress: &Cell<Progress>| {
        let leave_at =
            progress.get().leave_at.filter(|at| can_be_limited && Instant::now() + CLOCK_DRIFT < *at);
        progress.set(Progress { leave_at, has_sent_write: true });
        Some(leave_at? - CLOCK_DRIFT)
    };
    PROGRESS.try_with(note).ok().flatten()
}

impl Link {
    /// Returns whether the last probe has failed. If so, it repeats the probe from time to time.
    pub(crate) fn is_hung(self: &Arc<Self>) -> bool {
        let is_hung = *self.health.is_hung.borrow();
        if is_hung {
            self.probe_every(SLOW_PROBE_PERIOD);
        }
        is_hung
    }

    /// Makes an attempt at this node, and probes the node meanwhile. Without `wait`, it only makes the attempt.
    pub(crate) async fn monitor<T, F>(
        self: Arc<Self>,
        wait: Option<Wait>,
        attempt: impl FnOnce(Arc<Link>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let Some(wait) = wait else { return attempt(self).await };
        let began = Instant::now();
        let may_leave = wait.may_leave && (wait.is_long_poll || !self.is_hung());
        let leave_at = may_leave.then(|| began + self.health.state.lock().failover_after(began));
        let period = if wait.is_long_poll { SLOW_PROBE_PERIOD } else { PROBE_PERIOD };
        let progress = Cell::new(Progress { leave_at, has_sent_write: false });
        let outcome = PROGRESS
            .scope(progress, async {
                tokio::select! {
                    biased;
                    outcome = attempt(Arc::clone(&self)) => outcome,
                    error = self.until_abandoned(period) => Err(error),
                }
            })
            .await;
        if outcome.is_ok() && !wait.is_long_poll {
            self.health.state.lock().record_reply(began);
        }
        outcome
    }

    async fn until_abandoned(self: &Arc<Self>, period: Duration) -> Error {
        sleep(period).await;
        let mut is_hung = self.health.is_hung.subscribe();
        loop {
            self.probe_every(period);
            if timeout(period, is_hung.wait_for(|is_hung| *is_hung)).await.is_err() {
                continue;
            }
            let Progress { leave_at, has_sent_write } = PROGRESS.with(Cell::get);
            match leave_at {
                None => return std::future::pending().await,
                Some(at) if Instant::now() < at => sleep_until(at).await,
                Some(_) => {
                    let reason = "the node or its disk has stopped responding".into();
                    return Error::Unavailable {
                        node: self.address.to_string(),
                        reason,
                        sent: has_sent_write,
                    };
                }
            }
        }
    }

    /// Starts a probe in the background, unless one is running or began less than `period` ago.
    fn probe_every(self: &Arc<Self>, period: Duration) {
        let (mut state, now) = (self.health.state.lock(), Instant::now());
        if state.is_probing || state.probed_at.is_some_and(|at| now - at < period) {
            return;
        }
        (state.is_probing, state.probed_at) = (true, Some(now));
        let (link, replies, limit) =
            (Arc::clone(self), state.replies, state.failover_after(now) - PROBE_DELAY);
        tokio::spawn(async move {
            let reply = timeout(limit, link.kv().now(v1::NowRequest {})).await;
            let mut state = link.health.state.lock();
            state.is_probing = false;
            link.health.is_hung.send_replace(match reply {
                Ok(Ok(reply)) => reply.get_ref().disk_stalled,
                Ok(Err(status)) if !matches!(link.error(&status), Error::Unavailable { .. }) => false,
                // On a busy connection, the probe may only be queued behind other requests.
                _ => state.replies == replies,
            });
        });
    }
}
