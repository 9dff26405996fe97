//! Code that the replicated types share: the operations that a state contains ([`History`]), a strict,
//! canonical encoding ([`Writer`], [`Reader`]), and the state of a set or map ([`DotMap`]).
//!
//! Counters, sets and maps are in the crates `pn-counter`, `or-set` and `lww-map`.

mod codec;
mod deferred;
mod digests;
mod dot_map;
mod duplicates;
mod encoding;
mod entries;
mod first_format;
mod fold;
mod hidden;
mod history;
mod ids;
mod observed;
mod packed;
mod spans;
mod sums;
mod write_ids;

pub use codec::{Encoded, Reader, Writer};
pub use dot_map::{Change, DotMap, Entry, Payload, STATE_BYTES_MAX, Writes};
pub use fold::{IDS_MAX, RETRIES_MAX};
pub use history::{History, Outcome, Tally};
pub use ids::{OpId, RETENTION_MS};
pub use merganser_lattice::Attempt;
