//! Simulates a whole cluster in one thread, from one seed.
//!
//! ```text
//!   options ─▶ world: a queue of (time, sequence, event)
//!                │  machine   a production Node and Db on a simulated disk
//!                │  network   message delay and loss
//!                │  plugins   the built-in plugins as native code, and test plugins
//!                │  workload  clients
//!                └─ faults    fault injection, limited to what N and W tolerate
//!   run ─▶ report: the first violation, the trace hash, coverage counts
//! ```
//!
//! To stay deterministic, this code must not use real time, threads or randomness that does not come from the
//! seed.

mod absence;
mod administration;
mod ancestors;
mod answers;
mod arcs;
mod atomic;
mod backups;
pub mod bug;
mod chunks;
mod clients;
mod clocks;
mod conflicts;
mod copies;
mod datacenters;
mod disaster;
mod document_trace;
mod documents;
mod effects;
pub mod faults;
mod feed;
mod front;
mod full_disks;
mod isolation;
mod lag;
mod lattices;
mod levels;
mod listers;
mod machine;
mod machines;
mod metadata_log;
mod moves;
pub(crate) mod native;
mod network;
mod operators;
pub mod options;
pub mod plugins;
mod presence;
pub mod profiles;
pub mod rng;
mod rot;
pub mod run;
pub mod scale;
pub mod script;
mod second;
pub mod seeds;
mod sessions;
mod settle;
mod state_checks;
pub mod trace;
pub mod traffic;
mod trees;
mod upgrade;
mod watchers;
mod workload;
pub mod world;

pub use options::Options;
pub use run::{Report, run};
pub(crate) use workload::PLACES;
