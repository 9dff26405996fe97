//! Records which node and cluster a data directory belongs to, in a file that is checked before storage is
//! opened.
//!
//! ```text
//!   start ─▶ check OWNER ─▶ open storage ─▶ check the identity record ─▶ write OWNER
//! ```
//!
//! Opening storage runs recovery, which writes. So that another node's or cluster's directory can be refused
//! without changing a byte, the two lines of `OWNER` duplicate the names in the identity record. The record
//! is authoritative, and decides if the file is missing. The file `LEFT` marks the directory of a node
//! that has left the cluster.

use crate::base::config::Config;
use crate::base::data_dir::OWNER;
use crate::base::error::{Error, unknown_format};
use crate::base::whole_file::{self, ReadableBy};
use merganser_core::model::boot::{DiskOwner, UnusableDisk};
use std::fs;
use std::io;
use std::path::Path;

/// The marker file of a node that has left the cluster.
const LEFT: &str = "LEFT";

/// Returns the node and cluster names of the configuration.
pub(crate) fn of(config: &Config) -> DiskOwner {
    DiskOwner { cluster: config.cluster.name.clone(), node: config.node.name.clone() }
}

/// Returns the error for a directory that does not belong to this node.
pub(crate) fn refused(config: &Config, reason: &UnusableDisk) -> Error {
    if let UnusableDisk::Later { .. } = reason {
        return unknown_format(config, reason);
    }
    Error::NotThisNodes {
        dir: config.storage.dir.clone(),
        node: config.node.name.clone(),
        cluster: config.cluster.name.clone(),
        reason: reason.clone(),
    }
}

/// Refuses a directory whose file names another node or cluster, or whose node has left.
pub(crate) fn check(config: &Config) -> Result<(), Error> {
    if has_left(&config.storage.dir) {
        let dir = config.storage.dir.clone();
        let is_handed_over = fs::read(dir.join(LEFT)).is_ok_and(|note| note.is_empty());
        return Err(if is_handed_over { Error::Left { dir } } else { Error::Removed { dir } });
    }
    let path = config.storage.dir.join(OWNER);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            return Ok(());
        }
        Err(error) => return Err(Error::at(&path)(error)),
    };
    match parse(&text) {
        Some(owner) if owner != of(config) => Err(refused(config, &UnusableDisk::Owner(owner))),
        // The file matches, or is torn. The identity record decides.
        _ => Ok(()),
    }
}

/// Writes the file unless it is up to date. The identity record must already have been checked.
pub(crate) fn write_file(config: &Config) -> Result<(), Error> {
    let (path, text) = (config.storage.dir.join(OWNER), text(&of(config)));
    if fs::read_to_string(&path).is_ok_and(|there| there == text) {
        return Ok(());
    }
    whole_file::replace(&path, text.as_bytes(), ReadableBy::All).map_err(Error::at(&path))
}

/// Returns whether `dir` is the `storage.dir` of a node that has left its cluster.
pub fn has_left(dir: &Path) -> bool {
    dir.join(LEFT).exists()
}

/// Marks the directory as that of a node that has left. If this fails, the members notify the node again at
/// its next start. The mark is an empty file, unless the directory still `has_keys`.
pub(crate) fn mark_left(dir: &Path, has_keys: bool) -> io::Result<()> {
    let text = if has_keys { "This node was removed before it could hand over its keys.\n" } else { "" };
    whole_file::replace(&dir.join(LEFT), text.as_bytes(), ReadableBy::All)
}

fn text(owner: &DiskOwner) -> String {
    format!("cluster {}\nnode {}\n", owner.cluster, owner.node)
}

fn parse(text: &str) -> Option<DiskOwner> {
    let (cluster, node) = text.strip_suffix('\n')?.split_once('\n')?;
    let (cluster, node) = (cluster.strip_prefix("cluster ")?, node.strip_prefix("node ")?);
    Some(DiskOwner { cluster: cluster.to_owned(), node: node.to_owned() })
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
    fn directory_of_another_node_or_cluster_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let mine = config(dir.path(), "shop", "a");
        check(&mine).expect("nobody's yet");
        write_file(&mine).expect("noted");
        write_file(&mine).expect("noted already");
        check(&mine).expect("its own");
        for (cluster, node) in [("shop", "b"), ("staging", "a")] {
            let error = check(&config(dir.path(), cluster, node)).expect_err("another's").to_string();
            assert!(error.contains("node \"a\" of cluster \"shop\""), "{error}");
            assert!(error.contains(&dir.path().display().to_string()), "{error}");
        }
        fs::write(dir.path().join(OWNER), "cluster sh").expect("torn");
        check(&mine).expect("a torn file is ignored");
    }

    #[test]
    fn the_directory_of_a_node_that_has_left_is_refused_with_the_way_back() {
        let dir = tempfile::tempdir().expect("a directory");
        for (has_keys, advice) in [(false, "delete the directory"), (true, "keep the directory")] {
            mark_left(dir.path(), has_keys).expect("noted");
            let error = check(&config(dir.path(), "shop", "a")).expect_err("it has left");
            assert!(
                error.advice().starts_with(advice) && error.advice().contains("cluster invite"),
                "{error}"
            );
        }
    }

    /// A bare "Permission denied" would not say which path is meant.
    #[test]
    fn unreadable_file_is_named_with_advice() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(OWNER);
        fs::create_dir(&path).expect("in its way");
        let error = check(&config(dir.path(), "shop", "a")).expect_err("no file");
        assert!(error.to_string().contains(&path.display().to_string()), "{error}");
        assert!(error.advice().contains("storage.dir"), "{}", error.advice());
    }
}
