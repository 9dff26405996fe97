//! The top level of the command line: [`Cli`] and the list of commands.
//!
//! The doc comments on clap types are the `--help` text. Each command defines its arguments in its own
//! module, and `args` has those that commands share.

mod help;
mod parse;

use crate::args::Global;
use clap::{ArgMatches, CommandFactory as _, Parser, Subcommand};
use std::ffi::OsString;

/// A leaderless key-value store with programmable conflict resolution.
#[derive(Debug, Parser)]
#[command(name = "merganser", after_help = EXIT_CODES)]
#[command(version = env!("VERSION_AND_COMMIT"), propagate_version = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXIT_CODES: &str = "\
Exit codes:
  0  Success
  1  Error
  2  Invalid arguments
  3  Not found
  4  Unresolved siblings
  5  The write may have happened; repeat it only with the error's --request-id
  6  The write's condition was not met";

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
    /// Edit a JSON document with a JSON Merge Patch or a JSON Patch.
    Patch(crate::kv::PatchArgs),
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
    Scan(crate::scan::ValuesArgs),
    /// List keys: like scan, but without the values.
    Keys(crate::scan::KeysArgs),
    /// Count keys, bytes and conflicts: a quick estimate, or exactly with --exact.
    Count(crate::scan::CountArgs),
    /// Print a key or a partition, and then each change until Ctrl-C. With --json, each event is one line.
    Watch(crate::watch_keys::WatchArgs),
    /// Print the keys of a keyspace that changed since the last run. With --json, each event is one line.
    Changes(crate::changes::ChangesArgs),
    /// Show a key's versions, what each replica holds, and what the policy answers. This repairs nothing.
    Explain(crate::conflicts::ExplainArgs),
    /// List and resolve conflicts, and review and undo resolutions.
    Conflicts(crate::conflicts::ConflictsArgs),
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
    /// Load CSV, JSON, another system's export, a file that `export` wrote, or a directory of files.
    Import(crate::import_export::ImportArgs),
    /// Write a keyspace as CSV, NDJSON, a lossless JSON Lines file, or a directory of files.
    Export(crate::import_export::ExportArgs),
    /// Back up keyspaces to a directory or S3, and restore them.
    Backup(crate::backup::BackupArgs),
    /// Benchmark a running cluster.
    Bench(crate::bench::BenchArgs),
    /// Print a shell completion script.
    Completions(crate::reference::CompletionsArgs),
    /// Write a man page for each command.
    Manual(crate::reference::ManualArgs),
}

/// Returns the definition of the command line, with its complete help.
pub(crate) fn definition() -> clap::Command {
    help::with_examples(help::with_groups(Cli::command()), "")
}

/// Parses a command line, whose first word is the name of the program.
pub(crate) fn matches(
    words: impl IntoIterator<Item = impl Into<OsString> + Clone>,
) -> Result<ArgMatches, clap::Error> {
    parse::matches(definition(), words)
}

#[cfg(test)]
mod args_test;
#[cfg(test)]
mod suggestions_test;
