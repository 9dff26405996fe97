//! The global options, and the options and value parsers that several commands share.
//!
//! The doc comments on clap types are the `--help` text.

mod copies;
mod values;

pub(crate) use copies::{PerDatacenter, keyspace_copies, per_datacenter};
pub(crate) use values::{
    PORT_DEFAULT, change_feed, conflict_log, dot, duration, index_of_count, keep, list_item, ttl, wan_delay,
    write_back_delay,
};

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use merganser_client::{Level, Strictness};
use merganser_core::base::ring::Datacenter;
use std::{path::PathBuf, time::Duration};

/// Options that every command accepts.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Address of a node, as HOST or HOST:PORT; separate several with commas.
    #[arg(
        long = "node",
        alias = "nodes",
        value_name = "ADDRESS",
        env = "MERGANSER_NODE",
        value_delimiter = ',',
        value_parser = values::node_address,
        default_value = "127.0.0.1:7401",
        global = true
    )]
    pub(crate) addresses: Vec<String>,
    /// The datacenter whose nodes serve the request [default: that of the node given by --node]. For `cluster
    /// invite` and `serve`, the datacenter of the new node.
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) datacenter: Option<Datacenter>,
    /// Directory with the client certificates, or `none` for plaintext [default: for a node on this
    /// machine, those of the Debian package, or those that `merganser dev` or `serve` created in this directory].
    // An empty variable is rejected only when a command connects, so that it does not break offline commands.
    #[arg(long, value_name = "DIR", env = "MERGANSER_TLS", global = true, value_parser = OsStringValueParser::new().map(PathBuf::from))]
    pub(crate) tls: Option<PathBuf>,
    /// File with your access token [default: the token in MERGANSER_TOKEN, if set].
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// Print the result as one JSON document on stdout.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Timeout for a request including its retries, such as 500ms, 10s or 1m30s [default: 10s; admin
    /// requests: 30s].
    #[arg(long, value_name = "TIME", value_parser = duration, global = true)]
    pub(crate) timeout: Option<Duration>,
    /// How long a read or write waits for one node before it tries the next [default: 3s, or less if the node
    /// hangs].
    #[arg(long, value_name = "TIME", value_parser = duration, global = true)]
    pub(crate) attempt_timeout: Option<Duration>,
    /// Trace the request on the nodes and print the trace id on stderr. If TRACEPARENT is set, it names the
    /// parent span.
    #[arg(long, global = true)]
    pub(crate) trace: bool,
}

/// How many replicas must answer a read.
#[derive(Clone, Debug, Args)]
pub(crate) struct Read {
    /// How many replicas must answer: ONE, QUORUM, ALL, LOCAL_ONE, LOCAL_QUORUM, EACH_QUORUM or a
    /// number [default: the keyspace's].
    #[arg(long = "read", value_name = "R", help_heading = "Consistency")]
    pub(crate) quorum: Option<Level>,
    #[command(flatten)]
    pub(crate) stand_ins: Fallbacks,
}

/// How many replicas must acknowledge a write.
#[derive(Clone, Debug, Args)]
pub(crate) struct Write {
    /// How many replicas must acknowledge: ONE, QUORUM, ALL, LOCAL_ONE, LOCAL_QUORUM, EACH_QUORUM or a
    /// number [default: the keyspace's].
    #[arg(long = "write", value_name = "W", help_heading = "Consistency")]
    pub(crate) quorum: Option<Level>,
    #[command(flatten)]
    pub(crate) stand_ins: Fallbacks,
}

/// Whether fallback replicas may replace unreachable primaries [default: the keyspace's setting].
#[derive(Clone, Copy, Debug, Default, Args)]
#[group(multiple = false)]
pub(crate) struct Fallbacks {
    /// Use a strict quorum: count only primaries.
    #[arg(long, help_heading = "Consistency")]
    strict: bool,
    /// Use a sloppy quorum: the next nodes on the ring may replace unreachable primaries.
    #[arg(long, help_heading = "Consistency")]
    sloppy: bool,
}

impl Fallbacks {
    pub(crate) fn strictness(self) -> Strictness {
        match self {
            Fallbacks { strict: true, .. } => Strictness::Strict,
            Fallbacks { sloppy: true, .. } => Strictness::Sloppy,
            Fallbacks { .. } => Strictness::Keyspace,
        }
    }
}
