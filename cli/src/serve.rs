//! `serve`: one node, until it is told to stop.
//!
//! In: a configuration file, a token, or nothing (`charter`); and what is set over it. Out: a node, which tells of itself in its
//! log. Absent: everything that the node does; that is `server`.

mod charter;
mod place;

pub(crate) use charter::{Addresses, PEER_PORT_OFFSET, PORT_DEFAULT};

use crate::{
    failure::{Exit, Failure, once},
    output::{Output, table},
    whole_file::{self, For},
};
use anyhow::{Context as _, Result};
use clap::Args;
use merganser_server::{Config, ConfigError, InviteToken, KEYS};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_long_help = keys_help())]
pub(crate) struct ServeArgs {
    /// The configuration; MERGANSER_* variables and --set go over it [default: that of --dir; the first start founds a cluster of one node].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "dir"])]
    config: Option<PathBuf>,
    /// Join a cluster, with what `merganser cluster invite` has printed. With --config there is no token: a node that the file does not list waits at --address for `cluster invite --configured`.
    #[arg(long, value_name = "TOKEN|@FILE", conflicts_with = "name")]
    join: Option<Option<String>>,
    /// Of the node that founds a cluster, or starts again [default: a].
    #[arg(long)]
    name: Option<String>,
    /// Where clients find the node. A new cluster that other machines reach speaks TLS. At a later start the node moves there, and the other members follow [default: 127.0.0.1:7401, then as before].
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Where the other nodes find it [default: 100 ports above].
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// Where the node keeps its configuration and its data [default: merganser-NAME].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Set a key of the configuration, such as listen.client=0.0.0.0:7401.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Only say whether the configuration, the secret and the certificates are right.
    #[arg(long)]
    check_config: bool,
    /// Only list the keys of the configuration.
    #[arg(long, conflicts_with_all = ["config", "join", "name", "address", "peer_address", "dir", "settings", "check_config"])]
    keys: bool,
}

pub(crate) fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("say it as KEY=VALUE".into()),
    }
}

pub(crate) fn run(args: ServeArgs, output: Output) -> Result<Exit> {
    if args.keys {
        return keys(output);
    }
    let file = config_file(&args, output)?;
    let config = load(&args, file.as_deref())?;
    config.warnings().iter().for_each(|warning| output.note(format!("warning: {warning}")));
    if args.check_config {
        config.check_certificates().map_err(failure)?;
        output.result(
            || "the configuration is right".into(),
            || json!({ "config": "right", "warnings": config.warnings() }),
        )?;
        return Ok(Exit::Ok);
    }
    // A file that --config names is the operator's. That of a node's directory is kept up to date, or the next start would move back.
    let former = match file.filter(|_| args.config.is_none() && config.moved_from.is_some()) {
        Some(file) => Some((record_move(&file, &config, output)?, file)),
        None => None,
    };
    let ended = merganser_server::serve(config);
    if let (Err(error), Some((text, file))) = (&ended, former)
        && has_not_started(error)
    {
        whole_file::replace(&file, text.as_bytes(), For::Owner)?;
        output.note(format!("The node has not moved; {} is as it was.", file.display()));
    }
    ended.map_err(stopped)?;
    Ok(Exit::Ok)
}

/// The checked configuration, with the name and the addresses of the command line.
fn load(args: &ServeArgs, file: Option<&Path>) -> Result<Config> {
    let mut config = Config::load_unchecked(file, &args.settings).map_err(failure)?;
    if let (Some(name), Some(home)) = (&args.name, file.and_then(Path::parent))
        && *name != config.node.name
    {
        let what = format!("{} is the directory of node {}, not of {name}", home.display(), config.node.name);
        return Err(Failure::usage(
            what,
            "leave --name out, or give another --dir; a node cannot be renamed",
        )
        .into());
    }
    let given = place::Given { client: args.address.as_deref(), peer: args.peer_address.as_deref() };
    place::apply(&mut config, given, args.join == Some(None))?;
    Ok(config.checked().map_err(failure)?)
}

/// Writes the node's new addresses into its file, and returns the former text.
fn record_move(file: &Path, config: &Config, output: Output) -> Result<String> {
    let failed = || format!("failed to write the new address into {}", file.display());
    let own =
        config.cluster.members.iter().find(|member| member.name == config.node.name).with_context(failed)?;
    let text = merganser_text::read(file, merganser_text::SMALL_FILE_BYTES_MAX).with_context(failed)?;
    // The operator may have put the secret into the file.
    whole_file::replace(file, place::rewritten(&text, own).with_context(failed)?.as_bytes(), For::Owner)?;
    output.note(format!("{} moves to {} (peers: {}).", own.name, own.client_address, own.peer_address));
    Ok(text)
}

/// Whether the node could not take its address or its directory, for example because it runs already.
fn has_not_started(error: &merganser_server::Error) -> bool {
    use merganser_server::Error;
    matches!(error, Error::Listen { .. } | Error::Storage(merganser_storage::Error::Locked { .. }))
}

/// The file of this node, which is written if this is its first start. None: variables and --set say everything.
fn config_file(args: &ServeArgs, output: Output) -> Result<Option<PathBuf>> {
    let refused = |what, hint| Err(Failure::usage(what, hint).into());
    match (&args.join, &args.config) {
        (Some(Some(_)), Some(_)) => {
            return refused(
                "a node with its own configuration joins without a token",
                "give --join alone, and run `merganser cluster invite NAME --configured`",
            );
        }
        (Some(Some(_)), None) if args.check_config => {
            return refused("--check-config would use the token up", "leave one of the two out");
        }
        (Some(Some(token)), None) => return join(token, args, output).map(Some),
        (Some(None), None) => {
            return refused(
                "--join needs a token, or --config",
                "give what `merganser cluster invite` has printed",
            );
        }
        _ => {}
    }
    let has_home =
        args.name.is_some() || args.address.is_some() || args.peer_address.is_some() || args.dir.is_some();
    let is_nameless = || matches!(Config::load(None, &args.settings), Err(ConfigError::Invalid { key, .. }) if key == "node.name");
    // Whoever names a cluster, its members or a directory for data configures the node, and has forgotten a key.
    let describes = |key: &str| key.starts_with("cluster.") || key == "storage.dir";
    let variables = std::env::vars_os().filter_map(|(name, _)| {
        Some(name.to_str()?.strip_prefix("MERGANSER_")?.to_lowercase().replacen("__", ".", 1))
    });
    let is_described =
        variables.chain(args.settings.iter().map(|(key, _)| key.clone())).any(|key| describes(&key));
    if args.config.is_some() || (!has_home && (is_described || !is_nameless())) {
        return Ok(args.config.clone());
    }
    let name = args.name.as_deref().unwrap_or("a");
    let home = charter::home(name, args.dir.as_deref())?;
    if !charter::config_in(&home).exists() && !args.check_config {
        let addresses =
            Addresses::new(args.address.as_deref().unwrap_or("127.0.0.1"), args.peer_address.as_deref())?;
        let address = addresses.client.clone();
        let of_operator = charter::found(name, addresses, &home)?;
        output.note(format!(
            "A new cluster of one node, in {}. It grows by `merganser cluster invite NAME`.",
            home.display()
        ));
        if args.name.is_some() || args.dir.is_some() {
            output.note(format!(
                "If {name} is a member of a cluster and has lost its directory, stop this node, delete the new directory, and run \
                 `merganser cluster invite {name} --again` at another member."
            ));
        }
        if let Some(dir) = of_operator {
            output.note(format!(
                "Commands need: export MERGANSER_NODE={address} MERGANSER_TLS={}",
                std::path::absolute(dir)?.display()
            ));
        }
    }
    Ok(Some(charter::config_in(&home)))
}

fn join(token: &str, args: &ServeArgs, output: Output) -> Result<PathBuf> {
    let token = match token.strip_prefix('@') {
        Some(file) => merganser_text::read(file, merganser_text::SMALL_FILE_BYTES_MAX)
            .with_context(|| format!("failed to read {file}"))?,
        None => token.to_owned(),
    };
    let token: InviteToken = token.parse().map_err(charter::refusal)?;
    let home = charter::home(&token.name, args.dir.as_deref())?;
    if charter::join(&token, &home)? {
        output.note(format!(
            "{} joins, and holds no keys until `merganser cluster preview` and `commit`. Later starts: `merganser serve --dir {}`.",
            token.name,
            home.display()
        ));
    }
    Ok(charter::config_in(&home))
}

fn stopped(error: merganser_server::Error) -> Failure {
    let advice = error.advice();
    Failure::new("node", once(&error), advice)
}

pub(crate) fn failure(error: ConfigError) -> Failure {
    let hint = "see all keys with `merganser serve --keys`; try a file with --check-config".to_owned();
    match error {
        ConfigError::Invalid { key, problem, fix } => {
            Failure::new("config", format!("`{key}` {problem}"), fix)
        }
        error => Failure::new("config", error.to_string(), hint),
    }
}

/// For `serve --help`.
fn keys_help() -> String {
    let rows = KEYS.iter().map(|key| vec![format!("  {}", key.name), key.default.into()]);
    let table = table(&["Keys of the configuration:", ""], rows);
    format!("{table}\n\nWhat each means: `merganser serve --keys`")
}

fn keys(output: Output) -> Result<Exit> {
    let rows = || KEYS.iter().map(|key| vec![key.name.into(), key.default.into(), key.help.into()]);
    output.result(
        || table(&["KEY", "DEFAULT", "MEANS"], rows()),
        || {
            KEYS.iter()
                .map(|key| json!({ "key": key.name, "default": key.default, "means": key.help }))
                .collect()
        },
    )?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_cut_at_its_first_equals_sign() {
        assert_eq!(setting("a.b=c=d"), Ok(("a.b".into(), "c=d".into())));
        assert_eq!(setting("a="), Ok(("a".into(), String::new())));
        assert!(setting("a").is_err() && setting("=a").is_err());
    }
}
