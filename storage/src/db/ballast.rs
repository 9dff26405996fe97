//! Room that is kept back for a full disk: a file that holds nothing and is given up when there is no other room.
//!
//! In: work that found the disk full. Out: the ballast's room, once; and the answer whether the disk counts as full.
//! While the ballast is gone, only writes that keep the node alive or make room are taken: removes, and records of a
//! head alone, such as what a delete leaves. Deliberately absent: which work may ask (`commit`, `install`, `recovery`).

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::Inner;
use crate::error::Error;
use crate::fs::{File, Fs};
use crate::names;
use crate::record::Op;

/// A ballast that has to be written is written in pieces of this size.
const PIECE_BYTES: u64 = 1 << 20;

/// Whether there is a ballast.
pub(super) struct Ballast {
    held: AtomicBool,
    /// Taken to make the file or to give it up.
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

/// Makes the ballast, or keeps the one that is there; false: there is no room for it.
pub(super) fn make(fs: &dyn Fs, dir: &Path, bytes: u64) -> Result<bool, Error> {
    let path = names::ballast(dir);
    if bytes == 0 {
        give_up(fs, dir)?;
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
        // Made under another setting.
        give_up(fs, dir)?;
        return make(fs, dir, bytes);
    }
    if occupies(file.as_ref(), bytes).map_err(|e| Error::io("read", &path, e))? && len == bytes {
        return Ok(true);
    }
    // Synced, so that the room is still there after a power loss.
    let made =
        reserve(file.as_ref(), &path, bytes).and_then(|()| file.sync_data()).and_then(|()| fs.sync_dir(dir));
    match made.map_err(|e| Error::io("allocate", &path, e)) {
        Ok(()) => Ok(true),
        Err(Error::NoSpace { .. }) => {
            give_up(fs, dir)?;
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Whether the file takes about so much disk space. File systems count in different ways, so a tenth may be missing.
fn occupies(file: &dyn File, bytes: u64) -> io::Result<bool> {
    Ok(file.occupied_bytes()? >= bytes - bytes / 10)
}

/// Makes the file take so much disk space. Some file systems, such as ZFS, report an allocation as done and reserve nothing.
/// There the file is filled with bytes that can be neither compressed nor shared with another node's ballast.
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

/// Gives the ballast's room back to the file system; whether there was any.
pub(super) fn give_up(fs: &dyn Fs, dir: &Path) -> Result<bool, Error> {
    let path = names::ballast(dir);
    match fs.unlink(&path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(Error::io("remove", &path, error)),
    }
}

/// Whether operations only remove, or store what keeps a node alive: no values.
pub(super) fn spares_room(ops: &[Op]) -> bool {
    ops.iter().all(|op| match op {
        Op::Put { record, .. } | Op::Merge { record, .. } => record.body.is_empty(),
        Op::Remove { .. } => true,
    })
}

impl Inner {
    /// Whether the ballast had to be given up, so that no values are taken.
    pub(super) fn is_full(&self) -> bool {
        self.options.ballast_bytes > 0 && !self.ballast.is_held()
    }

    /// Gives the ballast up for work that found no room. True: it is worth another attempt.
    pub(super) fn release_ballast(&self) -> bool {
        let _changing = self.ballast.changing.lock();
        if !self.ballast.held.swap(false, Ordering::Relaxed) {
            return false;
        }
        match give_up(self.fs.as_ref(), &self.dir) {
            Ok(released) => {
                tracing::warn!(
                    dir = %self.dir.display(),
                    bytes = self.options.ballast_bytes,
                    "the disk is full: the ballast is given up, and only removes are taken until there is room"
                );
                released
            }
            Err(error) => {
                tracing::warn!(%error, "could not give up the ballast");
                false
            }
        }
    }

    /// Makes the ballast again once that leaves room for a memtable besides, so that it does not come and go.
    pub(super) fn restore_ballast(&self) {
        if !self.is_full() || self.check_usable().is_err() {
            return;
        }
        let _changing = self.ballast.changing.lock();
        if !self.is_full() || self.available_bytes() < self.wanted_bytes() {
            return;
        }
        match make(self.fs.as_ref(), &self.dir, self.options.ballast_bytes) {
            Ok(true) => {
                self.ballast.held.store(true, Ordering::Relaxed);
                tracing::info!(dir = %self.dir.display(), "there is room again: all writes are taken");
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "could not make the ballast again"),
        }
    }

    /// What must be freed before values are taken again.
    pub(super) fn lacking_bytes(&self) -> u64 {
        self.wanted_bytes().saturating_sub(self.available_bytes())
    }

    fn wanted_bytes(&self) -> u64 {
        self.options.ballast_bytes + self.options.memtable_bytes as u64
    }

    /// What may still be written; where nobody can tell, anything.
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
        // What an allocation leaves on ZFS.
        std::fs::File::create(&path).and_then(|file| file.set_len(bytes)).expect("a sparse file");
        assert!(make(&OsFs, dir.path(), bytes).expect("there is disk space"));
        let content = std::fs::read(&path).expect("read");
        assert_eq!(content.len() as u64, bytes);
        assert!(zstd::bulk::compress(&content, 3).expect("compressed").len() >= content.len());
    }
}
