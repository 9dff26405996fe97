//! Counts the file reads of gets whose data is not in the cache.

use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;

use crate::harness::*;

const RUNS: u64 = 4;
/// It has no factor in common with the number of keys, so that gets jump between blocks and repeat no key.
const STEP: u64 = 7_654_337;

/// Every body is in a value file, so that a get needs a block and a value.
fn options(cache_bytes: u64) -> Options {
    Options {
        cache_bytes,
        memtable_bytes: 64 << 20,
        block_bytes: 1 << 10,
        partition_blocks: 128,
        large_value_bytes: 32,
        tier_fanout: 64,
        ..Options::stepped()
    }
}

fn key(number: u64) -> String {
    format!("k{number:07}")
}

/// Writes runs that all span the whole range of keys.
fn fill(fs: &SimFs, keys: u64) -> Metrics {
    let db = open_with(fs, options(1 << 20)).unwrap().0;
    for run in 0..RUNS {
        let numbers: Vec<u64> = (run..keys).step_by(RUNS as usize).collect();
        for batch in numbers.chunks(100) {
            let puts = batch.iter().map(|number| put(&key(*number), &format!("{number:40}")));
            db.write(puts.collect::<Vec<_>>(), Durability::Sync).unwrap();
        }
        db.flush().unwrap();
    }
    db.metrics()
}

/// Returns the file reads and the bytes of metadata for each get, after as many gets to warm up.
fn measure(fs: &SimFs, keys: u64, cache_bytes: u64) -> (f64, u64) {
    let db = open_with(fs, options(cache_bytes)).unwrap().0;
    let gets = keys / 20;
    let [before, after] = [0, gets].map(|first| {
        for number in first..first + gets {
            assert!(db.get(key(number * STEP % keys).as_bytes()).unwrap().is_some());
        }
        db.metrics()
    });
    let reads = after.file_reads + after.metadata_reads - before.file_reads - before.metadata_reads;
    let reads = reads as f64 / gets as f64;
    let bytes = (after.metadata_read_bytes - before.metadata_read_bytes) / gets;
    println!("{keys} keys, cache of {cache_bytes} bytes: {reads:.2} reads, {bytes} bytes of metadata");
    (reads, bytes)
}

#[test]
fn a_get_reads_a_block_and_a_value() {
    let keys = if is_exhaustive() { 400_000 } else { 20_000 };
    let fs = SimFs::new();
    let stored = fill(&fs, keys);
    assert!(stored.runs >= RUNS, "{stored:?}");
    // This is the smallest cache that `merganser doctor` accepts.
    let (reads, bytes) = measure(&fs, keys, stored.resident_bytes + stored.metadata_bytes * 3 / 2);
    assert!((1.8..=2.2).contains(&reads) && bytes < 8_000);
    let (reads, bytes) = measure(&fs, keys, stored.metadata_bytes / 10);
    assert!(reads > 3.0 && bytes > 0, "the reads of filters and indexes are counted");
}
