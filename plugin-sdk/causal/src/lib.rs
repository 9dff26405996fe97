//! Code that the replicated types share: the operations that a state contains ([`History`]), a strict,
//! canonical encoding ([`Writer`], [`Reader`]), and the state of a set or map ([`DotMap`]).
//!
//! Counters, sets and maps are in the crates `pn-counter`, `or-set` and `lww-map`.

mod codec;
mod digests;
mod dot_map;
mod encoding;
mod first_format;
mod history;
mod ids;
mod observed;
mod packed;
mod spans;

pub use codec::{Encoded, Reader, Writer};
pub use dot_map::{Change, DotMap, Entry, Payload, STATE_BYTES_MAX, Writes};
pub use history::{History, IDS_MAX, Outcome, Tally};
pub use ids::{OpId, RETENTION_MS};
