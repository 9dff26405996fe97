//! The benchmarks that run every engine.

use anyhow::{Result, ensure};

use crate::data::{Data, KEY_BYTES};
use crate::engine::{self, Engine};
use crate::usage;

const PHASES: [&str; 4] = ["fill", "overwrite", "read", "scan"];
const READS: u64 = 100_000;
/// Small values get as many keys as values of this size would, which keeps their runs short.
const COUNTED_VALUE_BYTES_MIN: u64 = 400;
/// How many times the data is overwritten before amplification is measured, and again while it is.
const PASSES: u64 = 3;
const SAMPLES_PER_PASS: u64 = 25;

/// Prints the CPU time per record of all threads, including the flushes and compactions that writes cause.
pub fn cpu(data_bytes: u64) -> Result<()> {
    println!(
        "| µs of CPU | {} | size-tiered to the better other |",
        engine::ALL.map(|(name, _)| name).join(" | ")
    );
    println!("|---|--:|--:|--:|--:|--:|");
    for value_bytes in [100, 1_000, 10_000] {
        let mut results = Vec::new();
        for (_, open) in engine::ALL {
            let (dir, keys) = (tempfile::tempdir()?, data_bytes / value_bytes.max(COUNTED_VALUE_BYTES_MIN));
            results.push(phases(open(dir.path())?.as_ref(), keys, value_bytes)?);
        }
        for (at, phase) in PHASES.iter().enumerate() {
            let [tiered, leveled, rocksdb, fjall] = std::array::from_fn(|engine| results[engine][at]);
            let ratio = tiered / rocksdb.min(fjall);
            println!(
                "| {phase}, {value_bytes} B | {tiered:.2} | {leveled:.2} | {rocksdb:.2} | {fjall:.2} | {ratio:.2} |"
            );
        }
    }
    Ok(())
}

fn phases(engine: &dyn Engine, keys: u64, value_bytes: u64) -> Result<[f64; 4]> {
    let mut data = Data::compressible(keys, value_bytes);
    let finish = |()| engine.flush().map(|()| engine.settle());
    let fill = micros_each(keys, || data.fill(engine).and_then(finish))?;
    let overwrite = micros_each(keys, || data.overwrite(engine, keys).and_then(finish))?;
    let read = micros_each(READS, || {
        for _ in 0..READS {
            ensure!(engine.read(&data.random_key())? as u64 == value_bytes, "a value is missing");
        }
        Ok(())
    })?;
    let scan = micros_each(keys, || {
        ensure!(engine.scan()? as u64 == keys * (KEY_BYTES + value_bytes), "the scan is incomplete");
        Ok(())
    })?;
    Ok([fill, overwrite, read, scan])
}

fn micros_each(count: u64, work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let before = usage::cpu_time();
    work()?;
    Ok((usage::cpu_time() - before).as_secs_f64() * 1e6 / count as f64)
}

/// Prints the bytes written per byte of values, with the log, and the space per live byte, without it. The
/// writer lets background work catch up before each sample, as it does on a node that is not saturated.
pub fn amplification(data_bytes: u64) -> Result<()> {
    const VALUE_BYTES: u64 = 10_000;
    println!("| | written per byte | space per live byte, mean | largest |\n|---|--:|--:|--:|");
    for (name, open) in engine::ALL {
        let (dir, mut data) =
            (tempfile::tempdir()?, Data::incompressible(data_bytes / VALUE_BYTES, VALUE_BYTES));
        let engine = open(dir.path())?;
        data.fill(engine.as_ref())?;
        let mut sample = |_| {
            data.overwrite(engine.as_ref(), data.keys / SAMPLES_PER_PASS)?;
            engine.settle();
            Ok(usage::disk_bytes(dir.path()) as f64 / data_bytes as f64)
        };
        let mut passes = || (0..PASSES * SAMPLES_PER_PASS).map(&mut sample).collect::<Result<Vec<f64>>>();
        passes()?;
        let before = usage::written_bytes()?;
        let space = passes()?;
        let written = (usage::written_bytes()? - before) as f64 / (PASSES * data_bytes) as f64;
        let mean = space.iter().sum::<f64>() / space.len() as f64;
        println!("| {name} | {written:.2} | {mean:.2} | {:.2} |", space.into_iter().fold(0.0, f64::max));
    }
    Ok(())
}
