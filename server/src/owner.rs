//! Whose data directory this is, in a file that is read before the directory is opened.
//!
//! ```text
//!   start ─▶ check OWNER ─▶ open storage ─▶ check the identity record ─▶ note OWNER
//! ```
//!
//! To open storage is to recover it, which writes. So that a directory at another node's or another cluster's place is refused
//! with not one byte changed, the file `OWNER` beside the data says in two lines what the identity record says. The record is
//! what counts: a directory without the file is judged by it. In: the configuration. Out: go on, or whose the
//! directory is. The empty file `LEFT` says that the owner has left the cluster (E49). Absent: who a node is after a start, which core's `boot` says.

use crate::config::Config;
use crate::error::Error;
use merganser_core::boot::{NotThisNodes, Owner};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Its name in the data directory.
pub(crate) const FILE: &str = "OWNER";
/// Written whole and synced, then renamed.
pub(crate) const TEMPORARY: &str = "OWNER.tmp";
/// Lies beside it once the node has left the cluster.
const LEFT: &str = "LEFT";

/// Whom the configuration describes.
pub(crate) fn of(config: &Config) -> Owner {
    Owner { cluster: config.cluster.name.clone(), node: config.node.name.clone() }
}

/// What an operator is told of a directory that is not this node's.
pub(crate) fn refused(config: &Config, reason: &NotThisNodes) -> Error {
    if let NotThisNodes::Later { .. } = reason {
        return crate::migrate::unknown_format(config, reason);
    }
    Error::NotThisNodes {
        dir: config.storage.dir.clone(),
        node: config.node.name.clone(),
        cluster: config.cluster.name.clone(),
        reason: reason.clone(),
    }
}

/// Refuses a directory whose file names somebody else, and that of a node that has left.
pub(crate) fn check(config: &Config) -> Result<(), Error> {
    if has_left(&config.storage.dir) {
        return Err(Error::Left { dir: config.storage.dir.clone() });
    }
    let path = config.storage.dir.join(FILE);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(());
        }
        Err(error) => return Err(Error::at(&path)(error)),
    };
    match parse(&text) {
        Some(owner) if owner != of(config) => Err(refused(config, &NotThisNodes::Owner(owner))),
        // Its own, or torn: the record says more.
        _ => Ok(()),
    }
}

/// Writes the file where it does not say the same already. Requires that the identity record is this node's.
pub(crate) fn note(config: &Config) -> Result<(), Error> {
    let (dir, text) = (&config.storage.dir, text(&of(config)));
    let path = dir.join(FILE);
    if fs::read_to_string(&path).is_ok_and(|there| there == text) {
        return Ok(());
    }
    let write = || {
        let mut file = File::create(dir.join(TEMPORARY))?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(dir.join(TEMPORARY), &path)?;
        sync_dir(dir)
    };
    write().map_err(Error::at(&path))
}

/// Whether this is the `storage.dir` of a node that has left its cluster.
pub fn has_left(dir: &Path) -> bool {
    dir.join(LEFT).exists()
}

/// The node has left. Where that cannot be written, the members tell it again at its next start.
pub(crate) fn note_leave(dir: &Path) -> io::Result<()> {
    File::create(dir.join(LEFT))?;
    sync_dir(dir)
}

fn text(owner: &Owner) -> String {
    format!("cluster {}\nnode {}\n", owner.cluster, owner.node)
}

fn parse(text: &str) -> Option<Owner> {
    let (cluster, node) = text.strip_suffix('\n')?.split_once('\n')?;
    let (cluster, node) = (cluster.strip_prefix("cluster ")?, node.strip_prefix("node ")?);
    Some(Owner { cluster: cluster.to_owned(), node: node.to_owned() })
}

/// Makes names in a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    // On macOS this is F_FULLFSYNC; a bare `fsync` there leaves the data in the drive's cache.
    fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(dir: &Path, cluster: &str, node: &str) -> Config {
        let mut config = Config::default();
        config.storage.dir = dir.to_owned();
        (config.cluster.name, config.node.name) = (cluster.into(), node.into());
        config
    }

    #[test]
    fn a_directory_is_its_owners_and_nobody_elses() {
        let dir = tempfile::tempdir().expect("a directory");
        let mine = config(dir.path(), "shop", "a");
        check(&mine).expect("nobody's yet");
        note(&mine).expect("noted");
        note(&mine).expect("noted already");
        check(&mine).expect("its own");
        for (cluster, node) in [("shop", "b"), ("staging", "a")] {
            let error = check(&config(dir.path(), cluster, node)).expect_err("another's").to_string();
            assert!(error.contains("node \"a\" of cluster \"shop\""), "{error}");
            assert!(error.contains(&dir.path().display().to_string()), "{error}");
        }
        fs::write(dir.path().join(FILE), "cluster sh").expect("torn");
        check(&mine).expect("the record judges");
    }

    #[test]
    fn the_directory_of_a_node_that_has_left_is_refused_with_the_way_back() {
        let dir = tempfile::tempdir().expect("a directory");
        note_leave(dir.path()).expect("noted");
        let error = check(&config(dir.path(), "shop", "a")).expect_err("it has left");
        assert!(
            error.to_string().contains("has left") && error.advice().contains("cluster invite"),
            "{error}"
        );
    }

    /// D8: "Permission denied", and of what?
    #[test]
    fn what_cannot_be_read_is_named_and_so_is_a_way_out() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(FILE);
        fs::create_dir(&path).expect("in its way");
        let error = check(&config(dir.path(), "shop", "a")).expect_err("no file");
        assert!(error.to_string().contains(&path.display().to_string()), "{error}");
        assert!(error.advice().contains("storage.dir"), "{}", error.advice());
    }
}
