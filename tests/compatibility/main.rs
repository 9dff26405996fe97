//! Checks that programs written against a release still work. `docs/compatibility.md` states the promise.
//!
//! `releases/<version>/` holds what each release offered: command-line flags, JSON fields, configuration keys, metric
//! names, HTTP routes, data, and sample programs, which are compiled into this test. `proto` and `plugin-host` check
//! the recorded gRPC definitions and compiled plugins in their own `tests/released.rs`, and `check-client` checks the
//! clients in other languages.
//!
//! With `MERGANSER_RECORD=<version>`, each test first records its part of a new release.

mod client_api;
mod config;
mod data;
mod dev;
mod documents;
mod fixture;
mod flags;
mod http;
mod json;
mod programs;
mod release;
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
mod releases;
mod rolling;
mod version;
