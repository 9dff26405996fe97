//! The I/O shell of a node: everything that waits, around a core that never does.
//!
//! ```text
//!   gRPC clients ──▶ grpc ──┐                  ┌──▶ replies
//!   peers ─────────▶ peers ─┤   driver:        ├──▶ peers' outboxes, one push each
//!   storage ───────▶ store ─┼─▶ one task owns ─┼──▶ storage, one hand-over
//!   plugins ───────▶ resolve┤   the Node       ├──▶ plugin pool
//!   clock ──────────────────┘                  └──▶ topology, log lines
//! ```
//!
//! In reading order: [`Config`] (what an operator says) · `run` (start and stop, in order) ·
//! `driver` (the hall) · `store`, `resolve`, `peers`, `grpc` (what surrounds it) · `roster` (who the members are) · `surroundings`
//! (what all of it stands on) · `accept`, `strangers`, `invitations`, `tls` (who comes in) · `access` (what he may) · `clock`, `metrics`,
//! `admin` (who watches the node asks here), `telemetry`.
//!
//! In: a configuration. Out: a node that serves until it is told to stop. Absent on purpose: any
//! decision about keys, replicas or conflicts; that is `merganser-core`'s.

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
mod error;
mod grpc;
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
mod strangers;
mod surroundings;
mod telemetry;
mod tls;
mod traces;
mod verify;

pub use addresses::forget_addresses;
pub use config::{
    Audit, Cluster, Config, ConfigError, KEYS, Key, LIVE, Limits, Listen, Log, LogFormat, Member, Node,
    Origin, Origins, Secret, Setting, Storage, Tls,
};
pub use doctor::{Finding, Verdict, examine};
pub use error::Error;
pub use invitations::{InviteToken, NotRedeemed};
pub use metrics::figures::{Alarm, FIGURES, Figure};
pub use owner::has_left;
pub use resolve::COMPILE_COMMAND;
pub use run::{Running, run_within, serve, start};
pub use set_aside::NotSetAside;
pub use surroundings::{Network, Surroundings};
pub use tls::{Holder, Identity};
