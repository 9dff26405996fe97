//! A whole cluster in one thread, from one seed.
//!
//! ```text
//!   options ─▶ world: a queue of (time, sequence, event)
//!                │  machine   a production Node on a production Db on a simulated disk
//!                │  network   when a message arrives, if at all
//!                │  plugins   the shipped ones as native code, and stand-ins
//!                │  workload  clients
//!                └─ faults    what goes wrong, within what N and W survive
//!   run ─▶ report: the first violation, a hash of the trace, what was covered
//! ```
//!
//! Absent: real time, threads, and chance that does not come from the seed.

mod absence;
mod answers;
mod arcs;
pub mod bug;
mod chain;
mod chunks;
mod clients;
mod clocks;
pub mod dice;
mod effects;
pub mod faults;
mod front;
mod judging;
mod listers;
mod machine;
mod machines;
mod moves;
mod native;
mod network;
mod operators;
pub mod options;
pub mod plugins;
mod presence;
mod rot;
pub mod run;
pub mod script;
mod second;
pub mod seeds;
mod settle;
pub mod trace;
mod trees;
mod upgrade;
mod workload;
pub mod world;

pub use options::Options;
pub use run::{Report, run};
pub(crate) use workload::PLACES;
