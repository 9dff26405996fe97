//! The latency of synced 10 KB writes at a steady rate, with a node's default options.
//!
//! Latency counts from the time at which a write was due, so a stall counts for every write that it delays.
//! The strategy changes halfway.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::Result;
use merganser_storage::fs::os::OsFs;
use merganser_storage::{CommitSink, Db, Durability, Error, NewestWins, Options, Write};

use crate::data::Data;
use crate::engine::merganser::{all_keys, put};

const VALUE_BYTES: u64 = 10_000;
const INTERVAL: Duration = Duration::from_micros(500);
/// How many times the data is overwritten with each strategy.
const PASSES: u64 = 2;

struct Completions(mpsc::Sender<Result<(u64, Instant), Error>>);

impl CommitSink for Completions {
    fn committed(&self, tickets: &[u64], result: Result<(), Error>) {
        for ticket in tickets {
            // The receiver is gone only after a failure.
            let _ = self.0.send(result.clone().map(|()| (*ticket, Instant::now())));
        }
    }
}

pub fn run(data_bytes: u64) -> Result<()> {
    let (dir, (sender, completions)) = (tempfile::tempdir()?, mpsc::channel());
    let options = Options::default();
    let (db, _) =
        Db::open(Arc::new(OsFs), dir.path(), options, Arc::new(NewestWins), Arc::new(Completions(sender)))?;
    let mut data = Data::incompressible(data_bytes / VALUE_BYTES, VALUE_BYTES);
    data.fill(&db)?;
    db.flush()?;
    let (mut due, mut writes) = (Instant::now(), Vec::new());
    for (strategy, leveled) in [("size-tiered", vec![]), ("switched to leveled", vec![all_keys()])] {
        db.set_leveled(leveled);
        for _ in 0..PASSES * data.keys {
            due += INTERVAL;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            let ops = vec![put((data.random_key(), data.value()))];
            db.submit(vec![Write { ticket: writes.len() as u64, ops, durability: Durability::Sync }]);
            let work = match db.metrics() {
                metrics if metrics.compaction_debt_bytes > 0 => "during a compaction",
                metrics if metrics.memtables_frozen > 0 => "during a flush",
                _ => "during neither",
            };
            writes.push((due, [strategy, work]));
        }
    }
    let mut rows: BTreeMap<&str, Vec<Duration>> = BTreeMap::new();
    for completion in completions.iter().take(writes.len()) {
        let (ticket, done) = completion?;
        let (due, names) = writes[ticket as usize];
        names.iter().for_each(|name| rows.entry(name).or_default().push(done - due));
    }
    println!("| ms | writes | p50 | p99 | p99.9 | longest |\n|---|--:|--:|--:|--:|--:|");
    for (name, mut times) in rows {
        times.sort();
        let at = |permille: usize| {
            format!("{:.2}", times[(times.len() - 1) * permille / 1000].as_secs_f64() * 1e3)
        };
        println!("| {name} | {} | {} |", times.len(), [500, 990, 999, 1000].map(at).join(" | "));
    }
    Ok(())
}
