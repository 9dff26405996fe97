//! The Rust client for a Merganser cluster.
//!
//! ```no_run
//! # async fn example() -> Result<(), merganser_client::Error> {
//! let client = merganser_client::Client::connect(["127.0.0.1:7401"]).await?;
//! let carts = client.keyspace("carts");
//!
//! let mut cart = carts.get("alice").await?; // An Entry: the value or siblings, and their context.
//! cart.put("3 apples").await?; // Writes with that context and keeps the new one,
//! cart.put("4 apples").await?; // so no read is needed in between.
//! # Ok(()) }
//! ```
//!
//! Connect a [`Client`] to any nodes of the cluster, then read and write through a [`Keyspace`]. A read
//! returns an [`Entry`], which holds the key's value (or its concurrent versions, called siblings) and the
//! causal [`Context`] for the next write. [`Admin`] manages keyspaces, plugins, users and nodes. Failed
//! requests return an [`Error`], whose variants correspond to what the caller can do next.
//!
//! The client follows the cluster's ring and sends each request directly to a replica of its key. It retries
//! failed attempts until the request's timeout. It does not cache values, offer transactions or merge
//! siblings, and it never creates a causal context itself. In a cluster with several datacenters it stays
//! within one; see [`Builder::local_datacenter`].
//!
//! # Internal structure
//!
//! ```text
//!  Keyspace ── request ──▶ client (deadline, retries) ──▶ link (one node) ──▶ gRPC
//!     │                       │ which node, and when?       └ unary calls, or pipelines
//!     ▼                       ▼
//!   Entry                  routing · retry · hedge    decisions without I/O
//!   (keeps the context)       ▲
//!                          topology · reach   track the ring and which nodes respond
//! ```
//!
//! The modules form layers without cycles. Each module uses only its own layer and those below it.
//!
//! | Layer | Modules |
//! |---|---|
//! | Public calls | `builder`, `keyspace`, `update`, `document`, `lease`, `batch`, `scan`, `watch`, `feed`, `polling`, `conflicts`, `outcome`, `admin`, `ensure`, `readiness`, `backups`, `plugin_files`, `operations` |
//! | Request loop | `client`, `limiter`, `topology`, `reach`, `shared`, `settings` |
//! | Connections | `link`, `pipeline`, `stream`, `node_time`, `tls`, `token` |
//! | Decisions | `routing`, `seeds`, `retry`, `hedge`, `limits` |
//! | Errors | `error`, `tls_failure` |
//! | Data | `entry`, `uncertain`, `keyspace_ref`, `session`, `basis`, `context`, `level` |
//!
//! A type's methods are in the layer that they need: `Client::keyspace` is in `keyspace`, and `Entry::put` is
//! in `update`. Routing uses the same ring as the nodes, from `merganser-primitives`.

mod admin;
mod backups;
mod basis;
mod batch;
mod builder;
mod client;
mod conflicts;
mod context;
mod document;
mod ensure;
mod entry;
mod error;
mod feed;
mod grpc_only;
mod health;
mod hedge;
mod keyspace;
mod keyspace_ref;
mod lease;
mod level;
mod limiter;
mod limits;
mod link;
mod node_time;
mod observed;
mod operations;
mod outcome;
mod pipeline;
mod plugin_files;
mod polling;
mod reach;
mod readiness;
mod reply_sizes;
mod retry;
mod revision;
mod routing;
mod scan;
mod seeds;
mod session;
mod settings;
mod shared;
mod stream;
mod text;
mod tls;
mod tls_failure;
mod token;
mod topology;
mod uncertain;
mod update;
mod watch;
mod write_times;

pub use admin::{Admin, KeyspaceUpdate, UploadProgress};
pub use backups::Backups;
pub use batch::Write;
pub use builder::Builder;
pub use client::Client;
pub use conflicts::Conflicts;
pub use context::Context;
pub use document::Document;
pub use ensure::check_settings;
pub use entry::{Content, Entry, Expiry, Resolution, Sibling, State, Written};
pub use error::Error;
pub use feed::{Feed, FeedEvent};
pub use keyspace::{Keyspace, Patch, Queried, QueryResult};
pub use lease::Lease;
pub use level::{Level, Quorum, Strictness};
pub use limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
pub use merganser_primitives::id::{ActorId, Dot, RequestId};
pub use merganser_primitives::id::{WriteEffect, WriteId};
/// The generated gRPC messages. Admin calls take and return them as plain data.
pub use merganser_proto::v1 as proto;
pub use revision::Revision;
pub use routing::{Member, Topology};
pub use scan::{Bare, Page, Scan, ScanValue, add_counts, key, key_parts};
pub use tls::Tls;
pub use token::Token;
pub use uncertain::Uncertain;
pub use watch::{Watch, WatchEvent};
