//! `cluster outcome | recover`, and what `cluster status` says of the chain of documents.
//!
//! In: replies of nodes. Out: what holds now, and what to do next. Absent: whether a recovery may be, which the cluster says.

use crate::{
    args::Global,
    failure::{Exit, Failure},
    output::Output,
};
use anyhow::Result;
use clap::Args;
use merganser_client::proto::Chain;
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    /// Nodes that are stopped, and whose disks never come back. Leave out nodes that run again on a new disk.
    #[arg(long, value_delimiter = ',', value_name = "NAMES", value_parser = crate::args::list_item)]
    lost: Vec<String>,
    /// Do it: keys and changes that only the lost disks held are given up.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn recover(args: &RecoverArgs, global: &Global, output: Output) -> Result<Exit> {
    if !args.yes {
        let what = "a recovery gives up the keys and changes that only the lost disks held";
        return Err(Failure::usage(
            what,
            "start the nodes again if their disks are there; otherwise add --yes",
        )
        .into());
    }
    let chain = global.admin().await?.recover(args.lost.clone()).await?;
    output.result(|| format!("Recovered; {}", text(&chain)), || to_json(&chain))?;
    if !args.lost.is_empty() {
        output.note(format!(
            "Start {} on an empty directory to have all replicas and voters again.",
            args.lost.join(", ")
        ));
    }
    Ok(Exit::Ok)
}

pub(super) async fn outcome(change: &str, global: &Global, output: Output) -> Result<Exit> {
    let holds = global.admin().await?.change_holds(change).await?;
    let text = if holds {
        "The change was made."
    } else {
        "The change was not made, and never will be: make it again."
    };
    output.result(|| text.to_owned(), || json!({ "change": change, "holds": holds }))?;
    Ok(if holds { Exit::Ok } else { Exit::NotFound })
}

/// Whether most voters still have the disks whose votes count.
fn has_majority(chain: &Chain) -> bool {
    2 * chain.unlisted.len() < chain.voters.len()
}

pub(super) fn text(chain: &Chain) -> String {
    let Chain { generation, version, voters, unlisted, forked } = chain;
    let mut text =
        format!("settings: version {version} of generation {generation}; voters: {}", voters.join(", "));
    if !unlisted.is_empty() {
        let until = match has_majority(chain) {
            true => "a majority of the voters has listed the new disk",
            false => "`merganser cluster recover` is run",
        };
        text += &format!("\nnot voting: {}, until {until}", unlisted.join(", "));
    }
    if !forked.is_empty() {
        text += &format!(
            "\nFORKED: other settings hold at {}; run `merganser cluster recover` through a node of the side that is to hold",
            forked.join(", ")
        );
    }
    text
}

pub(super) fn to_json(chain: &Chain) -> Value {
    let Chain { generation, version, voters, unlisted, forked } = chain;
    json!({ "generation": generation, "version": version, "voters": voters, "unlisted": unlisted, "forked": forked })
}
