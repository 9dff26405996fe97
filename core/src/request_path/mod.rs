//! Layer 7: the path of a get or a put.
//!
//! `coordinator` admits a request or forwards it to a primary. `reads` and `writes` collect its quorum, and
//! `replica` serializes access to this node's own copy of each key. ARCHITECTURE.md follows a put through these
//! modules.

pub(crate) mod admitted;
pub(crate) mod atomic;
mod attempt;
mod class;
pub(crate) mod cluster_view;
pub(crate) mod coordinator;
pub(crate) mod coverage;
pub(crate) mod origin;
pub(crate) mod reads;
mod recheck;
pub(crate) mod replica;
pub(crate) mod writes;
