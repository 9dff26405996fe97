//! The background threads: starting them, waking them and handling their errors. The work itself is in
//! `install` and `compact`.
//!
//! The flush and compaction threads wake up when a memtable is frozen or a table is installed. A failed sync
//! poisons the database. Any other error leaves the state unchanged and is recorded and retried, while the
//! growing debt throttles writers. If a compaction finds a damaged table, that table is excluded and the
//! others can still be compacted.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::Inner;
use crate::error::Error;

/// How long a thread waits before it polls for work again, including after an error.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The progress and errors of background work.
#[derive(Default)]
struct Work {
    /// Set after an error until the state changes, so that `step` becomes idle instead of retrying forever.
    stalled: bool,
    last_error: String,
    /// The error of the last flush, until a flush succeeds.
    flush_failure: Option<Error>,
    /// Counts wake-ups, so that none is lost between checking for work and waiting.
    changes: u64,
}

#[derive(Default)]
pub(super) struct BackgroundState {
    work: Mutex<Work>,
    changed: Condvar,
    /// Serializes flushes, so that memtables are flushed oldest first.
    pub(super) flushing: Mutex<()>,
    /// Serializes manual compactions.
    pub(super) compacting_all: Mutex<()>,
}

impl BackgroundState {
    pub(super) fn wake(&self) {
        self.work.lock().changes += 1;
        self.changed.notify_all();
    }

    pub(super) fn changes(&self) -> u64 {
        self.work.lock().changes
    }

    /// Waits unless something has changed since `changes` was read. Returns true if the wait timed out.
    pub(super) fn wait_since(&self, changes: u64, at_most: Duration) -> bool {
        let mut work = self.work.lock();
        work.changes == changes && self.changed.wait_for(&mut work, at_most).timed_out()
    }

    pub(super) fn wait_for_change(&self, at_most: Duration) {
        self.changed.wait_for(&mut self.work.lock(), at_most);
    }

    pub(super) fn retry_failed_work(&self) {
        self.work.lock().stalled = false;
    }

    /// Returns the error of the last flush, or `None` if it succeeded.
    pub(super) fn flush_failure(&self) -> Option<Error> {
        self.work.lock().flush_failure.clone()
    }

    pub(super) fn set_flush_failure(&self, failure: Option<Error>) {
        self.work.lock().flush_failure = failure;
    }

    pub(super) fn last_error(&self) -> String {
        self.work.lock().last_error.clone()
    }
}

pub(super) fn start_threads(
    inner: &Arc<Inner>,
    compaction: usize,
    threads: &Mutex<Vec<JoinHandle<()>>>,
) -> io::Result<()> {
    let start = |name: &str, body: fn(&Inner)| {
        let inner = inner.clone();
        let guarded = move || {
            while let Err(panic) = catch_unwind(AssertUnwindSafe(|| body(&inner))) {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
                let cause = format!("a thread panicked: {}", text.unwrap_or_default());
                inner.poison(&Error::Poisoned { cause });
            }
        };
        let spawned = std::thread::Builder::new().name(format!("merganser-{name}")).spawn(guarded)?;
        threads.lock().push(spawned);
        io::Result::Ok(())
    };
    start("log", Inner::log_thread)?;
    start("flush", Inner::flush_thread)?;
    (0..compaction).try_for_each(|_| start("compact", Inner::compaction_thread))
}

impl Inner {
    fn flush_thread(&self) {
        // Runs at the writers' priority, because they wait for it when the memtables are full.
        self.work_until_closed(Inner::try_flush_one);
    }

    fn compaction_thread(&self) {
        (self.options.on_compaction_thread_start)();
        self.work_until_closed(Inner::try_compact_one);
    }

    fn work_until_closed(&self, work: fn(&Inner) -> Result<bool, Error>) {
        while self.check_usable().is_ok() {
            let changes = self.background.changes();
            match work(self) {
                Ok(true) => {}
                Ok(false) => {
                    if self.background.wait_since(changes, POLL_INTERVAL) {
                        self.on_idle();
                    }
                }
                Err(error) => {
                    self.record_error(&error);
                    // A wake-up must not turn a full disk into a busy loop.
                    let until = Instant::now() + POLL_INTERVAL;
                    while self.check_usable().is_ok() && Instant::now() < until {
                        self.background.wait_for_change(POLL_INTERVAL / 4);
                    }
                    self.background.retry_failed_work();
                }
            }
        }
    }

    /// Records a background error. A failed sync poisons the database.
    pub(super) fn record_error(&self, error: &Error) {
        match error {
            // The work was cancelled because the database is closing.
            Error::NotOpen => return,
            Error::Poisoned { .. } => drop(self.poison(error)),
            _ => {}
        }
        tracing::warn!(dir = %self.dir.display(), %error, "background work failed");
        let mut work = self.background.work.lock();
        work.last_error = error.to_string();
        work.stalled = true;
    }

    /// Flushes one memtable, if there is one. An error is recorded and stalls background work until the state
    /// changes.
    pub(super) fn flush_one(&self) -> bool {
        self.run_unless_stalled(Inner::try_flush_one)
    }

    /// Runs one compaction if one is due. Also returns true if it found new damage, because excluding that
    /// table may make another compaction due.
    pub(super) fn compact_one(&self) -> bool {
        let seen = self.files.damage_numbers.last();
        let compacted = self.run_unless_stalled(Inner::try_compact_one);
        let found = self.files.damage_numbers.last() > seen;
        if found {
            self.background.retry_failed_work();
        }
        compacted || found
    }

    fn run_unless_stalled(&self, work: fn(&Inner) -> Result<bool, Error>) -> bool {
        if self.background.work.lock().stalled || self.check_poison().is_err() {
            return false;
        }
        work(self).unwrap_or_else(|error| {
            self.record_error(&error);
            false
        })
    }
}
