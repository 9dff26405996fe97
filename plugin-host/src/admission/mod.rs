//! Inspects an untrusted upload before compilation, and rejects it if it would be too expensive to compile.
//!
//! ```text
//!   bytes ──► scan: one pass, no copying ──► counts ──► bounds: Error::OverLimit, or accepted
//!               │
//!               └─ for each function: body (locals, blocks, branch targets)
//! ```
//!
//! The input is a core module or a component, and the error names the limit that it exceeds. Validation by
//! `wasmparser` is a separate, later step.

mod body;
mod bounds;
mod features;
mod scan;

pub(crate) use features::{for_engine, for_validation};
pub(crate) use scan::scan;

/// The maximum number of core instances in a component, including those of nested components. A QuickJS
/// plugin has 11.
pub(crate) const CORE_INSTANCES_MAX: u32 = bounds::CORE_INSTANCES as u32;
/// The maximum number of linear memories in all those instances. A QuickJS plugin has 3.
pub(crate) const MEMORIES_MAX: u32 = bounds::MEMORIES as u32;
/// The maximum number of tables in all those instances.
pub(crate) const TABLES_MAX: u32 = bounds::TABLES as u32;
