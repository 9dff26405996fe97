//! Measures the CPU cost of tables: `cargo run --release -p merganser-storage --example table_cost`.
//!
//! It prints nanoseconds per record for flushes and compactions, for lookups of present and missing keys, and
//! for scans of heads and of whole records. Times are thread CPU time, so other processes do not affect them.
//! They are the best of three rounds and exclude the WAL and disk latency.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use merganser_storage::fs::os::OsFs;
use merganser_storage::*;

const RECORDS: u64 = 128_000;

fn key(n: u64) -> Bytes {
    [&n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()[..], b"-and-a-key"].concat().into()
}

/// Returns the thread CPU time of `work` in nanoseconds, divided by `times`.
fn cost(times: u64, mut work: impl FnMut()) -> f64 {
    let start = cpu_nanos();
    work();
    (cpu_nanos() - start) as f64 / times as f64
}

fn round(value_bytes: usize) -> [f64; 5] {
    let dir = tempfile::tempdir().expect("a directory");
    let options = Options {
        background: Background::Stepped,
        memtable_bytes: 16 << 20,
        queue_bytes_max: 1 << 30,
        ballast_bytes: 0,
        ..Options::default()
    };
    let opened = Db::open(Arc::new(OsFs), dir.path(), options, Arc::new(NewestWins), Arc::new(NoSink));
    let (db, _) = opened.expect("an empty directory opens");
    // Half of each body compresses.
    let body = |n: u64| -> Bytes {
        let noise = (0..value_bytes as u64 / 2).map(|at| (n.wrapping_mul(at * 2 + 7) >> 23) as u8);
        noise.chain(std::iter::repeat(7)).take(value_bytes).collect::<Vec<u8>>().into()
    };
    let mut merging = 0.0;
    for group in 0..RECORDS / 64 {
        let write = |n: u64| Write {
            ticket: n,
            ops: vec![Op::Put { key: key(n), record: Record { head: vec![1; 60].into(), body: body(n) } }],
            durability: Durability::None,
        };
        db.submit((group * 64..group * 64 + 64).map(write).collect());
        while db.pending_commit() > 0 {
            db.step();
        }
        merging += cost(RECORDS, || while db.step() != Step::Idle {});
    }
    merging += cost(RECORDS, || db.compact_all().expect("merged"));
    let reads = RECORDS / 4;
    let found = cost(reads, || {
        (0..reads).for_each(|n| assert!(db.get(&key(n * 7 % RECORDS)).expect("read").is_some()));
    });
    let missing = cost(reads, || {
        (0..reads).for_each(|n| assert!(db.get(&key(RECORDS + n)).expect("read").is_none()));
    });
    let everything = || (Bound::Unbounded, Bound::Unbounded);
    let heads = cost(RECORDS, || assert_eq!(db.scan_heads(everything()).count() as u64, RECORDS));
    let records = cost(RECORDS, || assert_eq!(db.scan(everything()).count() as u64, RECORDS));
    [merging, found, missing, heads, records]
}

/// Returns the CPU time that this thread has used.
fn cpu_nanos() -> u64 {
    let stat =
        std::fs::read_to_string("/proc/thread-self/schedstat").expect("schedstat is readable on Linux");
    stat.split(' ').next().and_then(|nanos| nanos.parse().ok()).expect("the first number")
}

fn main() {
    println!(
        "{:>10} {:>9} {:>9} {:>9} {:>9} {:>9}",
        "bytes", "merging", "found", "missing", "heads", "records"
    );
    for value_bytes in [100, 1_000] {
        let rounds: Vec<[f64; 5]> = (0..3).map(|_| round(value_bytes)).collect();
        let best = |at: usize| rounds.iter().map(|round| round[at]).fold(f64::MAX, f64::min);
        let metrics: Vec<String> = (0..5).map(|at| format!("{:9.0}", best(at))).collect();
        println!("{value_bytes:>10} {}", metrics.join(" "));
    }
}
