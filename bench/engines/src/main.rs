//! Benchmarks of the storage engine beside RocksDB and fjall, for Linux. Each prints a Markdown table.
//!
//! ```sh
//! micromamba create -p /tmp/rocksdb -c conda-forge rocksdb     # or install librocksdb-dev
//! ROCKSDB_LIB_DIR=/tmp/rocksdb/lib cargo run --release --manifest-path bench/engines/Cargo.toml -- cpu
//! ```
//!
//! The databases are created in `TMPDIR`, which should be on the disk to be measured.

mod compare;
mod data;
mod engine;
mod latency;
mod scale;
mod usage;

use anyhow::{Context, Result, bail};

const USAGE: &str = "usage: merganser-bench-engines BENCHMARK [MB of data]
  cpu            CPU time to fill, overwrite, read and scan, at 100 B, 1 KB and 10 KB
  amplification  bytes written and space used under steady overwrites of 10 KB values
  scale          memory and restart time at two sizes, beside a model that extends to 4 TB
  latency        latency of synced writes through flushes, compactions and a change of strategy";

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let bytes = |default_mb: u32| -> Result<u64> {
        let mb = args.get(1).map_or(Some(default_mb), |mb| mb.parse().ok().filter(|mb| *mb >= 10));
        Ok(u64::from(mb.context("the size must be a number of MB, at least 10")?) * 1_000_000)
    };
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["cpu"] | ["cpu", _] => compare::cpu(bytes(200)?),
        ["amplification"] | ["amplification", _] => compare::amplification(bytes(300)?),
        ["scale"] | ["scale", _] => scale::run(bytes(3_000)?),
        ["latency"] | ["latency", _] => latency::run(bytes(200)?),
        [scale::RESTART, dir, keys] => scale::restart(dir.as_ref(), keys.parse()?),
        _ => bail!(USAGE),
    }
}
