//! An on-disk cache of compiled plugins, and markers for compilations in progress.
//!
//! Native code runs with the node's privileges, so a cached file is trusted only if it has a valid MAC under
//! this node's key. Files that were modified, copied from another node or left by another build are
//! recompiled. The key is stored in the same directory (mode 0600); anyone who can read it could also replace
//! the executable.
//!
//! A marker is written before a plugin is compiled and first run, and removed afterwards whatever the result.
//! If a marker records two attempts, the node crashed during both and does not try again. A node that stops
//! does not wait for compilations, so it removes their markers with `Cache::close`.
//!
//! A marker cannot tell which of several concurrent loads caused a crash, so it may blame the wrong plugin. An
//! operator deletes `compiling-HASH` to try again.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::hash::{Hash, Hasher};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use wasmtime::Engine;

use crate::error::Error;
use crate::plugin::PluginHash;
use crate::revision::Revision;

const KEY_FILE: &str = "key";
/// The file extensions of native code: final, and while it is being written.
const NATIVE: &str = "native";
const TEMPORARY: &str = "new";
const MAC_BYTES: usize = 32;
/// How many crashes during a plugin's compilation cause it to be quarantined.
const ATTEMPTS_MAX: u8 = 2;
/// How many compiled plugins a user's cache keeps from earlier commands.
const USER_PLUGINS_MAX: usize = 8;

/// An authenticated on-disk cache of compiled plugins. Open it once per process.
#[derive(Debug)]
pub struct Cache {
    dir: PathBuf,
    key: [u8; 32],
    has_markers: bool,
    /// The markers of the loads in progress, or `None` once the cache is closed.
    markers: Mutex<Option<BTreeSet<PathBuf>>>,
}

impl Cache {
    /// Opens the cache in `dir`, creating the directory if necessary.
    pub fn open(dir: &Path) -> Result<Cache, Error> {
        let failed = |error: io::Error| Error::Host(format!("{}: {error}", dir.display()));
        fs::create_dir_all(dir).map_err(failed)?;
        let key = key(dir).map_err(failed)?;
        Ok(Cache { dir: dir.to_owned(), key, has_markers: true, markers: Mutex::new(Some(BTreeSet::new())) })
    }

    /// Opens the cache of a user's commands, and removes all but the newest plugins from it. It has no markers,
    /// because commands run concurrently and are often interrupted.
    pub fn open_for_user(dir: &Path) -> Result<Cache, Error> {
        let cache = Cache { has_markers: false, ..Cache::open(dir)? };
        let mut files: Vec<PathBuf> = cache.files().collect();
        files.sort_by_cached_key(|file| Reverse(file.metadata().and_then(|file| file.modified()).ok()));
        for file in files.iter().skip(USER_PLUGINS_MAX) {
            let _ = fs::remove_file(file);
        }
        Ok(cache)
    }

    /// Returns the plugin's native code, if it was cached by an engine with the same settings.
    pub(crate) fn get(&self, engine: &Engine, plugin: &PluginHash) -> Option<Vec<u8>> {
        let mut file = fs::read(self.file(engine, plugin)).ok()?;
        let native = file.split_off(file.len().min(MAC_BYTES));
        let mac = blake3::Hash::from_slice(&file).ok()?;
        // Compared in constant time.
        (mac == self.mac(engine, plugin, &native)).then_some(native)
    }

    /// Caches native code. A failure, such as a full disk, only causes recompilation at the next start.
    pub(crate) fn put(&self, engine: &Engine, plugin: &PluginHash, native: &[u8]) {
        let file = self.file(engine, plugin);
        let temporary = file.with_extension(TEMPORARY);
        let written = private(&temporary, false)
            .and_then(|mut out| {
                out.write_all(self.mac(engine, plugin, native).as_bytes())?;
                out.write_all(native)
            })
            .and_then(|()| fs::rename(&temporary, &file));
        if let Err(error) = written {
            let _ = fs::remove_file(&temporary);
            tracing::warn!(file = %file.display(), %error, "plugin_cache_not_written");
        }
    }

    /// Removes a plugin's native code.
    pub(crate) fn remove(&self, engine: &Engine, plugin: &PluginHash) {
        // A file that cannot be removed only wastes disk space until the next start.
        let _ = fs::remove_file(self.file(engine, plugin));
    }

    /// Removes all native code except that of `plugins` for this build and these engine settings. Markers are
    /// kept, so that removing a plugin that crashes nodes does not lift its quarantine.
    pub(crate) fn keep(&self, engine: &Engine, plugins: &BTreeSet<PluginHash>) {
        let kept: BTreeSet<PathBuf> = plugins.iter().map(|plugin| self.file(engine, plugin)).collect();
        // Another thread may be writing the temporary file of a plugin that is kept.
        for file in self.files().filter(|file| !kept.contains(&file.with_extension(NATIVE))) {
            let _ = fs::remove_file(file);
        }
    }

    /// Returns all files of native code, also incomplete ones.
    fn files(&self) -> impl Iterator<Item = PathBuf> {
        let paths = fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.filter(|path| {
            path.extension().is_some_and(|extension| extension == NATIVE || extension == TEMPORARY)
        })
    }

    /// Marks the plugin as being compiled and first run. Fails if that has already crashed the node twice.
    pub(crate) fn mark(&self, plugin: &PluginHash) -> Result<Option<Mark<'_>>, Error> {
        if !self.has_markers {
            return Ok(None);
        }
        let mut guard = self.lock_markers();
        let Some(markers) = guard.as_mut() else { return Err(Error::Host("the node is stopping".into())) };
        // The directory may have been moved away with the data, if the node discarded its disk.
        let _ = fs::create_dir_all(&self.dir);
        let path = self.dir.join(format!("compiling-{plugin}"));
        let before = fs::read(&path).ok().and_then(|bytes| bytes.first().copied()).unwrap_or(0);
        if before >= ATTEMPTS_MAX {
            return Err(Error::Quarantined { attempts: before, mark: path.display().to_string() });
        }
        let marked = private(&path, false).and_then(|mut file| {
            file.write_all(&[before + 1])?;
            file.sync_all()
        });
        marked.map_err(|error| Error::Host(format!("{}: {error}", path.display())))?;
        markers.insert(path.clone());
        Ok(Some(Mark { cache: self, path }))
    }

    /// Removes the markers of the loads in progress, and refuses further loads. A quarantine stays.
    pub(crate) fn close(&self) {
        let markers = self.lock_markers().take();
        for path in markers.unwrap_or_default() {
            let _ = fs::remove_file(path);
        }
    }

    fn lock_markers(&self) -> MutexGuard<'_, Option<BTreeSet<PathBuf>>> {
        self.markers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn file(&self, engine: &Engine, plugin: &PluginHash) -> PathBuf {
        let fingerprint = fingerprint(engine).to_hex();
        self.dir.join(format!("{plugin}-{}.{NATIVE}", &fingerprint[..16]))
    }

    fn mac(&self, engine: &Engine, plugin: &PluginHash, native: &[u8]) -> blake3::Hash {
        let mut mac = blake3::Hasher::new_keyed(&self.key);
        mac.update(&plugin.0).update(fingerprint(engine).as_bytes()).update(native);
        mac.finalize()
    }
}

/// The marker of a compilation in progress. Dropping it removes the marker file.
#[derive(Debug)]
pub(crate) struct Mark<'a> {
    cache: &'a Cache,
    path: PathBuf,
}

impl Drop for Mark<'_> {
    fn drop(&mut self) {
        // A leftover marker only costs the plugin one attempt.
        let _ = fs::remove_file(&self.path);
        if let Some(markers) = self.cache.lock_markers().as_mut() {
            markers.remove(&self.path);
        }
    }
}

/// Hashes everything that affects the generated code: the engine's settings, this build and the plugin
/// interface.
fn fingerprint(engine: &Engine) -> blake3::Hash {
    struct Into(blake3::Hasher);
    impl Hasher for Into {
        fn finish(&self) -> u64 {
            0
        }
        fn write(&mut self, bytes: &[u8]) {
            self.0.update(bytes);
        }
    }
    let mut into = Into(blake3::Hasher::new());
    engine.precompile_compatibility_hash().hash(&mut into);
    into.write(env!("CARGO_PKG_VERSION").as_bytes());
    Revision::ALL.iter().for_each(|revision| into.write(revision.wit().as_bytes()));
    into.0.finalize()
}

/// Reads this node's cache key, or creates it on the first start.
fn key(dir: &Path) -> io::Result<[u8; 32]> {
    let path = dir.join(KEY_FILE);
    let mut key = [0; 32];
    match File::open(&path).and_then(|mut file| file.read_exact(&mut key)) {
        Ok(()) => return Ok(key),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        // A crash left a partial key. Replacing it only causes recompilation.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => fs::remove_file(&path)?,
        Err(error) => return Err(error),
    }
    File::open("/dev/urandom")?.read_exact(&mut key)?;
    let mut file = private(&path, true)?;
    file.write_all(&key)?;
    file.sync_all()?;
    Ok(key)
}

/// Creates a file that only the current user can read.
fn private(path: &Path, new: bool) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).create_new(new).truncate(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::for_compiling;
    use std::os::unix::fs::PermissionsExt as _;

    const PLUGIN: PluginHash = PluginHash([7; 32]);

    #[test]
    fn files_that_this_node_did_not_write_are_not_trusted() {
        let (here, there) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let engine = for_compiling().unwrap();
        let (cache, other) = (Cache::open(here.path()).unwrap(), Cache::open(there.path()).unwrap());
        cache.put(&engine, &PLUGIN, b"native");
        assert_eq!(cache.get(&engine, &PLUGIN).as_deref(), Some(&b"native"[..]));
        assert_eq!(Cache::open(here.path()).unwrap().get(&engine, &PLUGIN).as_deref(), Some(&b"native"[..]));
        let mode = fs::metadata(here.path().join(KEY_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        // A file from another node, one for another plugin, a modified one and a truncated one.
        let file = cache.file(&engine, &PLUGIN);
        fs::copy(&file, other.file(&engine, &PLUGIN)).unwrap();
        assert_eq!(other.get(&engine, &PLUGIN), None);
        fs::copy(&file, cache.file(&engine, &PluginHash([8; 32]))).unwrap();
        assert_eq!(cache.get(&engine, &PluginHash([8; 32])), None);
        let good = fs::read(&file).unwrap();
        for at in [0, good.len() - 1] {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(&file, bad).unwrap();
            assert_eq!(cache.get(&engine, &PLUGIN), None);
        }
        fs::write(&file, &good[..20]).unwrap();
        assert_eq!(cache.get(&engine, &PLUGIN), None);
        cache.put(&engine, &PLUGIN, b"native");
        cache.keep(&engine, &[PLUGIN].into());
        assert!(file.exists() && !cache.file(&engine, &PluginHash([8; 32])).exists());
        cache.remove(&engine, &PLUGIN);
        assert!(!file.exists() && here.path().join(KEY_FILE).exists());
    }

    #[test]
    fn a_users_cache_is_bounded_and_quarantines_nothing() {
        let (dir, engine) = (tempfile::tempdir().unwrap(), for_compiling().unwrap());
        let cache = Cache::open_for_user(dir.path()).unwrap();
        let plugins = (0..=USER_PLUGINS_MAX as u8).map(|number| PluginHash([number; 32]));
        for (age, plugin) in (0..).zip(plugins.clone()) {
            std::mem::forget(cache.mark(&PLUGIN).unwrap());
            cache.put(&engine, &plugin, b"native");
            let written = std::time::UNIX_EPOCH + std::time::Duration::from_secs(100 - age);
            File::open(cache.file(&engine, &plugin)).unwrap().set_modified(written).unwrap();
        }
        let cache = Cache::open_for_user(dir.path()).unwrap();
        let gone: Vec<PluginHash> = plugins.filter(|plugin| cache.get(&engine, plugin).is_none()).collect();
        assert_eq!(gone, [PluginHash([USER_PLUGINS_MAX as u8; 32])]);
    }

    #[test]
    fn a_stop_during_a_load_is_no_crash() {
        let dir = tempfile::tempdir().unwrap();
        let crashing = PluginHash([8; 32]);
        for _ in 0..ATTEMPTS_MAX {
            std::mem::forget(Cache::open(dir.path()).unwrap().mark(&crashing).unwrap());
        }
        for _ in 0..=ATTEMPTS_MAX {
            let cache = Cache::open(dir.path()).unwrap();
            assert!(matches!(cache.mark(&crashing), Err(Error::Quarantined { .. })));
            // The process exits before the loading thread drops its marker.
            std::mem::forget(cache.mark(&PLUGIN).unwrap());
            cache.close();
            assert!(cache.mark(&PLUGIN).unwrap_err().is_transient());
        }
    }

    #[test]
    fn a_plugin_that_two_starts_died_of_is_not_tried_a_third_time() {
        let dir = tempfile::tempdir().unwrap();
        let cache = Cache::open(dir.path()).unwrap();
        drop(cache.mark(&PLUGIN).unwrap());
        for _ in 0..ATTEMPTS_MAX {
            // Simulate a crash, which leaves the marker behind.
            std::mem::forget(cache.mark(&PLUGIN).unwrap());
        }
        let refused = cache.mark(&PLUGIN).unwrap_err();
        assert!(matches!(refused, Error::Quarantined { attempts: ATTEMPTS_MAX, .. }), "{refused:?}");
        assert!(cache.mark(&PluginHash([8; 32])).is_ok());
    }
}
