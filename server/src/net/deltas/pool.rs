//! The limits that all links of a node share: memory for bases, and the rate of trials.
//!
//! Memory follows demand, because equal shares for 140 peers would be too small for one document.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The most memory that the bases of a node take.
pub(crate) const BASE_BYTES_MAX: usize = 96 << 20;
/// Shares are multiples of this, so that they seldom have to be announced.
const SHARE_STEP_BYTES: usize = 64 << 10;
/// Each size class gets one trial in this time, and can save up a burst of them.
pub(super) const TRIAL_PERIOD: Duration = Duration::from_millis(125);
pub(super) const TRIAL_BURST: u32 = 32;

/// The default has no memory, which turns deltas off.
#[derive(Default)]
pub(crate) struct Pool {
    bytes_max: usize,
    used_bytes: AtomicUsize,
    /// When each size class has its whole burst again. With classes, many small puts cannot take the trials of a
    /// large document.
    refilled_at: Mutex<BTreeMap<u32, Instant>>,
}

impl Pool {
    pub(crate) fn new(bytes_max: usize) -> Pool {
        Pool { bytes_max, ..Pool::default() }
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Returns how much one direction of a link may hold, if it now has `own_bytes`: half of what the others leave.
    /// Idle links therefore reserve nothing, and busy ones converge on equal shares.
    pub(super) fn share(&self, own_bytes: usize) -> usize {
        // The last third is a reserve, because peers learn late that their shares have shrunk.
        let left = (self.bytes_max / 3 * 2 + own_bytes).saturating_sub(self.used_bytes());
        left / 2 / SHARE_STEP_BYTES * SHARE_STEP_BYTES
    }

    /// Takes memory, and returns whether there was enough.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        let fits = self.used_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= self.bytes_max;
        if !fits {
            self.release(bytes);
        }
        fits
    }

    pub(super) fn release(&self, bytes: usize) {
        self.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Returns whether a state of this size may become a base, although nothing shows yet that it will be edited.
    pub(super) fn take_trial(&self, bytes: usize, now: Instant) -> bool {
        let mut classes = self.refilled_at.lock();
        let refilled_at = classes.entry(bytes.ilog2()).or_insert(now);
        let next = now.max(*refilled_at) + TRIAL_PERIOD;
        let is_allowed = next <= now + TRIAL_BURST * TRIAL_PERIOD;
        if is_allowed {
            *refilled_at = next;
        }
        is_allowed
    }

    /// Gives back a trial that has led to a delta, so that only useless ones are limited.
    pub(super) fn refund_trial(&self, bytes: usize) {
        if let Some(refilled_at) = self.refilled_at.lock().get_mut(&bytes.ilog2()) {
            *refilled_at -= TRIAL_PERIOD;
        }
    }
}
