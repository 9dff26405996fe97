//! Code that the replicated types share: the operations that a state contains ([`History`]), and a strict,
//! canonical encoding ([`Writer`], [`Reader`]).
//!
//! Counters, sets and maps are in the crates `pn-counter`, `or-set` and `lww-map`.

mod codec;
mod digests;
mod encoding;
mod history;
mod ids;
mod packed;
mod spans;

pub use codec::{Encoded, Reader, Writer};
pub use history::{History, IDS_MAX, Outcome, Tally};
pub use ids::{OpId, RETENTION_MS};
