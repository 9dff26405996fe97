//! The Merganser server: all I/O of a node, around the state machine in `merganser-core`.
//!
//! ```text
//!   gRPC clients ──▶ grpc ──┐                  ┌──▶ replies
//!   peers ─────────▶ peers ─┤   driver:        ├──▶ peers' outboxes, one push each
//!   storage ───────▶ store ─┼─▶ one task owns ─┼──▶ storage, one batch
//!   plugins ───────▶ resolve┤   the Node       ├──▶ plugin pool
//!   clock ──────────────────┘                  └──▶ topology, log lines
//! ```
//!
//! [`serve`] and [`start`] run a node from a [`Config`] until it is stopped. The server makes no decisions
//! about keys, replicas or conflicts; those belong to `merganser-core`.
//!
//! In reading order:
//!
//! - `config` and `run`: settings, startup and shutdown.
//! - `driver`: the event loop.
//! - `store`, `resolve`, `peers`, `grpc`: storage, plugin calls, peer connections and the client API.
//! - `http`: the HTTP/JSON API, which calls the gRPC services.
//! - `roster`: the member list. `environment`: the network, disk and clock, which tests can replace.
//! - `accept`, `unauthenticated`, `invitations`, `tls`: accepting and authenticating connections.
//! - `access`: authorization and the audit log.
//! - `clock`, `metrics`, `admin`, `telemetry`: time and observability.

mod accept;
mod access;
mod addresses;
mod admin;
mod boot;
mod clock;
mod config;
mod cork;
mod descriptors;
mod disk_work;
mod doctor;
mod driver;
mod environment;
mod error;
mod grpc;
mod http;
mod invitations;
mod metrics;
mod migrate;
mod niceness;
mod owner;
mod peers;
mod readiness;
mod resolve;
mod restored;
mod roster;
mod run;
mod service_manager;
mod set_aside;
mod signals;
mod store;
mod telemetry;
mod tls;
mod traces;
mod unauthenticated;
mod verify;

pub use addresses::forget_addresses;
pub use config::{
    Audit, Cluster, Config, ConfigError, KEYS, Key, LIVE, Limits, Listen, Log, LogFormat, Member, Node,
    Origin, Origins, Secret, Setting, Storage, Tls,
};
pub use doctor::{Finding, Verdict, examine};
pub use environment::{Environment, Network};
pub use error::Error;
pub use http::console_file;
pub use invitations::{InviteToken, NotRedeemed};
pub use metrics::alerts::{Alert, METRIC_GUIDES, MetricGuide};
pub use owner::has_left;
pub use resolve::COMPILE_COMMAND;
pub use run::{Running, run_within, serve, start};
pub use set_aside::NotSetAside;
pub use tls::{Holder, Identity};
