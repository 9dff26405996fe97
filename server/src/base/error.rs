//! Errors that prevent a node from starting or force it to stop.

use crate::base::config::{Config, ConfigError};
use crate::base::set_aside::NotSetAside;
use merganser_core::cluster::membership::{RejoinReason, StandDown};
use merganser_core::model::boot::UnusableDisk;
use merganser_core::model::catalog::Protocol;
use merganser_storage::Error as Storage;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Advice after disk damage. Peers can rebuild only the keys that they hold, so it states that condition.
const AFTER_DAMAGE: &str = "if the other nodes are healthy and hold copies of this node's keys, move the contents of \
    `storage.dir` elsewhere, keep them, and restart the node under the same name, so that it is rebuilt \
    from its peers; otherwise restore the directory from a backup";

/// Why a node could not start or had to stop. Each variant calls for a different action by the operator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration is invalid. Nothing was started.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The address is in use, or does not belong to this machine.
    #[error("cannot listen for {what} at {address}: {source}; choose another `listen.{key}`")]
    Listen {
        /// Whom the listener serves: `clients`, `peers` or `monitoring`.
        what: &'static str,
        /// The key in the `listen` section.
        key: &'static str,
        /// The address that could not be bound.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The data directory cannot be used, or the disk failed while the node ran.
    #[error("storage: {0}")]
    Storage(#[from] merganser_storage::Error),
    /// `storage.dir`, or a file of the node in it, cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    Path {
        /// The path that cannot be used.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// One of the node's own records fails its checksum, or is missing.
    #[error("{what} on disk is damaged: {reason}")]
    Damaged {
        /// The record that is damaged.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The configuration does not match a directory in the first storage format. Its records were left as they are.
    #[error(
        "{} was written by release 0.1.0 with a different `node.name` or `cluster.members`, and \
         was not migrated; start the node with the name and the members that it had under that \
         release", dir.display()
    )]
    NotMigrated {
        /// `storage.dir`.
        dir: PathBuf,
    },
    /// The data directory belongs to another node or cluster. Nothing was changed.
    #[error(
        "`storage.dir` {} does not belong to node {node:?} of cluster {cluster:?}: {reason}; nothing \
         was changed; give this node its own directory, or an empty one, which is rebuilt from its \
         peers", dir.display()
    )]
    NotThisNodes {
        /// The data directory.
        dir: PathBuf,
        /// The configured node name.
        node: String,
        /// The configured cluster name.
        cluster: String,
        /// How the directory differs.
        reason: UnusableDisk,
    },
    /// The directory belongs to a former member. Nothing was changed.
    #[error("the node in {} has left its cluster, and the members no longer need its data", dir.display())]
    Left {
        /// `storage.dir`.
        dir: PathBuf,
    },
    /// The directory belongs to a member that was declared lost and removed, and still holds keys. Nothing was
    /// changed.
    #[error(
        "the node in {} was removed from its cluster before it could hand over its keys, so it may hold the only \
         copy of acknowledged writes", dir.display()
    )]
    Removed {
        /// `storage.dir`.
        dir: PathBuf,
    },
    /// The cluster was finalized for a protocol version that this node does not support. Nothing was changed.
    #[error(
        "this cluster was finalized for protocol {finalized}, but this node supports at most \
         {speaks}; run a later release, or remove `node.protocol_max`"
    )]
    TooOld {
        /// The cluster's protocol version.
        finalized: Protocol,
        /// The newest version that this node supports.
        speaks: Protocol,
    },
    /// The cluster is too old to be upgraded one node at a time, and a member still runs. Nothing was changed.
    #[error(
        "this cluster is not finalized for protocol {}, so it cannot be upgraded one node at a time, and node \
         {member:?} at {address} does not answer as a node of this release; stop all nodes, and then start them with \
         this release. The data is unchanged, so the earlier release still opens it",
        Protocol::OLDEST
    )]
    CannotRoll {
        /// The member's name.
        member: String,
        /// Its peer address.
        address: String,
    },
    /// The configured members differ from those of the stored layout. Nothing was changed.
    #[error("this node's keys were placed for the members {}, but `cluster.members` lists others; restore \
        that list, and change members with `merganser cluster invite` and `commit`", stored.join(", "))]
    OtherMembers {
        /// The names of the stored members.
        stored: Vec<String>,
    },
    /// The disk must not be used again, and its contents were moved aside. Restart the node with the emptied
    /// directory.
    #[error(
        "{}; its contents were moved to {}; restart the node, and it is rebuilt from its peers", why(*.reason), aside.display()
    )]
    SetAside {
        /// Why the disk must not be used.
        reason: RejoinReason,
        /// Where its contents are now.
        aside: PathBuf,
    },
    /// The disk must not be used again, but its contents could not be moved aside. An operator must
    /// intervene.
    #[error("{}; the contents of `storage.dir` were left in place: {source}", why(*.reason))]
    NotSetAside {
        /// Why the disk must not be used.
        reason: RejoinReason,
        /// Why its contents were not moved.
        source: NotSetAside,
    },
    /// An earlier run began to move the directory's contents aside, and the move cannot be completed.
    #[error("cannot finish moving the contents of `storage.dir` aside: {0}")]
    HalfSetAside(NotSetAside),
    /// Another process is running under this node's name. This one left its disk unchanged.
    #[error("{}", name_in_use_message(.0))]
    NameInUse(StandDown),
    /// The plugin engine does not run on this machine, or a built-in plugin was refused.
    #[error("plugins: {0}")]
    Plugins(String),
    /// The operating system could not create a thread or an event queue.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// A thread of the node panicked; see the log.
    #[error("the node's thread panicked; see the log above")]
    Panicked,
}

impl Error {
    /// Returns a function that turns an I/O error at `path` into an [`Error::Path`].
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Error + '_ {
        |source| Error::Path { path: path.to_owned(), source }
    }

    /// Returns advice for the operator, or an empty string if the error message already contains it.
    pub fn advice(&self) -> &'static str {
        match self {
            Error::Path { source, .. } => io_advice(source),
            Error::Damaged { .. } => AFTER_DAMAGE,
            Error::Left { .. } => {
                "delete the directory; use `merganser cluster invite` to add the machine again as a \
                 new member"
            }
            Error::Removed { .. } => {
                "keep the directory unless you can do without those writes; move it away, and use `merganser \
                 cluster invite` to add the machine again as a new member"
            }
            Error::Storage(error) => match error {
                Storage::Locked { .. } => "stop that process, or give this node its own `storage.dir`",
                Storage::Io { source, .. } => io_advice(source),
                Storage::Corruption { .. } => AFTER_DAMAGE,
                Storage::Poisoned { .. } => {
                    "check the disk, then restart the node; it recovers all durable writes"
                }
                Storage::NoSpace { .. } => {
                    "free up disk space on the file system of `storage.dir` and restart the node"
                }
                Storage::UnsupportedVersion { .. } | Storage::UnknownFormat { .. } => {
                    "keep the directory, which is unchanged, and run the release that wrote it, or a \
                     newer one"
                }
                _ => "see the node's log",
            },
            Error::System(_) | Error::Plugins(_) | Error::Panicked => "see the node's log",
            _ => "",
        }
    }
}

fn io_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "give the node's user read and write access to `storage.dir` and its contents"
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists => {
            "set `storage.dir` to a directory, or to a path where one can be created"
        }
        _ => "check that `storage.dir` is readable and writable, and that its disk is healthy",
    }
}

fn name_in_use_message(why: &StandDown) -> String {
    let StandDown { rival, had_served } = why;
    let what = match had_served {
        true => {
            "this process was paused or partitioned, and another process with the same name has replaced it"
        }
        false => "another process is serving under this node's name",
    };
    format!(
        "{what}: it is at {}, has boot id {:016x}, and was last seen {} ms ago; `storage.dir` is \
         unchanged; stop the other process before restarting this one, or give this node a different \
         name",
        rival.address, rival.boot_id, rival.heard_ms_ago
    )
}

fn why(reason: RejoinReason) -> &'static str {
    match reason {
        RejoinReason::OldDisk => {
            "this disk is older than the state that its node has since reported to other members"
        }
        RejoinReason::Forgotten => {
            "this node was offline for so long that the other members have forgotten it"
        }
    }
}

/// Returns the error for a node record that has a valid checksum but does not decode.
pub(crate) fn unknown_format(config: &Config, what: impl ToString) -> Error {
    merganser_storage::Error::UnknownFormat { path: config.storage.dir.clone(), what: what.to_string() }
        .into()
}
