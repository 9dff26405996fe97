//! Why a node could not start, or had to stop.

use crate::config::ConfigError;
use crate::set_aside::NotSetAside;
use merganser_core::boot::NotThisNodes;
use merganser_core::catalog::Protocol;
use merganser_core::membership::{RejoinReason, StandDown};
use merganser_storage::Error as Storage;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Peers can refill only what they hold, so the advice names its condition.
const AFTER_DAMAGE: &str = "if the other nodes are healthy and hold copies of its keys, move the contents of `storage.dir` away, keep \
     them, and start the node again under its name: its peers fill it; otherwise restore the directory from a backup";

/// Each variant is another thing for the operator to do.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Correct the configuration; nothing was started.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Another program has the address, or it is not one of this machine.
    #[error("cannot listen for {what} at {address}: {source}; choose another `listen.{key}`")]
    Listen {
        /// `clients` or `peers`.
        what: &'static str,
        /// The key of the configuration.
        key: &'static str,
        /// Where.
        address: SocketAddr,
        /// The system's words.
        source: io::Error,
    },
    /// The data directory cannot be used, or the disk failed while the node ran.
    #[error("storage: {0}")]
    Storage(#[from] merganser_storage::Error),
    /// `storage.dir`, or a file of the node in it, cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    Path {
        /// Which.
        path: PathBuf,
        /// The system's words.
        source: io::Error,
    },
    /// One of the node's own records fails its checksum, or is missing.
    #[error("{what} on disk is damaged: {reason}")]
    Damaged {
        /// Which record.
        what: &'static str,
        /// Why.
        reason: String,
    },
    /// The configuration does not match a directory of release 7e2c27e. Its records were left as they are.
    #[error(
        "{} was written by release 7e2c27e for another `node.name` or other `cluster.members`, and was not migrated; \
         start the node with the name and the members that it had under that release", dir.display()
    )]
    NotMigrated {
        /// `storage.dir`.
        dir: PathBuf,
    },
    /// The data directory is not this node's; nothing of it was changed.
    #[error(
        "`storage.dir` {} is not for node {node:?} of cluster {cluster:?}: {reason}; nothing was changed; \
        give this node its own directory, or an empty one, which its peers fill", dir.display()
    )]
    NotThisNodes {
        /// Which directory.
        dir: PathBuf,
        /// The node of this configuration.
        node: String,
        /// Its cluster.
        cluster: String,
        /// Whose it is.
        reason: NotThisNodes,
    },
    /// The directory is that of a former member; nothing was changed.
    #[error("the node of {} has left its cluster, and the members need nothing of it", dir.display())]
    Left {
        /// `storage.dir`.
        dir: PathBuf,
    },
    /// The cluster was finalized for a protocol that this node does not speak; nothing was changed.
    #[error(
        "this cluster was finalized for protocol {finalized}, and this node speaks none later than {speaks}; start a later release, \
         or leave `node.protocol_max` out"
    )]
    TooOld {
        /// The cluster's.
        finalized: Protocol,
        /// The newest of this node.
        speaks: Protocol,
    },
    /// The configuration names other members than the stored layout; nothing was changed.
    #[error("this node's keys were placed for the members {}, and `cluster.members` names others; give it that list again; members change by `merganser cluster invite` and `commit`", stored.join(", "))]
    OtherMembers {
        /// Their names.
        stored: Vec<String>,
    },
    /// This disk may not be used again. It was set aside; start again, with an empty directory.
    #[error(
        "{}; its contents are in {} now: start the node again, and its peers fill it", why(*.reason), aside.display()
    )]
    SetAside {
        /// Why.
        reason: RejoinReason,
        /// Where its contents are.
        aside: PathBuf,
    },
    /// This disk may not be used again, and stays where it is: an operator has to look.
    #[error("{}; the contents of `storage.dir` stay where they are: {source}", why(*.reason))]
    NotSetAside {
        /// Why the disk may not be used.
        reason: RejoinReason,
        /// Why it was not set aside.
        source: NotSetAside,
    },
    /// An earlier start began to set the directory's contents aside and could not finish.
    #[error("the contents of `storage.dir` were being set aside: {0}")]
    HalfSetAside(NotSetAside),
    /// Another process of this node's name goes on; this one left its disk as it is.
    #[error("{}", stood_down(.0))]
    NameInUse(StandDown),
    /// The plugin engine does not run on this machine, or a built-in plugin was refused.
    #[error("plugins: {0}")]
    Plugins(String),
    /// The operating system gave no thread or no event queue.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// A thread of the node panicked; see the log.
    #[error("the node's thread panicked; see the log above")]
    Panicked,
}

impl Error {
    /// A failure of the system at a path.
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Error + '_ {
        |source| Error::Path { path: path.to_owned(), source }
    }

    /// What an operator can do about it, where the error itself does not say so.
    pub fn advice(&self) -> &'static str {
        match self {
            Error::Path { source, .. } => of_the_system(source),
            Error::Damaged { .. } => AFTER_DAMAGE,
            Error::Left { .. } => {
                "delete the directory; `merganser cluster invite` brings the machine back as a new member"
            }
            Error::Storage(error) => match error {
                Storage::Locked { .. } => "stop that process, or give this node a `storage.dir` of its own",
                Storage::Io { source, .. } => of_the_system(source),
                Storage::Corruption { .. } => AFTER_DAMAGE,
                Storage::Poisoned { .. } => {
                    "check the disk, then start the node again: it recovers what is durable"
                }
                Storage::NoSpace { .. } => {
                    "make room on the file system of `storage.dir` and start the node again"
                }
                Storage::UnsupportedVersion { .. } | Storage::UnknownFormat { .. } => {
                    "keep the directory, in which nothing was changed, and start the release that wrote it, or a newer one"
                }
                _ => "look into the node's log",
            },
            Error::System(_) | Error::Plugins(_) | Error::Panicked => "look into the node's log",
            _ => "",
        }
    }
}

fn of_the_system(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "let the user that runs the node read and write `storage.dir` and all in it"
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists => {
            "set `storage.dir` to a directory, or to a path at which one can be made"
        }
        _ => "see whether `storage.dir` can be read and written, and its disk is sound",
    }
}

fn stood_down(why: &StandDown) -> String {
    let StandDown { rival, had_served } = why;
    let what = match had_served {
        true => "this process stood still or was cut off, and another of its name has taken its place",
        false => "another process of this node's name serves",
    };
    format!(
        "{what}: it is found at {}, session {:016x}, and was heard {} ms ago; `storage.dir` was left as it is; stop the other \
        process first if this one is to go on, or give this one a name of its own",
        rival.address, rival.session, rival.heard_ms_ago
    )
}

fn why(reason: RejoinReason) -> &'static str {
    match reason {
        RejoinReason::OldDisk => "this disk is older than what its node has told others since",
        RejoinReason::Forgotten => "this node was away for so long that the others have forgotten it",
    }
}
