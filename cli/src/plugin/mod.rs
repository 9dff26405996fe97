//! `plugin new | build | run | test | check | dry-run | push | list | show | logs | input | rearm | remove`: the
//! life cycle of a plugin.
//!
//! ```text
//!   new ──▶ a project ──▶ build ──▶ .wasm ──▶ check ──▶ push ──▶ keyspace set --policy resolver:NAME
//!                                     laws, offline       a node checks the laws again
//! ```
//!
//! `build`, `run`, `test` and `check` use the same Wasm engine as a node. Pushing a plugin does not attach it to
//! a keyspace; `keyspace set` does.

mod build;
mod check;
mod dry_run;
mod language;
mod local;
mod logs;
mod new;
mod report_json;
mod run;
mod settings;

pub(crate) use local::read_input;

use crate::{
    args::Global,
    connect,
    failure::{Exit, Failure},
    members,
    output::{Output, size, table},
    watch_flag::Watch,
};
use anyhow::Result;
use clap::{Args, Subcommand};
use futures::future::join_all;
use merganser_client::{Error, proto, proto::law_check::Outcome};
use merganser_plugin_host::laws::Law;
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// How long `push` waits unless `--timeout` is given: a base and a share for each MiB, because every node compiles
/// the module.
const PUSH_S_BASE: u64 = 120;
const PUSH_S_PER_MIB: u64 = 60;

#[derive(Debug, Args)]
pub(crate) struct PluginArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a plugin project that is ready to build.
    New(new::NewArgs),
    /// Compile a plugin project to WebAssembly.
    Build(build::BuildArgs),
    /// Merge values from files with a plugin, without a cluster, and print the result.
    Run(run::RunArgs),
    /// Run a plugin on a directory of example conflicts, and compare the results with the expected ones.
    Test(run::TestArgs),
    /// Check offline that a plugin obeys the plugin laws, using the same engine as a node.
    Check(check::CheckArgs),
    /// Run a plugin on a keyspace's open and logged conflicts, or on a lattice's stored states, and report which
    /// answers would change. This changes nothing, and exits with 1 if the plugin fails.
    DryRun(dry_run::DryRunArgs),
    /// Upload a plugin to the cluster. This changes no keyspace.
    Push(PushArgs),
    /// List the cluster's plugins.
    List {
        #[command(flatten)]
        watch: Watch,
    },
    /// Show a plugin, with the report of the law check that the cluster ran at its upload.
    Show {
        /// A name, a hash or a hash prefix.
        plugin: String,
    },
    /// Show a plugin's recent log lines and failed calls from all nodes, for the keyspaces that you may read.
    Logs(logs::LogsArgs),
    /// Print the input of a recent failed call, for `plugin run --replay`.
    Input {
        /// The id that `plugin logs`, `plugin dry-run` or `explain` printed.
        id: String,
    },
    /// Re-enable a keyspace's plugin after it was disabled for failing, and retry the resolutions that had
    /// stopped.
    Rearm {
        /// The name of the keyspace.
        keyspace: String,
    },
    /// Remove a plugin that no keyspace uses or has recently used.
    Remove {
        /// A name, which removes only that name; or a hash or hash prefix, which removes the module with all
        /// its names.
        plugin: String,
    },
}

#[derive(Debug, Args)]
struct PushArgs {
    /// The Wasm module, or the directory of its project, which is then built first.
    #[arg(default_value = ".")]
    path: PathBuf,
    /// The name by which keyspaces refer to the plugin [default: the name that the plugin declares].
    #[arg(long)]
    name: Option<String>,
    /// Upload the plugin even if it violates a law or has a denied warning. The cluster still checks it.
    #[arg(long)]
    unchecked: bool,
    /// Accept the warnings about these laws, such as L4. Allowing L11 declares in the module that it
    /// loses data, which changes its hash.
    #[arg(long, value_name = "LAW", value_delimiter = ',', value_parser = check::law, conflicts_with = "unchecked")]
    allow: Vec<Law>,
    /// A file with a valid sample value for the check before the upload, or a directory of such files.
    #[arg(long, value_name = "PATH", conflicts_with = "unchecked")]
    sample: Vec<PathBuf>,
    /// For replicated types: a file with a sample operation, or a directory of such files.
    #[arg(long, value_name = "PATH", conflicts_with = "unchecked")]
    operation: Vec<PathBuf>,
}

pub(crate) fn run(args: PluginArgs, global: &Global, output: Output) -> Result<Exit> {
    match args.action {
        Action::New(args) => new::run(args, output),
        Action::Build(args) => build::run(args, output),
        Action::Run(args) => run::run(args, output),
        Action::Test(args) => run::test(args, output),
        Action::Check(args) => check::run(args, output),
        Action::DryRun(args) => connect::block_on(dry_run::run(args, global, output)),
        Action::Push(args) => connect::block_on(push(args, global, output)),
        Action::List { watch } => {
            connect::block_on(watch.show(output, async |output| list(global, output).await))
        }
        Action::Show { plugin } => connect::block_on(show(&plugin, global, output)),
        Action::Logs(args) => connect::block_on(logs::run(args, global, output)),
        Action::Input { id } => connect::block_on(input(&id, global, output)),
        Action::Rearm { keyspace } => connect::block_on(rearm(&keyspace, global, output)),
        Action::Remove { plugin } => connect::block_on(remove(&plugin, global, output)),
    }
}

/// Returns the commands that repeat a failed call.
pub(crate) fn replay_hint(input_id: &str) -> String {
    format!(
        "replay: merganser plugin input {input_id} > call.json && merganser plugin run --replay call.json"
    )
}

/// Returns the path and the bytes of the module at `path`. If `path` is a project directory, builds it first.
fn module(path: &Path, output: Output) -> Result<(PathBuf, Vec<u8>)> {
    let artifact = if path.is_dir() { build::compile(path, output)? } else { path.to_owned() };
    let module = std::fs::read(&artifact).map_err(|error| {
        let what = format!("failed to read {}: {error}", artifact.display());
        Failure::new("file", what, "pass a .wasm file, or the directory of a plugin project")
    })?;
    Ok((artifact, module))
}

async fn push(args: PushArgs, global: &Global, output: Output) -> Result<Exit> {
    let (_, mut module) = module(&args.path, output)?;
    if args.allow.contains(&Law::Lossless) {
        module = settings::allowing(Law::Lossless, module)?;
    }
    if !args.unchecked {
        check::before_push(&module, &args.sample, &args.operation, &args.allow, output)?;
    }
    let timeout = Duration::from_secs(PUSH_S_BASE + ((PUSH_S_PER_MIB * module.len() as u64) >> 20));
    let admin = global.admin().await?.with_timeout(global.timeout.unwrap_or(timeout));
    let bar = output.bar(module.len() as u64, "{bar:32} {bytes}/{total_bytes} {wide_msg}");
    bar.set_message("uploading");
    let moving = bar.clone();
    let total = module.len() as u64;
    let uploaded = admin.upload_plugin(args.name.as_deref().unwrap_or_default(), module, move |progress| {
        moving.set_position(progress.sent_bytes);
        if progress.sent_bytes == total {
            moving.set_message("the cluster is checking and compiling it");
        }
    });
    let reply = uploaded.await;
    bar.finish_and_clear();
    let reply = reply?;
    let plugin = reply.plugin.unwrap_or_default();
    let failed = plugin.law_check.as_ref().filter(|check| check.outcome() == Outcome::Failed);
    if let Some(check) = failed.filter(|_| !args.unchecked) {
        let what = format!("{} was uploaded, but its law check {}", plugin.name, check.report);
        let hint = "fix it and push it again, or attach it anyway with `--allow-unlawful-plugin`";
        return Err(Failure::new("unlawful", what, hint).into());
    }
    output.result(
        || {
            let policy = match plugin.world() {
                proto::World::Resolver | proto::World::ThreeWay => "resolver",
                _ => "lattice",
            };
            let mut text = format!(
                "{} {}  {}\nlaw check: {}\nready on {}",
                plugin.name,
                plugin.version,
                hex::encode(&plugin.hash),
                law_report(&plugin).lines().next().unwrap_or_default(),
                reply.ready.join(", ")
            );
            if !reply.waiting.is_empty() {
                text += &format!("; not yet on {}, which may be down or still compiling it", reply.waiting.join(", "));
            }
            let next = format!("merganser keyspace set KEYSPACE --policy {policy}:{}", plugin.name);
            match failed {
                Some(_) => format!(
                    "{text}\nsee why: merganser plugin show {}\nuse it anyway: {next} --allow-unlawful-plugin",
                    plugin.name
                ),
                None => format!("{text}\nuse it: {next}"),
            }
        },
        || json!({ "plugin": plugin_json(&plugin), "ready": reply.ready, "waiting": reply.waiting }),
    )?;
    Ok(Exit::Ok)
}

async fn list(global: &Global, output: Output) -> Result<Exit> {
    let plugins = global.admin().await?.plugins().await?;
    let text = || {
        let rows = plugins.iter().map(|plugin| {
            let from = if plugin.built_in { "built in" } else { "pushed" };
            vec![
                plugin.name.clone(),
                if plugin.version.is_empty() { "not used yet".into() } else { plugin.version.clone() },
                world_name(plugin.world()).into(),
                hex::encode(&plugin.hash).chars().take(12).collect(),
                size(plugin.size_bytes),
                from.into(),
                plugin.law_check.as_ref().map_or("-", |check| outcome_name(check.outcome())).into(),
                used_by(plugin),
            ]
        });
        table(&["PLUGIN", "VERSION", "WORLD", "HASH", "SIZE", "FROM", "LAWS", "KEYSPACES"], rows)
    };
    output.result(text, || plugins.iter().map(plugin_json).collect())?;
    Ok(Exit::Ok)
}

async fn show(plugin: &str, global: &Global, output: Output) -> Result<Exit> {
    let plugin = global.admin().await?.plugin(plugin).await?;
    let text = || {
        let proto::Plugin { name, version, summary, .. } = &plugin;
        let (world, hash, size) =
            (world_name(plugin.world()), hex::encode(&plugin.hash), size(plugin.size_bytes));
        let keyspaces =
            Some(used_by(&plugin)).filter(|used| !used.is_empty()).unwrap_or_else(|| "none".into());
        let report = law_report(&plugin);
        format!(
            "{name} {version} ({world}, {size})  {hash}\n{summary}\nkeyspaces: {keyspaces}\nlaw check: {report}"
        )
    };
    output.result(text, || plugin_json(&plugin))?;
    Ok(Exit::Ok)
}

async fn input(id: &str, global: &Global, output: Output) -> Result<Exit> {
    // This client knows all nodes, of which only one may have the input.
    output.raw(&global.connect().await?.admin().plugin_input(id).await?)?;
    Ok(Exit::Ok)
}

async fn rearm(keyspace: &str, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let (mut breakers, mut keys, mut away) = (0, 0, Vec::new());
    let is_away = |error: &Error| matches!(error, Error::Unavailable { .. });
    let all = members::all(&admin).await?;
    let replies =
        join_all(all.iter().map(|member| admin.rearm_plugin(&member.client_address, keyspace))).await;
    if replies.iter().all(Result::is_err)
        && let Some(error) =
            replies.iter().filter_map(|reply| reply.as_ref().err()).find(|error| !is_away(error))
    {
        return Err(error.clone().into());
    }
    for (member, reply) in all.into_iter().zip(replies) {
        match reply {
            Ok(reply) => (breakers, keys) = (breakers + reply.breakers, keys + reply.keys),
            Err(error) => {
                if !is_away(&error) {
                    output.warn(format!("{}: {}", member.name, error.what()));
                }
                away.push(member.name);
            }
        }
    }
    let text = || {
        let mut text = format!(
            "the plugin of {keyspace} is enabled again ({breakers} nodes had disabled it); {keys} \
             stopped resolutions are retried"
        );
        if !away.is_empty() {
            text +=
                &format!("\nno response from {}: run the command again once they are back", away.join(", "));
        }
        text
    };
    output
        .result(text, || json!({ "keyspace": keyspace, "breakers": breakers, "keys": keys, "away": away }))?;
    Ok(if away.is_empty() { Exit::Ok } else { Exit::Error })
}

async fn remove(plugin: &str, global: &Global, output: Output) -> Result<Exit> {
    let removed = global.admin().await?.remove_plugin(plugin).await?;
    output.result(
        || format!("removed {} {}", removed.name, hex::encode(&removed.hash)),
        || plugin_json(&removed),
    )?;
    Ok(Exit::Ok)
}

/// Lists the keyspaces that use the plugin, and those that used it recently and still retain it.
fn used_by(plugin: &proto::Plugin) -> String {
    let former = plugin.former_keyspaces.iter().map(|keyspace| format!("{keyspace} (former)"));
    plugin.keyspaces.iter().cloned().chain(former).collect::<Vec<_>>().join(", ")
}

/// Returns the report of the law check at upload, whose first line is a summary, or why there is none.
fn law_report(plugin: &proto::Plugin) -> &str {
    match &plugin.law_check {
        Some(check) => &check.report,
        None if plugin.built_in => "none, because the plugin is built in",
        None => "none was recorded",
    }
}

fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Unspecified => "unknown",
        Outcome::Passed => "passed",
        Outcome::Incomplete => "incomplete",
        Outcome::Failed => "failed",
    }
}

fn plugin_json(plugin: &proto::Plugin) -> Value {
    let law_check = plugin
        .law_check
        .as_ref()
        .map(|check| json!({ "outcome": outcome_name(check.outcome()), "report": check.report }));
    json!({
        "name": plugin.name,
        "version": plugin.version,
        "summary": plugin.summary,
        "world": world_name(plugin.world()),
        "hash": hex::encode(&plugin.hash),
        "size_bytes": plugin.size_bytes,
        "built_in": plugin.built_in,
        "keyspaces": plugin.keyspaces,
        "former_keyspaces": plugin.former_keyspaces,
        "law_check": law_check,
    })
}

fn world_name(world: proto::World) -> &'static str {
    match world {
        proto::World::Unspecified => "unknown",
        proto::World::Resolver => "resolver",
        proto::World::Lattice => "lattice",
        proto::World::ReplicatedType => "replicated-type",
        proto::World::ThreeWay => "three-way",
    }
}
