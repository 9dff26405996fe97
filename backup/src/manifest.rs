//! The manifest, which lists all that one backup consists of. Field names are part of the stored format.
//!
//! A cluster is known by its disks, because many clusters keep a default name, and certificates and secrets are
//! rotated.

use merganser_primitives::ring::RingToken;
use serde::{Deserialize, Serialize};

/// One backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The backup's number, counted from 1.
    pub id: u64,
    /// When it began, in Unix milliseconds.
    pub began_ms: u64,
    /// When it had read its last key.
    pub ended_ms: u64,
    /// The number of hints that awaited replay when it began, if known.
    pub pending_hints: Option<u64>,
    /// The ids of the cluster's disks, if known. Clusters can share a name, but not a disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<u64>,
    /// The only datacenter that was read, or `None` if all were.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datacenter: Option<String>,
    /// Its keyspaces.
    pub keyspaces: Vec<SavedKeyspace>,
    /// The keyspaces that it could not read. `keyspaces` has an earlier copy of each, if there was one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<String>,
    /// The keyspaces that it lacks because the cluster of the previous backup has dropped them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<String>,
    /// The cluster's users.
    #[serde(default)]
    pub users: Users,
    /// The name of the job, if the backup was created in parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
}

/// What a backup knows of the cluster's users.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Users {
    /// Nothing, as in a manifest without this field.
    #[default]
    Unknown,
    /// There are some, but the backup had no right to list them.
    Hidden,
    /// All of them. There are none in a cluster that is open to everyone.
    Saved(Vec<User>),
}

/// A user. Access tokens are never saved.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct User {
    /// The user's name.
    pub name: String,
    /// The rights, as they are granted, such as `read:carts`.
    pub rights: Vec<String>,
    /// Whether the user had an access token, and not only a certificate.
    pub had_token: bool,
}

/// A keyspace's identity and settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Keyspace {
    /// Its name.
    pub name: String,
    /// Its id, which determines the order of its keys.
    pub id: u32,
    /// Its policy epoch.
    pub epoch: u64,
    /// The number of replicas.
    pub n: u32,
    /// The write quorum.
    pub w: u32,
    /// All settings, as the [`Cluster`](crate::Cluster) encodes them.
    pub settings: String,
    /// The version of that encoding.
    #[serde(default)]
    pub settings_version: u32,
    /// The hexadecimal hash of its plugin's module.
    pub plugin: Option<String>,
}

/// A keyspace in a backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedKeyspace {
    /// Its identity and settings.
    pub keyspace: Keyspace,
    /// The lowest number of replicas that a read required. N stands for all that there were.
    pub replicas_read: u32,
    /// Set if this backup did not read the keyspace, but took it unchanged from an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_from: Option<Origin>,
    pub(crate) module: Option<Object>,
    pub(crate) segments: Vec<Segment>,
}

/// The backup that read a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Origin {
    /// Its number. It may have been pruned.
    pub id: u64,
    /// When it began, in Unix milliseconds.
    pub began_ms: u64,
}

/// One of several equal parts of the ring.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Segment {
    /// If this is set, `runs` is empty until the index is loaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) index: Option<Index>,
    /// The number of live keys.
    pub(crate) keys: u64,
    /// The size of those keys and their states.
    pub(crate) bytes: u64,
    /// Oldest first. The last run that names a key decides about it.
    pub(crate) runs: Vec<Run>,
    /// Only the first segment of a part has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cursor: Option<LogCursor>,
}

/// The place in the cluster's change logs up to which some segments have every change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct LogCursor {
    /// The number of those segments. Their lists of keys have the expiry of every live key.
    pub(crate) segments: usize,
    pub(crate) bytes: Vec<u8>,
}

/// A reference to the object that lists a segment's runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub(crate) object: Object,
    /// The stored size of the blocks that were uploaded by the same backup as the index.
    pub(crate) added_bytes: u64,
}

/// The directory of one segment, which can be listed and pruned without the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Directory {
    pub(crate) keyspace: u32,
    pub(crate) segments: u32,
    pub(crate) segment: u32,
}

/// The changes that one backup found in a segment, in key order.
pub(crate) type Run = Vec<Block>;

/// Consecutive keys of a run. An increment reads only `keys`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) keys: Object,
    pub(crate) states: Object,
    /// The size of the times of expiry with which `keys` ends, if it has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expiry_bytes: Option<usize>,
}

/// A reference to an immutable, compressed object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Object {
    /// `None` stands for the common directory, `data`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) directory: Option<Directory>,
    /// The backup that uploaded it.
    pub(crate) backup: u64,
    /// The hexadecimal BLAKE3 hash of the stored bytes.
    pub(crate) hash: String,
    pub(crate) stored_bytes: u64,
    pub(crate) plain_bytes: u64,
}

impl Manifest {
    /// Returns the stored size of the keys, states and modules that this backup did not take from earlier ones.
    pub fn added_bytes(&self) -> u64 {
        let indexes = self.indexes().filter(|index| index.object.backup == self.id);
        added_bytes(self.objects(), self.id) + indexes.map(|index| index.added_bytes).sum::<u64>()
    }

    /// Returns whether it holds at least one user.
    pub fn has_users(&self) -> bool {
        matches!(&self.users, Users::Saved(users) if !users.is_empty())
    }

    /// Returns the keyspace of this name.
    pub fn keyspace(&self, name: &str) -> Option<&SavedKeyspace> {
        self.keyspaces.iter().find(|saved| saved.keyspace.name == name)
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = &Index> {
        self.keyspaces.iter().flat_map(|saved| &saved.segments).filter_map(|segment| segment.index.as_ref())
    }

    /// Returns the modules, and the blocks that are not in an index.
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.keyspaces.iter().flat_map(SavedKeyspace::objects)
    }
}

impl SavedKeyspace {
    /// Returns the number of live keys.
    pub fn keys(&self) -> u64 {
        self.segments.iter().map(|segment| segment.keys).sum()
    }

    /// Returns the uncompressed size of those keys and their states.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    pub(crate) fn objects(&self) -> impl Iterator<Item = &Object> {
        self.segments.iter().flat_map(|segment| objects(&segment.runs)).chain(&self.module)
    }

    /// Returns the index of the segment that holds the keys with this token.
    pub(crate) fn segment_of(&self, token: u64) -> usize {
        let slot = usize::from(RingToken(token).slot().0);
        ((slot + 1) * self.segments.len()).saturating_sub(1) >> u16::BITS
    }
}

/// Returns whether two lists of [`Manifest::disks`] are of the same cluster, or `None` if either is unknown.
pub(crate) fn is_same_cluster(disks: &[u64], others: &[u64]) -> Option<bool> {
    (!disks.is_empty() && !others.is_empty()).then(|| disks.iter().any(|disk| others.contains(disk)))
}

pub(crate) fn objects(runs: &[Run]) -> impl Iterator<Item = &Object> {
    runs.iter().flatten().flat_map(|block| [&block.keys, &block.states])
}

/// Returns the stored size of those objects that `backup` uploaded.
pub(crate) fn added_bytes<'a>(objects: impl Iterator<Item = &'a Object>, backup: u64) -> u64 {
    objects.filter(|object| object.backup == backup).map(|object| object.stored_bytes).sum()
}
