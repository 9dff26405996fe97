//! Converts between file paths and keys.
//!
//! A path that is derived from a key always lies inside the target directory, whatever the key contains:
//! `..`, absolute paths and symbolic links along the path are rejected.

use bytes::Bytes;
use merganser_client::{Error, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use std::{
    borrow::Cow,
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Component, Path, PathBuf},
};

/// The partition key of files at the top level of the directory.
const TOP: &str = ".";

/// A file to store.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) key: String,
    pub(super) path: PathBuf,
    pub(super) size_bytes: u64,
}

/// A path that cannot be stored, and the reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Skipped {
    pub(super) path: PathBuf,
    pub(super) why: String,
}

/// Lists the files below `root` and the paths that are skipped, both sorted by name.
pub(super) fn walk(root: &Path, prefix: &str) -> io::Result<(Vec<Found>, Vec<Skipped>)> {
    let (mut found, mut skipped) = (Vec::new(), Vec::new());
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        let entries = match fs::read_dir(&directory) {
            Ok(entries) => entries,
            // The root must be readable, but an unreadable subdirectory is only skipped.
            Err(error) if directory == root => return Err(error),
            Err(error) => {
                skipped.push(Skipped { path: directory, why: error.to_string() });
                continue;
            }
        };
        for entry in entries {
            let path = entry?.path();
            // Do not follow links: they may point anywhere, or form a cycle.
            let metadata = match fs::symlink_metadata(&path) {
                Ok(metadata) => metadata,
                Err(error) => {
                    skipped.push(Skipped { path, why: error.to_string() });
                    continue;
                }
            };
            if metadata.is_dir() {
                directories.push(path);
                continue;
            }
            let key = if metadata.is_file() {
                key_of(root, &path, prefix, metadata.len())
            } else if metadata.is_symlink() {
                Err("a symbolic link".into())
            } else {
                Err("not a regular file".into())
            };
            match key {
                Ok(key) => found.push(Found { key, path, size_bytes: metadata.len() }),
                Err(why) => skipped.push(Skipped { path, why }),
            }
        }
    }
    found.sort_by(|a, b| a.key.cmp(&b.key));
    skipped.sort_by(|a, b| a.path.cmp(&b.path));
    Ok((found, skipped))
}

fn key_of(root: &Path, path: &Path, prefix: &str, size_bytes: u64) -> Result<String, String> {
    let relative = path.strip_prefix(root).map_err(|_| "outside of the directory".to_owned())?;
    let relative = relative.to_str().ok_or("its path is not UTF-8")?;
    let key = format!("{prefix}{relative}");
    if key.len() > KEY_BYTES_MAX {
        return Err(format!("its key would have {} bytes; at most {KEY_BYTES_MAX} fit", key.len()));
    }
    if size_bytes > VALUE_BYTES_MAX as u64 {
        return Err(format!("{size_bytes} bytes; at most {VALUE_BYTES_MAX} fit"));
    }
    Ok(key)
}

/// Returns the key of a path. With `by_directory`, the directory is the partition key and the file name is
/// the sort key.
pub(super) fn key(path: &str, by_directory: bool) -> Result<Bytes, Error> {
    match path.rsplit_once('/') {
        _ if !by_directory => Ok(Bytes::copy_from_slice(path.as_bytes())),
        Some((directory, name)) => merganser_client::key(directory, name),
        None => merganser_client::key(TOP, path),
    }
}

/// Returns the path of a key, with or without a sort key.
pub(super) fn path(key: &[u8]) -> Cow<'_, [u8]> {
    match merganser_client::key_parts(key) {
        (_, []) => Cow::Borrowed(key),
        (directory, name) if directory == TOP.as_bytes() => Cow::Borrowed(name),
        (directory, name) => Cow::Owned([directory, b"/", name].concat()),
    }
}

/// Returns the file below `root` for a key, or the reason why the key is not a safe path.
pub(super) fn safe_path(root: &Path, key: &str) -> Result<PathBuf, String> {
    if key.is_empty() || key.contains('\0') {
        return Err("its key is not a path".into());
    }
    let relative = Path::new(key);
    // `components` normalizes `a//b` and `a/./b`, which would map two keys to one file.
    let rebuilt: PathBuf = relative.components().collect();
    if relative.components().any(|part| !matches!(part, Component::Normal(_)))
        || rebuilt.as_os_str() != relative.as_os_str()
    {
        return Err("its key is not a plain relative path".into());
    }
    let mut way = root.to_owned();
    for part in rebuilt.parent().iter().flat_map(|parent| parent.components()) {
        way.push(part);
        match fs::symlink_metadata(&way) {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(_) => return Err(format!("{} is in the way and is not a directory", way.display())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(format!("{}: {error}", way.display())),
        }
    }
    Ok(root.join(rebuilt))
}

/// What already exists at a file's path, compared with the value to write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Existing {
    Nothing,
    Same,
    Other,
}

pub(super) fn existing(path: &Path, value: &[u8]) -> io::Result<Existing> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_file() && metadata.len() == value.len() as u64 => {
            Ok(if fs::read(path)? == value { Existing::Same } else { Existing::Other })
        }
        Ok(metadata) if metadata.is_dir() => {
            Err(io::Error::new(io::ErrorKind::IsADirectory, "a directory is in the way"))
        }
        Ok(_) => Ok(Existing::Other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Existing::Nothing),
        Err(error) => Err(error),
    }
}

/// Writes a file atomically, with no more permissions than the one that it replaces. A symbolic link at the path is
/// replaced, not followed.
pub(super) fn write(path: &Path, value: &[u8]) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(directory)?;
    // Let the umask decide, as for any new file. A temporary file would be readable only by its owner.
    let replaced = fs::symlink_metadata(path).ok().filter(fs::Metadata::is_file);
    let permissions =
        fs::Permissions::from_mode(replaced.map_or(0o666, |it| it.permissions().mode() & 0o777));
    let mut file = tempfile::Builder::new().permissions(permissions).tempfile_in(directory)?;
    io::Write::write_all(&mut file, value)?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
#[path = "paths_test.rs"]
mod paths_test;
