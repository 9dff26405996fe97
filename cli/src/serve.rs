//! `serve`: one node, until it is told to stop.
//!
//! In: a configuration file, a token, or nothing (`charter`); and what is set over it. Out: a node, which tells of itself in its
//! log. Absent: everything that the node does; that is `server`.

mod charter;

pub(crate) use charter::{Addresses, PEER_PORT_OFFSET, PORT_DEFAULT};

use crate::{
    failure::{Exit, Failure, once},
    output::{Output, table},
};
use anyhow::{Context as _, Result};
use clap::Args;
use merganser_server::{Config, ConfigError, InviteToken, KEYS};
use serde_json::json;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_long_help = keys_help())]
pub(crate) struct ServeArgs {
    /// The configuration; MERGANSER_* variables and --set go over it [default: that of --dir; the first start founds a cluster of one node].
    #[arg(long, value_name = "FILE", conflicts_with_all = ["join", "name", "address", "dir"])]
    config: Option<PathBuf>,
    /// Join a cluster, with what `merganser cluster invite` has printed.
    #[arg(long, value_name = "TOKEN|@FILE", conflicts_with_all = ["name", "address", "check_config"])]
    join: Option<String>,
    /// Of the node that founds a cluster, or starts again [default: a].
    #[arg(long)]
    name: Option<String>,
    /// Where clients find the node that founds a cluster. If other machines can, it speaks TLS [default: 127.0.0.1:7401].
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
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
    #[arg(long)]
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
    let config = Config::load(config_file(&args, output)?.as_deref(), &args.settings).map_err(failure)?;
    config.warnings().iter().for_each(|warning| output.note(format!("warning: {warning}")));
    if args.check_config {
        config.check_certificates().map_err(failure)?;
        output.result(
            || "the configuration is right".into(),
            || json!({ "config": "right", "warnings": config.warnings() }),
        )?;
        return Ok(Exit::Ok);
    }
    merganser_server::serve(config).map_err(stopped)?;
    Ok(Exit::Ok)
}

/// The file of this node, which is written if this is its first start. None: variables and --set say everything.
fn config_file(args: &ServeArgs, output: Output) -> Result<Option<PathBuf>> {
    if let Some(token) = &args.join {
        return join(token, args, output).map(Some);
    }
    let has_home = args.name.is_some() || args.address.is_some() || args.dir.is_some();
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
        let addresses = Addresses::new(args.address.as_deref().unwrap_or("127.0.0.1"), None)?;
        let address = addresses.client.clone();
        let of_operator = charter::found(name, addresses, &home)?;
        output.note(format!(
            "A new cluster of one node, in {}. It grows by `merganser cluster invite NAME`.",
            home.display()
        ));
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
