//! Runs user-written merge plugins in wasmtime, sandboxed (P7) and deterministically on every node (P8).
//!
//! ```text
//!   upload ──► compile: scan, validate, native code ──► load ──► component, by BLAKE3 hash
//!                              │
//!   Call ──► Host::call ──► fresh instance ──► Answer | Failure, and Stats
//!                              │ fuel, memory, watchdog, bounded log
//! ```
//!
//! Callers load a module into a [`Host`], pass it a [`Call`] as plain data, and get an [`Answer`] or a typed
//! [`Failure`]. A failure is never turned into a value (R7). Calls run on the caller's thread. Worker
//! threads, the network, keyspaces, quorums and causality belong to the server.
//!
//! Reading order: [`Limits`], [`Call`], [`Host`], then `admission`, `revision`, `compile`, `engine`, `load`,
//! `exports`, `sandbox`; then [`laws`].

mod admission;
mod backtrace;
mod bindings;
mod breaker;
mod built_in;
mod call;
mod call_file;
mod compile;
mod convert;
mod engine;
mod error;
mod exports;
mod failed_inputs;
mod function_names;
mod host;
mod imports;
mod journal;
pub mod laws;
mod limits;
mod load;
mod log_rate;
mod plugin;
mod prepare;
mod report;
mod revision;
mod sandbox;
mod text;
pub mod validation;

pub use breaker::{Breaker, BreakerOptions, Change, Permit};
pub use built_in::{BuiltIn, TEMPLATE_CART, built_in, built_in_of_0_1_0, embedded, find_embedded, interim};
pub use call::{
    Answer, Attempt, Base, Call, Failure, KeyInfo, Operation, RejectionKind, Sibling, Span, Stats,
};
pub use compile::{Cache, Compiler, Priority, admit, child_main};
pub use engine::LARGE_MODULE_BYTES;
pub use error::Error;
pub use failed_inputs::FailedInput;
pub use host::{DryRun, Host, INLINE_MEMORY_BYTES_MAX, Staged};
pub use journal::LogEntry;
pub use limits::{BUDGET_MAX, Limits};
pub use plugin::{Description, Loaded, NotAHash, PluginHash, World};
pub use prepare::{PrepareError, prepare};
pub use report::Report;
pub use revision::Revision;
pub use text::printable;
