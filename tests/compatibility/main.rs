//! Checks that programs written against a release still work. `docs/compatibility.md` states the promise.
//!
//! `releases/<commit>/` holds what each release offered: command-line flags, JSON fields, configuration keys, metric
//! names, and sample programs, which are compiled into this test. `proto` and `plugin-host` check the recorded gRPC
//! definitions and compiled plugins in their own `tests/released.rs`.
//!
//! With `MERGANSER_RECORD=<commit>`, each test first records its part of a new release.

mod client_api;
mod config;
mod data;
mod dev;
mod flags;
mod json;
mod programs;
mod release;
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
mod releases;
