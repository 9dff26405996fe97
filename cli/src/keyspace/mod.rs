//! `keyspace create | set | rollback | show | list | drop | restore | truncate`.
//!
//! The commands print the keyspace as the cluster stores it, and which nodes are ready to serve it. The
//! cluster, not the CLI, validates the settings.

mod compiling;
mod notes;
mod views;

pub(crate) use views::copies;

use crate::{
    args::{Global, PerDatacenter},
    failure::{Exit, Failure},
    output::Output,
    watch_flag::Watch,
};
use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use merganser_client::proto::{
    Compaction, DeleteSemantics, Durability, KeyspaceSettings, Merge, OnUnvalidated, Quorums,
};
use merganser_client::{Error, KeyspaceUpdate, check_settings};
use std::path::PathBuf;
use views::{keyspace_json, list, list_dropped, print_keyspace};

#[derive(Debug, Args)]
pub(crate) struct KeyspaceArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a keyspace, and wait up to --timeout for the reachable nodes to compile its plugin.
    Create {
        /// The name of the keyspace.
        name: String,
        /// Succeed if the keyspace already exists and has the given settings.
        #[arg(long)]
        if_absent: bool,
        /// Has no effect: --if-absent always compares the settings.
        #[arg(long, hide = true, requires = "if_absent")]
        must_match: bool,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change the settings of a keyspace; settings that are not given stay as they are.
    #[command(visible_alias = "update")]
    Set {
        /// The name of the keyspace.
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Reset settings to their defaults: siblings-max, delete, durability, write-back-delay, quorums,
        /// ttl, key-rate-max, on-unvalidated, plugin-config, plugin-budget, ancestors, conflict-log, compaction,
        /// change-feed.
        #[arg(long, value_name = "SETTING", value_delimiter = ',', value_parser = crate::args::list_item)]
        reset: Vec<String>,
        /// Apply the change only if the keyspace still has this revision, as `keyspace show` prints it.
        #[arg(long, value_name = "REVISION", default_value = "")]
        if_revision: String,
        /// Switch to another lattice plugin without checking that it reads the stored states and gives the
        /// same answers.
        #[arg(long, help_heading = "Plugin")]
        force_lattice_change: bool,
        /// Stop retaining the plugins that the keyspace used before, so that they can be removed.
        #[arg(long, help_heading = "Plugin")]
        forget_former_plugins: bool,
    },
    /// Return to the previous policy, with its plugin and configuration. Stored resolutions stay; see `conflicts undo`.
    Rollback {
        /// The name of the keyspace.
        name: String,
        /// Return to a lattice plugin without checking that it reads the stored states.
        #[arg(long, help_heading = "Plugin")]
        force_lattice_change: bool,
    },
    /// Show the settings of a keyspace, and which nodes are ready to serve it.
    Show {
        /// The name of the keyspace.
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// List all keyspaces.
    List {
        /// List the dropped keyspaces that can still be restored.
        #[arg(long)]
        dropped: bool,
        /// List the keyspaces whose restore from a backup is incomplete.
        #[arg(long, conflicts_with = "dropped")]
        restoring: bool,
        #[command(flatten)]
        watch: Watch,
    },
    /// Drop a keyspace: reads and writes stop now, and its keys are deleted later.
    Drop {
        /// The name of the keyspace.
        name: String,
        /// The keyspace's name again, to confirm.
        #[arg(long, value_name = "NAME")]
        yes: String,
        /// How long `keyspace restore` can bring it back, such as 1h or 7d; with 0, its keys are deleted
        /// immediately.
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = crate::args::keep)]
        keep: std::time::Duration,
        /// Proceed although unreachable members could still acknowledge writes, which are then lost.
        #[arg(long)]
        force: bool,
    },
    /// Restore a dropped keyspace with its data.
    Restore {
        /// The name of the keyspace.
        name: String,
    },
    /// Delete all keys of a keyspace, immediately and permanently.
    Truncate {
        /// The name of the keyspace.
        name: String,
        /// The keyspace's name again, to confirm.
        #[arg(long, value_name = "NAME")]
        yes: String,
        /// Proceed although unreachable members could still acknowledge writes, which are then lost.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
struct Settings {
    /// Number of replicas of each key in each datacenter; change it later with `cluster preview --copies`. A
    /// smaller cluster keeps one replica on each node until it grows [default: 3].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), help_heading = "Replication")]
    n: Option<u32>,
    /// Number of replicas in each of up to three datacenters, such as eu=3,us=3; change it later with `cluster
    /// preview --copies` [default: N in every datacenter].
    #[arg(long, value_name = "DATACENTER=N,...", value_parser = crate::args::per_datacenter, conflicts_with = "n", help_heading = "Replication")]
    copies: Option<PerDatacenter>,
    /// Replicas that must answer a read [default: a majority].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), help_heading = "Replication")]
    r: Option<u32>,
    /// Replicas that must acknowledge a write [default: a majority].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), help_heading = "Replication")]
    w: Option<u32>,
    /// The conflict policy: siblings, lww, atomic, or a plugin such as json-merge (documents), pn-counter
    /// (counters), or-set (sets) or yjs, also written resolver:PLUGIN or lattice:PLUGIN [default: siblings].
    #[arg(long, help_heading = "Conflicts")]
    policy: Option<String>,
    /// When a three-way plugin merges concurrent puts [default: write when a keyspace first gets a three-way plugin,
    /// unless a write-back option is given].
    #[arg(long, value_enum, value_name = "WHEN", help_heading = "Conflicts")]
    merge: Option<MergeAt>,
    /// How many earlier values each version keeps, so that a three-way plugin gets the common ancestor [default: 16
    /// for a three-way plugin, otherwise 0].
    #[arg(long, value_name = "COUNT", help_heading = "Conflicts")]
    ancestors: Option<u32>,
    /// Attach the policy's plugin even though it failed its law check. Needs the operator right.
    #[arg(long, requires = "policy", help_heading = "Plugin")]
    allow_unlawful_plugin: bool,
    /// A configuration file that is passed to the plugin with each call; at most 64 KiB.
    #[arg(long, value_name = "FILE", help_heading = "Plugin")]
    plugin_config: Option<PathBuf>,
    /// Fuel and memory for each plugin call, as a multiple of the standard amount [default: what the plugin
    /// declares].
    #[arg(long, value_name = "TIMES", value_parser = clap::value_parser!(u32).range(1..=merganser_plugin_host::BUDGET_MAX.into()), help_heading = "Plugin")]
    plugin_budget: Option<u32>,
    /// What wins if a key is deleted and updated concurrently.
    #[arg(long, value_enum, help_heading = "Conflicts")]
    delete: Option<Winner>,
    /// When a write counts as stored [default: sync].
    #[arg(long, value_enum, help_heading = "Storage and limits")]
    durability: Option<Stored>,
    /// Reject puts that replace no sibling once a key has this many [default: 64].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..), help_heading = "Conflicts")]
    siblings_max: Option<u32>,
    /// How long after the last write to a key its resolved value is written back.
    #[arg(long, value_name = "TIME", value_parser = crate::args::write_back_delay, help_heading = "Conflicts")]
    write_back_delay: Option<std::time::Duration>,
    /// Never write resolved values back; resolve only on reads.
    #[arg(long, conflicts_with = "write_back_delay", help_heading = "Conflicts")]
    write_back_never: bool,
    /// Whether fallback replicas may replace unreachable primaries [default: sloppy].
    #[arg(long, value_enum, help_heading = "Replication")]
    quorums: Option<Counted>,
    /// Time to live: values read as deleted after this time, unless a put sets its own [default: never].
    #[arg(long, value_name = "TIME", value_parser = crate::args::ttl, help_heading = "Storage and limits")]
    ttl: Option<std::time::Duration>,
    /// Maximum requests per second for one key on one node; more are rejected [default: no limit].
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..), help_heading = "Storage and limits")]
    key_rate_max: Option<u32>,
    /// What to do with a put whose value the plugin did not validate in time [default: keep].
    #[arg(long, value_enum, help_heading = "Plugin")]
    on_unvalidated: Option<Unvalidated>,
    /// Log each resolution with its inputs for this time, such as 7d, so that it can be undone; `off` deletes the log
    /// [default: 7d for siblings and resolvers].
    #[arg(long, value_name = "TIME", value_parser = crate::args::conflict_log, help_heading = "Conflicts")]
    conflict_log: Option<std::time::Duration>,
    /// Keep a change feed for `merganser changes` and the clients. A consumer that falls further behind than this
    /// time, such as 24h, must list all keys again; `off` ends the feed [default: off].
    #[arg(long, value_name = "TIME", value_parser = crate::args::change_feed, help_heading = "Storage and limits")]
    change_feed: Option<std::time::Duration>,
    /// How the storage engine merges the keyspace's files [default: size-tiered].
    #[arg(long, value_enum, help_heading = "Storage and limits")]
    compaction: Option<Strategy>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum MergeAt {
    /// Merge each put with the current value, and store one version.
    Write,
    /// Store concurrent puts as siblings, and merge them when the key is read.
    Read,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Strategy {
    /// Write less to the disk, but use more space.
    SizeTiered,
    /// Use less space and read fewer files, but write more.
    Leveled,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Unvalidated {
    /// Store the value and flag it; a lattice merges it once it has been validated.
    Keep,
    /// Reject the put.
    Refuse,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Counted {
    /// Stay writable: the next nodes on the ring act as fallback replicas.
    Sloppy,
    /// Count only primaries.
    Strict,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Winner {
    #[value(name = "update-wins")]
    Update,
    #[value(name = "delete-wins")]
    Delete,
    #[value(name = "plugin-decides")]
    Plugin,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Stored {
    Sync,
    Interval,
    None,
}

impl Settings {
    fn into_wire(self, output: Output) -> Result<KeyspaceSettings> {
        let plugin_config = match &self.plugin_config {
            Some(path) => crate::plugin::read_input(path, output)?,
            None => Vec::new(),
        };
        let policy = self.policy.unwrap_or_default();
        let delete_semantics = match self.delete {
            None | Some(Winner::Update) => DeleteSemantics::UpdateWins,
            Some(Winner::Delete) => DeleteSemantics::DeleteWins,
            Some(Winner::Plugin) => DeleteSemantics::PluginDecides,
        };
        let durability = match self.durability {
            None | Some(Stored::Sync) => Durability::Sync,
            Some(Stored::Interval) => Durability::Interval,
            Some(Stored::None) => Durability::None,
        };
        let delay_ms = self.write_back_delay.map(|delay| u32::try_from(delay.as_millis())).transpose()?;
        Ok(KeyspaceSettings {
            n: self.n.unwrap_or_default(),
            copies: self.copies.as_ref().map(PerDatacenter::to_proto).unwrap_or_default(),
            r: self.r.unwrap_or_default(),
            w: self.w.unwrap_or_default(),
            policy,
            plugin_config: plugin_config.into(),
            plugin_budget: self.plugin_budget.unwrap_or_default(),
            delete_semantics: delete_semantics as i32,
            durability: durability as i32,
            siblings_max: self.siblings_max.unwrap_or_default(),
            write_back_delay_ms: delay_ms,
            write_back_never: self.write_back_never,
            quorums: match self.quorums {
                None => Quorums::Unspecified,
                Some(Counted::Sloppy) => Quorums::Sloppy,
                Some(Counted::Strict) => Quorums::Strict,
            } as i32,
            ttl_ms: self.ttl.map(|ttl| u64::try_from(ttl.as_millis())).transpose()?,
            key_rate_max: self.key_rate_max.unwrap_or_default(),
            ancestors: self.ancestors,
            merge: match self.merge {
                None => Merge::Unspecified,
                Some(MergeAt::Write) => Merge::Write,
                Some(MergeAt::Read) => Merge::Read,
            } as i32,
            conflict_log_ms: self.conflict_log.map(|kept| u64::try_from(kept.as_millis())).transpose()?,
            change_feed_ms: self.change_feed.map(|kept| u64::try_from(kept.as_millis())).transpose()?,
            compaction: match self.compaction {
                None => Compaction::Unspecified,
                Some(Strategy::SizeTiered) => Compaction::SizeTiered,
                Some(Strategy::Leveled) => Compaction::Leveled,
            } as i32,
            on_unvalidated: match self.on_unvalidated {
                None => OnUnvalidated::Unspecified,
                Some(Unvalidated::Keep) => OnUnvalidated::Keep,
                Some(Unvalidated::Refuse) => OnUnvalidated::Refuse,
            } as i32,
        })
    }

    /// Returns the given flags that apply only to some policies, each with a substring that the names of
    /// those policies contain.
    fn plugin_flags(&self) -> Vec<(&'static str, &'static str)> {
        let flags = [
            (self.plugin_config.is_some(), ("--plugin-config", ":")),
            (self.plugin_budget.is_some(), ("--plugin-budget", ":")),
            (self.on_unvalidated.is_some(), ("--on-unvalidated", ":")),
            (self.write_back_delay.is_some(), ("--write-back-delay", "resolver:")),
            (self.write_back_never, ("--write-back-never", "resolver:")),
        ];
        flags.into_iter().filter_map(|(is_given, flag)| is_given.then_some(flag)).collect()
    }

    /// Returns the fields to reset: those in `named`, and those set to a default value that the request would
    /// otherwise treat as "unchanged".
    fn resets(&self, named: &[String]) -> Vec<String> {
        let wire = |name: &String| match name.to_ascii_lowercase().as_str() {
            "delete" => "delete_semantics".to_owned(),
            "write-back-delay" | "write-back-never" => "write_back_delay_ms".into(),
            "conflict-log" => "conflict_log_ms".into(),
            "change-feed" => "change_feed_ms".into(),
            "ttl" => "ttl_ms".into(),
            name => name.replace('-', "_"),
        };
        let mut resets: Vec<String> = named.iter().map(wire).collect();
        if matches!(self.delete, Some(Winner::Update)) {
            resets.push("delete_semantics".into());
        }
        if matches!(self.durability, Some(Stored::Sync)) {
            resets.push("durability".into());
        }
        resets
    }
}

pub(crate) async fn run(args: KeyspaceArgs, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let (admin, plugin_flags) = match &args.action {
        Action::Create { settings, .. } | Action::Set { settings, .. } => {
            let admin = if settings.allow_unlawful_plugin { admin.with_unlawful_plugins() } else { admin };
            (admin, settings.plugin_flags())
        }
        _ => (admin, Vec::new()),
    };
    let keyspace = match args.action {
        Action::Create { name, if_absent, must_match: _, settings } => {
            let zeroed = settings.resets(&[]);
            let wanted = settings.into_wire(output)?;
            let mut settings = wanted.clone();
            if settings.policy.is_empty() {
                settings.policy = "siblings".into();
            }
            let create = admin.create_keyspace(&name, settings);
            match compiling::after(create, &admin, global, output).await {
                Err(Error::AlreadyExists { .. }) if if_absent => {
                    let existing = admin.keyspace(&name).await?;
                    check_settings(&existing, &wanted, &zeroed)?;
                    output.note(format!("{name} already exists, and keeps its settings"));
                    let existing = compiling::after(async { Ok(existing) }, &admin, global, output).await?;
                    return print_keyspace(&existing, output);
                }
                created => created?,
            }
        }
        Action::Set { name, settings, reset, if_revision, force_lattice_change, forget_former_plugins } => {
            let (mut reset, names_config) = (settings.resets(&reset), settings.plugin_config.is_some());
            let settings = settings.into_wire(output)?;
            let names_policy = !settings.policy.is_empty();
            // In a request an empty configuration means "unchanged".
            if names_config && settings.plugin_config.is_empty() {
                reset.push("plugin_config".into());
            }
            let update =
                KeyspaceUpdate { settings, reset, if_revision, force_lattice_change, forget_former_plugins };
            let change = admin.change_keyspace(&name, update);
            let keyspace = match names_policy {
                true => compiling::after(change, &admin, global, output).await?,
                false => change.await?,
            };
            if names_policy {
                notes::existing_conflicts(&keyspace, global, output).await;
            }
            keyspace
        }
        Action::Rollback { name, force_lattice_change: false } => {
            compiling::after(admin.rollback_keyspace(&name), &admin, global, output).await?
        }
        Action::Rollback { name, force_lattice_change: true } => {
            compiling::after(admin.force_rollback_keyspace(&name), &admin, global, output).await?
        }
        Action::Show { name, watch } => {
            let view = async |output| print_keyspace(&admin.keyspace(&name).await?, output);
            return watch.show(output, view).await;
        }
        Action::List { dropped, restoring, watch } => {
            let view = async |output: Output| {
                let keyspaces = match dropped {
                    true => admin.dropped_keyspaces().await?,
                    false if restoring => admin.restoring_keyspaces().await?,
                    false => admin.keyspaces().await?,
                };
                let shown = || if dropped { list_dropped(&keyspaces) } else { list(&keyspaces) };
                output.result(shown, || keyspaces.iter().map(keyspace_json).collect())?;
                Ok(Exit::Ok)
            };
            return watch.show(output, view).await;
        }
        Action::Drop { name, yes, keep, force } => {
            confirm(&name, &yes)?;
            let keyspace = match force {
                true => admin.force_drop_keyspace(&name, keep).await?,
                false => admin.drop_keyspace(&name, keep).await?,
            };
            output.note(match keep.is_zero() {
                true => format!("{name} is dropped, and its keys are being deleted"),
                false => format!(
                    "{name} is dropped; `merganser keyspace restore {name}` brings it back until its \
                     keys are deleted"
                ),
            });
            keyspace
        }
        Action::Restore { name } => admin.restore_keyspace(&name).await?,
        Action::Truncate { name, yes, force } => {
            confirm(&name, &yes)?;
            let keyspace = match force {
                true => admin.force_truncate_keyspace(&name).await?,
                false => admin.truncate_keyspace(&name).await?,
            };
            output.note(format!("{name} is truncated: it is empty now, and keeps its settings"));
            keyspace
        }
    };
    let policy = keyspace.settings.as_ref().map_or("", |settings| &settings.policy);
    for (flag, _) in plugin_flags.iter().filter(|(_, needed)| !policy.contains(needed)) {
        output.warn(format!("warning: {flag} is stored, but has no effect while the policy is {policy}"));
    }
    print_keyspace(&keyspace, output)
}

/// Checks that `--yes` repeats the name, so that editing a line from the command history cannot destroy
/// another keyspace by accident.
fn confirm(name: &str, yes: &str) -> Result<()> {
    match name == yes {
        true => Ok(()),
        false => {
            let what = format!("--yes names {yes:?}, but the keyspace is {name:?}");
            Err(Failure::usage(what, "pass the keyspace's name to --yes").into())
        }
    }
}
