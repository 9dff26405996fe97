//! The real file system, accessed through std and rustix without buffering of its own. WAL appends may use
//! direct I/O (see `direct`).

use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, FlockOperation};
use rustix::io::Errno;

use super::direct::Appends;
use super::{File, Fs, Lock};

/// Linux and macOS allow 1024 slices in one vectored write.
const SLICES_PER_CALL_MAX: usize = 1024;

/// The operating system's file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsFs;

struct OsFile {
    file: fs::File,
    /// A log has one writer, so this lock is uncontended.
    appends: Mutex<Appends>,
}

impl OsFile {
    fn shared(file: fs::File) -> Arc<dyn File> {
        Arc::new(OsFile { file, appends: Mutex::default() })
    }
}

struct OsLock {
    _file: fs::File,
}

impl Lock for OsLock {}

impl Fs for OsFs {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = dir.ancestors().take_while(|ancestor| !dir_exists(ancestor)).collect();
        fs::create_dir_all(dir)?;
        // A new directory's name lives in its parent.
        for parent in missing.iter().filter_map(|made| made.parent()) {
            let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
            fs::File::open(parent)?.sync_all()?;
        }
        Ok(())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        Ok(OsFile::shared(file))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let file = fs::OpenOptions::new().read(true).write(true).open(path)?;
        Ok(OsFile::shared(file))
    }

    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(OsFile::shared(fs::File::open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn unlink(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            // Names that are not UTF-8 are not ours.
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        let found = rustix::fs::statvfs(dir)?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let file = fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(OsLock { _file: file }))
    }
}

/// Returns whether `dir` exists. The empty path, with which the `ancestors` of a relative path end, is the
/// current directory.
fn dir_exists(dir: &Path) -> bool {
    dir.as_os_str().is_empty() || dir.is_dir()
}

impl File for OsFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    /// Other systems cannot promise that a read does not wait for the disk.
    #[cfg(not(target_os = "linux"))]
    fn try_read_at(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<Option<usize>> {
        Ok(None)
    }

    #[cfg(target_os = "linux")]
    fn try_read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        let wanted = buffer.len();
        let slices = &mut [io::IoSliceMut::new(buffer)];
        match rustix::io::preadv2(&self.file, slices, offset, rustix::io::ReadWriteFlags::NOWAIT) {
            Ok(n) if n == wanted => Ok(Some(n)),
            // A short read means either the end of the file or an uncached page. A blocking read will find
            // out which.
            Ok(_) | Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::INTR | Errno::NOSYS) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    fn write_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let mut offset = offset;
        let mut rest: Vec<IoSlice<'_>> = slices.iter().map(|slice| IoSlice::new(slice)).collect();
        let mut rest = rest.as_mut_slice();
        while !rest.is_empty() {
            let batch = &rest[..rest.len().min(SLICES_PER_CALL_MAX)];
            let written = match rustix::io::pwritev(&self.file, batch, offset) {
                Ok(0) if batch.iter().any(|slice| !slice.is_empty()) => {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                Ok(0) => {
                    let skipped = batch.len();
                    rest = &mut rest[skipped..];
                    continue;
                }
                Ok(n) => n,
                Err(Errno::INTR) => continue,
                Err(errno) => return Err(errno.into()),
            };
            offset += written as u64;
            IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    fn append_at(&self, slices: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        if self.appends.lock().write(&self.file, slices, offset)? {
            return Ok(());
        }
        self.write_at(slices, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if len <= self.file.metadata()?.len() {
            return Ok(());
        }
        match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, len) {
            Ok(()) => Ok(()),
            // Not every file system can preallocate. A sparse file behaves the same, but runs out of space
            // later.
            Err(errno) if [Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS].contains(&errno) => {
                self.file.set_len(len)
            }
            Err(errno) => Err(errno.into()),
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn occupied_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.blocks().saturating_mul(512))
    }

    fn shrink_deleted(&self, bytes: u64) -> io::Result<u64> {
        let metadata = self.file.metadata()?;
        if metadata.nlink() > 0 {
            return Ok(0);
        }
        let freed = bytes.min(metadata.len());
        self.file.set_len(metadata.len() - freed).map(|()| freed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_slices_than_one_call_takes_are_written_and_read_back() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = OsFs.create(&dir.path().join("f")).expect("a new file");
        file.allocate(1 << 16).expect("disk space");
        let parts: Vec<Vec<u8>> =
            (0..3000u32).map(|n| n.to_le_bytes()[..(n % 5).min(4) as usize].to_vec()).collect();
        let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        file.write_at(&slices, 100).expect("written");
        file.write_at(&[], 0).expect("nothing is written");
        let expected = parts.concat();
        let mut found = vec![0; expected.len()];
        assert_eq!(file.read_at(&mut found, 100).expect("read"), expected.len());
        assert_eq!(found, expected);
        // The data just written is in the page cache, but a file system without non-blocking reads returns
        // `None`.
        found.fill(0);
        if file.try_read_at(&mut found, 100).expect("read").is_some() {
            assert_eq!(found, expected);
        }
        assert_eq!(
            file.try_read_at(&mut [0; 9], (1 << 16) - 3).expect("read"),
            None,
            "a short read is left to the blocking path"
        );
    }

    #[test]
    fn a_file_shrinks_only_once_it_has_no_name() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (path, link) = (dir.path().join("file"), dir.path().join("link"));
        fs::write(&path, [7; 10]).expect("written");
        OsFs.link(&path, &link).expect("linked");
        let file = OsFs.open(&path).expect("there");
        for name in [path, link] {
            assert_eq!(file.shrink_deleted(4).expect("declined"), 0);
            assert_eq!(fs::read(&name).expect("read"), [7; 10]);
            OsFs.unlink(&name).expect("deleted");
        }
        assert_eq!([4; 4].map(|bytes| file.shrink_deleted(bytes).expect("shrunk")), [4, 4, 2, 0]);
    }

    #[test]
    fn directories_are_made_with_their_parents_and_once() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let deep = dir.path().join("a/b/c");
        for _ in 0..2 {
            OsFs.create_dir(&deep).expect("made or there");
        }
        assert!(deep.is_dir());
        fs::write(dir.path().join("file"), b"").expect("written");
        assert!(OsFs.create_dir(&dir.path().join("file/below")).is_err());
        assert_eq!(OsFs.list(dir.path()).expect("a list"), ["file"]);
    }

    #[test]
    fn a_lock_excludes_until_it_is_dropped() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("LOCK");
        let held = OsFs.lock(&path).expect("free");
        assert_eq!(OsFs.lock(&path).err().map(|error| error.kind()), Some(io::ErrorKind::WouldBlock));
        drop(held);
        assert!(OsFs.lock(&path).is_ok());
    }
}
