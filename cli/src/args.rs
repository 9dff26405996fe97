//! The words of the command line.
//!
//! In: nothing but clap's attributes. Out: [`Cli`]. The arguments of a command stand beside the
//! command. Absent: what they do.

mod parse;
mod values;

pub(crate) use parse::matches;
pub(crate) use values::{duration, keep, list_item, ttl, write_back_delay};

use clap::builder::{OsStringValueParser, TypedValueParser as _};
use clap::{Args, Parser, Subcommand};
use merganser_client::{Quorum, Strictness};
use std::{path::PathBuf, time::Duration};

/// A key-value store that lets you say how conflicts end.
#[derive(Debug, Parser)]
#[command(name = "merganser", version, propagate_version = true, after_help = EXIT_CODES)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXIT_CODES: &str = "\
Exit codes: 0 done · 1 failed · 2 wrong arguments · 3 not found · 4 siblings that nothing settled
· 5 a write of unknown fate (repeat it, or read the key) · 6 a condition of a write that does not hold";

/// For every command.
#[derive(Clone, Debug, Args)]
pub(crate) struct Global {
    /// A node of the cluster, as HOST or HOST:PORT; separate several with commas.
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
    /// Directory with this client's certificates; `none`: plaintext [default: those of a `merganser dev` that was started here].
    // An empty variable is refused when a command connects, so that it does not stop the others.
    #[arg(long, value_name = "DIR", env = "MERGANSER_TLS", global = true, value_parser = OsStringValueParser::new().map(PathBuf::from))]
    pub(crate) tls: Option<PathBuf>,
    /// File with the token that shows who you are [default: MERGANSER_TOKEN, if it is set].
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// One JSON document on stdout, for programs.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Time for a request with all its retries, such as 500ms, 10s or 1m30s [default: 10s; admin: 30s].
    #[arg(long, value_name = "TIME", value_parser = duration, global = true)]
    pub(crate) timeout: Option<Duration>,
    /// Have the nodes record where the request spends its time; the trace's id is told on stderr. In the span that TRACEPARENT names, if
    /// it is set.
    #[arg(long, global = true)]
    pub(crate) trace: bool,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node.
    Serve(crate::serve::ServeArgs),
    /// Run a whole cluster on this machine, to try things.
    Dev(crate::dev::DevArgs),
    /// Print the value of a key, or its siblings.
    Get(crate::kv::GetArgs),
    /// Store a value.
    Put(crate::kv::PutArgs),
    /// Delete a key.
    Del(crate::kv::DelArgs),
    /// Apply an operation of a replicated type.
    Apply(crate::kv::ApplyArgs),
    /// Ask a replicated type about its state.
    Query(crate::kv::QueryArgs),
    /// Say what became of a write that ended as uncertain.
    Outcome(crate::outcome::OutcomeArgs),
    /// Carry out many gets and writes, a JSON object a line.
    Batch(crate::batch::BatchArgs),
    /// Read the keys of a partition in order, or all of a keyspace.
    Scan(crate::scan::ScanArgs),
    /// As scan, without what the keys hold.
    Keys(crate::scan::ScanArgs),
    /// Count keys, their bytes and their conflicts: at once and approximately, or --exact.
    Count(crate::scan::CountArgs),
    /// Replication and conflict policy.
    Keyspace(crate::keyspace::KeyspaceArgs),
    /// Write, build, check and upload conflict policies.
    Plugin(crate::plugin::PluginArgs),
    /// Who may do what.
    User(crate::user::UserArgs),
    /// The nodes and the ring.
    Cluster(crate::cluster::ClusterArgs),
    /// Work on the disks of nodes.
    Node(crate::node::NodeArgs),
    /// What holds for a node, and who said so.
    Config(crate::config::ConfigArgs),
    /// What is wrong with the nodes and their machines, and what to do.
    Doctor(crate::doctor::DoctorArgs),
    /// Gather what somebody who is to help wants to see, in one archive.
    Support(crate::support::SupportArgs),
    /// Make the certificates by which nodes and clients know one another.
    Cert(crate::cert::CertArgs),
    /// Look into a node's files, offline.
    Inspect(crate::inspect::InspectArgs),
    /// Store every file of a directory under its path.
    Import(crate::tree::ImportArgs),
    /// Write the keys of a keyspace to a directory.
    Export(crate::tree::ExportArgs),
    /// Measure a cluster that runs already.
    Bench(crate::bench::BenchArgs),
    /// Print what a shell needs to complete these commands.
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
    pub(crate) stand_ins: StandIns,
}

/// How many replicas must acknowledge a write.
#[derive(Clone, Debug, Args)]
pub(crate) struct Write {
    /// How many replicas must acknowledge: ONE, QUORUM, ALL or a number [default: the keyspace's].
    #[arg(long = "write", value_name = "W")]
    pub(crate) quorum: Option<Quorum>,
    #[command(flatten)]
    pub(crate) stand_ins: StandIns,
}

/// Whether others may answer for primaries that are away [default: as the keyspace says].
#[derive(Clone, Copy, Debug, Default, Args)]
#[group(multiple = false)]
pub(crate) struct StandIns {
    /// Primaries only.
    #[arg(long)]
    strict: bool,
    /// The next nodes of the ring may stand in for primaries that are away.
    #[arg(long)]
    sloppy: bool,
}

impl StandIns {
    pub(crate) fn strictness(self) -> Strictness {
        match self {
            StandIns { strict: true, .. } => Strictness::Strict,
            StandIns { sloppy: true, .. } => Strictness::Sloppy,
            StandIns { .. } => Strictness::Keyspace,
        }
    }
}

#[cfg(test)]
#[path = "args_test.rs"]
mod args_test;
#[cfg(test)]
mod suggestions_test;
