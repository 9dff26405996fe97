//! Why a backup, a verification, a prune or a restore failed.

/// An error of a [`Store`](crate::Store) or a [`Cluster`](crate::Cluster).
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A failure. None of them harms a backup that was committed earlier.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store or the cluster failed at the described step.
    #[error("failed to {0}")]
    Failed(String, #[source] Cause),
    /// The cluster failed to return the keys or the plugin of this keyspace.
    #[error("failed to read keyspace {0}")]
    Unreadable(String, #[source] Cause),
    /// The object with this path does not exist.
    #[error("object {0} is missing")]
    Missing(String),
    /// The object with this path is not what was written.
    #[error("object {0} is damaged: {1}")]
    Damaged(String, &'static str),
    /// A later release wrote a backup in this format.
    #[error("a backup has format {0}, which this release does not know")]
    UnknownFormat(u32),
    /// No backup was ever committed.
    #[error("there is no backup at this location")]
    NoBackups,
    /// The backup with this number never existed, or was pruned.
    #[error("there is no backup {0} at this location")]
    NoSuchBackup(u64),
    /// The cluster has no keyspace of this name.
    #[error("the cluster has no keyspace {0:?}")]
    NoSuchKeyspace(String),
    /// The cluster is empty. Backups of it would only displace those that it may be about to be restored from.
    #[error("the cluster has no keyspaces, so no backup was created")]
    NoKeyspaces,
    /// Another process committed the backup with this number first.
    #[error("another process finished backup {0} first, so this one was discarded")]
    Overtaken(u64),
    /// The newest backup, which has this number, is of another cluster.
    #[error("backup {0} at this location is of another cluster, so no backup was created")]
    OtherCluster(u64),
    /// The newest backup has this live keyspace, which the selection leaves out.
    #[error("the backups at this location hold keyspace {0}, which this one would leave out")]
    OtherSelection(String),
    /// The job of this name was begun in another way.
    #[error("job {0} was begun with another number of parts, other options or another cluster")]
    OtherJob(String),
    /// The job of this name had committed the backup with this number before the part began.
    #[error("job {0} has already created backup {1}, so no new backup was created")]
    JobFinished(String, u64),
    /// The unfinished job of this name began more than so many days before the part.
    #[error("job {0} began more than {1} days ago, so its parts are too old to make a backup")]
    JobTooOld(String, u64),
    /// A comparison was asked for before these parts had imported their keys.
    #[error("the parts {0:?} have not imported their keys yet")]
    NotImported(Vec<u32>),
    /// This keyspace is empty, although parts of the job have imported keys.
    #[error("keyspace {0} was dropped or lost its keys after this job had imported them")]
    ImportsGone(String),
    /// The store replaced an object that it was told only to create.
    #[error("the store does not support conditional writes")]
    NoConditionalWrites,
    /// This keyspace was truncated or got another policy or N during every attempt, or between two parts.
    #[error("keyspace {0} was truncated, replaced or given another policy or N while the backup read it")]
    KeepsChanging(String),
    /// The cluster sent the described thing.
    #[error("the cluster sent {0}")]
    InvalidReply(String),
    /// The restored keyspace of this name does not equal the backup.
    #[error("keyspace {0} differs from the backup after the import, and stays hidden")]
    Differs(String),
}

impl Error {
    /// Returns whether an object is missing or damaged.
    pub fn is_damage(&self) -> bool {
        matches!(self, Error::Missing(_) | Error::Damaged(..))
    }

    /// Returns whether a backup can go on with other keyspaces.
    pub(crate) fn concerns_one_keyspace(&self) -> bool {
        matches!(self, Error::Unreadable(..) | Error::KeepsChanging(_) | Error::InvalidReply(_))
    }
}

/// Returns a function that names the step at which a cause arose.
pub(crate) fn failed(action: &str, what: &str) -> impl FnOnce(Cause) -> Error {
    move |cause| Error::Failed(format!("{action} {what}"), cause)
}

/// Returns a function that names the keyspace whose reading failed.
pub(crate) fn unreadable(keyspace: &str) -> impl FnOnce(Cause) -> Error {
    move |cause| Error::Unreadable(keyspace.into(), cause)
}
