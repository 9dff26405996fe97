//! Layer 5: cluster-wide state, and what a node derives from it.
//!
//! [`membership`] runs gossip and failure detection. `metadata` runs consensus on keyspaces, plugins and
//! members. `placement` combines both to locate a key's replicas, `view` computes what a reader sees under a
//! keyspace's policy, [`conflict`] describes a resolution for tools and logs, and
//! `purge` deletes the data of dropped keyspaces.

pub mod conflict;
pub mod membership;
pub(crate) mod metadata;
pub(crate) mod placement;
pub(crate) mod purge;
pub(crate) mod view;
