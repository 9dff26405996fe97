//! `keyspace create | set | show | list | drop | restore | truncate`.
//!
//! In: a name and settings. Out: the keyspace as the cluster has it, and which nodes are ready for
//! it. Absent: checks of the settings; the cluster makes them and names the wrong one.

use crate::{
    args::Global,
    failure::{Exit, Failure},
    output::{Output, hex, table},
    watch::Watch,
};
use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use merganser_client::KeyspaceUpdate;
use merganser_client::proto::{self, DeleteSemantics, Durability, KeyspaceSettings, OnUnvalidated, Quorums};
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct KeyspaceArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Create a keyspace.
    Create {
        name: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// Change settings; what is not named stays as it is.
    Set {
        name: String,
        #[command(flatten)]
        settings: Settings,
        /// Set back to the default: siblings-max, delete, durability, write-back-delay, quorums, ttl, key-rate-max, on-unvalidated, plugin-config, plugin-budget.
        #[arg(long, value_name = "SETTING", value_delimiter = ',', value_parser = crate::args::list_item)]
        reset: Vec<String>,
        /// Only if this is still its revision, as `keyspace show` prints it.
        #[arg(long, value_name = "REVISION", default_value = "")]
        if_revision: String,
        /// Attach another lattice plugin although states of the present one may be stored, which it may not be able to read.
        #[arg(long)]
        force_lattice_change: bool,
        /// Never go back to a plugin that the keyspace used before, so that those can be removed.
        #[arg(long)]
        forget_former_plugins: bool,
    },
    /// Settings of a keyspace, and which nodes are ready for it.
    Show {
        name: String,
        #[command(flatten)]
        watch: Watch,
    },
    /// All keyspaces.
    List {
        /// Those that were dropped and can be restored.
        #[arg(long)]
        dropped: bool,
        #[command(flatten)]
        watch: Watch,
    },
    /// Take a keyspace away: nobody reads or writes it any more, and its keys go later.
    Drop {
        name: String,
        /// The name once more.
        #[arg(long, value_name = "NAME")]
        yes: String,
        /// How long `keyspace restore` brings it back, such as 1h or 7d; 0: its keys go at once.
        #[arg(long, value_name = "TIME", default_value = "1d", value_parser = crate::args::keep)]
        keep: std::time::Duration,
    },
    /// Bring a dropped keyspace back as it was.
    Restore { name: String },
    /// Remove all keys of a keyspace, at once and for ever.
    Truncate {
        name: String,
        /// The name once more.
        #[arg(long, value_name = "NAME")]
        yes: String,
    },
}

#[derive(Debug, Args)]
struct Settings {
    /// Replicas of each key; fixed at creation. A smaller cluster keeps one on each node until it grows [default: 3].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    n: Option<u32>,
    /// Replicas that must answer a read [default: a majority].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    r: Option<u32>,
    /// Replicas that must acknowledge a write [default: a majority].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    w: Option<u32>,
    /// How conflicts end: siblings, lww, resolver:PLUGIN or lattice:PLUGIN [default: siblings].
    #[arg(long)]
    policy: Option<String>,
    /// A file that is handed to the plugin with each call, 64 KiB at most.
    #[arg(long, value_name = "FILE")]
    plugin_config: Option<PathBuf>,
    /// How many times the standard amount of fuel and memory a call of the plugin may use [default: as the plugin says].
    #[arg(long, value_name = "TIMES", value_parser = clap::value_parser!(u32).range(1..=merganser_plugin_host::BUDGET_MAX.into()))]
    plugin_budget: Option<u32>,
    /// What wins if a key is deleted and changed at the same time.
    #[arg(long, value_enum)]
    delete: Option<Winner>,
    /// When a write counts as stored [default: sync].
    #[arg(long, value_enum)]
    durability: Option<Stored>,
    /// Blind puts are refused at this many siblings [default: 64].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    siblings_max: Option<u32>,
    /// How long after the last write a resolution is stored.
    #[arg(long, value_name = "TIME", value_parser = crate::args::write_back_delay)]
    write_back_delay: Option<std::time::Duration>,
    /// Never store a resolution, only show it.
    #[arg(long, conflicts_with = "write_back_delay")]
    write_back_never: bool,
    /// Whether others may stand in for primaries that are away [default: sloppy].
    #[arg(long, value_enum)]
    quorums: Option<Counted>,
    /// Values read as deleted after so long, unless a put says otherwise [default: never].
    #[arg(long, value_name = "TIME", value_parser = crate::args::ttl)]
    ttl: Option<std::time::Duration>,
    /// Requests per second for any one key at one node; more are refused [default: no limit].
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..))]
    key_rate_max: Option<u32>,
    /// What becomes of a put whose value the plugin did not look at in time [default: keep].
    #[arg(long, value_enum)]
    on_unvalidated: Option<Unvalidated>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Unvalidated {
    /// It is stored, flagged; in a lattice it is joined once it was validated.
    Keep,
    /// It is refused.
    Refuse,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Counted {
    /// Always writable: the next nodes of the ring stand in.
    Sloppy,
    /// Primaries only.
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
    fn into_wire(self, new: bool, output: Output) -> Result<KeyspaceSettings> {
        let plugin_config = match &self.plugin_config {
            Some(path) => crate::plugin::read_input(path, output)?,
            None => Vec::new(),
        };
        let policy = match self.policy {
            None if new => "siblings".into(),
            policy => policy.unwrap_or_default(),
        };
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
            on_unvalidated: match self.on_unvalidated {
                None => OnUnvalidated::Unspecified,
                Some(Unvalidated::Keep) => OnUnvalidated::Keep,
                Some(Unvalidated::Refuse) => OnUnvalidated::Refuse,
            } as i32,
        })
    }

    /// The flags given that concern only some policies, each with what the names of those policies contain.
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

    /// Fields to set back: those named, and those given with the value that on the wire means "as it is".
    fn resets(&self, named: &[String]) -> Vec<String> {
        let wire = |name: &String| match name.to_ascii_lowercase().as_str() {
            "delete" => "delete_semantics".to_owned(),
            "write-back-delay" | "write-back-never" => "write_back_delay_ms".into(),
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
    let plugin_flags = match &args.action {
        Action::Create { settings, .. } | Action::Set { settings, .. } => settings.plugin_flags(),
        _ => Vec::new(),
    };
    let keyspace = match args.action {
        Action::Create { name, settings } => {
            admin.create_keyspace(&name, settings.into_wire(true, output)?).await?
        }
        Action::Set { name, settings, reset, if_revision, force_lattice_change, forget_former_plugins } => {
            let (mut reset, names_config) = (settings.resets(&reset), settings.plugin_config.is_some());
            let settings = settings.into_wire(false, output)?;
            let attaches_resolver = settings.policy.starts_with("resolver:");
            // In a request an empty configuration means "unchanged".
            if names_config && settings.plugin_config.is_empty() {
                reset.push("plugin_config".into());
            }
            let update =
                KeyspaceUpdate { settings, reset, if_revision, force_lattice_change, forget_former_plugins };
            let keyspace = admin.change_keyspace(&name, update).await?;
            if attaches_resolver {
                output.note(
                    "Reads show existing conflicts resolved, but their siblings can stay stored, and counted, until \
                     the key is written again.",
                );
            }
            keyspace
        }
        Action::Show { name, watch } => {
            let view = async |output| tell(&admin.keyspace(&name).await?, output);
            return watch.show(output, view).await;
        }
        Action::List { dropped, watch } => {
            let view = async |output: Output| {
                let keyspaces = match dropped {
                    true => admin.dropped_keyspaces().await?,
                    false => admin.keyspaces().await?,
                };
                let shown = || if dropped { list_dropped(&keyspaces) } else { list(&keyspaces) };
                output.result(shown, || keyspaces.iter().map(keyspace_json).collect())?;
                Ok(Exit::Ok)
            };
            return watch.show(output, view).await;
        }
        Action::Drop { name, yes, keep } => {
            confirm(&name, &yes)?;
            let keyspace = admin.drop_keyspace(&name, keep).await?;
            output.note(match keep.is_zero() {
                true => format!("{name} is dropped, and its keys go now"),
                false => format!(
                    "{name} is dropped; `merganser keyspace restore {name}` brings it back until its keys go"
                ),
            });
            keyspace
        }
        Action::Restore { name } => admin.restore_keyspace(&name).await?,
        Action::Truncate { name, yes } => {
            confirm(&name, &yes)?;
            admin.truncate_keyspace(&name).await?
        }
    };
    let policy = keyspace.settings.as_ref().map_or("", |settings| &settings.policy);
    for (flag, _) in plugin_flags.iter().filter(|(_, needed)| !policy.contains(needed)) {
        output.warn(format!("warning: {flag} is stored, but has no effect while the policy is {policy}"));
    }
    tell(&keyspace, output)
}

/// Nobody loses a keyspace to a line of his shell's history.
fn confirm(name: &str, yes: &str) -> Result<()> {
    match name == yes {
        true => Ok(()),
        false => {
            let what = format!("--yes names {yes:?}, and the keyspace is {name:?}");
            Err(Failure::usage(what, "say the same name twice").into())
        }
    }
}

fn list_dropped(keyspaces: &[proto::Keyspace]) -> String {
    let now_ms = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let rows = keyspaces.iter().map(|keyspace| {
        let left_ms = u128::from(keyspace.restorable_until_ms).saturating_sub(now_ms);
        let policy = keyspace.settings.clone().unwrap_or_default().policy;
        vec![keyspace.name.clone(), policy, format!("{} min", left_ms / 60_000)]
    });
    table(&["DROPPED", "POLICY", "CAN BE RESTORED FOR"], rows)
}

fn tell(keyspace: &proto::Keyspace, output: Output) -> Result<Exit> {
    output.result(|| show(keyspace), || keyspace_json(keyspace))?;
    Ok(Exit::Ok)
}

fn list(keyspaces: &[proto::Keyspace]) -> String {
    let rows = keyspaces.iter().map(|keyspace| {
        let settings = keyspace.settings.clone().unwrap_or_default();
        let waiting = keyspace.prepared.as_ref().map_or(0, |prepared| prepared.waiting.len());
        vec![
            keyspace.name.clone(),
            format!("{}/{}/{}", settings.n, settings.r, settings.w),
            settings.policy,
            keyspace.policy_epoch.to_string(),
            if waiting == 0 && keyspace.thin {
                "all nodes, thin".into()
            } else if waiting == 0 {
                "all nodes".into()
            } else {
                format!("{waiting} nodes wait")
            },
        ]
    });
    table(&["KEYSPACE", "N/R/W", "POLICY", "EPOCH", "READY"], rows)
}

fn show(keyspace: &proto::Keyspace) -> String {
    let settings = keyspace.settings.clone().unwrap_or_default();
    let prepared = keyspace.prepared.clone().unwrap_or_default();
    let mut rows = vec![
        ("keyspace", keyspace.name.clone()),
        ("n / r / w", format!("{} / {} / {}", settings.n, settings.r, settings.w)),
        ("policy", settings.policy.clone()),
        ("policy epoch", keyspace.policy_epoch.to_string()),
        ("delete", delete_name(settings.delete_semantics()).into()),
        ("durability", durability_name(settings.durability()).into()),
        ("siblings max", settings.siblings_max.to_string()),
        ("quorums", quorums_name(settings.quorums()).into()),
    ];
    if !keyspace.plugin_hash.is_empty() {
        rows.push(("plugin", hex(&keyspace.plugin_hash)));
        rows.push(("unvalidated", unvalidated_name(settings.on_unvalidated()).into()));
        rows.push((
            "plugin budget",
            match settings.plugin_budget {
                0 => "as the plugin says".into(),
                times => times.to_string(),
            },
        ));
    }
    if settings.policy.starts_with("resolver:") {
        let write_back = match (settings.write_back_never, settings.write_back_delay_ms) {
            (true, _) => "never".into(),
            (false, Some(delay)) => format!("after {delay} ms"),
            (false, None) => "after the default time".into(),
        };
        rows.push(("write-back", write_back));
    }
    if let Some(ttl_ms) = settings.ttl_ms.filter(|ttl_ms| *ttl_ms > 0) {
        rows.push(("ttl", format!("{ttl_ms} ms")));
    }
    if settings.key_rate_max > 0 {
        rows.push(("key rate max", format!("{}/s at a node", settings.key_rate_max)));
    }
    rows.push(("revision", keyspace.revision.clone()));
    rows.push(("ready", prepared.ready.join(", ")));
    if !prepared.waiting.is_empty() {
        rows.push(("waiting", prepared.waiting.join(", ")));
    }
    rows.extend(keyspace.warnings.iter().map(|warning| ("warning", warning.clone())));
    let lines: Vec<String> = rows.into_iter().map(|(name, value)| format!("{name:<14}{value}")).collect();
    lines.join("\n")
}

fn delete_name(semantics: DeleteSemantics) -> &'static str {
    match semantics {
        DeleteSemantics::UpdateWins => "update-wins",
        DeleteSemantics::DeleteWins => "delete-wins",
        DeleteSemantics::PluginDecides => "plugin-decides",
    }
}

fn unvalidated_name(setting: OnUnvalidated) -> &'static str {
    match setting {
        OnUnvalidated::Unspecified => "unknown",
        OnUnvalidated::Keep => "keep",
        OnUnvalidated::Refuse => "refuse",
    }
}

fn quorums_name(quorums: Quorums) -> &'static str {
    match quorums {
        Quorums::Unspecified => "unknown",
        Quorums::Sloppy => "sloppy",
        Quorums::Strict => "strict",
    }
}

fn durability_name(durability: Durability) -> &'static str {
    match durability {
        Durability::Sync => "sync",
        Durability::Interval => "interval",
        Durability::None => "none",
    }
}

fn keyspace_json(keyspace: &proto::Keyspace) -> Value {
    let settings = keyspace.settings.clone().unwrap_or_default();
    let prepared = keyspace.prepared.clone().unwrap_or_default();
    json!({
        "name": keyspace.name,
        "n": settings.n,
        "r": settings.r,
        "w": settings.w,
        "policy": settings.policy,
        "plugin_config": crate::output::bytes_json(&settings.plugin_config),
        "plugin_budget": settings.plugin_budget,
        "delete": delete_name(settings.delete_semantics()),
        "durability": durability_name(settings.durability()),
        "siblings_max": settings.siblings_max,
        "write_back_delay_ms": settings.write_back_delay_ms,
        "write_back_never": settings.write_back_never,
        "quorums": quorums_name(settings.quorums()),
        "ttl_ms": settings.ttl_ms,
        "key_rate_max": settings.key_rate_max,
        "on_unvalidated": unvalidated_name(settings.on_unvalidated()),
        "policy_epoch": keyspace.policy_epoch,
        "plugin_hash": hex(&keyspace.plugin_hash),
        "revision": keyspace.revision,
        "thin": keyspace.thin,
        "warnings": keyspace.warnings,
        "ready": prepared.ready,
        "waiting": prepared.waiting,
        "restorable_until_ms": keyspace.restorable_until_ms,
    })
}
