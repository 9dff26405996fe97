//! Appends frames to one log file, and tracks its written and durable offsets.
//!
//! A log is synced only at a sector boundary, so a torn write cannot take synced frames with it.
//!
//! The file is always longer than its frames, and its length is durable before a frame relies on it. No crash can
//! therefore leave a file that ends at or within a frame, and such a file is known to be truncated.
//!
//! Nothing is retried. A failed sync is reported once, and the caller poisons the database.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::format::{
    FRAME_HEADER_BYTES, FrameBuilder, FrameHeader, HEADER_BYTES, LogHeader, PAYLOAD_BYTES_MAX, encode_link,
    payload_checksum,
};
use super::reader::Frame;
use crate::error::Error;
use crate::fs::{File, SECTOR_BYTES};

static ZEROS: [u8; SECTOR_BYTES as usize] = [0; SECTOR_BYTES as usize];
/// A file that is too short grows by one in this many bytes more than it needs, because each step costs a sync.
const GROWTH_DIVISOR: u64 = 8;

/// Returns the shortest file for a log of `log_len` bytes. It has room for the next frame's header.
fn file_len_min(log_len: u64) -> u64 {
    (log_len + FRAME_HEADER_BYTES as u64).next_multiple_of(SECTOR_BYTES)
}

/// Makes the file of a new log long enough for `log_len` bytes, and returns its length.
pub(crate) fn prepare_file(file: &dyn File, path: &Path, log_len: u64) -> Result<u64, Error> {
    let (len, len_min) = (file.len().map_err(|e| Error::io("measure", path, e))?, file_len_min(log_len));
    if len < len_min {
        file.allocate(len_min).map_err(|e| Error::io("allocate", path, e))?;
    }
    Ok(len.max(len_min))
}

pub(crate) struct LogWriter {
    file: Arc<dyn File>,
    path: PathBuf,
    number: u64,
    salt: u64,
    /// The offset of the next frame.
    written: u64,
    /// The offset up to which the log is durable.
    durable: u64,
    /// A length that the file has even after a crash.
    file_len: u64,
    sequence_next: u64,
}

impl LogWriter {
    /// Starts a log by writing its header. The caller must sync the file and its directory.
    pub(crate) fn unsynced(
        file: Arc<dyn File>,
        path: &Path,
        header: &LogHeader,
        sequence_next: u64,
    ) -> Result<LogWriter, Error> {
        file.write_at(&[IoSlice::new(&header.encode())], 0).map_err(|e| Error::io("write", path, e))?;
        Ok(LogWriter {
            file,
            path: path.to_owned(),
            number: header.number,
            salt: header.salt,
            written: HEADER_BYTES,
            durable: 0,
            file_len: header.file_len,
            sequence_next,
        })
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the log's length, which is the offset of the next frame.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Returns the sequence number of the next write.
    pub(crate) fn sequence_next(&self) -> u64 {
        self.sequence_next
    }

    pub(crate) fn has_unsynced(&self) -> bool {
        self.durable < self.written
    }

    /// Writes one frame with one vectored write, and returns its length. On an error the offset does not advance,
    /// so the next frame overwrites any partial write. Set `will_sync` if a sync follows immediately: the frame is
    /// then padded to the end of its last sector.
    pub(crate) fn append(&mut self, staged: &FrameBuilder, will_sync: bool) -> Result<u64, Error> {
        let end = self.written + (FRAME_HEADER_BYTES + staged.payload_len()) as u64;
        let padding = if will_sync { end.next_multiple_of(SECTOR_BYTES) - end } else { 0 };
        let parts = staged.parts().chain([&ZEROS[..padding as usize]]).collect::<Vec<_>>();
        self.write_frame(&parts, staged.writes + padding as u32, self.sequence_next, will_sync)
    }

    /// Fills the last sector with an empty frame, so that the log can be synced. Returns the frame's length, or 0
    /// if none was needed.
    pub(crate) fn pad(&mut self) -> Result<u64, Error> {
        if self.written.is_multiple_of(SECTOR_BYTES) {
            return Ok(0);
        }
        self.append(&FrameBuilder::default(), true)
    }

    /// Returns the length that a log of `len` bytes has after [`LogWriter::pad`].
    pub(crate) fn padded_len(len: u64) -> u64 {
        if len.is_multiple_of(SECTOR_BYTES) {
            return len;
        }
        (len + FRAME_HEADER_BYTES as u64).next_multiple_of(SECTOR_BYTES)
    }

    /// Copies a frame from another log.
    pub(crate) fn copy(&mut self, frame: &Frame) -> Result<(), Error> {
        self.write_frame(&[&frame.payload], frame.header.writes, frame.header.sequence_first, false).map(drop)
    }

    fn write_frame(
        &mut self,
        parts: &[&[u8]],
        writes: u32,
        sequence_first: u64,
        will_sync: bool,
    ) -> Result<u64, Error> {
        let payload_len: usize = parts.iter().map(|part| part.len()).sum();
        assert!(payload_len <= PAYLOAD_BYTES_MAX, "write sizes are checked on submission");
        let header = FrameHeader {
            payload_len: payload_len as u32,
            writes,
            sequence_first,
            durable_below: self.durable,
            payload_checksum: payload_checksum(self.salt, parts.iter().copied()),
        };
        self.make_room(self.written + header.frame_len())?;
        let header_bytes = header.encode(self.number, self.salt, self.written);
        let alignment = header.frame_len() as usize - FRAME_HEADER_BYTES - payload_len;
        let mut slices = vec![IoSlice::new(&header_bytes)];
        slices.extend(parts.iter().filter(|part| !part.is_empty()).map(|part| IoSlice::new(part)));
        slices.push(IoSlice::new(&ZEROS[..alignment]));
        let write = if will_sync { File::append_at } else { File::write_at };
        write(self.file.as_ref(), &slices, self.written).map_err(|error| self.io_error("write", error))?;
        self.written += header.frame_len();
        self.sequence_next = sequence_first + u64::from(writes);
        Ok(header.frame_len())
    }

    /// Durably extends the file, unless it is long enough for a log of `log_len` bytes.
    fn make_room(&mut self, log_len: u64) -> Result<(), Error> {
        if self.file_len < file_len_min(log_len) {
            let allocate = |file_len| self.file.allocate(file_len).map(|()| file_len);
            // A disk that is nearly full may still have room for this write.
            let file_len = allocate(file_len_min(log_len + self.file_len / GROWTH_DIVISOR))
                .or_else(|_| allocate(file_len_min(log_len)))
                .map_err(|error| self.io_error("allocate", error))?;
            // The last sector may be written again, so its frames do not count as durable.
            self.file.sync_data().map_err(|error| Error::failed_sync(&self.path, error))?;
            self.file_len = file_len;
        }
        Ok(())
    }

    /// Names the next log after the last frame. The caller must sync. If this fails, the log may go on.
    pub(crate) fn link(&self, next: u64) -> Result<(), Error> {
        let link = encode_link(next, self.salt, self.written);
        self.file
            .write_at(&[IoSlice::new(&link)], self.written)
            .map_err(|error| self.io_error("write", error))
    }

    /// Makes everything written durable.
    pub(crate) fn sync(&mut self) -> Result<(), Error> {
        assert!(self.written.is_multiple_of(SECTOR_BYTES), "the next frame must not share a synced sector");
        self.file.sync_data().map_err(|error| self.io_error("sync", error))?;
        self.durable = self.written;
        Ok(())
    }

    fn io_error(&self, op: &'static str, error: io::Error) -> Error {
        Error::io(op, &self.path, error)
    }
}
