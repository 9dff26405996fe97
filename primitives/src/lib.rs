//! The types that the Merganser client and server share: identifiers, keys, the ring and byte deltas.
//!
//! The client needs them to send each request straight to a primary of its key. Keeping them here lets it do
//! that without depending on the replication logic in `merganser-core`. Like that crate, this one does no I/O
//! and is deterministic.
//!
//! The Rust client uses the nodes' own ring code. A second implementation could drift unnoticed, because a wrong guess
//! only costs a hop, and sending the ring tokens would take 256 entries for each node.
#![forbid(unsafe_code)]

pub mod delta;
pub mod id;
pub mod key;
pub mod ring;
pub mod wire;
