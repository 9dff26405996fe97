//! Replaces files atomically and durably: a reader sees the old contents or the new, never a part.

use crate::base::data_dir::sync_dir;
use std::{
    fs::Permissions,
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadableBy {
    /// Only the file's owner, because it holds a private key or a secret.
    Owner,
    /// Every account, as far as the umask and the replaced file allow.
    All,
}

/// Creates or replaces a file in an existing directory. Errors do not name it.
///
/// A crash can leave a temporary file `merganser-*.tmp` beside it, which has the same readers.
pub fn replace(file: &Path, bytes: &[u8], readers: ReadableBy) -> io::Result<()> {
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let permissions = Permissions::from_mode(match readers {
        ReadableBy::Owner => 0o600,
        ReadableBy::All => {
            file.metadata().map_or(0o644, |replaced| 0o600 | (replaced.permissions().mode() & 0o044))
        }
    });
    let mut builder = tempfile::Builder::new();
    let mut next = builder.prefix("merganser-").suffix(".tmp").permissions(permissions).tempfile_in(dir)?;
    next.as_file_mut().write_all(bytes)?;
    next.as_file().sync_all()?;
    next.persist(file)?;
    sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_file_becomes_private_and_stays_so() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        replace(&file, b"public", ReadableBy::All).unwrap();
        replace(&file, b"private", ReadableBy::Owner).unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"private");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        replace(&file, b"public", ReadableBy::All).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("taken");
        fs::create_dir(&file).unwrap();
        assert!(replace(&file, b"secret", ReadableBy::Owner).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
