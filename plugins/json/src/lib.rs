//! Parses JSON into positions in its text, so that whatever a merge, a patch or an update leaves alone keeps its bytes.
//!
//! A document is any JSON value in UTF-8, with or without a byte order mark, in which no object has a name twice.
//! This crate is part of `json-merge.wasm`, so rebuild the artifacts after a change.

mod document;
pub mod identifier;
mod number;
mod parse;
mod string;

pub use document::{Document, Kind, Value, same_bytes};
pub use number::Decimal;
pub use parse::{DEPTH_MAX, Invalid, parse};
