//! The replication logic of a Merganser node, as a deterministic state machine without I/O.
//!
//! The server passes each [`protocol::event::Event`] to [`Node::handle`] and performs the
//! [`protocol::event::Effect`]s that it returns. Time and randomness are inputs too, so the same events always
//! give the same effects, and the simulator can run this code unchanged. `clippy.toml` bans clocks, threads,
//! files, sockets and randomly seeded maps.
//!
//! The modules form layers, and each uses only those before it: [`base`], [`model`], [`protocol`], `runtime`,
//! [`cluster`], [`services`], `request_path`, and finally `node`, which dispatches events to the components.
//! ARCHITECTURE.md shows where to find each topic.
#![forbid(unsafe_code)]

pub mod base;
pub mod cluster;
#[cfg(test)]
mod datacenters_test;
#[cfg(test)]
mod layers_test;
#[cfg(test)]
mod many_keyspaces_test;
pub mod model;
mod node;
pub mod protocol;
mod request_path;
mod runtime;
#[cfg(test)]
mod scenario;
pub mod services;
#[cfg(test)]
mod sizes_test;

pub use node::{DatacenterView, Node, Status};
