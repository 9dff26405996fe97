//! A background thread that slowly rereads every block and value to detect corruption.
//!
//! It reports unreadable ranges to core, which rebuilds them from other replicas. Comparing values between
//! replicas is the job of core's scrub. A pass continues after a restart.

use crate::base::clock::Clock;
use crate::base::config::Config;
use crate::base::niceness;
use crate::node::inbox::{DriverHandle, Input};
use crate::node::store;
use bytes::Bytes;
use merganser_core::base::id::Millis;
use merganser_core::model::pass::{Pass, PassRate};
use merganser_core::model::storage_key;
use merganser_storage::{Damage, Db, Durability, VerifyCursor};
use parking_lot::Mutex;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Bytes read in one step.
const STEP_BYTES: u64 = 256 << 10;
/// Pause between two passes, and after an error.
const REST: Duration = Duration::from_secs(60);
/// Interval at which damage found by reads and compactions is collected.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of damaged ranges that core is given at a time. A lost value file has one for each of its
/// values, which are more than core queues.
const REPORTED_MAX: usize = 256;
/// If no reported range is repaired for this long, the next ones are reported, and after them all again.
const REPORT_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// The verifier thread. Dropping it stops the thread.
pub(crate) struct Verifier {
    stop: Option<mpsc::Sender<()>>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// What the thread shares with the driver.
struct Shared {
    pace: Mutex<PassRate>,
    progress: Mutex<Progress>,
}

/// The progress of the verifier, for operators.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    /// The bytes that the current or the previous pass has read.
    pub(crate) bytes: u64,
    /// When the current pass should end, or `None` between passes.
    pub(crate) deadline: Option<Millis>,
}

impl Verifier {
    pub(crate) fn start(
        db: &Db,
        driver: &DriverHandle,
        config: &Config,
        wall: fn() -> Duration,
    ) -> std::io::Result<Verifier> {
        let (stop, stopped) = mpsc::channel();
        let pace = Mutex::new(PassRate {
            period_ms: config.repair.scrub_period_h * 3_600_000,
            bytes_per_s: config.repair.scrub_mb_per_s << 20,
        });
        let shared = Arc::new(Shared { pace, progress: Mutex::default() });
        let (db, driver, of_thread) = (db.clone(), driver.clone(), Arc::clone(&shared));
        let offset_ms = config.node.clock_offset_ms;
        let thread = std::thread::Builder::new()
            .name("verify".into())
            .spawn(move || run(&db, &driver, &of_thread, Clock::new(wall, offset_ms), &stopped))?;
        Ok(Verifier { stop: Some(stop), shared, thread: Some(thread) })
    }

    /// Sets the read rate. See [`PassRate`].
    pub(crate) fn set_pace(&self, bytes_per_s: u64) {
        self.shared.pace.lock().bytes_per_s = bytes_per_s;
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.shared.progress.lock()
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

fn run(db: &Db, driver: &DriverHandle, shared: &Shared, mut clock: Clock, stopped: &mpsc::Receiver<()>) {
    niceness::lower_thread_priority();
    let (mut pass, mut reports, mut rest) = (load(db, clock.now()), Reports::default(), Duration::ZERO);
    let mut total_bytes = db.metrics().table_bytes;
    let began = Instant::now();
    loop {
        // Reads and compactions also find damage, while this thread pauses or before it gets there.
        let due = reports.due(db.damaged(), began.elapsed());
        if !due.is_empty() {
            tracing::error!(count = due.len(), "damage_found");
            let ranges = due.into_iter().map(|damage| (damage.keys.from, damage.keys.to)).collect();
            driver.send(Input::Damaged { ranges });
        }
        let nap = rest.min(POLL_INTERVAL);
        rest -= nap;
        if stopped.recv_timeout(nap) != Err(mpsc::RecvTimeoutError::Timeout) {
            return;
        }
        if !rest.is_zero() {
            continue;
        }
        if pass.position.is_none() {
            // A pass reads only the tables that exist when it begins.
            total_bytes = db.metrics().table_bytes;
        }
        let step_began = Instant::now();
        let bytes = step(db, &mut pass, clock.now(), STEP_BYTES);
        let pace = *shared.pace.lock();
        *shared.progress.lock() = Progress { bytes: pass.bytes, deadline: pass.deadline(pace.period_ms) };
        rest =
            Duration::from_millis(pace.duration_ms(bytes, total_bytes)).saturating_sub(step_began.elapsed());
        if pass.position.is_none() {
            rest = rest.max(REST);
        }
    }
}

/// Returns the progress that an earlier process stored.
fn load(db: &Db, now: Millis) -> Pass {
    Pass::load(db.get(&storage_key::verifier_pass()).ok().flatten().map(store::to_core), now)
}

/// Verifies the next blocks, beginning a pass if none is in progress. Returns the number of bytes read.
fn step(db: &Db, pass: &mut Pass, now: Millis, budget_bytes: u64) -> u64 {
    let cursor = pass.position.as_deref().and_then(VerifyCursor::decode).unwrap_or_default();
    if cursor == VerifyCursor::default() {
        pass.begin(now, cursor.encode().into());
    }
    let (bytes, next) = match db.verify_some(cursor, budget_bytes) {
        Ok(progress) => (progress.bytes, progress.cursor),
        Err(error) => {
            tracing::debug!(%error, "verify");
            (0, None)
        }
    };
    pass.advance(bytes, next.map(|cursor| Bytes::from(cursor.encode())));
    // The end of a pass is stored only to replace its position, so that a small idle node writes nothing.
    // Damage is known only in memory, so a restart must continue before it.
    let should_save = if next.is_some() { db.damaged().is_empty() } else { pass.is_saved() };
    if should_save
        && let Some(op) = pass.save(storage_key::verifier_pass(), now)
        && let Err(error) = db.write(vec![store::op(op)], Durability::None)
    {
        tracing::debug!(%error, "verify");
    }
    bytes
}

/// Decides which damage to report to core.
#[derive(Default)]
struct Reports {
    /// The numbers of the damage that core is repairing.
    pending: std::ops::Range<u64>,
    /// How many ranges had those numbers at the last call.
    pending_count: usize,
    /// When a range was last reported or repaired.
    progressed_at: Duration,
}

impl Reports {
    /// Returns what to report now, given all known damage in the order of its numbers.
    fn due(&mut self, mut damage: Vec<Damage>, now: Duration) -> Vec<Damage> {
        let mut count = damage.iter().filter(|damage| self.pending.contains(&damage.number)).count();
        if count != self.pending_count {
            self.progressed_at = now;
        } else if now >= self.progressed_at + REPORT_AGAIN_AFTER {
            let has_more = damage.last().is_some_and(|last| last.number >= self.pending.end);
            let next = if has_more { self.pending.end } else { 0 };
            (self.pending, count) = (next..next, 0);
        }
        damage.retain(|damage| damage.number >= self.pending.end);
        damage.truncate(REPORTED_MAX.saturating_sub(count));
        if let Some(last) = damage.last() {
            (self.pending.end, self.progressed_at) = (last.number + 1, now);
        }
        self.pending_count = count + damage.len();
        damage
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_core::base::id::KeyspaceId;
    use merganser_storage::fs::sim::SimFs;
    use merganser_storage::{KeySpan, NoSink, Op, Options, Record};

    #[test]
    fn restarts_repeat_little_and_skip_no_damage() {
        let fs = Arc::new(SimFs::new());
        let open = || {
            // A compaction would move the data to a table that belongs to the next pass.
            let options =
                Options { block_bytes: 256, tier_fanout: 100, garbage_percent: 1_000, ..Options::stepped() };
            Db::open(fs.clone(), "/db".as_ref(), options, Arc::new(store::CoreFold), Arc::new(NoSink))
                .unwrap()
                .0
        };
        let put = |n: u32| Op::Put {
            key: storage_key::object(KeyspaceId(1), &n.to_be_bytes()),
            record: Record { head: Bytes::new(), body: Bytes::from(vec![7; 100]) },
        };
        let mut db = open();
        db.write((0..300).map(put).collect(), Durability::Sync).unwrap();
        db.flush().unwrap();
        let total = db.verify_some(VerifyCursor::default(), u64::MAX).unwrap().bytes;
        let (mut pass, mut now, mut read, mut restarts) = (Pass::default(), Millis(0), 0, 0);
        while pass.number == 0 || pass.position.is_some() {
            if restarts < 5 && now == Millis((restarts + 1) * 10_000) {
                db.close().unwrap();
                db = open();
                pass = load(&db, now);
                restarts += 1;
            }
            now = now.after(1_000);
            read += step(&db, &mut pass, now, 1);
            assert!(read <= total * 11 / 10, "{read} of {total}");
        }
        assert_eq!((restarts, pass.bytes), (5, total));
        assert_eq!(load(&db, now).position, None);

        let is_table = |path: &std::path::Path| path.extension().is_some_and(|it| it == "sst");
        let (table, length) = fs.files().into_iter().find(|(path, _)| is_table(path)).unwrap();
        fs.flip_bit(&table, length / 4, 0).unwrap();
        for _ in 0..2 {
            db.close().unwrap();
            db = open();
            pass = load(&db, now);
            for _ in 0..1_000 {
                now = now.after(1_000);
                step(&db, &mut pass, now, 1);
                if !db.damaged().is_empty() || pass.position.is_none() {
                    break;
                }
            }
            assert!(!db.damaged().is_empty(), "each process finds the unrepaired damage");
        }
    }

    #[test]
    fn much_damage_is_reported_as_repairs_make_room_and_again_if_they_stall() {
        let damage = |number| Damage {
            number,
            table: 1,
            offset: number,
            keys: KeySpan::of_key(b"k"),
            what: String::new(),
        };
        let mut reports = Reports::default();
        for (seconds, unrepaired, expected) in [
            (0, 1..401, 1..257),
            (1, 1..401, 0..0),
            (2, 11..401, 257..267),
            (601, 11..401, 0..0),
            (602, 11..401, 267..401),
            (1_202, 11..401, 11..267),
            (1_203, 401..402, 401..402),
        ] {
            let due = reports.due(unrepaired.map(damage).collect(), Duration::from_secs(seconds));
            assert!(due.iter().map(|damage| damage.number).eq(expected), "after {seconds} s");
        }
    }
}
