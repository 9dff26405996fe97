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
//! [`serve`] and [`start`] run a node from a [`Config`] until it is stopped. Replication is decided in
//! `merganser-core`.
//!
//! The modules are layers, each of which uses only those before it: `base`, `observability`, `net`, `cluster`,
//! `node`, `services` and `transports`. `run` assembles them, and is the place to start reading.

mod base;
mod cluster;
mod net;
mod node;
mod observability;
mod run;
mod services;
mod transports;

#[cfg(test)]
mod layers_test;

pub use base::config::{
    Audit, Cluster, Config, ConfigError, KEYS, Key, LIVE, Limits, Listen, Log, LogFormat, Member, Node,
    Origin, Origins, Secret, Setting, Storage, Tls,
};
pub use base::data_dir::make_private_dir;
pub use base::environment::{Environment, Network};
pub use base::error::Error;
pub use base::owner::has_left;
pub use base::set_aside::NotSetAside;
pub use base::{text, whole_file};
pub use cluster::addresses::forget_addresses;
pub use net::invitations::{InviteToken, NotRedeemed};
pub use net::tls::{Holder, Identity};
pub use node::resolve::COMPILE_COMMAND;
pub use observability::metrics::alerts::{Alert, METRIC_GUIDES, MetricGuide};
pub use observability::telemetry::keys::key_hash;
pub use run::{Running, run_within, serve, start};
pub use services::doctor::backlogs::{NodeSample, examine_backlogs};
pub use services::doctor::{Finding, Verdict, examine};
pub use transports::http::console_file;
