//! Sorted tables (SSTables): immutable files of keys in order.
//!
//! ```text
//!   header │ large values, interleaved with batches of data blocks │ filter │ index │ properties │ footer
//! ```
//!
//! A *group* is a key with its fragments. `builder` writes sorted groups, `reader` looks up one key, `source`
//! iterates over a range, and `sorted_run` combines tables that were written together. `format`, `block`,
//! `index` and `filter` implement the encodings, and `health` tracks damage.

pub(crate) mod block;
pub(crate) mod builder;
pub(crate) mod expiring;
pub(crate) mod filter;
pub(crate) mod format;
pub(crate) mod health;
pub(crate) mod index;
pub(crate) mod reader;
pub(crate) mod sorted_run;
pub(crate) mod source;
pub(crate) mod verify;

pub(crate) use format::{TableMeta, ValueFrame};
pub(crate) use reader::{ReadMode, Table};
pub(crate) use sorted_run::SortedRun;
