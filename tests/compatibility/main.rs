//! Checks that the data of every release opens, and that the examples of the last release still work.
//! `docs/compatibility.md` states the promises.

mod attempts;
mod data;
mod dev;
mod documents;
mod fixture;
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "releases/0.1.4/mod.rs"]
mod last_release;
mod migration;
mod programs;
mod release;
mod rolling;
mod version;
