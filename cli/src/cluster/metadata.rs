//! `cluster outcome`, `cluster recover`, and the lines of `cluster status` that describe the metadata log
//! (`Chain` in the API).
//!
//! The cluster, not the CLI, decides whether a recovery is allowed.

use super::losses;
use crate::{
    args::Global,
    failure::{Exit, Failure, describe},
    output::Output,
};
use anyhow::Result;
use clap::Args;
use merganser_client::proto::Chain;
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    /// Stopped nodes whose disks are permanently lost. Leave out nodes that are running again on a new disk.
    #[arg(long, value_delimiter = ',', value_name = "NAMES", value_parser = crate::args::list_item)]
    lost: Vec<String>,
    /// Confirm the recovery. Keys and metadata changes that existed only on the lost disks are lost [default: only
    /// name the keyspaces at risk].
    #[arg(long)]
    yes: bool,
}

/// Describes what a recovery would put at risk.
async fn risks(args: &RecoverArgs, global: &Global) -> Result<Vec<String>> {
    let mut reply = global.admin().await?.preview_recovery(args.lost.clone()).await?;
    reply.lost.sort();
    Ok(losses::preview_lines(&reply))
}

pub(super) async fn recover(args: &RecoverArgs, global: &Global, output: Output) -> Result<Exit> {
    if !args.yes {
        match risks(args, global).await {
            Ok(lines) => lines.iter().for_each(|line| output.warn(line)),
            Err(error) => output.warn(format_args!("no preview: {}", describe(&error).message)),
        }
        let what = "a recovery loses the keys and metadata changes that existed only on the lost disks";
        return Err(Failure::usage(
            what,
            "restart the nodes if their disks still exist; otherwise add --yes",
        )
        .into());
    }
    let chain = global.admin().await?.recover(args.lost.clone()).await?;
    output.result(|| format!("Recovered; {}", text(&chain)), || to_json(&chain))?;
    if !args.lost.is_empty() {
        output.note(format!(
            "Start {} on an empty data directory to restore all replicas and voters.",
            args.lost.join(", ")
        ));
    }
    Ok(Exit::Ok)
}

pub(super) async fn outcome(change: &str, global: &Global, output: Output) -> Result<Exit> {
    let holds = global.admin().await?.change_applied(change).await?;
    let text = if holds {
        "The change was made."
    } else {
        "The change was not made, and never will be: submit it again."
    };
    output.result(|| text.to_owned(), || json!({ "change": change, "holds": holds }))?;
    Ok(if holds { Exit::Ok } else { Exit::NotFound })
}

/// Returns whether a majority of the voters still have the disks that are registered for voting.
fn has_majority(chain: &Chain) -> bool {
    2 * chain.unlisted.len() < chain.voters.len()
}

pub(super) fn text(chain: &Chain) -> String {
    let Chain { generation, version, voters, unlisted, forked } = chain;
    let mut text =
        format!("settings: version {version} of generation {generation}; voters: {}", voters.join(", "));
    if !unlisted.is_empty() {
        let until = match has_majority(chain) {
            true => "a majority of the voters has registered the new disk",
            false => "`merganser cluster recover` is run",
        };
        text += &format!("\nnot voting: {}, until {until}", unlisted.join(", "));
    }
    if !forked.is_empty() {
        text += &format!(
            "\nFORKED: the metadata on {} has diverged; run `merganser cluster recover` through a \
             node on the side that you want to keep",
            forked.join(", ")
        );
    }
    text
}

/// Returns a paragraph of advice if so many voters are `down` that the metadata cannot be changed.
pub(super) fn lost_majority(chain: &Chain, down: &[&str]) -> Option<String> {
    let (stopped, running): (Vec<&str>, Vec<&str>) =
        chain.voters.iter().map(String::as_str).partition(|voter| down.contains(voter));
    let voting = running.iter().filter(|voter| !chain.unlisted.iter().any(|name| name == *voter)).count();
    if stopped.is_empty() || 2 * voting > chain.voters.len() {
        return None;
    }
    Some(format!(
        "\n\nNO MAJORITY: keyspaces, members and users cannot be changed while these voters are down: {}\n\
         next: start them, or repair the network; only if their disks are permanently lost, run \
         `merganser cluster recover --lost {}`",
        stopped.join(", "),
        stopped.join(",")
    ))
}

pub(super) fn to_json(chain: &Chain) -> Value {
    let Chain { generation, version, voters, unlisted, forked } = chain;
    json!({ "generation": generation, "version": version, "voters": voters, "unlisted": unlisted, "forked": forked })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_is_advised_only_without_a_majority() {
        let advice = |unlisted: &[&str], down: &[&str]| {
            let (voters, unlisted) =
                (["a", "b", "c"].map(String::from), unlisted.iter().map(|it| it.to_string()));
            let chain = Chain { voters: voters.into(), unlisted: unlisted.collect(), ..Chain::default() };
            lost_majority(&chain, down)
        };
        assert_eq!(advice(&[], &["a", "d"]), None);
        assert_eq!(advice(&["a"], &["a"]), None);
        assert!(advice(&[], &["a", "b", "d"]).unwrap().ends_with("--lost a,b`"));
        assert!(advice(&["a"], &["b"]).unwrap().ends_with("--lost b`"));
    }
}
