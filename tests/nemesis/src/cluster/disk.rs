//! A node's disk: a separate file system that can really fill up, and whose data can be wiped, copied and
//! restored.
//!
//! The mount point, the image and the saved copy are all in one directory. Dropping a disk unmounts it.

use super::tool::run;
use crate::options::Disks;
use anyhow::Context as _;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// The name of the file that fills a disk.
const BALLAST: &str = "ballast";
/// The prefix of the directories in which a node sets its old data aside. The next constant names the marker
/// that exists while it does so.
const SET_ASIDE: &str = "set-aside-";
const SETTING_ASIDE: &str = "SETTING-ASIDE";

/// One node's disk.
#[derive(Debug)]
pub(crate) struct Disk {
    dir: PathBuf,
    kind: Disks,
    mounted: bool,
}

impl Disk {
    /// Creates an empty disk in `dir`.
    pub(crate) fn make(dir: &Path, kind: Disks, mib: u64) -> anyhow::Result<Disk> {
        let mut disk = Disk { dir: dir.to_owned(), kind, mounted: false };
        fs::create_dir_all(disk.mount()).context("failed to create a mount point")?;
        let mount = disk.mount();
        match kind {
            Disks::Plain => {}
            Disks::Tmpfs => {
                let size = format!("size={mib}m");
                run(
                    "mount",
                    [
                        "-t".as_ref(),
                        "tmpfs".as_ref(),
                        "-o".as_ref(),
                        size.as_ref(),
                        "nemesis".as_ref(),
                        mount.as_os_str(),
                    ],
                )?;
                disk.mounted = true;
            }
            Disks::Ext4 => {
                let image = disk.dir.join("image");
                File::create(&image)?.set_len(mib << 20)?;
                // Reserve no blocks for root, so that a full disk is full for every user.
                run("mkfs.ext4", ["-q".as_ref(), "-m".as_ref(), "0".as_ref(), image.as_os_str()])?;
                run("mount", ["-o".as_ref(), "loop".as_ref(), image.as_os_str(), mount.as_os_str()])?;
                disk.mounted = true;
            }
        }
        Ok(disk)
    }

    fn mount(&self) -> PathBuf {
        self.dir.join("disk")
    }

    /// Returns the node's data directory. It is below the mount point, so that it can be removed and restored
    /// as a whole.
    pub(crate) fn data(&self) -> PathBuf {
        self.mount().join("data")
    }

    fn saved_copy(&self) -> PathBuf {
        self.dir.join("aside")
    }

    pub(crate) fn can_fill(&self) -> bool {
        self.kind != Disks::Plain
    }

    /// Takes the space that is free now. A node may give up its own ballast meanwhile, and must keep that space.
    pub(crate) fn fill(&self) -> anyhow::Result<()> {
        let file = File::create(self.mount().join(BALLAST))?;
        let free = statvfs(self.mount())?;
        let free_bytes = free.f_bavail * free.f_frsize;
        let (mut size, mut step) = (0, free_bytes);
        while step >= free.f_frsize {
            match fallocate(&file, FallocateFlags::empty(), size, step) {
                Ok(()) => size += step,
                // The node has taken some space, or the file's own metadata needs a block.
                Err(rustix::io::Errno::NOSPC) => step /= 2,
                Err(errno) => return Err(errno).context("failed to fill a disk"),
            }
            step = step.min(free_bytes - size);
        }
        Ok(())
    }

    /// Frees the space that `fill` took.
    pub(crate) fn empty(&self) -> anyhow::Result<()> {
        match fs::remove_file(self.mount().join(BALLAST)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Removes the node's data. The node must not be running.
    pub(crate) fn lose(&self) -> anyhow::Result<()> {
        remove(&self.data())
    }

    /// Saves a copy of the node's data. The node must not be running.
    pub(crate) fn save_copy(&self) -> anyhow::Result<()> {
        remove(&self.saved_copy())?;
        run("cp", ["-a".as_ref(), self.data().as_os_str(), self.saved_copy().as_os_str()]).map(drop)
    }

    /// Restores the saved copy. The node must not be running.
    pub(crate) fn roll_back(&self) -> anyhow::Result<()> {
        remove(&self.data())?;
        run("cp", ["-a".as_ref(), self.saved_copy().as_os_str(), self.data().as_os_str()])?;
        remove(&self.saved_copy())
    }

    /// Corrupts a few bytes of a table, at a position derived from `random`. Returns a description, or `None`
    /// if there is no table. The node must not be running.
    pub(crate) fn rot(&self, random: u64) -> anyhow::Result<Option<String>> {
        let entries = fs::read_dir(self.data())?.flatten();
        let mut tables: Vec<PathBuf> = entries
            .map(|entry| entry.path())
            .filter(|path| path.extension().is_some_and(|extension| extension == "sst"))
            .collect();
        tables.sort();
        let Some(path) = tables.get(random as usize % tables.len().max(1)) else { return Ok(None) };
        let table = File::options().read(true).write(true).open(path)?;
        let size = table.metadata()?.len();
        let offset = (random >> 16) % size.max(1);
        let mut bytes = [0; 16];
        let count = table.read_at(&mut bytes, offset)?;
        bytes.iter_mut().for_each(|byte| *byte = !*byte);
        table.write_all_at(&bytes[..count], offset)?;
        table.sync_all()?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        Ok(Some(format!("{count} bytes at {offset} of {size} of {name}")))
    }

    /// Removes the data that the node has set aside as unusable, because the disk is small. Returns the names
    /// of the removed directories.
    pub(crate) fn remove_set_aside(&self) -> Vec<String> {
        if self.data().join(SETTING_ASIDE).exists() {
            return Vec::new();
        }
        let entries = fs::read_dir(self.data()).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let asides = names.filter(|name| name.starts_with(SET_ASIDE));
        asides.filter(|name| remove(&self.data().join(name)).is_ok()).collect()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.mounted {
            unmount(&self.mount());
        }
    }
}

/// Unmounts a disk, lazily if a file on it is still open.
pub(crate) fn unmount(mount: &Path) {
    if run("umount", [mount.as_os_str()]).is_err() {
        run("umount", ["-l".as_ref(), mount.as_os_str()]).ok();
    }
}

fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("failed to remove {}", path.display()))
        }
        _ => Ok(()),
    }
}
