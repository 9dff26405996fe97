//! Direct I/O for WAL appends, on Linux only.
//!
//! Bytes that are synced immediately and never read gain nothing from the page cache, and writing them back
//! costs CPU and evicts table pages. Direct I/O saves 10 to 15 % of the log thread's CPU time once logs are
//! recycled. `O_DSYNC` might save another request on a disk with FUA, but that has not been measured.
//!
//! If `Appends::write` declines an append, the caller uses buffered I/O. The caller syncs in either case.

use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;

use super::SECTOR_BYTES;

/// Offsets, lengths and addresses of direct writes are multiples of this.
const BLOCK_BYTES: usize = SECTOR_BYTES as usize;
/// Larger appends use buffered I/O.
const APPEND_BYTES_MAX: usize = 1 << 20;

/// The direct I/O state of one file.
#[derive(Default)]
pub(super) enum Appends {
    #[default]
    Untried,
    Open(DirectWriter),
    /// The file system does not support direct I/O with this block size.
    Unsupported,
}

/// A second descriptor of the file, opened for direct I/O, and an aligned buffer.
pub(super) struct DirectWriter {
    file: fs::File,
    memory: Vec<u8>,
}

impl Appends {
    /// Appends whole sectors with direct I/O if possible, and returns whether it did. On an error, any part may
    /// have been written.
    pub(super) fn write(&mut self, file: &fs::File, slices: &[IoSlice<'_>], offset: u64) -> io::Result<bool> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if bytes > APPEND_BYTES_MAX
            || !bytes.is_multiple_of(BLOCK_BYTES)
            || !offset.is_multiple_of(SECTOR_BYTES)
        {
            return Ok(false);
        }
        if matches!(self, Appends::Untried) {
            *self = DirectWriter::open(file).map_or_else(|error| unsupported(&error), Appends::Open);
        }
        let Appends::Open(blocks) = self else { return Ok(false) };
        match blocks.write(slices, offset) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                *self = unsupported(&error);
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }
}

fn unsupported(error: &io::Error) -> Appends {
    tracing::debug!(%error, "direct I/O is unavailable; using buffered I/O for this WAL");
    Appends::Unsupported
}

/// Opens a file a second time, for direct writes.
#[cfg(target_os = "linux")]
fn open_direct(file: &fs::File) -> io::Result<fs::File> {
    use std::os::{fd::AsRawFd, unix::fs::OpenOptionsExt};
    // Open by descriptor, because a log may be renamed while it is open.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    fs::OpenOptions::new().write(true).custom_flags(rustix::fs::OFlags::DIRECT.bits() as i32).open(path)
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_file: &fs::File) -> io::Result<fs::File> {
    Err(io::ErrorKind::Unsupported.into())
}

impl DirectWriter {
    fn open(file: &fs::File) -> io::Result<DirectWriter> {
        let file = open_direct(file)?;
        Ok(DirectWriter { file, memory: vec![0; APPEND_BYTES_MAX + BLOCK_BYTES] })
    }

    fn write(&mut self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let address = self.memory.as_ptr().addr();
        let memory = &mut self.memory[address.next_multiple_of(BLOCK_BYTES) - address..];
        let mut len = 0;
        for slice in slices {
            memory[len..len + slice.len()].copy_from_slice(slice);
            len += slice.len();
        }
        self.file.write_all_at(&memory[..len], offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::Fs;
    use crate::fs::os::OsFs;
    use rand::rngs::SmallRng;
    use rand::{Rng, RngExt, SeedableRng};

    #[test]
    fn a_log_reads_the_same_whichever_way_its_bytes_took() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("log");
        // A recycled log is full of old bytes; the appends go on beyond its end.
        fs::write(&path, vec![0xee; 1 << 20]).expect("written");
        let (file, mut random) = (OsFs.open(&path).expect("there"), SmallRng::seed_from_u64(1));
        let mut expected = Vec::new();
        for step in 0..600 {
            let to_the_edge = BLOCK_BYTES - expected.len() % BLOCK_BYTES;
            let len = match step {
                99 | 199 => to_the_edge,
                100 => APPEND_BYTES_MAX,
                200 => APPEND_BYTES_MAX + BLOCK_BYTES,
                _ => [0, 1, to_the_edge, to_the_edge + 1, 700, 3 * BLOCK_BYTES][random.random_range(0..6)],
            };
            let mut bytes = vec![0; len];
            random.fill_bytes(&mut bytes);
            let (first, second) = bytes.split_at(len / 3);
            let (slices, offset) = ([IoSlice::new(first), IoSlice::new(second)], expected.len() as u64);
            if step % 50 == 25 {
                // An append that counts as failed is overwritten by the next one.
                file.append_at(&[IoSlice::new(&[0xdd; 5_000])], offset).expect("written");
            }
            if step % 75 == 60 { file.write_at(&slices, offset) } else { file.append_at(&slices, offset) }
                .expect("written");
            expected.extend(bytes);
            if step % 7 == 0 {
                assert!(fs::read(&path).expect("read").starts_with(&expected), "after step {step}");
            }
        }
        assert!(fs::read(&path).expect("read").starts_with(&expected));
    }

    #[test]
    fn only_whole_sectors_use_direct_io() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let file = file.as_file();
        file.set_len(1 << 20).expect("disk space");
        let has_direct_io = DirectWriter::open(file).is_ok();
        let mut appends = Appends::default();
        let mut is_direct =
            |len, offset| appends.write(file, &[IoSlice::new(&vec![7; len])], offset).expect("written");
        assert_eq!(is_direct(2 * BLOCK_BYTES, SECTOR_BYTES), has_direct_io);
        assert!(!is_direct(BLOCK_BYTES, 8) && !is_direct(8, SECTOR_BYTES));
    }
}
