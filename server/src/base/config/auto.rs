//! The value `auto`, with which a setting follows the machine and the process's control group.
//!
//! It is the default. A node cannot know what else needs the memory, so several on one machine need numbers or limits.

use super::Storage;
use crate::base::memory;

/// Memory that is set aside for the node's other buffers, at their default sizes.
const OTHER_MB: u64 = 1_024;
/// The cache gets `1 / CACHE_SHARE` of the rest. The page cache, which holds data compressed, needs memory too.
const CACHE_SHARE: u64 = 4;
/// The largest valid `storage.cache_mb`.
pub(super) const CACHE_MB_MAX: u64 = 1 << 20;
/// Reader threads mostly wait for the disk, so several can share a CPU.
const READ_THREADS_PER_CPU: u64 = 4;
const READ_THREADS_MAX: u64 = 64;

/// Returns the keys that are absent or set to `auto`, each with its value on this machine.
pub(super) fn resolve(given: &::config::Config) -> Vec<(&'static str, u64)> {
    let is_auto = |key: &str| match given.get_string(key) {
        Ok(text) => text.trim().eq_ignore_ascii_case("auto"),
        Err(error) => matches!(error, ::config::ConfigError::NotFound(_)),
    };
    let mut values = Vec::new();
    if is_auto("storage.cache_mb") {
        values.push(("storage.cache_mb", cache_mb(memory::available_mb())));
    }
    if is_auto("storage.read_threads") {
        // This respects the control group's CPU quota.
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        values.push(("storage.read_threads", read_threads(cpus as u64)));
    }
    values
}

fn cache_mb(available_mb: Option<u64>) -> u64 {
    let spare_mb = available_mb.unwrap_or(0).saturating_sub(OTHER_MB);
    (spare_mb / CACHE_SHARE).clamp(Storage::default().cache_mb, CACHE_MB_MAX)
}

fn read_threads(cpus: u64) -> u64 {
    (cpus * READ_THREADS_PER_CPU).min(READ_THREADS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::load::read;

    #[test]
    fn values_follow_the_machine() {
        let sizes = [None, Some(512), Some(2_048), Some(65_536), Some(u64::MAX)];
        assert_eq!(sizes.map(cache_mb), [128, 128, 256, 16_128, CACHE_MB_MAX]);
        assert_eq!([1, 8, 128].map(read_threads), [4, 32, 64]);
    }

    #[test]
    fn auto_applies_unless_a_number_is_set() {
        let load = |lines: &str, flag: Option<&str>| {
            let flags = Vec::from_iter(flag.map(|value| ("storage.cache_mb".to_owned(), value.to_owned())));
            let config = read(Some(&format!("[storage]\n{lines}")), Default::default(), &flags);
            config.map(|config| (config.storage.cache_mb, config.storage.read_threads))
        };
        let here = cache_mb(memory::available_mb());
        let threads = read_threads(std::thread::available_parallelism().unwrap().get() as u64) as u32;
        assert_eq!(load("dir = 'data'", None), Ok((here, threads)));
        assert_eq!(load("cache_mb = 'auto'", Some("7")), Ok((7, threads)));
        assert_eq!(load("cache_mb = 7", Some("Auto")), Ok((here, threads)));
        assert_eq!(load("read_threads = 2", None), Ok((here, 2)));
        assert!(load("cache_mb = [1]", None).is_err());
        assert!(load("cache_mb = 'large'", None).is_err());
        assert!(load("memtable_mb = 'auto'", None).is_err());
    }
}
