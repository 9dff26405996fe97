//! The history of a version in a keyspace that keeps ancestors and merges at read: the writes that it descends from, and
//! some of their values. A document has this too, until it gets an edit log.

pub(super) mod edits;
pub(super) mod lineage;
pub(super) mod past;
mod redundant;
pub(super) mod requests;
pub(super) mod seen_requests;
