//! `get`, `put`, `patch`, `del`, `apply` and `query`.
//!
//! Values come from an argument, a file or standard input, and are printed raw on stdout. Notes go to stderr.
//! A write chooses its causal context with `--context-file`, `--read-first` or `--blind`. Without any of them
//! it carries no context, which only a patch and a lattice keyspace accept.

mod json;
mod read;
mod source;
mod text;
mod write;
mod write_args;

pub(crate) use json::{entry_json, receipt_json, report_json, written_json};
pub(crate) use read::{GetArgs, QueryArgs, get, query};
pub(crate) use source::{Source, read_bytes};
pub(crate) use text::{discarded, print_written};
pub(crate) use write::{apply, del, patch, put};
pub(crate) use write_args::{ApplyArgs, DelArgs, PatchArgs, PutArgs};
