//! A deterministic simulator that runs the production core and storage engine, and the properties that it
//! checks.
//!
//! ```text
//!   sim/               nodes, network, disks, plugins, clients and faults; one clock, one seed
//!   history            client requests and replies, and the writes observed in states
//!   atomic_history     the requests and replies of atomic keys
//!   document           the documents that clients edit, and their three-way merge
//!   models             reference models of the built-in types
//!   losses             power and disk losses, and the data loss that they permit
//!   exemptions         the limits of the manual that excuse a violation, and how often each did
//!   quorums            consistency levels, and which of them overlap
//!   properties         the checkers, one per file
//!   scenarios          bugs reported in other systems, as scenario tests
//!   small_model/       exhaustive search over a few steps of three replicas
//!   anti_entropy_cost  the cost of repair over ten million keys
//!   bin/sim            runs many seeds, one seed with its trace, or the mutants
//! ```
//!
//! `docs/internals/testing.md` explains how to run it and read its output. The server, gRPC and Wasm are left
//! out, so that a run uses one thread and depends only on its seed. Real processes are tested separately.
#![forbid(unsafe_code)]

pub mod anti_entropy_cost;
pub mod atomic_history;
pub mod document;
pub mod exemptions;
pub mod history;
pub mod losses;
pub mod models;
pub mod properties;
pub mod quorums;
pub mod scenarios;
pub mod sim;
pub mod small_model;

/// The production allocator. With glibc's allocator, allocation takes a sixth of a run's CPU time.
#[cfg(not(target_env = "msvc"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
