//! The load generator that `merganser bench` and the benchmarks of `merganser-bench` share. It starts no servers.
//!
//! ```text
//!   point ──▶ measurement ──▶ load ──▶ workload (key choice) ──▶ caller (unary, pipelined) ──▶ servers
//!                  └────────▶ process (CPU, bytes written), the nodes' own counters ──▶ metrics ──▶ text
//! ```
//!
//! Every build of the program compiles this crate, so new benchmarks belong in `merganser-bench`.

pub mod caller;
pub mod keyspace;
pub mod load;
pub mod measurement;
pub mod metrics;
pub mod point;
pub mod process;
mod running;
pub mod text;
pub mod workload;

pub use running::{Measured, Running};
