//! What this crate needs from its surroundings. Implementations retry transient failures themselves.
#![expect(async_fn_in_trait, reason = "all futures run on one thread, so none needs to be Send")]

use crate::error::Cause;
use crate::manifest::Keyspace;
use bytes::Bytes;

/// Most keys in one call of [`Cluster::get`] or [`Cluster::import`].
pub(crate) const BATCH_KEYS_MAX: usize = 1_000;

/// An object store. A write is atomic, and durable and visible to listings when it returns.
pub trait Store {
    /// Returns an object, or `None` if it does not exist.
    async fn get(&self, path: &str) -> Result<Option<Bytes>, Cause>;
    /// Creates or replaces an object.
    async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Cause>;
    /// Creates an object. Returns `false`, and changes nothing, if it exists.
    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<bool, Cause>;
    /// Returns the paths and sizes of all objects below a directory.
    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, Cause>;
    /// Like [`Store::list`], but may leave out the paths that sort before `offset` or equal it.
    async fn list_after(&self, directory: &str, _offset: &str) -> Result<Vec<(String, u64)>, Cause> {
        self.list(directory).await
    }
    /// Deletes an object, if it exists.
    async fn delete(&self, path: &str) -> Result<(), Cause>;
}

/// A cluster. `backups.proto` describes the corresponding calls.
pub trait Cluster {
    /// Returns the Unix time in milliseconds.
    fn now_ms(&self) -> u64;
    /// Returns the keyspace of this name if it exists, or else all keyspaces.
    async fn describe(&self, name: Option<&str>) -> Result<Vec<Keyspace>, Cause>;
    /// Returns the module of a plugin.
    async fn module(&self, hash: &str) -> Result<Bytes, Cause>;
    /// Returns one page of live keys.
    async fn list(&self, listing: &Listing<'_>, replicas: Replicas) -> Result<Page, Cause>;
    /// Returns one page of the keys that may have changed since a cursor, in an inclusive range of slots.
    async fn changed(
        &self,
        keyspace: &str,
        slots: (u16, u16),
        cursor: Option<Bytes>,
    ) -> Result<ChangedPage, Cause>;
    /// Returns the states of one or more of the first keys. A key without a live value has `None`.
    async fn get(
        &self,
        keyspace: &str,
        keys: &[Bytes],
        replicas: Replicas,
    ) -> Result<Vec<Option<Bytes>>, Cause>;
    /// Creates a hidden keyspace, unless it exists with this source. Returns whether it is already finished.
    async fn begin_restore(
        &self,
        keyspace: &Keyspace,
        module: Option<Bytes>,
        source: &str,
    ) -> Result<bool, Cause>;
    /// Stores keys and their states in a hidden keyspace.
    async fn import(
        &self,
        keyspace: &str,
        states: Vec<(Bytes, Bytes)>,
        replicas: Replicas,
    ) -> Result<(), Cause>;
    /// Opens a hidden keyspace to clients.
    async fn finish_restore(&self, keyspace: &str, source: &str) -> Result<(), Cause>;
}

/// How many of each key's primaries must answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replicas {
    /// All of them.
    All,
    /// More than half.
    Majority,
    /// More than half of those in the caller's datacenter.
    LocalMajority,
    /// This many.
    Count(u32),
}

/// A request for a page.
#[derive(Clone, Debug)]
pub struct Listing<'a> {
    /// The keyspace's name.
    pub keyspace: &'a str,
    /// The number of equal parts into which the ring is cut.
    pub segments: u32,
    /// The part to list.
    pub segment: u32,
    /// The first and the last slot to list, unless the whole segment is wanted.
    pub slots: Option<(u16, u16)>,
    /// The previous page's `next`.
    pub page: Option<Bytes>,
    /// Whether to leave the states out.
    pub digests_only: bool,
}

/// Consecutive live keys, ordered by ring token and key.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The keys.
    pub items: Vec<Listed>,
    /// Where the next page begins, unless this is the last.
    pub next: Option<Bytes>,
}

/// A page of the change logs.
#[derive(Clone, Debug, Default)]
pub struct ChangedPage {
    /// Keys that may have changed, in any order.
    pub keys: Vec<Bytes>,
    /// Inclusive ranges of slots in which other keys may have changed too. Without a cursor, that holds for all.
    pub unknown: Vec<(u16, u16)>,
    /// Those of them for which the new cursor lacks a log, so that they are unknown in the next page too.
    pub unavailable: Vec<(u16, u16)>,
    /// Why slots are unknown, or empty.
    pub reason: String,
    /// Where to go on, unless the logs cannot be used at present.
    pub cursor: Option<Bytes>,
    /// Whether the logs have further entries.
    pub more: bool,
}

/// One key of a page.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The key, including its sort key.
    pub key: Bytes,
    /// The summary of its state.
    pub summary: Summary,
    /// The state, which may be absent even if it was requested.
    pub state: Option<Bytes>,
}

/// All that this crate knows about a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Changes with every write to the key.
    pub digest: [u8; 16],
    /// When the last value expires.
    pub expires_at_ms: Option<u64>,
}

/// The functions that understand states. Both return `None` for a state that is malformed.
#[derive(Clone, Copy, Debug)]
pub struct Codec {
    /// Checks a state's values against the hashes in its head, and summarizes it.
    pub check: fn(&Bytes) -> Option<Summary>,
    /// Postpones every expiry in a state by some milliseconds.
    pub extend_ttl: fn(&Bytes, u64) -> Option<(Bytes, Summary)>,
}
