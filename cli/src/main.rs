//! The `merganser` program: a node, a client, and the tools around them.
//!
//! `command_line` defines the command line, and `failure` the exit codes. Most commands have a module of the same
//! name. The exceptions are `kv` (get, put, patch, del, apply, query), `scan` (scan, keys, count), `import_export`,
//! `conflicts` (also explain), `watch_keys` (watch) and `reference` (completions, manual). A node's logic is not
//! here, but in the `core` and `server` crates.

mod args;
mod backup;
mod batch;
mod bench;
mod cert;
mod changes;
mod cluster;
mod command_line;
mod config;
mod conflicts;
mod connect;
mod context_file;
mod cursor_file;
mod dev;
mod doctor;
mod failure;
mod import_export;
mod input;
mod inspect;
mod json_fields;
mod key;
mod keyspace;
mod kv;
mod lines;
mod local_certificates;
mod members;
mod node;
mod outcome;
mod output;
mod plugin;
mod process_one;
mod reference;
mod rights;
mod scan;
mod serve;
mod support;
mod unused_flags;
mod user;
mod user_cache;
mod watch_flag;
mod watch_keys;
mod whole_file;

use clap::FromArgMatches as _;
use command_line::{Cli, Command};
use failure::Exit;
use output::Output;
use std::process::ExitCode;

/// glibc's allocator takes a sixth of the CPU time of a put. With jemalloc, a put costs about 4 % less.
#[cfg(not(target_env = "msvc"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // A node runs this internal command as a child process, to compile a plugin. It is not for users, so it
    // skips argument parsing.
    if std::env::args_os().nth(1).is_some_and(|word| word == merganser_server::COMPILE_COMMAND) {
        return merganser_plugin_host::child_main().into();
    }
    // Invalid arguments exit here, with code 2.
    let matches = command_line::matches(std::env::args_os()).unwrap_or_else(|error| error.exit());
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let output = Output { json: cli.global.json, ..Output::default() };
    let unused = unused_flags::of(&matches);
    if !unused.is_empty() {
        output.warn(format_args!("warning: this command ignores {}", unused.join(", ")));
    }
    cli.global.trace &= !unused.contains(&unused_flags::TRACE);
    let exit = match run(cli, output) {
        Ok(exit) => exit,
        Err(error) => output.error(&error),
    };
    ExitCode::from(exit as u8)
}

fn run(cli: Cli, output: Output) -> anyhow::Result<Exit> {
    let global = &cli.global;
    // These two commands have handlers of their own.
    if std::process::id() == 1 && !matches!(cli.command, Command::Serve(_) | Command::Dev(_)) {
        process_one::exit_on_signals()?;
    }
    match cli.command {
        Command::Serve(args) => serve::run(args, global.datacenter, output),
        Command::Dev(args) => dev::run(args, output),
        Command::Inspect(args) => inspect::run(args, output),
        Command::Cert(args) => cert::run(args, output),
        Command::Plugin(args) => plugin::run(args, global, output).map_err(rights::needs_operator),
        Command::Get(args) => connect::block_on(kv::get(args, global, output)),
        Command::Put(args) => connect::block_on(kv::put(args, global, output)),
        Command::Patch(args) => connect::block_on(kv::patch(args, global, output)),
        Command::Del(args) => connect::block_on(kv::del(args, global, output)),
        Command::Apply(args) => connect::block_on(kv::apply(args, global, output)),
        Command::Query(args) => connect::block_on(kv::query(args, global, output)),
        Command::Keys(args) => connect::block_on(scan::keys(args, global, output)),
        Command::Batch(args) => connect::block_on(batch::batch(args, global, output)),
        Command::Outcome(args) => connect::block_on(outcome::run(args, global, output)),
        Command::Count(args) => connect::block_on(scan::count(args, global, output)),
        Command::Scan(args) => connect::block_on(scan::scan(args, global, output)),
        Command::Changes(args) => connect::block_on(changes::run(args, global, output)),
        Command::Watch(args) => connect::block_on(watch_keys::run(args, global, output)),
        Command::Explain(args) => connect::block_on(conflicts::explain(args, global, output)),
        Command::Conflicts(args) => connect::block_on(conflicts::run(args, global, output)),
        Command::Keyspace(args) => connect::block_on(keyspace::run(args, global, output)),
        Command::Config(args) => config::run(args, global, output).map_err(rights::needs_operator),
        Command::Doctor(args) => doctor::run(&args, global, output).map_err(rights::needs_operator),
        Command::Support(args) => support::run(&args, global, output),
        Command::Node(args) => {
            connect::block_on(node::run(args, global, output)).map_err(rights::needs_operator)
        }
        Command::User(args) => connect::block_on(user::run(args, global, output)),
        Command::Cluster(args) => connect::block_on(cluster::run(args, global, output)),
        Command::Import(args) => connect::block_on(import_export::import(args, global, output)),
        Command::Export(args) => connect::block_on(import_export::export(args, global, output)),
        Command::Backup(args) => connect::block_on(backup::run(args, global, output)),
        Command::Bench(args) => connect::block_on(bench::run(args, global, output)),
        Command::Completions(args) => reference::completions(command_line::definition(), &args, output),
        Command::Manual(args) => reference::manual(command_line::definition(), &args, output),
    }
}
