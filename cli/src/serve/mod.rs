//! `serve`: runs one node until it is stopped.
//!
//! The configuration comes from a file or is generated (see `bootstrap`): from an invitation token, or for a
//! new single-node cluster. Environment variables and `--set` override it. The node itself is implemented in
//! the `server` crate.

mod bootstrap;
mod own_member;

pub(crate) use bootstrap::{Addresses, PEER_PORT_OFFSET};

use crate::{
    cert::operator_in,
    failure::{Exit, Failure, format_chain},
    output::{Output, table},
    whole_file::{self, ReadableBy},
};
use anyhow::{Context as _, Result};
use clap::Args;
use merganser_core::base::ring::Datacenter;
use merganser_server::{Config, ConfigError, InviteToken, KEYS};
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_long_help = keys_help())]
pub(crate) struct ServeArgs {
    /// The configuration file; MERGANSER_* variables and --set override it [default: the file in --dir; the
    /// first start creates a single-node cluster and its certificates].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "dir"])]
    config: Option<PathBuf>,
    /// Join a cluster with the invitation token from `merganser cluster invite`. With --config, give no
    /// token: a node that the file does not list waits at --address for `cluster invite --configured`.
    #[arg(long, value_name = "TOKEN|@FILE", conflicts_with = "name")]
    join: Option<Option<String>>,
    /// The name of the node that creates a cluster or restarts [default: a].
    #[arg(long)]
    name: Option<String>,
    /// The node's address for clients. On a later start, the node moves to this address, and the other
    /// members learn it [default: 127.0.0.1:7401, then the previous address].
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// The node's address for other nodes [default: the client port plus 100].
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// Directory for the node's configuration and data [default: merganser-NAME].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Override a configuration key, such as listen.client=0.0.0.0:7401.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Validate the configuration, the secret and the certificates, and exit.
    #[arg(long)]
    check_config: bool,
    /// List the configuration keys, and exit.
    #[arg(long, conflicts_with_all = ["config", "join", "name", "address", "peer_address", "dir", "settings", "check_config"])]
    keys: bool,
}

pub(crate) fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".into()),
    }
}

pub(crate) fn run(args: ServeArgs, datacenter: Option<Datacenter>, output: Output) -> Result<Exit> {
    if args.keys {
        return keys(output);
    }
    let file = config_file(&args, datacenter, output)?;
    let config = load(&args, datacenter, file.as_deref())?;
    config.warnings().iter().for_each(|warning| output.note(format!("warning: {warning}")));
    if args.check_config {
        config.check_certificates().map_err(failure)?;
        output.result(
            || "the configuration is valid".into(),
            || json!({ "config": "right", "warnings": config.warnings() }),
        )?;
        return Ok(Exit::Ok);
    }
    // A file given by --config belongs to the operator and is never changed. The file in a node's directory
    // is updated, or the next start would return to the old address.
    let former = match file.filter(|_| args.config.is_none() && config.moved_from.is_some()) {
        Some(file) => Some((record_move(&file, &config, output)?, file)),
        None => None,
    };
    let ended = merganser_server::serve(config);
    if let (Err(error), Some((text, file))) = (&ended, former)
        && has_not_started(error)
    {
        whole_file::replace(&file, text.as_bytes(), ReadableBy::Owner)?;
        output.note(format!("The node has not moved; {} is unchanged.", file.display()));
    }
    ended.map_err(stopped)?;
    Ok(Exit::Ok)
}

/// Loads and validates the configuration, applying the name and the addresses from the command line.
fn load(args: &ServeArgs, datacenter: Option<Datacenter>, file: Option<&Path>) -> Result<Config> {
    let mut config = Config::load_unchecked(file, &args.settings).map_err(failure)?;
    if let (Some(name), Some(node_dir)) = (&args.name, file.and_then(Path::parent))
        && *name != config.node.name
    {
        let what =
            format!("{} is the directory of node {}, not of {name}", node_dir.display(), config.node.name);
        return Err(Failure::usage(
            what,
            "leave --name out, or give another --dir; a node cannot be renamed",
        )
        .into());
    }
    let given = own_member::Given { client: args.address.as_deref(), peer: args.peer_address.as_deref() };
    own_member::apply(&mut config, given, datacenter, args.join == Some(None))?;
    Ok(config.checked().map_err(failure)?)
}

/// Writes the node's new addresses into its file, and returns the former text.
fn record_move(file: &Path, config: &Config, output: Output) -> Result<String> {
    let failed = || format!("failed to write the new address into {}", file.display());
    let own =
        config.cluster.members.iter().find(|member| member.name == config.node.name).with_context(failed)?;
    let text = merganser_server::text::read(file, merganser_server::text::SMALL_FILE_BYTES_MAX)
        .with_context(failed)?;
    // The operator may have put the secret into the file.
    whole_file::replace(
        file,
        own_member::rewritten(&text, own).with_context(failed)?.as_bytes(),
        ReadableBy::Owner,
    )?;
    output.note(format!("{} moves to {} (peers: {}).", own.name, own.client_address, own.peer_address));
    Ok(text)
}

/// Returns whether the node failed to bind its address or lock its directory, for example because it is
/// already running.
fn has_not_started(error: &merganser_server::Error) -> bool {
    use merganser_server::Error;
    matches!(error, Error::Listen { .. } | Error::Storage(merganser_storage::Error::Locked { .. }))
}

/// Returns the node's configuration file, and creates it on the first start. Returns `None` if environment
/// variables and --set provide the whole configuration.
fn config_file(args: &ServeArgs, datacenter: Option<Datacenter>, output: Output) -> Result<Option<PathBuf>> {
    let refused = |what, hint| Err(Failure::usage(what, hint).into());
    match (&args.join, &args.config) {
        (Some(Some(_)), Some(_)) => {
            return refused(
                "a node with its own configuration joins without a token",
                "give --join alone, and run `merganser cluster invite NAME --configured`",
            );
        }
        (Some(Some(_)), None) if args.check_config => {
            return refused("--check-config would consume the invitation token", "leave one of the two out");
        }
        (Some(Some(token)), None) => return join(token, args, output).map(Some),
        (Some(None), None) => {
            return refused(
                "--join needs a token, or --config",
                "pass the invitation token that `merganser cluster invite` printed",
            );
        }
        _ => {}
    }
    let has_node_flags =
        args.name.is_some() || args.address.is_some() || args.peer_address.is_some() || args.dir.is_some();
    let is_nameless = || matches!(Config::load(None, &args.settings), Err(ConfigError::Invalid { key, .. }) if key == "node.name");
    // Setting a `cluster.*` key or the data directory means that the user is configuring the node by hand and
    // forgot a key, so do not create a new cluster.
    let describes = |key: &str| key.starts_with("cluster.") || key == "storage.dir";
    let variables = std::env::vars_os().filter_map(|(name, _)| {
        Some(name.to_str()?.strip_prefix("MERGANSER_")?.to_lowercase().replacen("__", ".", 1))
    });
    let is_described =
        variables.chain(args.settings.iter().map(|(key, _)| key.clone())).any(|key| describes(&key));
    if args.config.is_some() || (!has_node_flags && (is_described || !is_nameless())) {
        return Ok(args.config.clone());
    }
    let name = args.name.as_deref().unwrap_or("a");
    let node_dir = bootstrap::resolve_dir(name, args.dir.as_deref())?;
    if !bootstrap::config_in(&node_dir).exists() && !args.check_config {
        let addresses =
            Addresses::new(args.address.as_deref().unwrap_or("127.0.0.1"), args.peer_address.as_deref())?;
        let address = addresses.client.clone();
        let is_plaintext = Config::load_unchecked(None, &args.settings).map_err(failure)?.tls.insecure;
        let authority_dir = (!is_plaintext).then(|| bootstrap::authority_dir(&addresses, &node_dir));
        bootstrap::create_cluster(name, datacenter, addresses, &node_dir, authority_dir.as_deref())?;
        output.note(format!(
            "Created a new single-node cluster in {}. Add nodes with `merganser cluster invite NAME`.",
            node_dir.display()
        ));
        if args.name.is_some() || args.dir.is_some() {
            output.note(format!(
                "If {name} is a member of a cluster and has lost its directory, stop this node, \
                 delete the new directory, and run `merganser cluster invite {name} --again` on \
                 another member."
            ));
        }
        if let Some(dir) = authority_dir.as_deref().map(operator_in) {
            output.note(format!(
                "To run commands against it: export MERGANSER_NODE={address} MERGANSER_TLS={}",
                std::path::absolute(dir)?.display()
            ));
        }
    }
    Ok(Some(bootstrap::config_in(&node_dir)))
}

fn join(token: &str, args: &ServeArgs, output: Output) -> Result<PathBuf> {
    let token = match token.strip_prefix('@') {
        Some(file) => merganser_server::text::read(file, merganser_server::text::SMALL_FILE_BYTES_MAX)
            .with_context(|| format!("failed to read {file}"))?,
        None => token.to_owned(),
    };
    let token: InviteToken = token.parse().map_err(bootstrap::refusal)?;
    let node_dir = bootstrap::resolve_dir(&token.name, args.dir.as_deref())?;
    if bootstrap::join(&token, &node_dir)? {
        output.note(format!(
            "{} is joining, and holds no keys until you run `merganser cluster preview` and \
             `commit`. To restart it later: `merganser serve --dir {}`.",
            token.name,
            node_dir.display()
        ));
    }
    Ok(bootstrap::config_in(&node_dir))
}

fn stopped(error: merganser_server::Error) -> Failure {
    let advice = error.advice();
    Failure::new("node", format_chain(&error), advice)
}

pub(crate) fn failure(error: ConfigError) -> Failure {
    let hint = "list all keys with `merganser serve --keys`; validate a file with --check-config".to_owned();
    match error {
        ConfigError::Invalid { key, problem, fix } => {
            Failure::new("config", format!("`{key}` {problem}"), fix)
        }
        error => Failure::new("config", error.to_string(), hint),
    }
}

/// Returns the list of configuration keys for `serve --help`.
fn keys_help() -> String {
    let rows = KEYS.iter().map(|key| vec![format!("  {}", key.name), key.default.into()]);
    let table = table(&["Configuration keys:", ""], rows);
    format!("{table}\n\nFor descriptions: `merganser serve --keys`")
}

fn keys(output: Output) -> Result<Exit> {
    let rows = || KEYS.iter().map(|key| vec![key.name.into(), key.default.into(), key.help.into()]);
    output.result(
        || table(&["KEY", "DEFAULT", "DESCRIPTION"], rows()),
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
    fn a_setting_is_split_at_its_first_equals_sign() {
        assert_eq!(setting("a.b=c=d"), Ok(("a.b".into(), "c=d".into())));
        assert_eq!(setting("a="), Ok(("a".into(), String::new())));
        assert!(setting("a").is_err() && setting("=a").is_err());
    }
}
