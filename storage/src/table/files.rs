//! The table files and value files of a database: a bounded set of open descriptors, the live bytes of each
//! value file, and the deletion of obsolete files.
//!
//! A value file is live for as long as a live table lists it. A file may have to be reopened by name, so an
//! obsolete one is deleted only once no reader holds a table that needs it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use quick_cache::sync::{Cache as QuickCache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, UnitWeighter};
use rustix::io::Errno;

use super::format::HEADER_BYTES;
use super::health::DamageNumbers;
use super::values::ValueRef;
use super::{ReadMode, Table, TableMeta};
use crate::cache::{Cache, FixedHash};
use crate::error::Error;
use crate::fs::{File, Fs};
use crate::metrics::{Counters, Metrics};
use crate::names;
use crate::options::Options;

/// An immutable file, which exists at least as long as a table holds this.
pub(crate) struct StoredFile {
    pub(crate) number: u64,
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
    /// Of a value file, the bytes to which live tables point.
    live_bytes: AtomicU64,
}

impl StoredFile {
    pub(super) fn new(number: u64, path: PathBuf, bytes: u64) -> Arc<StoredFile> {
        Arc::new(StoredFile { number, path, bytes, live_bytes: AtomicU64::new(0) })
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Relaxed)
    }

    pub(crate) fn dead_bytes(&self) -> u64 {
        self.bytes.saturating_sub(HEADER_BYTES as u64 + self.live_bytes())
    }
}

/// The state that all tables of a database share.
pub(crate) struct Files {
    pub(crate) fs: Arc<dyn Fs>,
    pub(crate) dir: PathBuf,
    pub(crate) cache: Cache,
    pub(crate) counters: Arc<Counters>,
    pub(crate) damage_numbers: Arc<DamageNumbers>,
    /// The number of the next file of any kind.
    pub(crate) next_number: AtomicU64,
    open: QuickCache<u64, Arc<dyn File>, UnitWeighter, FixedHash>,
    value_files: Mutex<BTreeMap<u64, Arc<StoredFile>>>,
    obsolete: Mutex<Vec<Arc<StoredFile>>>,
}

impl Files {
    pub(crate) fn new(fs: Arc<dyn Fs>, dir: &Path, options: &Options, next_number: u64) -> Arc<Files> {
        let open_max = options.open_files_max.max(1);
        let limits = OptionsBuilder::new()
            .estimated_items_capacity(open_max)
            .weight_capacity(open_max as u64)
            .shards(1)
            .build()
            .expect("both capacities are set");
        Arc::new(Files {
            fs,
            dir: dir.to_owned(),
            cache: Cache::new(options.cache_bytes),
            counters: Arc::default(),
            damage_numbers: Arc::default(),
            next_number: AtomicU64::new(next_number),
            open: QuickCache::with_options(limits, UnitWeighter, FixedHash, DefaultLifecycle::default()),
            value_files: Mutex::default(),
            obsolete: Mutex::default(),
        })
    }

    pub(crate) fn new_number(&self) -> u64 {
        self.next_number.fetch_add(1, Relaxed)
    }

    /// Returns a descriptor of the file, or `None` if a non-blocking read would have to open it.
    pub(super) fn open(&self, file: &StoredFile, mode: ReadMode) -> Result<Option<Arc<dyn File>>, Error> {
        let cached = self.open.get(&file.number);
        if cached.is_some() || mode == ReadMode::NonBlocking {
            return Ok(cached);
        }
        let opened = self.fs.open_read(&file.path).map_err(|error| match Errno::from_io_error(&error) {
            Some(Errno::MFILE | Errno::NFILE) => Error::Overloaded,
            _ if error.kind() == io::ErrorKind::NotFound => {
                Error::corruption(&file.path, 0, "file is missing")
            }
            _ => Error::io("open", &file.path, error),
        })?;
        self.open.insert(file.number, opened.clone());
        Ok(Some(opened))
    }

    /// Returns the value file that a table lists. All tables that list it get the same one.
    pub(super) fn value_file(&self, listed: ValueRef) -> Arc<StoredFile> {
        let ValueRef { number, file_bytes, .. } = listed;
        let new = || StoredFile::new(number, names::values(&self.dir, number), file_bytes);
        self.value_files.lock().entry(number).or_insert_with(new).clone()
    }

    /// Accounts for a durable manifest edit. Calls must not overlap.
    pub(crate) fn replace(&self, removed: &[Arc<Table>], added: &[Arc<Table>]) {
        for (file, bytes) in added.iter().flat_map(|table| table.value_files()) {
            file.live_bytes.fetch_add(bytes, Relaxed);
        }
        let mut obsolete: Vec<_> = removed.iter().map(|table| table.file.clone()).collect();
        for (file, bytes) in removed.iter().flat_map(|table| table.value_files()) {
            if file.live_bytes.fetch_sub(bytes, Relaxed) == bytes {
                obsolete.extend(self.value_files.lock().remove(&file.number));
            }
        }
        self.obsolete.lock().extend(obsolete);
    }

    /// Returns one obsolete file that no reader needs, for the caller to delete.
    pub(crate) fn take_obsolete(&self) -> Option<Arc<StoredFile>> {
        let mut obsolete = self.obsolete.lock();
        let unused = obsolete.iter().position(|file| Arc::strong_count(file) == 1)?;
        let file = obsolete.remove(unused);
        drop(obsolete);
        self.open.remove(&file.number);
        self.cache.forget_file(file.number);
        Some(file)
    }

    /// Deletes a table that never entered the manifest, and the value files that were written with it.
    pub(crate) fn discard_table(&self, meta: &TableMeta) {
        self.open.remove(&meta.number);
        self.discard(&names::table(&self.dir, meta.number));
        for ValueRef { number, .. } in meta.new_value_files() {
            self.value_files.lock().remove(&number);
            self.discard(&names::values(&self.dir, number));
        }
    }

    /// Deletes an unneeded file. If that fails, the next open deletes it as an orphan.
    pub(crate) fn discard(&self, path: &Path) {
        if let Err(error) = self.fs.unlink(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(file = %path.display(), %error, "failed to delete an obsolete file");
        }
    }

    pub(crate) fn report(&self, metrics: &mut Metrics) {
        for file in self.value_files.lock().values().filter(|file| file.live_bytes() > 0) {
            metrics.value_files += 1;
            metrics.value_file_bytes += file.bytes;
            metrics.value_dead_bytes += file.dead_bytes();
        }
        metrics.open_files = self.open.len() as u64;
        self.cache.report(metrics);
    }
}
