//! Memory and restart time at two sizes, and a model of the memory for any size.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use merganser_storage::Options;

use crate::data::{self, Data, KEY_BYTES};
use crate::engine::{CACHE_BYTES, Engine, MEMTABLE_BYTES, merganser};
use crate::usage;

/// The subcommand that measures a database in a fresh process.
pub const RESTART: &str = "restart";
const READS: u64 = 100_000;

/// The memory that a compacted database needs, in bytes.
struct Model {
    /// The tables' metadata, which stays in memory.
    resident: u64,
    /// All filters. They and the indexes are cached like data, so a smaller cache only costs reads.
    filters: u64,
    indexes: u64,
}

impl Model {
    fn of(keys: u64, value_bytes: u64) -> Model {
        let options = Options::default();
        let separated = if value_bytes >= options.large_value_bytes as u64 { keys * value_bytes } else { 0 };
        // A record has 10 bytes of framing, and a pointer has 14.
        let record = KEY_BYTES + 10 + if separated > 0 { 14 } else { value_bytes };
        let blocks = keys / (options.block_bytes as u64).div_ceil(record);
        let partitions = blocks.div_ceil(options.partition_blocks);
        let tables = (keys * record + separated / 8).div_ceil(options.table_bytes_max);
        let listed = separated.div_ceil(MEMTABLE_BYTES).min(options.table_value_files_max as u64);
        Model {
            resident: tables * (1024 + listed * 20) + partitions * 24,
            filters: keys * options.bloom_bits as u64 / 8 + partitions * 96,
            indexes: blocks * 18 + partitions * 96,
        }
    }
}

pub fn run(data_bytes: u64) -> Result<()> {
    println!(
        "The cache has {} MB, and each log {} MB.\n",
        CACHE_BYTES / 1_000_000,
        MEMTABLE_BYTES / 2_000_000
    );
    println!(
        "| values | data | model: resident KB | filters KB | indexes KB | measured: resident KB | filters KB | process MB | restart ms |"
    );
    println!("|--:|--:|--:|--:|--:|--:|--:|--:|--:|");
    for (value_bytes, data_bytes) in [(10_000, data_bytes), (1_000, data_bytes / 3)] {
        let modelled = |bytes: u64| {
            let Model { resident, filters, indexes } = Model::of(bytes / value_bytes, value_bytes);
            format!(
                "| {value_bytes} B | {} GB | {} | {} | {} |",
                bytes as f64 / 1e9,
                resident / 1000,
                filters / 1000,
                indexes / 1000
            )
        };
        for bytes in [data_bytes / 10, data_bytes] {
            let (dir, mut data) =
                (tempfile::tempdir()?, Data::incompressible(bytes / value_bytes, value_bytes));
            let db = merganser::open(dir.path(), false)?;
            data.fill(&db)?;
            db.compact_all()?;
            data.overwrite(&db, MEMTABLE_BYTES / 2 / value_bytes)?;
            db.close()?;
            let child = Command::new(std::env::current_exe()?)
                .arg(RESTART)
                .arg(dir.path())
                .arg(data.keys.to_string())
                .output()?;
            ensure!(child.status.success(), "{}", String::from_utf8_lossy(&child.stderr));
            print!("{}{}", modelled(bytes), String::from_utf8_lossy(&child.stdout));
        }
        println!("{} | | | |", modelled(4_000_000_000_000));
    }
    Ok(())
}

/// Opens a database, reads from all parts of it, and prints the measured columns.
pub fn restart(dir: &Path, keys: u64) -> Result<()> {
    let began = Instant::now();
    let db = merganser::open(dir, false)?;
    let restart_ms = began.elapsed().as_millis();
    // A missing key loads only a filter, unless it is a false positive.
    let mut filter_bytes = 0;
    for number in keys..keys + READS / 10 {
        let before = db.metrics();
        db.read(&data::key(number))?;
        let after = db.metrics();
        if after.table_lookups == before.table_lookups {
            filter_bytes += after.cache_bytes.saturating_sub(before.cache_bytes);
        }
    }
    for number in (0..keys).cycle().take(READS as usize) {
        ensure!(db.read(&data::key(number))? > 0, "a value is missing");
    }
    let (resident_kb, process_mb) = (db.metrics().resident_bytes / 1000, usage::memory_bytes()? / 1_000_000);
    println!(" {resident_kb} | {} | {process_mb} | {restart_ms} |", filter_bytes / 1000);
    Ok(())
}
