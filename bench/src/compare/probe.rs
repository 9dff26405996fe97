//! Measures the machine's own stalls beside a benchmark: how late a sleeping thread wakes up, and how long the sync
//! of a small write takes. A server cannot answer faster than these.

use crate::disk::SyncedFile;
use anyhow::{Result, anyhow};
use merganser_load::metrics::Latency;
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// The pause between two samples. It keeps the probe's own load far below the benchmark's.
const PAUSE: Duration = Duration::from_millis(10);

/// A running probe. Dropping it ends its threads.
pub(super) struct Probe {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<Latency>>>,
}

/// What a probe has measured.
pub(super) struct Stalls {
    pub(super) wake_up: Latency,
    pub(super) sync: Latency,
}

impl Probe {
    /// Starts a probe whose file is in `dir`.
    pub(super) fn start(dir: &Path) -> Result<Probe> {
        let (mut probe, mut file) =
            (Probe { stop: Arc::default(), threads: Vec::new() }, SyncedFile::create(dir)?);
        probe.repeat(|| {
            let began = Instant::now();
            std::thread::sleep(PAUSE);
            Ok(began.elapsed().saturating_sub(PAUSE))
        });
        probe.repeat(move || {
            std::thread::sleep(PAUSE);
            file.write_and_sync()
        });
        Ok(probe)
    }

    fn repeat(&mut self, mut sample: impl FnMut() -> Result<Duration> + Send + 'static) {
        let stop = Arc::clone(&self.stop);
        self.threads.push(std::thread::spawn(move || {
            let mut histogram = Latency::histogram();
            while !stop.load(Ordering::Relaxed) {
                // A stall also counts for the samples that were due during it, as it does for requests.
                histogram.record_correct(sample()?.as_nanos() as u64, PAUSE.as_nanos() as u64)?;
            }
            Ok(Latency::of(&histogram))
        }));
    }

    pub(super) fn finish(mut self) -> Result<Stalls> {
        self.stop.store(true, Ordering::Relaxed);
        let mut results = Vec::new();
        for thread in self.threads.drain(..) {
            results.push(thread.join().map_err(|_| anyhow!("the probe panicked"))??);
        }
        Ok(Stalls { wake_up: results[0], sync: results[1] })
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
