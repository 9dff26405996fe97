//! The arguments of `put`, `patch`, `del` and `apply`.

use super::Source;
use crate::{args::Write, key::KeyArgs};
use clap::{Args, ValueEnum};
use merganser_client::{Dot, Keyspace, RequestId};
use std::path::PathBuf;

/// Where the context of a write comes from.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct Based {
    /// Write with the causal context in this file, and save the new context to it.
    #[arg(long, value_name = "FILE", help_heading = "Context and conditions")]
    pub(super) context_file: Option<PathBuf>,
    /// Read the key first, and replace all versions that the read returns.
    #[arg(long, help_heading = "Context and conditions")]
    pub(super) read_first: bool,
    /// Write without a causal context (a blind write): existing versions are not superseded, and can remain
    /// as siblings.
    #[arg(long, help_heading = "Context and conditions")]
    pub(super) blind: bool,
}

/// The condition of a conditional write.
#[derive(Debug, Args)]
pub(crate) struct Unchanged {
    /// Fail with exit code 6 if the key has changed since the context was read.
    #[arg(long, requires = "Based", conflicts_with = "blind", help_heading = "Context and conditions")]
    pub(super) if_unchanged: bool,
}

/// The id with which a write can be repeated.
#[derive(Debug, Args)]
pub(super) struct Retry {
    /// Identify the write by these 32 hexadecimal digits, so that nodes recognize a repeated command as a retry
    /// [default: a new id].
    #[arg(long, value_name = "ID", value_parser = request_id)]
    request_id: Option<RequestId>,
}

impl Retry {
    pub(super) fn identify(&self, keys: Keyspace) -> Keyspace {
        match self.request_id {
            Some(id) => keys.with_request_id(id),
            None => keys,
        }
    }
}

fn request_id(digits: &str) -> Result<RequestId, &'static str> {
    hex::FromHex::from_hex(digits).map(RequestId).map_err(|_| "expected 32 hexadecimal digits")
}

#[derive(Debug, Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    pub(super) at: KeyArgs,
    #[command(flatten)]
    pub(super) bytes: Source,
    #[command(flatten)]
    pub(super) based: Based,
    #[command(flatten)]
    pub(super) unchanged: Unchanged,
    /// Fail with exit code 6 if the key already has a value.
    #[arg(long, conflicts_with = "Based", help_heading = "Context and conditions")]
    pub(super) if_absent: bool,
    /// Fail with exit code 6 if another write has changed the same part of the value since the context was read.
    /// Unless the keyspace merges at write, any part counts.
    #[arg(long, requires = "Based", conflicts_with_all = ["blind", "if_unchanged"], help_heading = "Context and conditions")]
    pub(super) refuse_overlap: bool,
    /// A content type to store with the value, such as application/json.
    #[arg(long, default_value = "")]
    pub(super) content_type: String,
    /// Time to live: the value reads as deleted after this time, such as 10m or 30d. `never` overrides the
    /// keyspace's time to live.
    #[arg(long, value_name = "TIME", value_parser = crate::args::ttl, help_heading = "Expiry")]
    pub(super) ttl: Option<std::time::Duration>,
    /// Like --ttl, as a Unix time in milliseconds; 0 means never. To keep a value's expiry, pass the
    /// `expires_at_ms` that `get --json` prints.
    #[arg(long, value_name = "MS", conflicts_with = "ttl", help_heading = "Expiry")]
    pub(super) expires_at_ms: Option<u64>,
    #[command(flatten)]
    pub(super) write: Write,
    #[command(flatten)]
    pub(super) retry: Retry,
}

#[derive(Debug, Args)]
pub(crate) struct DelArgs {
    #[command(flatten)]
    pub(super) at: KeyArgs,
    #[command(flatten)]
    pub(super) based: Based,
    #[command(flatten)]
    pub(super) unchanged: Unchanged,
    #[command(flatten)]
    pub(super) write: Write,
    #[command(flatten)]
    pub(super) retry: Retry,
}

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(super) at: KeyArgs,
    #[command(flatten)]
    pub(super) bytes: Source,
    /// Apply the operation to a state that includes every write covered by the context in this file, and save
    /// the new context to it.
    #[arg(long, value_name = "FILE", conflicts_with = "read_first", help_heading = "Context and conditions")]
    pub(super) context_file: Option<PathBuf>,
    /// Read the key first, and apply the operation to a state that includes everything that the read returns.
    #[arg(long, help_heading = "Context and conditions")]
    pub(super) read_first: bool,
    /// If the key has no value, the time to live of the new one, such as 1m, 30d or never [default: the keyspace's].
    #[arg(long, value_name = "TIME", value_parser = crate::args::ttl, help_heading = "Expiry")]
    pub(super) ttl: Option<std::time::Duration>,
    /// Make an existing value, too, live for at least the time to live from now.
    #[arg(long, help_heading = "Expiry")]
    pub(super) extend_ttl: bool,
    /// Print the answer to this query right after the operation. Without PATH, print the whole value, such as a
    /// counter's new total.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "")]
    pub(super) query: Option<String>,
    /// Fail unless R primaries can be read first, as a removal without a context always does.
    #[arg(long, help_heading = "Consistency")]
    pub(super) require_read_quorum: bool,
    /// The dot of an earlier operation on this key. A removal takes what it added, even at a node that has yet to
    /// receive it. May be repeated.
    #[arg(long, value_name = "DOT", value_parser = crate::args::dot, conflicts_with_all = ["context_file", "read_first"], help_heading = "Context and conditions")]
    pub(super) observed: Vec<Dot>,
    #[command(flatten)]
    pub(super) write: Write,
    #[command(flatten)]
    pub(super) retry: Retry,
}

#[derive(Debug, Args)]
#[command(mut_arg("value", |value| value
    .value_name("PATCH")
    .help("The patch [default: read from --file, or from standard input]")))]
pub(crate) struct PatchArgs {
    #[command(flatten)]
    pub(super) at: KeyArgs,
    #[command(flatten)]
    pub(super) bytes: Source,
    /// The format of the patch [default: json for an array, otherwise merge].
    #[arg(long, value_enum)]
    pub(super) format: Option<PatchFormat>,
    /// Edit the value that was read with this file, not the current one, and merge the result. Use this if the
    /// patch has array indexes. The file stays as it is.
    #[arg(long, value_name = "FILE", help_heading = "Context and conditions")]
    pub(super) context_file: Option<PathBuf>,
    /// Fail with exit code 6 if the key has changed since the context was read.
    #[arg(long, requires = "context_file", help_heading = "Context and conditions")]
    pub(super) if_unchanged: bool,
    /// A new time to live, such as 10m, 30d or never [default: keep the time of expiry].
    #[arg(long, value_name = "TIME", value_parser = crate::args::ttl, help_heading = "Expiry")]
    pub(super) ttl: Option<std::time::Duration>,
    #[command(flatten)]
    pub(super) write: Write,
    #[command(flatten)]
    pub(super) retry: Retry,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum PatchFormat {
    /// JSON Merge Patch (RFC 7396): an object with the members to change, where null removes one.
    Merge,
    /// JSON Patch (RFC 6902): an array of operations.
    Json,
}
