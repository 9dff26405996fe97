//! Every decision of the cluster, and no I/O.
//!
//! One door, [`Node::handle`]: an [`event::Event`] comes in, [`event::Effect`]s go out. Time and
//! randomness come in too, so the same events give the same effects everywhere; the simulator
//! runs this very code.
//!
//! In reading order: [`id`] · [`key`] · [`ring`] (who holds a key) · [`version`] (what a key holds) ·
//! [`request`], [`message`], [`event`], [`plugin`], [`admin`] (what is said at the door) · [`Node`] (who routes it)
//! · `coordinator` (where a request arrives) · `writes`, `reads`, `quorum` (puts and gets) · `replica` (a node's own copy) · [`fence`] (what deletes
//! leave) · [`membership`] (who is there) · [`maintenance`] (what operators want of one node) · [`handoff`] (what is kept for a node that is away) · [`scan`] (which keys there are, in order) · `census` (how many) · [`transfer`] (keys that move when members change) · `purge` (what dropped keyspaces leave) · [`catalog`], `keyspaces` (policies and
//! plugins) · [`boot`] (who this node is after a start) · [`storage_key`], [`fold`], [`wire`].
//!
//! Absent on purpose: clocks, threads, files, sockets, Wasm, randomly seeded maps (see
//! `clippy.toml`), and any other room of this project.
#![forbid(unsafe_code)]

pub mod admin;
mod admitted;
pub mod anti_entropy;
pub mod boot;
mod budget;
pub mod catalog;
mod census;
pub mod chunk;
pub mod config;
mod coordinator;
mod counters;
mod draft;
pub mod event;
pub mod fence;
pub mod fold;
pub mod handoff;
pub mod hot_keys;
pub mod id;
pub mod key;
mod keyspaces;
pub mod layout;
pub mod leaf;
mod life;
pub mod limits;
pub mod maintenance;
#[cfg(test)]
mod many_keyspaces_test;
pub mod membership;
pub mod message;
pub mod migrate;
pub mod moment;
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
#[cfg(test)]
mod rooms_test;
mod rows;
pub mod scan;
pub mod scrub;
mod sight;
#[cfg(test)]
mod sizes_test;
pub mod storage_key;
#[cfg(test)]
mod story;
mod stretch;
mod target;
pub mod transfer;
mod turn;
pub mod version;
mod view;
pub mod wire;
mod writes;

pub use node::{Node, Status};
