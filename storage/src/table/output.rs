//! Writes new table files and value files.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::files::Files;
use super::format::{EncodedBlock, Handle};
use crate::error::Error;
use crate::fs::File;

/// Size of the write buffer.
const WRITE_BYTES: usize = 256 << 10;

/// The files of an unfinished table. Dropping this deletes them.
pub(super) struct NewFiles {
    files: Arc<Files>,
    sync_bytes: u64,
    paths: Vec<PathBuf>,
}

impl NewFiles {
    pub(super) fn new(files: Arc<Files>, sync_bytes: u64) -> NewFiles {
        NewFiles { files, sync_bytes, paths: Vec::new() }
    }

    /// Creates a file with the next number.
    pub(super) fn create(&mut self, name: fn(&Path, u64) -> PathBuf, header: &[u8]) -> Result<Output, Error> {
        let number = self.files.new_number();
        let path = name(&self.files.dir, number);
        let file = self.files.fs.create(&path).map_err(|e| Error::io("create", &path, e))?;
        self.paths.push(path.clone());
        let (buffer, sync_bytes) = (header.to_vec(), self.sync_bytes);
        Ok(Output { number, path, hasher: None, file, buffer, flushed: 0, synced: 0, sync_bytes })
    }

    /// Leaves the files in place.
    pub(super) fn keep(mut self) {
        self.paths.clear();
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        self.paths.iter().for_each(|path| self.files.discard(path));
    }
}

/// A buffered, append-only file that is synced incrementally. Syncing a whole file at once would stall WAL
/// syncs until it finished.
pub(super) struct Output {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    /// Receives all bytes that are written to the file.
    pub(super) hasher: Option<blake3::Hasher>,
    file: Arc<dyn File>,
    buffer: Vec<u8>,
    flushed: u64,
    synced: u64,
    sync_bytes: u64,
}

impl Output {
    pub(super) fn position(&self) -> u64 {
        self.flushed + self.buffer.len() as u64
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.make_room(bytes.len())?;
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    pub(super) fn put_block(&mut self, block: &EncodedBlock, salt: u64) -> Result<Handle, Error> {
        self.make_room(block.len())?;
        let offset = self.position();
        block.put(&mut self.buffer, salt, offset);
        Ok(Handle { offset, len: block.len() as u64 })
    }

    fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        if self.buffer.len() + bytes <= WRITE_BYTES {
            return Ok(());
        }
        if self.position() + bytes as u64 - self.synced > self.sync_bytes {
            self.sync()
        } else {
            self.flush()
        }
    }

    fn flush(&mut self) -> Result<(), Error> {
        let written = self.file.write_at(&[IoSlice::new(&self.buffer)], self.flushed);
        written.map_err(|e| Error::io("write", &self.path, e))?;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&self.buffer);
        }
        self.flushed += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Makes all bytes durable.
    pub(super) fn sync(&mut self) -> Result<(), Error> {
        if self.synced < self.position() {
            self.flush()?;
            self.file.sync_data().map_err(|e| Error::failed_sync(&self.path, e))?;
            self.synced = self.flushed;
        }
        Ok(())
    }
}
