//! Between core's effects and the storage engine.
//!
//! ```text
//!   driver ── submit ─────────▶ Db ── committed, from the log thread ──▶ one input for the driver
//!   driver ── try_get, inline ─▶ Db
//!   driver ── read, if that would wait ─▶ pool of threads ── get ─▶ Db ──▶ an input
//!   driver ── scan, excise, remove ─▶ one thread ── page ─▶ Db ──▶ an input     and another for pages that clients wait for
//! ```
//!
//! Without threads (tests, on simulated disks) what they would do is done at once instead, and
//! [`work_off`] does the engine's own work.
//!
//! In: core's writes and keys. Out: core's events. Absent: any knowledge of what a record holds;
//! core's fold is handed through.

use crate::config;
use crate::driver::{Door, Input};
use crate::metrics::Metrics;
use crate::niceness;
use bytes::Bytes;
use merganser_core::event::{self, PageWanted, StorageFailure};
use merganser_core::id::Ticket;
use merganser_storage::{
    Background, CommitSink, Db, Durability, Error, Expiry, Fold, FoldError, KeySpan, Lookup, Op, Options,
    Page, PageRequest, Record, Step, Winner, Write,
};
use parking_lot::Mutex;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Reads that may wait for the disk before further ones are refused.
const READS_WAITING_MAX: usize = 4096;
/// Pages of ranges that may wait; core asks for few at a time.
const SCANS_WAITING_MAX: usize = 64;

/// Where the engine has no threads: how often what was submitted is worked off, in the runtime's
/// time. A simulated disk takes so long.
const WORK_PERIOD: Duration = Duration::from_millis(1);

/// Of a node whose disk has threads.
pub(crate) fn threads(config: &config::Storage) -> Background {
    Background::Threads { compaction: config.compaction_threads as usize }
}

/// `hash_seed` counts where the database is made by this start. Nobody outside may know it: with it, a value could be written
/// that looks like the end of a log, or keys that pass every filter.
pub(crate) fn options(config: &config::Storage, background: Background, hash_seed: u64) -> Options {
    let mb = |mb: u64| mb << 20;
    Options {
        background,
        begin_thread: niceness::yield_to_others,
        memtable_bytes: mb(config.memtable_mb) as usize,
        cache_bytes: mb(config.cache_mb),
        log_file_bytes: mb(config.log_file_mb),
        ballast_bytes: mb(config.ballast_mb),
        sync_interval: Duration::from_millis(config.sync_interval_ms),
        hash_seed,
        format_check: Some(crate::migrate::format_check()),
        ..Options::default()
    }
}

/// Core's fold behind storage's seam.
pub(crate) struct CoreFold;

impl Fold for CoreFold {
    fn fold(&self, key: &[u8], fragments_newest_first: &[Record]) -> Result<Record, FoldError> {
        let fragments: Vec<_> = fragments_newest_first.iter().cloned().map(to_core).collect();
        let folded = merganser_core::fold::fold(key, &fragments);
        folded.map(from_core).map_err(|error| FoldError(error.to_string()))
    }

    fn fold_at_once(&self, key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<Bytes> {
        merganser_core::fold::fold_at_once(key, newer_head, older_head)
    }

    fn wins(&self, key: &[u8], newer_head: &Bytes, older_head: &Bytes) -> Option<Winner> {
        let newer_wins = merganser_core::fold::newer_wins(key, newer_head, older_head)?;
        Some(if newer_wins { Winner::Newer } else { Winner::Older })
    }

    fn expiry(&self, key: &[u8], head: &Bytes) -> Option<Expiry> {
        let (at, head) = merganser_core::fold::expiry(key, head)?;
        Some(Expiry { at_ms: at.0, head })
    }
}

/// Tells the driver of each group commit: one input.
pub(crate) struct Commits(pub(crate) Door);

impl CommitSink for Commits {
    fn committed(&self, tickets: &[u64], result: Result<(), Error>) {
        let tickets = tickets.iter().map(|ticket| Ticket(*ticket)).collect();
        let poisoned = match &result {
            Err(error @ (Error::Poisoned { .. } | Error::NotOpen)) => Some(error.clone()),
            _ => None,
        };
        self.0.put(Input::Committed { tickets, result: result.map_err(|error| failure(&error)) });
        if let Some(error) = poisoned {
            self.0.put(Input::StorageStopped(error));
        }
    }
}

/// What a storage error means to core. A full disk may have room again, so it counts as overload.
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

/// What a read without waiting found; None where it would have to wait.
pub(crate) fn try_get(db: &Db, key: &Bytes) -> Option<Result<Option<event::Record>, StorageFailure>> {
    match db.try_get(key) {
        Ok(Lookup::Found(record)) => Some(Ok(Some(to_core(record)))),
        Ok(Lookup::Missing) => Some(Ok(None)),
        Ok(Lookup::WouldBlock) => None,
        Err(error) => Some(Err(failure(&error))),
    }
}

/// Does the engine's work where it has no threads, for as long as it is polled.
pub(crate) async fn work_off(db: Db) {
    loop {
        tokio::time::sleep(WORK_PERIOD).await;
        while db.step() != Step::Idle {}
    }
}

fn read(db: &Db, door: &Door, ticket: Ticket, key: &Bytes) {
    let result = db.get(key).map(|found| found.map(to_core)).map_err(|error| failure(&error));
    door.put(Input::ReadDone { ticket, result });
}

/// What the thread for ranges does.
enum ScanJob {
    Page(Ticket, PageWanted),
    Excise(KeySpan, u64),
    Remove(Ticket, Vec<KeySpan>),
}

impl ScanJob {
    fn run(self, db: &Db, door: &Door, metrics: &Metrics) {
        match self {
            ScanJob::Page(ticket, wanted) => {
                let began = Instant::now();
                let result = page(db, wanted).map_err(|error| failure(&error));
                metrics.scans.note_time(began.elapsed());
                door.put(Input::ScanDone { ticket, result });
            }
            ScanJob::Remove(ticket, spans) => {
                let result = db.remove_spans(&spans).map_err(|error| failure(&error));
                door.put(Input::Committed { tickets: vec![ticket], result });
            }
            ScanJob::Excise(keys, seen) => match db.excise(&keys, seen) {
                Ok(pieces) => {
                    let (from, to) = (keys.from.escape_ascii(), keys.to.escape_ascii());
                    tracing::info!(%from, %to, pieces, "damage_repaired");
                }
                Err(error) => tracing::warn!(%error, "damage stays although it was repaired"),
            },
        }
    }
}

/// Threads for reads that wait for the disk. Dropping it waits for them: each holds the database,
/// whose directory must be free for the next start once this node has stopped.
/// Pages of ranges have two threads of their own, so that no read waits for them, and no client for repair.
pub(crate) enum Readers {
    /// See above.
    Threads(Threads),
    /// Everything is done at once.
    Inline { db: Db, door: Door, metrics: Arc<Metrics> },
}

/// See [`Readers`].
pub(crate) struct Threads {
    queue: Option<mpsc::SyncSender<(Ticket, Bytes)>>,
    scans: Option<mpsc::SyncSender<ScanJob>>,
    awaited_scans: Option<mpsc::SyncSender<ScanJob>>,
    threads: Vec<JoinHandle<()>>,
}

impl Readers {
    pub(crate) fn start(
        threads: u32,
        db: &Db,
        door: &Door,
        metrics: &Arc<Metrics>,
    ) -> std::io::Result<Readers> {
        let (queue, waiting) = mpsc::sync_channel::<(Ticket, Bytes)>(READS_WAITING_MAX);
        let waiting = Arc::new(Mutex::new(waiting));
        let mut readers =
            Threads { queue: Some(queue), scans: None, awaited_scans: None, threads: Vec::new() };
        for is_awaited in [false, true] {
            let (scans, waiting) = mpsc::sync_channel::<ScanJob>(SCANS_WAITING_MAX);
            let (db, door, metrics) = (db.clone(), door.clone(), Arc::clone(metrics));
            let name = if is_awaited { "client-scan" } else { "scan" };
            let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
                if !is_awaited {
                    niceness::yield_to_others();
                }
                for job in waiting {
                    job.run(&db, &door, &metrics);
                }
            })?;
            readers.threads.push(thread);
            *(if is_awaited { &mut readers.awaited_scans } else { &mut readers.scans }) = Some(scans);
        }
        for number in 0..threads {
            let (waiting, db, door) = (Arc::clone(&waiting), db.clone(), door.clone());
            let thread = std::thread::Builder::new().name(format!("read-{number}")).spawn(move || {
                loop {
                    let next = waiting.lock().recv();
                    let Ok((ticket, key)) = next else { return };
                    read(&db, &door, ticket, &key);
                }
            })?;
            readers.threads.push(thread);
        }
        Ok(Readers::Threads(readers))
    }

    /// False: too many wait already.
    #[must_use]
    pub(crate) fn scan(&self, ticket: Ticket, page: PageWanted) -> bool {
        let is_awaited = page.is_awaited;
        self.put(ScanJob::Page(ticket, page), is_awaited)
    }

    /// False: too many wait already.
    #[must_use]
    pub(crate) fn remove(&self, ticket: Ticket, spans: Vec<KeySpan>) -> bool {
        self.put(ScanJob::Remove(ticket, spans), false)
    }

    /// Gives up what is damaged; if too much waits, the damage is found and repaired once more.
    pub(crate) fn excise(&self, keys: KeySpan, seen: u64) {
        if !self.put(ScanJob::Excise(keys, seen), false) {
            tracing::warn!("damage stays although it was repaired: too much waits for the disk");
        }
    }

    /// False: too many wait already.
    #[must_use]
    pub(crate) fn read(&self, ticket: Ticket, key: Bytes) -> bool {
        match self {
            Readers::Threads(Threads { queue, .. }) => {
                queue.as_ref().is_some_and(|queue| queue.try_send((ticket, key)).is_ok())
            }
            Readers::Inline { db, door, .. } => {
                read(db, door, ticket, &key);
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
            Readers::Inline { db, door, metrics } => {
                job.run(db, door, metrics);
                true
            }
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        (self.queue, self.scans, self.awaited_scans) = (None, None, None);
        for thread in self.threads.drain(..) {
            // One that panicked has told so itself.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_core::id::{ActorId, Dot, KeyspaceId};
    use merganser_core::version::{Content, KeyState, Register, Stamp, Version, codec};
    use merganser_storage::NoSink;
    use merganser_storage::fs::sim::SimFs;

    /// A put of an `lww` keyspace, as core writes it.
    fn put(key: &Bytes, millis: u64) -> Op {
        let version = Version {
            content: Content::Value(Bytes::from(format!("{millis} ").repeat(2_000))),
            stamp: Stamp { millis, logical: 0 },
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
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
        let key = merganser_core::storage_key::object(KeyspaceId(1), b"k");
        // The highest stamp is neither the last nor the first that comes.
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
