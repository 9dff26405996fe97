//! A background thread that slowly rereads every block and value to detect corruption.
//!
//! It reports unreadable ranges to core, which rebuilds them from other replicas. Comparing values between
//! replicas is the job of core's scrub.

use crate::driver::{DriverHandle, Input};
use crate::niceness;
use merganser_storage::{Db, VerifyCursor};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

/// Bytes read in one step.
const STEP_BYTES: u64 = 256 << 10;
/// Pause between two passes, and after an error.
const REST: Duration = Duration::from_secs(60);
/// Interval at which damage found by reads and compactions is collected.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The verifier thread. Dropping it stops the thread.
pub(crate) struct Verifier {
    stop: Option<mpsc::Sender<()>>,
    bytes_per_s: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl Verifier {
    pub(crate) fn start(db: &Db, driver: &DriverHandle, bytes_per_s: u64) -> std::io::Result<Verifier> {
        let (stop, stopped) = mpsc::channel();
        let (db, driver) = (db.clone(), driver.clone());
        let bytes_per_s = Arc::new(AtomicU64::new(bytes_per_s));
        let pace = Arc::clone(&bytes_per_s);
        let thread = std::thread::Builder::new()
            .name("verify".into())
            .spawn(move || run(&db, &driver, &pace, &stopped))?;
        Ok(Verifier { stop: Some(stop), bytes_per_s, thread: Some(thread) })
    }

    /// Sets the read rate.
    pub(crate) fn set_pace(&self, bytes_per_s: u64) {
        self.bytes_per_s.store(bytes_per_s, Ordering::Relaxed);
    }
}

impl Drop for Verifier {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // A panic has already been reported by the thread.
            let _ = thread.join();
        }
    }
}

fn run(db: &Db, driver: &DriverHandle, bytes_per_s: &AtomicU64, stopped: &mpsc::Receiver<()>) {
    niceness::lower_thread_priority();
    let (mut cursor, mut told, mut rest) = (VerifyCursor::default(), 0, Duration::ZERO);
    loop {
        // Reads and compactions also find damage, while this thread pauses or before it gets there.
        told = report_damage(driver, db.damaged(), told);
        let nap = rest.min(POLL_INTERVAL);
        rest -= nap;
        if stopped.recv_timeout(nap) != Err(mpsc::RecvTimeoutError::Timeout) {
            return;
        }
        if !rest.is_zero() {
            continue;
        }
        rest = match db.verify_some(cursor, STEP_BYTES) {
            Ok(progress) => {
                cursor = progress.cursor.unwrap_or_default();
                let bytes_per_s = bytes_per_s.load(Ordering::Relaxed).max(1);
                let pace = Duration::from_millis(progress.bytes.saturating_mul(1_000) / bytes_per_s);
                if progress.cursor.is_some() { pace } else { pace.max(REST) }
            }
            Err(error) => {
                tracing::debug!(%error, "verify");
                REST
            }
        };
    }
}

/// Reports damage with a number above `told`, and returns the highest number.
fn report_damage(driver: &DriverHandle, damage: Vec<merganser_storage::Damage>, told: u64) -> u64 {
    let last = damage.iter().map(|damage| damage.number).fold(told, u64::max);
    let new = damage.into_iter().filter(|damage| damage.number > told);
    let ranges: Vec<_> = new.map(|damage| (damage.keys.from, damage.keys.to)).collect();
    if !ranges.is_empty() {
        tracing::error!(count = ranges.len(), "damage_found");
        driver.send(Input::Damaged { ranges });
    }
    last
}
