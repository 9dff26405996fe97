//! The request and reply of the change feed, which is a long poll for the changed keys of a keyspace.

use super::{Item, Segment};
use crate::base::ring::Slot;
use bytes::Bytes;

/// The most segments into which consumers can divide a feed. Each of them reads every log.
pub const FEED_SEGMENTS_MAX: u32 = 64;

/// The parameters of a request to the change feed. The request has no key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes {
    /// The cursor of the previous reply. An empty one starts a listing.
    pub cursor: Bytes,
    /// The part of the keyspace to follow. It must lie within that of the cursor.
    pub segment: Segment,
    /// The maximum number of items, at most [`SCAN_KEYS_MAX`](super::SCAN_KEYS_MAX).
    pub limit: u32,
    /// How long to wait if nothing has changed, at most [`WATCH_WAIT_MS_MAX`](super::WATCH_WAIT_MS_MAX).
    pub wait_ms: u32,
    /// A query whose answer takes the place of each key's value.
    pub query: Option<Bytes>,
    /// Whether the feed starts without a listing, both at first and after a reset.
    pub from_now: bool,
    /// Whether the user has so few requests of this kind that a full node still takes this one.
    pub may_use_reserve: bool,
    /// Set by a backup, which gets keys without states, and cursors of its own. Of the other fields, only `cursor`
    /// and `limit` apply then, the latter to each log.
    pub backup: Option<BackupScope>,
}

/// The changes that a backup asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupScope {
    /// The first and the last slot of the wanted keys.
    pub slots: (Slot, Slot),
    /// Whether the backup reads only this node's datacenter.
    pub is_local: bool,
}

/// The current states of some keys of a change feed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChangesReply {
    /// Keys that were listed or may have changed, each with the result of a get.
    pub items: Vec<Item>,
    /// The cursor for the next request.
    pub cursor: Bytes,
    /// Set if the feed starts anew with this reply.
    pub reset: Option<ResetCause>,
    /// Whether the listing ends with this reply. Keys that were not delivered since it began have no value.
    pub listing_done: bool,
    /// Whether listed keys or changes are known to be waiting.
    pub more: bool,
    /// The age of the oldest change that is waiting, or 0 if none is known.
    pub lag_ms: u64,
    /// Only for backups: the slots to which `reset` applies, in order. Without a cursor, it applies to all.
    pub unknown: Vec<UnknownSlots>,
}

/// Slots whose changes the logs may not name, so that a backup must list them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownSlots {
    /// The first slot.
    pub first: Slot,
    /// The last slot, inclusive.
    pub last: Slot,
    /// Whether the new cursor lacks one of their logs, so that they are unknown in the next reply too.
    pub is_unavailable: bool,
}

/// Why a consumer must list the keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResetCause {
    /// The request had no cursor.
    #[error("the request had no cursor")]
    NoCursor,
    /// The feed has another epoch.
    #[error(
        "the keyspace was truncated or created again, its policy has changed, or its change feed was off"
    )]
    OtherEpoch,
    /// The cursor names the logs of another datacenter.
    #[error("the cursor belongs to another datacenter")]
    OtherDatacenter,
    /// The metadata log has another generation.
    #[error("the cluster was recovered")]
    Recovered,
    /// A log begins after the cursor.
    #[error("unread changes were removed from a log, because of their age, the log's size or damage")]
    Trimmed,
    /// The cluster does not have the key with which the cursor was signed.
    #[error("the cursor comes from another cluster, or the context key that signed it is gone")]
    Unverifiable,
    /// A log has a gap, or was rolled back.
    #[error("disks were lost, restored or replaced, and keys or unread changes may have gone with them")]
    Lost,
    /// Only for backups: there are no logs.
    #[error("the keyspace has no change feed")]
    NoFeed,
    /// Only for backups: the logs may be incomplete at present.
    #[error("a node is unavailable or being rebuilt, or a membership change or upgrade is unfinished")]
    Unavailable,
    /// Only for backups: the conditions of the cursor no longer hold.
    #[error(
        "the previous backup could not read a node's log, a node has restarted or rebuilt data since, or the \
         members, the keyspace or the datacenters to read have changed"
    )]
    OtherLogs,
}
