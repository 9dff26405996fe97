//! [`Db`], the handle to the write-ahead log (WAL), the memtables and the tables.
//!
//! ```text
//!   submit ─► queue ─► commit: one write, one sync ─► memtable ─► sink
//!                                │ full: freeze, next log
//!                                ▼
//!                             flush ─► table ─► manifest ─► compaction
//!   get ─► memtables, newest first ─► tables, newest first ─► fold
//! ```
//!
//! Writes complete asynchronously through a [`CommitSink`]. Reads never wait for a lock that is held across
//! I/O. There are no transactions or point-in-time snapshots.

mod background;
mod backwards;
mod ballast;
mod commit;
mod compact;
mod export;
mod idle;
mod ingest;
mod install;
mod pace;
mod page;
mod preview;
mod queue;
mod read;
mod read_state;
pub(crate) mod recovery;
mod remove;
mod repair;
mod replay;
mod scan;
mod schedule;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::compaction::zones::{Zone, zones};
use crate::error::Error;
use crate::fs::{Fs, Lock};
use crate::key_span::KeySpan;
use crate::metrics::{Counters, Metrics};
use crate::options::{Background, Options};
use crate::packed::PackedBody;
use crate::record::{CommitSink, Durability, Fold, Lookup, Op, Record, Write};
use crate::reread::Rereads;
use crate::table::files::Files;
use crate::table::health::Damage;

pub use export::{Export, Exported};
pub use ingest::StagedTable;
pub use page::{Page, PageRequest};
pub use recovery::Recovery;
pub use repair::{VerifyCursor, VerifyProgress};
pub use scan::{Scan, ScanHeads};

use background::BackgroundState;
use ballast::Ballast;
use commit::LogState;
use idle::Activity;
use install::ManifestState;
use pace::Pacing;
use queue::Queue;
use read_state::ReadState;
use schedule::Schedule;

/// A range of keys whose ends may be inclusive, exclusive or unbounded.
pub type KeyRange = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// The unit of background work that [`Db::step`] performed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// There was nothing to do.
    Idle,
    /// One group was committed. Its writes are visible, and the sink has been notified.
    Committed {
        /// Number of writes that completed, including rejected ones.
        n: usize,
    },
    /// Writes with `Durability::Interval` were synced.
    Synced,
    /// One memtable was flushed.
    Flushed,
    /// One compaction job ran.
    Compacted,
}

/// An open database. Clones share it; [`Db::close`] or dropping the last one stops it.
#[derive(Clone)]
pub struct Db {
    inner: Arc<Inner>,
    handle: Arc<Handle>,
}

/// State that only `Db` clones own, not the background threads. Dropping it stops the threads.
struct Handle {
    inner: Arc<Inner>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.inner.stop();
        // Join the threads, so that the directory is unlocked on return. Skip the current thread, because a
        // sink may drop the last handle.
        let here = std::thread::current().id();
        for thread in self.threads.get_mut().drain(..).filter(|thread| thread.thread().id() != here) {
            let _ = thread.join();
        }
        self.inner.abandon_queue();
    }
}

struct Inner {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    options: Options,
    fold: Arc<dyn Fold>,
    sink: Arc<dyn CommitSink>,
    read_state: RwLock<Arc<ReadState>>,
    queue: Queue,
    log: Mutex<LogState>,
    background: BackgroundState,
    activity: Mutex<Activity>,
    manifest_state: Mutex<ManifestState>,
    /// Obsolete log files that are kept for reuse.
    recycled_logs: Mutex<Vec<PathBuf>>,
    ballast: Ballast,
    files: Arc<Files>,
    schedule: Mutex<Schedule>,
    zones: Mutex<Arc<[Zone]>>,
    pacing: Pacing,
    rereads: Arc<Rereads>,
    hash_seed: u64,
    /// The time last passed to `set_clock`.
    now_ms: AtomicU64,
    counters: Arc<Counters>,
    poison: OnceLock<String>,
    closed: AtomicBool,
    _lock: Box<dyn Lock>,
}

impl Db {
    /// Opens or creates a database in a dedicated directory, and recovers all durable writes.
    ///
    /// Recovered logs and the manifest are rewritten and synced before this returns, because data that a
    /// failed sync left in the page cache may not be on disk.
    pub fn open(
        fs: Arc<dyn Fs>,
        dir: &Path,
        options: Options,
        fold: Arc<dyn Fold>,
        sink: Arc<dyn CommitSink>,
    ) -> Result<(Db, Recovery), Error> {
        Db::open_checked(fs, dir, options, fold, sink, &[], |_| Ok(()))
    }

    /// Like [`Db::open`], but lets `check` refuse the database before any file is changed. It receives the records of
    /// those `keys` that exist and are not damaged. The keys must only ever be put or removed, never merged.
    pub fn open_checked<E: From<Error>>(
        fs: Arc<dyn Fs>,
        dir: &Path,
        options: Options,
        fold: Arc<dyn Fold>,
        sink: Arc<dyn CommitSink>,
        keys: &[Bytes],
        check: impl FnOnce(BTreeMap<Bytes, Record>) -> Result<(), E>,
    ) -> Result<(Db, Recovery), E> {
        let (inner, recovery) = recovery::open(fs, dir, options, fold, sink, keys, check)?;
        let inner = Arc::new(inner);
        let handle = Arc::new(Handle { inner: inner.clone(), threads: Mutex::default() });
        if let Background::Threads { compaction } = inner.options.background {
            let started = background::start_threads(&inner, compaction.max(1), &handle.threads);
            if let Err(error) = started {
                inner.stop();
                return Err(Error::io("start threads for", dir, error).into());
            }
        }
        Ok((Db { inner, handle }, recovery))
    }

    /// Queues writes without waiting for I/O. Each completes through the sink, in submission order.
    ///
    /// The sink is called from the log thread or from `step`. After a close, it is called from this method.
    pub fn submit(&self, writes: Vec<Write>) {
        self.inner.submit(writes, &mut |_| None);
    }

    /// Like [`Db::submit`], but first asks `packed` for the stored form of each large body. The engine
    /// compresses the bodies for which it gets none, or that of other bytes. `packed` must not call the
    /// database.
    pub fn submit_packed(&self, writes: Vec<Write>, mut packed: impl FnMut(&Bytes) -> Option<PackedBody>) {
        self.inner.submit(writes, &mut packed);
    }

    /// Writes and waits for completion, in either background mode. Intended for startup and tools. Must not
    /// be called from the sink or the fold, which run on the log thread.
    pub fn write(&self, ops: Vec<Op>, durability: Durability) -> Result<(), Error> {
        self.inner.write_and_wait(ops, durability)
    }

    /// Reads the folded state of a key without waiting for the disk.
    pub fn try_get(&self, key: &[u8]) -> Result<Lookup, Error> {
        self.inner.try_get(key)
    }

    /// Reads the folded state of a key; may wait for the disk.
    pub fn get(&self, key: &[u8]) -> Result<Option<Record>, Error> {
        self.inner.get(key)
    }

    /// Reads the folded head of a key. Reads bodies only if the key has several fragments that cannot be
    /// folded from their heads.
    pub fn get_head(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.inner.get_head(key)
    }

    /// Reads the folded head of a key without ever waiting for the disk.
    pub fn try_get_head(&self, key: &[u8]) -> Result<Lookup<Bytes>, Error> {
        self.inner.try_get_head(key)
    }

    /// Returns a key's unfolded fragments, newest first. Useful when a fold fails.
    pub fn get_fragments(&self, key: &[u8]) -> Result<Vec<Record>, Error> {
        self.inner.get_fragments(key)
    }

    /// Iterates over a range in key order, yielding folded records. The current tables are pinned. A key that
    /// is written during the scan appears in its old or a newer state.
    pub fn scan(&self, range: KeyRange) -> Scan {
        Scan::new(self.inner.clone(), range)
    }

    /// Like [`Db::scan`], but yields only heads and does not read separately stored bodies.
    pub fn scan_heads(&self, range: KeyRange) -> ScanHeads {
        ScanHeads::new(self.inner.clone(), range)
    }

    /// Returns the damage that reads, scans, compactions and [`Db::verify_some`] have found since the open,
    /// unless it has been excised or rewritten. Damaged tables are excluded from compaction.
    pub fn damaged(&self) -> Vec<Damage> {
        self.inner.damaged()
    }

    /// Returns the number of the most recently found damage, or 0 if there was none.
    pub fn damage_seen(&self) -> u64 {
        self.inner.files.damage_numbers.last()
    }

    /// Durably excises (discards) the damaged spans within `keys` whose damage number is at most `seen`, so
    /// that reads and compactions can skip them. Returns the number of excised spans.
    ///
    /// The lost data may have overwritten or removed older data. An excised span therefore acts like a range
    /// tombstone: older fragments of any key that the damaged table may have held are ignored.
    ///
    /// The caller must follow this order:
    ///
    /// 1. Get `seen` from [`Db::damage_seen`].
    /// 2. Durably rewrite the complete state of every key in `keys` from other replicas, with [`Op::Put`].
    /// 3. Call this method.
    ///
    /// Damage found after step 1 could be in a newer table and shadow the rewritten keys, so it is left for
    /// another round.
    pub fn excise(&self, keys: &KeySpan, seen: u64) -> Result<usize, Error> {
        self.inner.excise(keys, seen)
    }

    /// Verifies about `budget_bytes` of tables starting at `cursor`, bypassing the block cache. Call it
    /// repeatedly, at any pace, from a thread that may block. A table whose files fail to open is skipped,
    /// and the last step of the pass then fails.
    pub fn verify_some(&self, cursor: VerifyCursor, budget_bytes: u64) -> Result<VerifyProgress, Error> {
        self.inner.verify_some(cursor, budget_bytes)
    }

    /// Sets the current time in milliseconds, on the clock that [`Fold::expiry`] uses. Nothing expires before
    /// the first call.
    pub fn set_clock(&self, now_ms: u64) {
        self.inner.now_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Sets the key spans that use leveled compaction. All other keys use size-tiered compaction, as all keys do
    /// after an open. This only changes which compactions are chosen next, and does not wait for the disk.
    pub fn set_leveled(&self, spans: Vec<KeySpan>) {
        let zones: Arc<[Zone]> = zones(&spans).into();
        if std::mem::replace(&mut *self.inner.zones.lock(), zones.clone()) != zones {
            self.inner.count_runs();
            self.inner.background.wake();
        }
    }

    /// Flushes all committed writes to tables, and waits for the flush.
    pub fn flush(&self) -> Result<(), Error> {
        self.inner.flush()
    }

    /// Flushes, compacts all tables into one sorted run, collects value files, and waits for that. A run with
    /// a damaged table is skipped, and the runs on either side of it are compacted separately.
    pub fn compact_all(&self) -> Result<(), Error> {
        self.inner.compact_all()
    }

    /// Commits the submitted writes, syncs and seals the log, and stops all threads. Other handles then
    /// return `Error::NotOpen`. Must not be called from the sink, because it waits for the sink's thread.
    pub fn close(self) -> Result<(), Error> {
        self.inner.check_usable()?;
        self.inner.stop();
        let threads = std::mem::take(&mut *self.handle.threads.lock());
        for thread in threads {
            // A thread that panicked has poisoned the database, which `seal` reports.
            let _ = thread.join();
        }
        self.inner.delete_obsolete_files();
        self.inner.seal()
    }

    /// Performs one unit of background work. The order of work is deterministic: it depends only on what was
    /// submitted.
    ///
    /// # Panics
    /// Panics with `Background::Threads`, where threads do this work.
    pub fn step(&self) -> Step {
        assert_eq!(self.inner.options.background, Background::Stepped, "step() is for stepped databases");
        self.inner.step()
    }

    /// Returns the number of writes waiting to be committed.
    pub fn pending_commit(&self) -> usize {
        self.inner.queue.len()
    }

    /// Returns the write pressure, from 0 to 1. Near 1, writes are throttled and then rejected.
    pub fn pressure(&self) -> f32 {
        self.inner.pressure()
    }

    /// Returns whether the disk is full. In that state the ballast has been released, and writes with values
    /// fail with [`Error::NoSpace`] until there is enough space to restore it.
    pub fn is_full(&self) -> bool {
        self.inner.is_full()
    }

    /// Returns how many more bytes must be free before a full disk accepts values again, or 0 if it is not
    /// full.
    pub fn lacking_bytes(&self) -> u64 {
        if self.is_full() { self.inner.lacking_bytes() } else { 0 }
    }

    /// Returns the free disk space, or `u64::MAX` if it is unknown.
    pub fn available_bytes(&self) -> u64 {
        self.inner.available_bytes()
    }

    /// Returns a snapshot of the engine's counters and sizes.
    pub fn metrics(&self) -> Metrics {
        self.inner.metrics()
    }

    /// Returns the database directory.
    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }
}

impl Inner {
    fn read_state(&self) -> Arc<ReadState> {
        self.read_state.read().clone()
    }

    fn zones(&self) -> Arc<[Zone]> {
        self.zones.lock().clone()
    }

    /// Updates the number of runs after a change of the runs or the zones.
    fn count_runs(&self) {
        let (zones, read_state) = (self.zones.lock(), self.read_state());
        let most = zones.iter().map(|zone| zone.runs(&read_state.runs).count()).max();
        self.pacing.runs.store(most.unwrap_or(0), Ordering::Relaxed);
    }

    fn stop(&self) {
        self.closed.store(true, Ordering::SeqCst);
        self.queue.wake();
        self.background.wake();
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Marks the database as unusable. Only the first cause is kept.
    fn poison(&self, cause: &Error) -> Error {
        let text = self.poison.get_or_init(|| {
            tracing::error!(dir = %self.dir.display(), %cause, "storage poisoned");
            cause.to_string()
        });
        self.queue.wake();
        self.background.wake();
        Error::Poisoned { cause: text.clone() }
    }

    fn check_poison(&self) -> Result<(), Error> {
        match self.poison.get() {
            Some(cause) => Err(Error::Poisoned { cause: cause.clone() }),
            None => Ok(()),
        }
    }

    fn check_usable(&self) -> Result<(), Error> {
        self.check_poison()?;
        if self.is_closed() { Err(Error::NotOpen) } else { Ok(()) }
    }

    fn pressure(&self) -> f32 {
        self.debt().max(share(self.queue.bytes(), self.options.queue_bytes_max)).clamp(0.0, 1.0)
    }

    fn metrics(&self) -> Metrics {
        let read_state = self.read_state();
        let mut metrics = self.counters.snapshot();
        metrics.memtable_bytes = read_state.active.bytes() as u64;
        metrics.memtables_frozen = read_state.frozen.len() as u64;
        metrics.runs = self.pacing.runs.load(Ordering::Relaxed) as u64;
        metrics.compaction_debt_bytes = self.pacing.compaction_debt_bytes.load(Ordering::Relaxed);
        self.files.report(&mut metrics);
        metrics.table_bytes = metrics.value_file_bytes;
        for table in read_state.tables() {
            metrics.tables += 1;
            metrics.table_bytes += table.meta().file_bytes;
            metrics.table_keys += table.meta().properties.keys;
            metrics.table_removes += table.meta().properties.removes;
            metrics.resident_bytes += table.resident_bytes();
            metrics.metadata_bytes += table.metadata_bytes(self.options.bloom_bits);
            metrics.damaged_pieces += table.health().damage().len() as u64;
        }
        metrics.full = u64::from(self.is_full());
        metrics.queue_bytes = self.queue.bytes() as u64;
        metrics.background_error = self.background.last_error();
        metrics
    }
}

fn share(part: usize, whole: usize) -> f32 {
    part as f32 / whole.max(1) as f32
}
