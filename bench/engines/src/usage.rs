//! The resources that this process uses, as the operating system counts them.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::time::{ClockId, clock_gettime};

/// Returns the user and system time of all threads.
pub fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the bytes passed to write calls.
pub fn written_bytes() -> Result<u64> {
    field("/proc/self/io", "wchar:")
}

/// Returns the resident memory, without the program's code.
pub fn memory_bytes() -> Result<u64> {
    Ok(field("/proc/self/status", "RssAnon:")? << 10)
}

fn field(file: &str, name: &str) -> Result<u64> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {file}"))?;
    let value =
        text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
    value.with_context(|| format!("{file} has no {name}"))
}

/// Returns the size of a database without its write-ahead logs. Files that vanish meanwhile count as empty.
pub fn disk_bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        Err(_) if path.extension().is_some_and(|kind| kind == "wal" || kind == "log" || kind == "jnl") => 0,
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}
