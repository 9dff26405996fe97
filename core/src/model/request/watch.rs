//! The request and reply of a watch, which is a long poll for the changed keys of a partition.

use super::Item;
use crate::base::key::SortRange;
use bytes::Bytes;

/// The longest that one request waits for a change.
pub const WATCH_WAIT_MS_MAX: u32 = 240_000;

/// The parameters of a watch. The request's key is the partition key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Watch {
    /// The sort keys to watch.
    pub sort: SortRange,
    /// The cursor of the previous reply. An empty, outdated or invalid one starts a listing.
    pub cursor: Bytes,
    /// How long to wait if nothing has changed, at most [`WATCH_WAIT_MS_MAX`].
    pub wait_ms: u32,
    /// A query whose answer takes the place of each key's value.
    pub query: Option<Bytes>,
    /// Whether the user has so few requests of this kind that a full node still takes this one.
    pub may_use_reserve: bool,
}

/// The current states of some watched keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchReply {
    /// Keys that were listed or may have changed, each with the result of a get.
    pub items: Vec<Item>,
    /// The cursor for the next request.
    pub cursor: Bytes,
    /// Whether a listing of all watched keys begins with this reply.
    pub reset: bool,
    /// Whether the listing ends with this reply. Keys that were not delivered since it began have no value.
    pub listing_done: bool,
    /// Whether listed keys, or changes from before this request, may still be undelivered.
    pub more: bool,
}
