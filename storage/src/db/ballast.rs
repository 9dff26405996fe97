//! The ballast: a file that reserves disk space, and is deleted when the disk fills up.
//!
//! `commit`, `install` and `recovery` release it when they run out of space. Until it is restored, the disk
//! counts as full, and only writes that free space or keep the node running are accepted: removes,
//! records without a body, such as the tombstone of a delete, and those with a [`Priority`] above a value's.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::Inner;
use crate::error::Error;
use crate::fs::{File, Fs};
use crate::names;
use crate::record::{Op, Priority};

/// Size of each write when the ballast has to be filled with data.
const PIECE_BYTES: u64 = 1 << 20;

/// Tracks whether the ballast file exists.
pub(super) struct Ballast {
    held: AtomicBool,
    /// Held while the file is created or deleted.
    changing: Mutex<()>,
}

impl Ballast {
    pub(super) fn new(held: bool) -> Ballast {
        Ballast { held: AtomicBool::new(held), changing: Mutex::default() }
    }

    pub(super) fn is_held(&self) -> bool {
        self.held.load(Ordering::Relaxed)
    }
}

/// Creates the ballast file, or keeps the existing one. Returns false if there is not enough space or `bytes`
/// is 0.
pub(super) fn create(fs: &dyn Fs, dir: &Path, bytes: u64) -> Result<bool, Error> {
    let path = names::ballast(dir);
    if bytes == 0 {
        release(fs, dir)?;
        return Ok(false);
    }
    let file = match fs.open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs.create(&path).map_err(|e| Error::io("create", &path, e))?
        }
        Err(error) => return Err(Error::io("open", &path, error)),
    };
    let len = file.len().map_err(|e| Error::io("read", &path, e))?;
    if len > bytes {
        // The file was created with a larger setting.
        release(fs, dir)?;
        return create(fs, dir, bytes);
    }
    if occupies(file.as_ref(), bytes).map_err(|e| Error::io("read", &path, e))? && len == bytes {
        return Ok(true);
    }
    // Sync, so that the space is still reserved after a power loss.
    let made =
        reserve(file.as_ref(), &path, bytes).and_then(|()| file.sync_data()).and_then(|()| fs.sync_dir(dir));
    match made.map_err(|e| Error::io("allocate", &path, e)) {
        Ok(()) => Ok(true),
        Err(Error::NoSpace { .. }) => {
            release(fs, dir)?;
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Returns whether the file occupies about `bytes` of disk space. File systems count in different ways, so a
/// tenth may be missing.
fn occupies(file: &dyn File, bytes: u64) -> io::Result<bool> {
    Ok(file.occupied_bytes()? >= bytes - bytes / 10)
}

/// Makes the file occupy `bytes` of disk space. Some file systems, such as ZFS, report a successful
/// allocation but reserve nothing. There, the file is filled with bytes that can be neither compressed nor
/// deduplicated with another node's ballast.
fn reserve(file: &dyn File, path: &Path, bytes: u64) -> io::Result<()> {
    file.allocate(bytes)?;
    if occupies(file, bytes)? {
        return Ok(());
    }
    let mut noise = blake3::Hasher::new().update(path.as_os_str().as_encoded_bytes()).finalize_xof();
    let mut buffer = vec![0; PIECE_BYTES as usize];
    for offset in (0..bytes).step_by(buffer.len()) {
        let piece = &mut buffer[..(bytes - offset).min(PIECE_BYTES) as usize];
        noise.fill(piece);
        file.write_at(&[IoSlice::new(piece)], offset)?;
    }
    Ok(())
}

/// Deletes the ballast file. Returns whether it existed.
pub(super) fn release(fs: &dyn Fs, dir: &Path) -> Result<bool, Error> {
    let path = names::ballast(dir);
    match fs.unlink(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::io("remove", &path, error)),
    }
}

impl Inner {
    /// Returns whether a full disk accepts a write with these operations.
    pub(super) fn is_allowed_when_full(&self, ops: &[Op]) -> bool {
        ops.iter().all(|op| match op {
            Op::Put { key, record } | Op::Merge { key, record } if !record.body.is_empty() => {
                match self.fold.priority(key, &record.head) {
                    Priority::Value => false,
                    Priority::Delete => self.available_bytes() >= self.options.ballast_bytes / 2,
                    Priority::Essential => true,
                }
            }
            _ => true,
        })
    }

    /// Returns whether the ballast has been released, so that writes with values are rejected.
    pub(super) fn is_full(&self) -> bool {
        self.options.ballast_bytes > 0 && !self.ballast.is_held()
    }

    /// Releases the ballast after an operation ran out of space. Returns true if the operation should be
    /// retried.
    pub(super) fn release_ballast(&self) -> bool {
        let _changing = self.ballast.changing.lock();
        if !self.ballast.held.swap(false, Ordering::Relaxed) {
            return false;
        }
        match release(self.fs.as_ref(), &self.dir) {
            Ok(released) => {
                tracing::warn!(
                    dir = %self.dir.display(),
                    bytes = self.options.ballast_bytes,
                    "disk full: ballast released; values are refused until space is freed"
                );
                released
            }
            Err(error) => {
                tracing::warn!(%error, "failed to release the ballast");
                false
            }
        }
    }

    /// Recreates the ballast once there is space for it plus one memtable. The margin prevents flapping.
    pub(super) fn restore_ballast(&self) {
        if !self.is_full() || self.check_usable().is_err() {
            return;
        }
        let _changing = self.ballast.changing.lock();
        if !self.is_full() || self.available_bytes() < self.wanted_bytes() {
            return;
        }
        match create(self.fs.as_ref(), &self.dir, self.options.ballast_bytes) {
            Ok(true) => {
                self.ballast.held.store(true, Ordering::Relaxed);
                tracing::info!(dir = %self.dir.display(), "disk space recovered: all writes are accepted again");
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "failed to restore the ballast"),
        }
    }

    /// Returns how many bytes must be freed before writes with values are accepted again.
    pub(super) fn lacking_bytes(&self) -> u64 {
        self.wanted_bytes().saturating_sub(self.available_bytes())
    }

    fn wanted_bytes(&self) -> u64 {
        self.options.ballast_bytes + self.options.memtable_bytes as u64
    }

    /// Returns the free disk space, or `u64::MAX` if it is unknown.
    pub(super) fn available_bytes(&self) -> u64 {
        self.fs.available_bytes(&self.dir).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::os::OsFs;

    #[test]
    fn a_sparse_ballast_is_filled_with_bytes_that_do_not_compress() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, bytes) = (names::ballast(dir.path()), 2 * PIECE_BYTES + 5_000);
        // A sparse file is what an allocation leaves on ZFS.
        std::fs::File::create(&path).and_then(|file| file.set_len(bytes)).expect("a sparse file");
        assert!(create(&OsFs, dir.path(), bytes).expect("there is disk space"));
        let content = std::fs::read(&path).expect("read");
        assert_eq!(content.len() as u64, bytes);
        assert!(zstd::bulk::compress(&content, 3).expect("compressed").len() >= content.len());
    }
}
