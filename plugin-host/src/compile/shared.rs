//! A cache of native code that several processes share. Whoever can write there can run code in those processes.
//!
//! The nodes of one machine can share the built-in modules. The tests share all modules, because they start hundreds
//! of nodes: `.ci/run` names an empty directory in `MERGANSER_TEST_PLUGIN_CACHE`, which only debug builds read.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use wasmtime::Engine;

use super::Cache;
use crate::error::Error;
use crate::plugin::PluginHash;

const VARIABLE: &str = "MERGANSER_TEST_PLUGIN_CACHE";
/// Smaller modules compile quickly, and the tests of a node's own cache rely on their being compiled.
const MODULE_BYTES_MIN: usize = 16 << 10;
/// The wait for another process is bounded, because a test may have paused it.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(45);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the directory of the tests' cache, if there is one and it takes this module.
pub(crate) fn dir_for(wasm: &[u8]) -> Option<PathBuf> {
    if !cfg!(debug_assertions) || wasm.len() < MODULE_BYTES_MIN {
        return None;
    }
    std::env::var_os(VARIABLE).filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

/// Returns the plugin's native code from the cache in `dir`. Only the first process that needs it calls `compile`.
pub(crate) fn get_or_compile(
    dir: &Path,
    engine: &Engine,
    plugin: &PluginHash,
    compile: impl FnOnce() -> Result<Vec<u8>, Error>,
) -> Result<Vec<u8>, Error> {
    let cache = open(dir)?;
    if let Some(native) = cache.get(engine, plugin) {
        return Ok(native);
    }
    let _compiling = lock(&lock_file(dir, plugin));
    if let Some(native) = cache.get(engine, plugin) {
        return Ok(native);
    }
    let native = compile()?;
    cache.put(engine, plugin, &native);
    Ok(native)
}

pub(crate) fn open(dir: &Path) -> Result<Cache, Error> {
    // `Cache::open` reports a failure.
    let _ = std::fs::create_dir_all(dir);
    // The first process creates the cache's key.
    let _opening = lock(&dir.join("key.lock"));
    Cache::open(dir)
}

/// Returns the file that a process locks while it compiles the plugin.
pub(crate) fn lock_file(dir: &Path, plugin: &PluginHash) -> PathBuf {
    dir.join(format!("{plugin}.lock"))
}

/// Locks a file until the result is dropped. Going on without the lock at worst repeats a compilation.
fn lock(path: &Path) -> Option<File> {
    let file = File::create(path).ok()?;
    let deadline = Instant::now() + LOCK_WAIT_MAX;
    loop {
        match file.try_lock() {
            Ok(()) => return Some(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::sleep(LOCK_POLL_INTERVAL)
            }
            Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn concurrent_loads_compile_once() {
        let (dir, engine) = (tempfile::tempdir().unwrap(), crate::engine::for_compiling().unwrap());
        let (plugin, compilations) = (PluginHash([7; 32]), AtomicU32::new(0));
        let failed = get_or_compile(dir.path(), &engine, &plugin, || Err(Error::Host("busy".into())));
        assert!(failed.is_err());
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let native = get_or_compile(dir.path(), &engine, &plugin, || {
                        compilations.fetch_add(1, Ordering::Relaxed);
                        Ok(b"native".to_vec())
                    });
                    assert_eq!(native.unwrap(), b"native");
                });
            }
        });
        assert_eq!(compilations.into_inner(), 1);
    }
}
