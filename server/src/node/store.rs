//! Connects core's effects to the storage engine.
//!
//! ```text
//!   driver ── submit ─────────▶ Db ── committed, from the log thread ──▶ one input for the driver
//!   driver ── try_get, inline ─▶ Db
//!   driver ── read that would block ─▶ thread pool ── get ─▶ Db ──▶ an input
//!   driver ── scan, excise, remove ─▶ one thread ── page ─▶ Db ──▶ an input     (a second thread serves clients' scans)
//! ```
//!
//! In tests on simulated disks there are no threads: reads run inline, and [`run_stepped`] drives the
//! engine's own work. This module does not interpret records; it passes core's fold function to the engine.

use crate::base::{config, descriptors, niceness};
use crate::node::inbox::{DriverHandle, Input};
use crate::observability::metrics::Metrics;
use crate::observability::telemetry::keys::redacted;
use bytes::Bytes;
use merganser_core::base::id::Ticket;
use merganser_core::model::catalog::{Catalog, Compaction};
use merganser_core::model::storage_key;
use merganser_core::protocol::event::{self, PageWanted, StorageFailure};
use merganser_storage::{
    Background, CommitSink, Db, Durability, Error, Expiry, Fold, FoldError, KeySpan, Lookup, Op, Options,
    Page, PageRequest, Priority, Record, Step, Winner, Write,
};
use parking_lot::Mutex;
use rand::{RngExt, rngs::StdRng};
use std::ops::Bound;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Maximum number of reads queued for the disk. Further ones are refused.
const READS_WAITING_MAX: usize = 4096;
/// Maximum number of queued scan jobs. Core issues only a few at a time.
const SCANS_WAITING_MAX: usize = 64;

/// Interval, in the runtime's time, at which an engine without threads processes its work. This is the
/// latency of a simulated disk.
const WORK_PERIOD: Duration = Duration::from_millis(1);

/// Returns whether the database holds a key or a hint. Unreadable data counts as one.
pub(crate) fn has_keys(db: &Db) -> bool {
    [storage_key::objects_all(), storage_key::hints_all()].into_iter().any(|(from, to)| {
        db.scan_heads((Bound::Included(from.into()), Bound::Excluded(to.into()))).next().is_some()
    })
}

/// Returns the background mode of an engine with threads.
pub(crate) fn threads(config: &config::Storage) -> Background {
    Background::Threads { compaction: config.compaction_threads as usize }
}

/// Returns the engine's options.
pub(crate) fn options(config: &config::Storage, background: Background, random: &mut StdRng) -> Options {
    let mb = |mb: u64| mb << 20;
    // Used only if the database is new. It must stay secret: with it, an attacker could write a value that
    // looks like the end of a log, or keys that pass every filter.
    let hash_seed = random.random();
    // Replicas receive the same writes. With equal memtables they would all flush at once, and no quorum could
    // avoid the slow ones.
    let memtable_share = random.random_range(0.8..=1.0);
    let memtable_bytes = (mb(config.memtable_mb) as f64 * memtable_share) as usize;
    Options {
        background,
        on_compaction_thread_start: niceness::lower_thread_priority,
        memtable_bytes,
        cache_bytes: mb(config.cache_mb),
        log_file_bytes: mb(config.log_file_mb),
        // The ballast has room for a log of this size.
        log_bytes_max: memtable_bytes as u64,
        ballast_bytes: mb(config.ballast_mb),
        sync_interval: Duration::from_millis(config.sync_interval_ms),
        open_files_max: descriptors::open_tables_max(),
        hash_seed,
        ..Options::default()
    }
}

/// Tells the engine which keys are leveled, which it does not store.
pub(crate) fn follow(db: &Db, catalog: &Catalog) {
    let leveled = catalog.keyspaces.values().filter(|entry| entry.settings.compaction == Compaction::Leveled);
    db.set_leveled(spans(leveled.map(|entry| storage_key::objects(entry.id)).collect()));
}

/// Adapts core's fold to storage's [`Fold`] trait.
pub(crate) struct CoreFold;

impl Fold for CoreFold {
    fn fold(&self, key: &[u8], fragments_newest_first: &[Record]) -> Result<Record, FoldError> {
        let fragments: Vec<_> = fragments_newest_first.iter().cloned().map(to_core).collect();
        let folded = merganser_core::services::fold::fold(key, &fragments);
        folded.map(from_core).map_err(|error| FoldError(error.to_string()))
    }

    fn fold_eagerly(&self, key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<Bytes> {
        merganser_core::services::fold::fold_at_once(key, newer_head, older_head)
    }

    fn wins(&self, key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<Winner> {
        let newer_wins = merganser_core::services::fold::newer_wins(key, newer_head, older_head)?;
        Some(if newer_wins { Winner::Newer } else { Winner::Older })
    }

    fn priority(&self, key: &[u8], head: &Bytes) -> Priority {
        if storage_key::is_bookkeeping(key) {
            Priority::Essential
        } else if merganser_core::services::fold::holds_delete(key, head) {
            Priority::Delete
        } else {
            Priority::Value
        }
    }

    fn expiry(&self, key: &[u8], head: &Bytes) -> Option<Expiry> {
        let (at, head) = merganser_core::services::fold::expiry(key, head)?;
        Some(Expiry { at_ms: at.0, head })
    }
}

/// Sends the driver one input for each group commit.
pub(crate) struct Commits(pub(crate) DriverHandle);

impl CommitSink for Commits {
    fn committed(&self, tickets: &[u64], result: Result<(), Error>) {
        let tickets = tickets.iter().map(|ticket| Ticket(*ticket)).collect();
        let poisoned = match &result {
            Err(error @ (Error::Poisoned { .. } | Error::NotOpen)) => Some(error.clone()),
            _ => None,
        };
        self.0.send(Input::Committed { tickets, result: result.map_err(|error| failure(&error)) });
        if let Some(error) = poisoned {
            self.0.send(Input::StorageStopped(error));
        }
    }
}

/// Converts a storage error for core. A full disk may get space again, so it counts as overload.
pub(crate) fn failure(error: &Error) -> StorageFailure {
    match error {
        Error::Corruption { .. } | Error::Fold { .. } | Error::UnsupportedVersion { .. } => {
            StorageFailure::Corrupt(error.to_string())
        }
        Error::Overloaded | Error::NoSpace { .. } => StorageFailure::Overloaded,
        _ => StorageFailure::Failed(error.to_string()),
    }
}

pub(crate) fn write(ticket: Ticket, ops: Vec<event::WriteOp>, durability: event::Durability) -> Write {
    let durability = match durability {
        event::Durability::Sync => Durability::Sync,
        event::Durability::Interval => Durability::Interval,
        event::Durability::None => Durability::None,
    };
    Write { ticket: ticket.0, ops: ops.into_iter().map(op).collect(), durability }
}

pub(crate) fn op(op: event::WriteOp) -> Op {
    match op {
        event::WriteOp::Put { key, record } => Op::Put { key, record: from_core(record) },
        event::WriteOp::Merge { key, record } => Op::Merge { key, record: from_core(record) },
        event::WriteOp::Remove { key } => Op::Remove { key },
    }
}

pub(crate) fn spans(spans: Vec<(Bytes, Bytes)>) -> Vec<KeySpan> {
    spans.into_iter().map(|(from, to)| KeySpan { from, to }).collect()
}

fn from_core(record: event::Record) -> Record {
    Record { head: record.head, body: record.body }
}

pub(crate) fn to_core(record: Record) -> event::Record {
    event::Record { head: record.head, body: record.body }
}

fn page(db: &Db, wanted: PageWanted) -> Result<event::ScanPage, Error> {
    let PageWanted { from, to, records_max, bytes_max, heads_only, backwards, above_damage, as_rows, .. } =
        wanted;
    let request = PageRequest { from, to, records_max, bytes_max, heads_only, backwards, above_damage };
    let mut rows = event::RowsBuilder::new(records_max, bytes_max);
    let Page { entries, next, damaged, damage_seen } = match as_rows {
        true => db.lend_page(&request, &mut |key, head, body, holder| rows.push(key, head, body, holder))?,
        false => db.page(&request)?,
    };
    let entries = entries.into_iter().map(|(key, record)| (key, to_core(record))).collect();
    Ok(event::ScanPage { entries, rows: rows.finish(), next, damaged, damage_seen })
}

/// A read of one key.
pub(crate) struct Read {
    pub(crate) ticket: Ticket,
    pub(crate) key: Bytes,
    pub(crate) head_only: bool,
}

impl Read {
    /// Reads without blocking. Returns `None` if the read would have to wait for the disk.
    pub(crate) fn try_now(&self, db: &Db) -> Option<Result<Option<event::Record>, StorageFailure>> {
        if self.head_only {
            return found(db.try_get_head(&self.key), event::Record::of_head);
        }
        found(db.try_get(&self.key), to_core)
    }

    fn run(self, db: &Db, driver: &DriverHandle) {
        let result = match self.head_only {
            true => db.get_head(&self.key).map(|head| head.map(event::Record::of_head)),
            false => db.get(&self.key).map(|record| record.map(to_core)),
        };
        driver.send(Input::ReadDone { ticket: self.ticket, result: result.map_err(|error| failure(&error)) });
    }
}

fn found<T>(
    lookup: Result<Lookup<T>, Error>,
    to_record: fn(T) -> event::Record,
) -> Option<Result<Option<event::Record>, StorageFailure>> {
    match lookup {
        Ok(Lookup::Found(found)) => Some(Ok(Some(to_record(found)))),
        Ok(Lookup::Missing) => Some(Ok(None)),
        Ok(Lookup::WouldBlock) => None,
        Err(error) => Some(Err(failure(&error))),
    }
}

/// Drives an engine that has no threads, for as long as this future is polled.
pub(crate) async fn run_stepped(db: Db) {
    loop {
        tokio::time::sleep(WORK_PERIOD).await;
        while db.step() != Step::Idle {}
    }
}

/// A job for a scan thread.
enum ScanJob {
    Page(Ticket, PageWanted),
    Excise(KeySpan, u64),
    Remove(Ticket, Vec<KeySpan>),
}

impl ScanJob {
    fn run(self, db: &Db, driver: &DriverHandle, metrics: &Metrics) {
        match self {
            ScanJob::Page(ticket, wanted) => {
                let began = Instant::now();
                let result = page(db, wanted).map_err(|error| failure(&error));
                metrics.scans.record_duration(began.elapsed());
                driver.send(Input::ScanDone { ticket, result });
            }
            ScanJob::Remove(ticket, spans) => {
                let result = db.remove_spans(&spans).map_err(|error| failure(&error));
                driver.send(Input::Committed { tickets: vec![ticket], result });
            }
            ScanJob::Excise(keys, seen) => match db.excise(&keys, seen) {
                Ok(pieces) => {
                    tracing::info!(
                        from = redacted(&keys.from),
                        to = redacted(&keys.to),
                        pieces,
                        "damage_repaired"
                    );
                }
                Err(error) => tracing::warn!(%error, "cannot remove damaged data that was already repaired"),
            },
        }
    }
}

/// Threads for reads that block on the disk. Scans have two threads of their own, so that reads never wait
/// for scans, and clients' scans never wait for repair.
///
/// Dropping this waits for the threads, because they hold the database, whose directory must be free for the
/// next start.
pub(crate) enum Readers {
    /// Reads run on threads.
    Threads(Threads),
    /// Reads run inline.
    Inline { db: Db, driver: DriverHandle, metrics: Arc<Metrics> },
}

/// See [`Readers`].
pub(crate) struct Threads {
    queue: Option<mpsc::SyncSender<Read>>,
    scans: Option<mpsc::SyncSender<ScanJob>>,
    awaited_scans: Option<mpsc::SyncSender<ScanJob>>,
    threads: Vec<JoinHandle<()>>,
}

impl Readers {
    pub(crate) fn start(
        threads: u32,
        db: &Db,
        driver: &DriverHandle,
        metrics: &Arc<Metrics>,
    ) -> std::io::Result<Readers> {
        let (queue, waiting) = mpsc::sync_channel::<Read>(READS_WAITING_MAX);
        let waiting = Arc::new(Mutex::new(waiting));
        let mut readers =
            Threads { queue: Some(queue), scans: None, awaited_scans: None, threads: Vec::new() };
        for is_awaited in [false, true] {
            let (scans, waiting) = mpsc::sync_channel::<ScanJob>(SCANS_WAITING_MAX);
            let (db, driver, metrics) = (db.clone(), driver.clone(), Arc::clone(metrics));
            let name = if is_awaited { "client-scan" } else { "scan" };
            let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
                if !is_awaited {
                    niceness::lower_thread_priority();
                }
                for job in waiting {
                    job.run(&db, &driver, &metrics);
                }
            })?;
            readers.threads.push(thread);
            *(if is_awaited { &mut readers.awaited_scans } else { &mut readers.scans }) = Some(scans);
        }
        for number in 0..threads {
            let (waiting, db, driver) = (Arc::clone(&waiting), db.clone(), driver.clone());
            let thread = std::thread::Builder::new().name(format!("read-{number}")).spawn(move || {
                loop {
                    let next = waiting.lock().recv();
                    let Ok(read) = next else { return };
                    read.run(&db, &driver);
                }
            })?;
            readers.threads.push(thread);
        }
        Ok(Readers::Threads(readers))
    }

    /// Queues a scan. Returns `false` if the queue is full.
    #[must_use]
    pub(crate) fn scan(&self, ticket: Ticket, page: PageWanted) -> bool {
        let is_awaited = page.is_awaited;
        self.put(ScanJob::Page(ticket, page), is_awaited)
    }

    /// Queues the removal of key spans. Returns `false` if the queue is full.
    #[must_use]
    pub(crate) fn remove(&self, ticket: Ticket, spans: Vec<KeySpan>) -> bool {
        self.put(ScanJob::Remove(ticket, spans), false)
    }

    /// Queues the removal of damaged data. If the queue is full, the damage is found and repaired again
    /// later.
    pub(crate) fn excise(&self, keys: KeySpan, seen: u64) {
        if !self.put(ScanJob::Excise(keys, seen), false) {
            tracing::warn!("cannot remove damaged data that was already repaired: the disk queue is full");
        }
    }

    /// Queues a read. Returns `false` if the queue is full.
    #[must_use]
    pub(crate) fn read(&self, read: Read) -> bool {
        match self {
            Readers::Threads(Threads { queue, .. }) => {
                queue.as_ref().is_some_and(|queue| queue.try_send(read).is_ok())
            }
            Readers::Inline { db, driver, .. } => {
                read.run(db, driver);
                true
            }
        }
    }

    fn put(&self, job: ScanJob, is_awaited: bool) -> bool {
        match self {
            Readers::Threads(Threads { scans, awaited_scans, .. }) => {
                let scans = if is_awaited { awaited_scans } else { scans };
                scans.as_ref().is_some_and(|scans| scans.try_send(job).is_ok())
            }
            Readers::Inline { db, driver, metrics } => {
                job.run(db, driver, metrics);
                true
            }
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        (self.queue, self.scans, self.awaited_scans) = (None, None, None);
        for thread in self.threads.drain(..) {
            // A panic has already been reported by the thread.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_core::base::id::{ActorId, Dot, KeyspaceId};
    use merganser_core::model::version::{Content, KeyState, Register, Stamp, Version, codec};
    use merganser_storage::NoSink;
    use merganser_storage::fs::sim::SimFs;

    /// Returns a put to an `lww` keyspace, as core writes it.
    fn put(key: &Bytes, millis: u64) -> Op {
        let version = Version {
            content: Content::Value(Bytes::from(format!("{millis} ").repeat(2_000))),
            stamp: Stamp { millis, logical: 0 },
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
            created: Default::default(),
            ancestry: None,
            log: None,
        };
        let register = Register::of(Dot { actor: ActorId(1), counter: millis }, version);
        op(event::WriteOp::Merge { key: key.clone(), record: codec::record(&KeyState::Lww(register)) })
    }

    #[test]
    fn a_read_of_a_register_with_many_versions_decodes_one_body() {
        let options =
            Options { tier_fanout: 100, garbage_percent: 1_000, cache_bytes: 0, ..Options::stepped() };
        let opened =
            Db::open(Arc::new(SimFs::new()), "/db".as_ref(), options, Arc::new(CoreFold), Arc::new(NoSink));
        let (db, _) = opened.expect("an empty disk");
        let key = merganser_core::model::storage_key::object(KeyspaceId(1), b"k");
        // The highest stamp is written neither first nor last.
        for millis in [3, 9, 4, 1, 7] {
            for millis in [millis * 10, millis * 10 + 1] {
                db.write(vec![put(&key, millis)], Durability::Sync).expect("written");
            }
            db.flush().expect("flushed");
        }
        assert_eq!(db.get_fragments(&key).expect("read").len(), 5, "one of each memtable");
        let reads = || db.metrics().file_reads;
        let before = reads();
        let record = db.get(&key).expect("read").expect("there");
        assert!(record.body.starts_with(b"91 "));
        assert_eq!(reads() - before, 5 + 1, "a block of each table, and one body");
    }
}
