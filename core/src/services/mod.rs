//! Layer 6: work that covers many keys, mostly in the background.
//!
//! [`anti_entropy`], [`scrub`] and [`handoff`] repair replicas. [`tombstone_gc`] collects tombstones, and
//! [`transfer`] moves data during rebalancing. [`scan`] and `census` list and count keys, and [`fold`] merges
//! the stored fragments of a key for the storage engine.

pub mod anti_entropy;
pub(crate) mod census;
pub(crate) mod change_log;
pub mod fold;
pub mod handoff;
pub mod scan;
pub mod scrub;
pub mod tombstone_gc;
pub mod transfer;
