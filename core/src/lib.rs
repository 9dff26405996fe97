//! The replication logic of a Merganser node, as a deterministic state machine without I/O.
//!
//! The only entry point is [`Node::handle`], which takes an [`event::Event`] and returns [`event::Effect`]s
//! for the caller to perform. Time and randomness are inputs too, so the same events always produce the same
//! effects, and the simulator can run the production code.
//!
//! Suggested reading order:
//!
//! - Data model: [`id`], [`key`], [`ring`] (which nodes store a key), [`version`] (what a key stores).
//! - Inputs and outputs: [`request`], [`message`], [`event`], [`plugin`], [`admin`]. [`Node`] dispatches
//!   them.
//! - Request path: `coordinator` (admission and routing), `writes`, `reads`, `quorum`, `replica` (the local
//!   copy).
//! - Deletion: [`fence`] (tombstone garbage collection), `purge` (the data of dropped keyspaces).
//! - Cluster: [`membership`], [`maintenance`] (operator commands for one node), [`handoff`] (hinted handoff),
//!   [`transfer`] (rebalancing).
//! - Range operations: [`scan`], `census` (key counts).
//! - Metadata: [`catalog`], `keyspaces` (policies and plugins).
//! - Startup and formats: [`boot`] (the node's identity), [`storage_key`], [`fold`], [`wire`].
//!
//! This crate must not use clocks, threads, files, sockets, Wasm or randomly seeded maps (see `clippy.toml`),
//! nor depend on another crate of this project.
#![forbid(unsafe_code)]

pub mod admin;
mod admitted;
pub mod anti_entropy;
pub mod boot;
mod boot_info;
mod budget;
pub mod catalog;
mod census;
pub mod chunk;
mod cluster_view;
pub mod config;
mod coordinator;
mod counters;
mod draft;
pub mod event;
pub mod fold;
pub mod handoff;
pub mod hot_keys;
pub mod id;
pub mod key;
mod keyspaces;
#[cfg(test)]
mod layers_test;
pub mod layout;
pub mod leaf;
pub mod limits;
pub mod maintenance;
#[cfg(test)]
mod many_keyspaces_test;
pub mod membership;
pub mod message;
pub mod migrate;
pub mod mutant;
mod node;
mod origin;
mod placement;
pub mod plugin;
mod plugin_calls;
mod presence;
mod purge;
mod quorum;
mod reads;
mod recent;
mod record;
mod replica;
pub mod request;
pub mod ring;
mod rows;
pub mod scan;
#[cfg(test)]
mod scenario;
pub mod scrub;
#[cfg(test)]
mod sizes_test;
mod slot_range;
mod step;
pub mod storage_key;
mod target;
pub mod tombstone_gc;
pub mod transfer;
pub mod uptime;
pub mod version;
mod view;
pub mod wire;
mod writes;

pub use node::{Node, Status};
