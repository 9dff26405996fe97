//! The disk baseline: the latency of a small overwrite and its sync, with one or more writers.
//!
//! Three concurrent writers model three nodes that share a disk. The file is written in full beforehand, like
//! a node's recycled write-ahead logs.

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use merganser_load::metrics::Latency;
use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::Path,
    time::{Duration, Instant},
};

const FILE_BYTES: usize = 8 << 20;
const WRITE_BYTES: usize = 1 << 10;

/// A temporary file for timing syncs.
pub(crate) struct SyncedFile {
    file: File,
    offset: u64,
}

impl SyncedFile {
    pub(crate) fn create(dir: &Path) -> Result<SyncedFile> {
        let file = tempfile::tempfile_in(dir)?;
        file.write_all_at(&vec![1; FILE_BYTES], 0)?;
        file.sync_all()?;
        Ok(SyncedFile { file, offset: 0 })
    }

    /// Returns how long the next overwrite and its sync took.
    pub(crate) fn write_and_sync(&mut self) -> Result<Duration> {
        let began = Instant::now();
        self.file.write_all_at(&[2; WRITE_BYTES], self.offset)?;
        self.file.sync_data()?;
        self.offset = (self.offset + WRITE_BYTES as u64) % FILE_BYTES as u64;
        Ok(began.elapsed())
    }
}

/// Measures sync latency for `time` with `writers` threads, each writing its own file.
pub(crate) fn sync_latency(dir: &Path, writers: usize, time: Duration) -> Result<Latency> {
    let mut all = Latency::histogram();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..writers).map(|_| scope.spawn(|| write(dir, time))).collect();
        for thread in threads {
            let found = thread.join().expect("the writer does not panic")?;
            all.add(found).context("failed to merge histograms")?;
        }
        Ok(Latency::of(&all))
    })
}

fn write(dir: &Path, time: Duration) -> Result<Histogram<u64>> {
    let (mut file, mut found) = (SyncedFile::create(dir)?, Latency::histogram());
    let ends = Instant::now() + time;
    while Instant::now() < ends {
        found.saturating_record(file.write_and_sync()?.as_nanos() as u64);
    }
    Ok(found)
}
