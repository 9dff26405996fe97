//! Sorted tables (SSTables): immutable files of keys in order.
//!
//! ```text
//!   version 2   header │ for each partition: data blocks, filter, index │ top-level index │ properties │ footer
//!   version 1   header │ large values, interleaved with batches of data blocks │ filter │ index │ properties │ footer
//! ```
//!
//! A *group* is a key with its fragments. `builder` writes sorted groups, `reader` looks up one key, `source`
//! iterates over a range, and `sorted_run` combines tables of the same age. `format`, `block`,
//! `index` and `filter` implement the encodings, and `health` tracks damage. `outline` loads indexes and
//! filters, `values` writes value files, and `files` opens and deletes files.

pub(crate) mod block;
pub(crate) mod builder;
pub(crate) mod expiring;
pub(crate) mod files;
pub(crate) mod filter;
pub(crate) mod format;
pub(crate) mod health;
pub(crate) mod index;
pub(crate) mod outline;
mod output;
pub(crate) mod reader;
pub(crate) mod sorted_run;
pub(crate) mod source;
pub(crate) mod values;
pub(crate) mod verify;

pub(crate) use format::{TableMeta, ValueFrame};
pub(crate) use reader::{ReadMode, Table};
pub(crate) use sorted_run::SortedRun;
