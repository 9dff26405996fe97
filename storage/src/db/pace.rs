//! Pacing by debt, for background work and for writers.
//!
//! A flush or compaction at full speed fills the device's queue, and WAL syncs wait behind it. Each therefore
//! writes only as fast as it must: at a base rate, plus a part of the compaction debt, plus a multiple of what
//! the log receives meanwhile. If it still falls behind, it runs at full speed, and then writers are delayed.
//! Nothing waits in stepped mode.
//!
//! Pacing does not cover a log rotation, which adds three syncs to one commit in each memtable.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use super::{Inner, share};
use crate::metrics::Counters;
use crate::options::Background;

/// A flush ends before the next memtable is half full, so that its log can be recycled in time.
const FLUSHED_PER_LOGGED_BYTE: u64 = 2;
const COMPACTED_PER_LOGGED_BYTE: u64 = 4;
/// Compactions write this part of their debt per second.
const DEBT_DIVISOR: u64 = 60;
/// Files are deleted this many times as fast as compactions write. Freeing many blocks at once delays syncs.
const DELETION_SPEEDUP: u64 = 16;
/// A deleted file is freed in steps of this size. On a file system that discards freed blocks, a whole file
/// can occupy the device for 100 ms.
const DELETION_STEP_BYTES: u64 = 1 << 20;
/// How often a paced thread checks whether it may continue.
const PAUSE: Duration = Duration::from_millis(4);
/// Bytes that are written without a pause.
const BURST_BYTES: u64 = 256 << 10;
/// Background work is not paced from this debt on.
const UNPACED_DEBT_MIN: f32 = 0.25;
/// Writes are not throttled up to this debt.
const THROTTLE_DEBT_MIN: f32 = 0.6;
/// The write rate at full debt, in bytes per microsecond, regardless of the number of writes. It is about the
/// throughput of compactions.
const THROTTLED_BYTES_PER_US: f32 = 16.0;

#[derive(Default)]
pub(super) struct Pacing {
    pub(super) compaction_debt_bytes: AtomicU64,
    /// The number of sorted runs in the zone that has the most.
    pub(super) runs: AtomicUsize,
    /// The number of callers that are waiting for background work.
    waiters: AtomicUsize,
}

/// Lets background work run at full speed until it is dropped.
pub(super) struct Unpaced<'a>(&'a Pacing);

impl Pacing {
    pub(super) fn suspend(&self) -> Unpaced<'_> {
        self.waiters.fetch_add(1, Relaxed);
        Unpaced(self)
    }
}

impl Drop for Unpaced<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Relaxed);
    }
}

/// A token bucket for the bytes of one flush or compaction job.
pub(super) struct Pacer<'a> {
    inner: &'a Inner,
    bytes_per_s: u64,
    per_logged_byte: u64,
    /// The bytes that were written beyond the allowance.
    ahead_bytes: u64,
    /// The time and the total of logged bytes up to which the allowance has been counted.
    counted: (Instant, u64),
}

impl Pacer<'_> {
    pub(super) fn for_flush(inner: &Inner) -> Pacer<'_> {
        let counted = (Instant::now(), inner.counters.log_bytes.load(Relaxed));
        let bytes_per_s = inner.options.background_bytes_per_s;
        Pacer { inner, bytes_per_s, per_logged_byte: FLUSHED_PER_LOGGED_BYTE, ahead_bytes: 0, counted }
    }

    pub(super) fn for_compaction(inner: &Inner) -> Pacer<'_> {
        let for_debt = inner.pacing.compaction_debt_bytes.load(Relaxed) / DEBT_DIVISOR;
        let bytes_per_s = inner.options.background_bytes_per_s.saturating_add(for_debt);
        Pacer { bytes_per_s, per_logged_byte: COMPACTED_PER_LOGGED_BYTE, ..Pacer::for_flush(inner) }
    }

    /// Accounts for written bytes, and waits until more may be written.
    pub(super) fn pace(&mut self, written_bytes: u64) {
        self.ahead_bytes += written_bytes;
        if self.ahead_bytes < 2 * BURST_BYTES {
            return;
        }
        while self.inner.is_paced() {
            let (now, logged) = (Instant::now(), self.inner.counters.log_bytes.load(Relaxed));
            let (then, logged_then) = std::mem::replace(&mut self.counted, (now, logged));
            let for_time = ((now - then).as_secs_f64() * self.bytes_per_s as f64) as u64;
            let allowance = for_time.saturating_add((logged - logged_then) * self.per_logged_byte);
            self.ahead_bytes = self.ahead_bytes.saturating_sub(allowance);
            if self.ahead_bytes <= BURST_BYTES {
                return;
            }
            std::thread::sleep(PAUSE);
        }
        self.ahead_bytes = 0;
    }
}

impl Inner {
    fn is_paced(&self) -> bool {
        self.options.background != Background::Stepped
            && self.pacing.waiters.load(Relaxed) == 0
            && self.debt() < UNPACED_DEBT_MIN
            && !self.is_full()
            && !self.is_closed()
    }

    /// Deletes the obsolete tables and value files that no reader needs.
    pub(super) fn delete_obsolete_files(&self) {
        let mut pacer = None;
        while let Some(file) = self.files.take_obsolete() {
            let pacer = pacer.get_or_insert_with(|| Pacer::for_compaction(self));
            // The descriptor keeps the blocks allocated. Closing it frees those that are left, also after an error.
            let held = self.is_paced().then(|| self.fs.open(&file.path).ok()).flatten();
            self.files.discard(&file.path);
            while self.is_paced()
                && let Some(Ok(freed @ 1..)) =
                    held.as_ref().map(|held| held.shrink_deleted(DELETION_STEP_BYTES))
            {
                pacer.pace(freed / DELETION_SPEEDUP);
            }
        }
    }

    /// Returns the flush and compaction debt, where 1 is the configured limit. The write queue does not
    /// count, because throttling the log would only grow it.
    pub(super) fn debt(&self) -> f32 {
        let (read_state, options) = (self.read_state(), &self.options);
        // The debt rises with each byte that is written while a flush is due, and not at once by a memtable.
        let filled = share(read_state.active.bytes(), options.memtable_bytes).min(1.0);
        let memtables = (read_state.frozen.len() as f32 + filled - 1.0).max(0.0);
        let runs_soft = options.runs_max / 2;
        let runs = self.pacing.runs.load(Relaxed).saturating_sub(runs_soft);
        (memtables / (options.memtables_frozen_max.max(2) - 1) as f32)
            .max(share(runs, options.runs_max - runs_soft))
    }

    /// Throttles commits with a delay that grows with the debt. Stalls only when the limit of frozen
    /// memtables is reached, and not while flushes are failing, since waiting would not help.
    pub(super) fn throttle_writes(&self) {
        let wait = |at_most| {
            let (began, _unpaced) = (Instant::now(), self.pacing.suspend());
            self.background.wait_for_change(at_most);
            Counters::add(&self.counters.throttled_micros, began.elapsed().as_micros() as u64);
        };
        let is_full = || self.read_state().frozen.len() >= self.options.memtables_frozen_max;
        while is_full() && self.check_usable().is_ok() && self.background.flush_failure().is_none() {
            wait(Duration::from_millis(50));
        }
        let debt = self.debt();
        if debt > THROTTLE_DEBT_MIN {
            let share = (debt.min(1.0) - THROTTLE_DEBT_MIN) / (1.0 - THROTTLE_DEBT_MIN);
            let bytes = self.queue.bytes().min(self.options.group_bytes_max);
            wait(Duration::from_micros((share * bytes as f32 / THROTTLED_BYTES_PER_US) as u64));
        }
    }
}
