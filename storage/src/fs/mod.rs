//! The file system abstraction, through which the engine does all its I/O.
//!
//! `os` is the real implementation. `sim` loses unsynced data, tears writes, flips bits and injects errors.
//! There are no memory maps or file positions, and a file name is not durable before [`Fs::sync_dir`].

mod direct;
pub mod os;
pub mod sim;

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

/// The unit in which a device writes. A power loss can garble the whole of a sector that is being written, so a
/// sector is never written again while its synced bytes are needed.
pub(crate) const SECTOR_BYTES: u64 = 4096;

/// Held while a directory is locked; dropping it releases the lock.
pub trait Lock: Send + Sync {}

/// A file system.
pub trait Fs: Send + Sync {
    /// Durably creates a directory and its parents. Succeeds if it exists.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Creates an empty file for reading and writing. Fails if the name exists.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Opens an existing file for reading only.
    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames a file, replacing any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Creates a hard link.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Deletes a file's name. Open handles stay usable.
    fn unlink(&self, path: &Path) -> io::Result<()>;
    /// Returns the sorted names of the files in a directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Makes all name changes in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns the free space on a directory's file system.
    fn available_bytes(&self, dir: &Path) -> io::Result<u64>;
    /// Takes an exclusive advisory lock on a file, creating it if needed. Fails with `WouldBlock` if the lock
    /// is held.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>>;
}

/// An open file. All offsets are explicit.
pub trait File: Send + Sync {
    /// Reads up to `buffer.len()` bytes; fewer only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Like `read_at`, but returns `None` instead of waiting for the device.
    fn try_read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<Option<usize>>;
    /// Writes all slices one after the other. On an error any part may have been written.
    fn write_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Like `write_at`, for an append to a log that is about to be synced. It may bypass the page cache.
    fn append_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write_at(slices, offset)
    }
    /// Makes the file's bytes and length durable. After an error nothing may be assumed.
    fn sync_data(&self) -> io::Result<()>;
    /// Preallocates disk space and extends the length to at least `len`. New bytes read as zeros.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns the disk space that the file occupies, which is less than its length if it is sparse or
    /// compressed.
    fn occupied_bytes(&self) -> io::Result<u64> {
        self.len()
    }
    /// Frees up to `bytes` at the end of a deleted file, and returns how many it freed. A file that still has a
    /// name, such as a hard link, is left alone.
    fn shrink_deleted(&self, _bytes: u64) -> io::Result<u64> {
        Ok(0)
    }
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// Reads exactly `len` bytes; a shorter file is `UnexpectedEof`.
pub(crate) fn read_exact_at(file: &dyn File, len: usize, offset: u64) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; len];
    let mut done = 0;
    while done < len {
        match file.read_at(&mut buffer[done..], offset + done as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => done += n,
        }
    }
    Ok(buffer)
}
