//! The client: what a program imports to talk to a Merganser cluster.
//!
//! ```no_run
//! # async fn example() -> Result<(), merganser_client::Error> {
//! let client = merganser_client::Client::connect(["127.0.0.1:7401"]).await?;
//! let carts = client.keyspace("carts");
//!
//! let mut cart = carts.get("alice").await?; //  an Entry: value or siblings, and their context
//! cart.put("3 apples").await?; //               writes with that context, and keeps the new one
//! cart.put("4 apples").await?; //               so no read is needed in between
//! # Ok(()) }
//! ```
//!
//! ```text
//!  Keyspace ── request ──▶ client (deadline, retries) ──▶ link (one node) ──▶ gRPC
//!     │                       │ who next? when?             └ unary calls, or one pipeline
//!     ▼                       ▼
//!   Entry                  routing · retry · hedge    pure decisions, tested as tables
//!   (keeps the context)       ▲
//!                          topology · reach   follow the ring of the cluster, and who answers
//! ```
//!
//! In: addresses of any nodes, keys, values. Out: entries, written contexts, and one [`Error`]
//! whose variants say what to do. A request goes straight to a replica of its key, which the
//! client finds with the ring of `merganser-core` (docs/decisions/code-structure.md).
//! Absent on purpose: caches, transactions, merging (siblings are shown, never settled here),
//! and any way to make a causal context up.

mod admin;
mod basis;
mod batch;
mod builder;
mod client;
mod context;
mod entry;
mod error;
mod hedge;
mod keyspace;
mod link;
mod node_time;
mod operations;
mod outcome;
mod pipeline;
mod reach;
mod retry;
mod routing;
mod scan;
mod session;
mod tls;
mod token;
mod topology;

pub use admin::{Admin, KeyspaceUpdate, UploadProgress};
pub use batch::Write;
pub use builder::Builder;
pub use client::Client;
pub use context::Context;
pub use entry::{Content, Entry, Expiry, Resolution, Sibling, State, Written};
pub use error::{Error, Uncertain};
pub use keyspace::{Keyspace, Queried, Quorum, Strictness};
pub use merganser_core::id::{ActorId, Dot, RequestId};
pub use merganser_core::request::{WriteEffect, WriteId};
/// The messages of the wire, for the plain data that admin calls carry.
pub use merganser_proto::v1 as proto;
pub use routing::{Member, Topology};
pub use scan::{Bare, Page, Scan, add_counts, key, key_parts};
pub use tls::Tls;
pub use token::Token;

/// Longest key, in bytes, with its sort key.
pub const KEY_BYTES_MAX: usize = 256;
/// Largest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
