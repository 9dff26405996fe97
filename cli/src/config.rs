//! `config show | set`: shows a node's effective settings with the source of each, and changes the few that
//! can change at run time.
//!
//! `show` reads from a running node or from a file, and prints only the length of a secret. `set` never
//! writes a file: to keep a change across restarts, the operator must edit the configuration.

use crate::{
    args::Global,
    connect,
    failure::{self, Exit, Failure},
    members::NodeSelection,
    output::Output,
};
use anyhow::Result;
use clap::{Args, Subcommand};
use futures::future::join_all;
use merganser_client::{Error, proto::Setting};
use merganser_server::{Config, LIVE, Origin};
use serde_json::{Value, json};
use std::path::PathBuf;

/// The width of the column of values. A longer value, such as the list of members, widens only its own line.
const VALUE_WIDTH: usize = 24;

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the effective settings of the node given by --node, and the source of each value.
    Show {
        /// Instead, show the settings that a node would have if it started here with this file and this
        /// environment.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Show only settings that differ from their defaults.
        #[arg(long)]
        changed: bool,
    },
    /// Change a rate limit until the node stops: repair.mb_per_s, repair.scrub_mb_per_s,
    /// repair.transfer_mb_per_s.
    Set {
        /// The setting, such as repair.mb_per_s=8.
        #[arg(value_name = "KEY=VALUE", value_parser = crate::serve::setting)]
        setting: (String, String),
        #[command(flatten)]
        which: NodeSelection,
    },
}

pub(crate) fn run(args: ConfigArgs, global: &Global, output: Output) -> Result<Exit> {
    match args.action {
        Action::Show { config: Some(file), changed } => {
            let config = Config::load(Some(&file), &[]).map_err(crate::serve::failure)?;
            config.warnings().iter().for_each(|warning| output.note(format!("warning: {warning}")));
            let setting = |setting: merganser_server::Setting| Setting {
                key: setting.key.into(),
                value: setting.value,
                is_default: setting.origin == Origin::Default,
                origin: setting.origin.to_string(),
            };
            show(config.settings().into_iter().map(setting).collect(), changed, output)
        }
        Action::Show { config: None, changed } => connect::block_on(async {
            let admin = global.admin().await?;
            let this = NodeSelection::default().members(&admin).await?.remove(0);
            show(admin.config_of(&this.client_address).await?, changed, output)
        }),
        Action::Set { setting: (key, value), which } => {
            connect::block_on(set(&key, &value, &which, global, output))
        }
    }
}

fn show(mut settings: Vec<Setting>, changed: bool, output: Output) -> Result<Exit> {
    settings.retain(|setting| !(changed && setting.is_default));
    let all = || settings.iter().map(|it| (it.key.clone(), json!({ "value": it.value, "from": it.origin })));
    output.result(|| settings_text(&settings), || Value::Object(all().collect()))?;
    Ok(Exit::Ok)
}

fn settings_text(settings: &[Setting]) -> String {
    let key_width = settings.iter().map(|setting| setting.key.len()).max().unwrap_or(0);
    let line =
        |key: &str, value: &str, origin: &str| format!(" {key:key_width$}  {value:VALUE_WIDTH$}  {origin}");
    let mut lines = vec![line("KEY", "VALUE", "FROM")];
    for setting in settings {
        lines.push(line(&setting.key, &setting.value, &setting.origin));
    }
    lines.join("\n")
}

async fn set(key: &str, value: &str, which: &NodeSelection, global: &Global, output: Output) -> Result<Exit> {
    if !LIVE.contains(&key) {
        let what = format!("`{key}` cannot be changed while a node is running");
        let hint = format!(
            "edit the configuration file and restart the node; these settings can change at run time: {}",
            LIVE.join(", ")
        );
        return Err(Failure::usage(what, hint).into());
    }
    let admin = global.admin().await?;
    let members = which.members(&admin).await?;
    let answers = join_all(members.iter().map(|it| admin.set_config(&it.client_address, key, value))).await;
    let (mut changed, mut failed) = (Vec::new(), Vec::new());
    for (member, answer) in members.iter().zip(answers) {
        match answer {
            Ok(former) => {
                output.note(format_args!(
                    "{}: {key} was {former}, and is {value} until the node stops",
                    member.name
                ));
                changed.push(json!({ "node": member.name, "former": former }));
            }
            Err(error) => failed.push((member.name.as_str(), error)),
        }
    }
    let mut json = json!({ "key": key, "value": value, "nodes": changed });
    let names = failed.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
    let describe = |(name, error): &(&str, Error)| json!({ "node": name, "code": error.code(), "message": error.what() });
    json["failed"] = failed.iter().map(describe).collect();
    let Some((_, first)) = failed.into_iter().next() else {
        if output.json {
            output.result(String::new, || json)?;
        }
        return Ok(Exit::Ok);
    };
    let error = anyhow::Error::new(first).context(format!("{key} was not set on {names}"));
    if !output.json {
        return Err(error);
    }
    let told = failure::describe(&error);
    json["error"] = told.json()["error"].take();
    output.result(String::new, || json)?;
    Ok(told.exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_widens_only_its_line() {
        let setting = |value: &str| Setting {
            key: "key".into(),
            value: value.into(),
            origin: "file".into(),
            is_default: false,
        };
        let long = "x".repeat(300);
        let expected = format!("{}\n key  {long}  file", settings_text(&[setting("1")]));
        assert_eq!(settings_text(&[setting("1"), setting(&long)]), expected);
    }
}
