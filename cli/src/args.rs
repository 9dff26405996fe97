//! The top-level command line: [`Cli`], the global options, and options that several commands share.
//!
//! The doc comments on clap types are the `--help` text. Each command defines its own arguments in its own
//! module.

mod parse;
mod values;

pub(crate) use parse::matches;
pub(crate) use values::{duration, keep, list_item, ttl, write_back_delay};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Args, Parser, Subcommand};
use merganser_client::{Quorum, Strictness};
use std::{path::PathBuf, time::Duration};

/// A leaderless key-value store with programmable conflict resolution.
#[derive(Debug, Parser)]
#[command(name = "merganser", version, propagate_version = true, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXIT_CODES: &str = "\
Exit codes: 0 success · 1 error · 2 invalid arguments · 3 not found · 4 unresolved siblings
· 5 write outcome unknown (retry the write, or read the key) · 6 write condition not met";

/// Options that every command accepts.
#[derive(Clone, Debug, Args)]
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
    /// Directory with the client certificates, or `none` for plaintext [default: those of a `merganser dev`
    /// cluster started in this directory].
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
    /// Trace the request on the nodes and print the trace id on stderr. If TRACEPARENT is set, it names the
    /// parent span.
    #[arg(long, global = true)]
    pub(crate) trace: bool,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node.
    Serve(crate::serve::ServeArgs),
    /// Run a local cluster for development and experiments.
    Dev(crate::dev::DevArgs),
    /// Print the value of a key, or its siblings.
    Get(crate::kv::GetArgs),
    /// Store a value.
    Put(crate::kv::PutArgs),
    /// Delete a key.
    Del(crate::kv::DelArgs),
    /// Apply an operation to a replicated data type (CRDT).
    Apply(crate::kv::ApplyArgs),
    /// Query the state of a replicated data type (CRDT).
    Query(crate::kv::QueryArgs),
    /// Find out whether a write with an uncertain outcome took effect.
    Outcome(crate::outcome::OutcomeArgs),
    /// Run many gets and writes, given as one JSON object per line.
    Batch(crate::batch::BatchArgs),
    /// Read a partition in key order, or a whole keyspace.
    Scan(crate::scan::ScanArgs),
    /// List keys: like scan, but without the values.
    Keys(crate::scan::ScanArgs),
    /// Count keys, bytes and conflicts: a quick estimate, or exactly with --exact.
    Count(crate::scan::CountArgs),
    /// Manage keyspaces, their replication and their conflict policy.
    Keyspace(crate::keyspace::KeyspaceArgs),
    /// Create, build, check and upload conflict resolution plugins.
    Plugin(crate::plugin::PluginArgs),
    /// Manage users, their permissions and their access tokens.
    User(crate::user::UserArgs),
    /// Show the state of the cluster and change its members.
    Cluster(crate::cluster::ClusterArgs),
    /// Maintain the storage of nodes.
    Node(crate::node::NodeArgs),
    /// Show or change a node's settings, and see where each value comes from.
    Config(crate::config::ConfigArgs),
    /// Diagnose problems with the nodes and their machines, and suggest fixes.
    Doctor(crate::doctor::DoctorArgs),
    /// Collect diagnostic information into a support bundle.
    Support(crate::support::SupportArgs),
    /// Create the TLS certificates that authenticate nodes and clients.
    Cert(crate::cert::CertArgs),
    /// Inspect a node's data files offline.
    Inspect(crate::inspect::InspectArgs),
    /// Store every file of a directory, with its path as the key.
    Import(crate::tree::ImportArgs),
    /// Write the keys of a keyspace to a directory as files.
    Export(crate::tree::ExportArgs),
    /// Benchmark a running cluster.
    Bench(crate::bench::BenchArgs),
    /// Print a shell completion script.
    Completions(crate::reference::CompletionsArgs),
    /// Write a man page for each command.
    Manual(crate::reference::ManualArgs),
}

/// How many replicas must answer a read.
#[derive(Clone, Debug, Args)]
pub(crate) struct Read {
    /// How many replicas must answer: ONE, QUORUM, ALL or a number [default: the keyspace's].
    #[arg(long = "read", value_name = "R")]
    pub(crate) quorum: Option<Quorum>,
    #[command(flatten)]
    pub(crate) stand_ins: Fallbacks,
}

/// How many replicas must acknowledge a write.
#[derive(Clone, Debug, Args)]
pub(crate) struct Write {
    /// How many replicas must acknowledge: ONE, QUORUM, ALL or a number [default: the keyspace's].
    #[arg(long = "write", value_name = "W")]
    pub(crate) quorum: Option<Quorum>,
    #[command(flatten)]
    pub(crate) stand_ins: Fallbacks,
}

/// Whether fallback replicas may replace unreachable primaries [default: the keyspace's setting].
#[derive(Clone, Copy, Debug, Default, Args)]
#[group(multiple = false)]
pub(crate) struct Fallbacks {
    /// Use a strict quorum: count only primaries.
    #[arg(long)]
    strict: bool,
    /// Use a sloppy quorum: the next nodes on the ring may replace unreachable primaries.
    #[arg(long)]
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

#[cfg(test)]
#[path = "args_test.rs"]
mod args_test;
#[cfg(test)]
mod suggestions_test;
