//! What the modules that keep files in the data directory, beside the database's, have in common.

use merganser_storage::fs::{Fs as _, os::OsFs};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::{fs, io};

/// The file that names the directory's node and cluster.
pub(crate) const OWNER: &str = "OWNER";

/// The permissions of a file's group and of all other accounts.
const OTHERS: u32 = 0o077;
/// The mark of a directory that all accounts share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Creates a directory if it is missing, and closes it to all accounts but its owner.
pub fn make_private_dir(dir: &Path) -> io::Result<()> {
    OsFs.create_dir(dir)?;
    let mode = fs::metadata(dir)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    let closed = match mode & STICKY {
        0 => fs::set_permissions(dir, fs::Permissions::from_mode(mode & !OTHERS)),
        _ => Err(io::Error::other("it is shared, as its sticky bit shows")),
    };
    closed.map_err(|error| {
        io::Error::other(format!(
            "it cannot be closed to other accounts ({error}), so use a directory that belongs to this one"
        ))
    })
}

/// Syncs a directory, which makes its entries durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    // On macOS this is F_FULLFSYNC; a bare `fsync` there leaves the data in the drive's cache.
    fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_directory_is_refused_and_left_as_it_is() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o1777)).expect("it is ours");
        let error = make_private_dir(dir.path()).expect_err("it is shared");
        assert!(error.to_string().contains("cannot be closed to other accounts"), "{error}");
        assert_eq!(fs::metadata(dir.path()).expect("it exists").permissions().mode() & 0o7777, 0o1777);
    }
}
