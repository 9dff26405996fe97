//! Direct I/O for WAL appends, on Linux only.
//!
//! Bytes that are synced immediately and never read gain nothing from the page cache, and writing them back
//! costs CPU (`docs/decisions/storage.md`). Direct I/O writes whole blocks, so an append rewrites the earlier
//! bytes of its first block, as a write-back would, and pads its last block with zeros.
//!
//! Both direct and buffered I/O rewrite a sector that holds acknowledged records. They assume that a power
//! loss during a write leaves intact the bytes that the write does not change.
//!
//! If `Appends::write` declines an append, the caller uses buffered I/O. The caller syncs in either case.

use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;

/// Offsets, lengths and addresses of direct writes are multiples of this.
pub(super) const BLOCK_BYTES: usize = 4096;
/// Larger appends use buffered I/O.
const APPEND_BYTES_MAX: usize = 1 << 20;
/// Number of contiguous appends before direct I/O is used. Each switch between buffered and direct I/O costs
/// a read of the last block, so a log that is synced only occasionally stays buffered.
const STREAK_MIN: u32 = 16;

/// The direct I/O state of one file.
#[derive(Default)]
pub(super) struct Appends {
    /// Where the last append ended.
    end: u64,
    /// Number of consecutive contiguous appends.
    streak: u32,
    direct: DirectState,
}

#[derive(Default)]
enum DirectState {
    #[default]
    Untried,
    Open(DirectWriter),
    /// The file system does not support direct I/O with this block size.
    Unsupported,
}

/// A second descriptor of the file, opened for direct I/O, and an aligned buffer.
struct DirectWriter {
    file: fs::File,
    memory: Vec<u8>,
    /// If set, the buffer starts with the file's partial block that ends at this offset.
    holds_up_to: Option<u64>,
}

impl Appends {
    /// Appends with direct I/O if possible, and returns whether it did. The caller must never write before
    /// `offset` again. On an error, any part may have been written.
    pub(super) fn write(&mut self, file: &fs::File, slices: &[IoSlice<'_>], offset: u64) -> io::Result<bool> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        self.streak =
            if offset == self.end && bytes <= APPEND_BYTES_MAX { self.streak.saturating_add(1) } else { 0 };
        self.end = offset + bytes as u64;
        if self.streak < STREAK_MIN {
            return Ok(false);
        }
        if matches!(self.direct, DirectState::Untried) {
            self.direct =
                DirectWriter::open(file).map_or_else(|error| unsupported(&error), DirectState::Open);
        }
        let DirectState::Open(blocks) = &mut self.direct else { return Ok(false) };
        match blocks.write(file, slices, offset) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                self.direct = unsupported(&error);
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }
}

fn unsupported(error: &io::Error) -> DirectState {
    tracing::debug!(%error, "direct I/O is unavailable; using buffered I/O for this WAL");
    DirectState::Unsupported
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
        Ok(DirectWriter { file, memory: vec![0; APPEND_BYTES_MAX + 2 * BLOCK_BYTES], holds_up_to: None })
    }

    fn write(&mut self, cached: &fs::File, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let address = self.memory.as_ptr().addr();
        let memory = &mut self.memory[address.next_multiple_of(BLOCK_BYTES) - address..];
        let mut len = (offset % BLOCK_BYTES as u64) as usize;
        let start = offset - len as u64;
        if self.holds_up_to.take() != Some(offset) {
            cached.read_exact_at(&mut memory[..len], start)?;
        }
        for slice in slices {
            memory[len..len + slice.len()].copy_from_slice(slice);
            len += slice.len();
        }
        let padded = len.next_multiple_of(BLOCK_BYTES);
        memory[len..padded].fill(0);
        // A short write that ends within the padding is complete. If it were reported as failed, recovery
        // could still find it.
        let mut written = 0;
        while written < len {
            match self.file.write_at(&memory[written..padded], start + written as u64) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(more) => written += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        memory.copy_within(len - len % BLOCK_BYTES..len, 0);
        self.holds_up_to = Some(start + len as u64);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::Fs;
    use crate::fs::os::OsFs;
    use rand::rngs::SmallRng;
    use rand::{Rng, RngCore, SeedableRng};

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
                100 => APPEND_BYTES_MAX,
                200 => APPEND_BYTES_MAX + 1,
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
    fn only_contiguous_appends_use_direct_io() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let file = file.as_file();
        file.set_len(1 << 20).expect("disk space");
        let has_direct_io = DirectWriter::open(file).is_ok();
        let mut appends = Appends::default();
        let mut direct = |offsets: &mut dyn Iterator<Item = u64>| {
            offsets.filter(|at| appends.write(file, &[IoSlice::new(b"x")], *at).expect("written")).count()
        };
        assert_eq!(direct(&mut (1..100).step_by(2)), 0);
        assert_eq!(direct(&mut (200..300)), if has_direct_io { 100 - STREAK_MIN as usize } else { 0 });
        assert_eq!(direct(&mut (301..305)), 0);
    }
}
