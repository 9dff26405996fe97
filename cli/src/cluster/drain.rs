//! `cluster drain`: prepares a node for shutdown, or returns it to service.
//!
//! The command reports when the node may be stopped and which hints it still holds. It refuses if another
//! node is already unavailable, because keys would be left with too few replicas. Stopping the process is up
//! to the service manager.

use super::age;
use crate::{
    args::Global,
    failure::{Exit, Failure},
    members,
    output::Output,
};
use anyhow::Result;
use clap::Args;
use futures::future::join_all;
use merganser_client::{
    Admin,
    proto::{DrainReply, NodeStatus, StatusReply},
};
use serde_json::json;
use std::time::{Duration, Instant};

const SPIN_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The node's name, as `cluster status` shows it.
    node: String,
    /// Undo the drain, so that the node accepts requests again.
    #[arg(long)]
    undo: bool,
    /// Drain even if other nodes are unavailable.
    #[arg(long, conflicts_with = "undo")]
    force: bool,
}

pub(super) async fn run(args: &DrainArgs, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let all = members::all(&admin).await?;
    let node = members::named(&all, &args.node)?;
    let (name, address) = (&node.name, &node.client_address);
    if args.undo {
        admin.resume(address).await?;
        output.result(
            || format!("{name} accepts requests again"),
            || json!({ "node": name, "drained": false }),
        )?;
        return Ok(Exit::Ok);
    }
    if !args.force {
        refuse_if_others_are_away(&admin, &all, name).await?;
    }
    let began = Instant::now();
    let spinner = output.bar(0, "{spinner} {msg}");
    spinner.enable_steady_tick(SPIN_EVERY);
    let drained =
        admin.drain(address, |reply| spinner.set_message(format!("{name}: {}", progress_message(reply))));
    let drained = match global.timeout {
        Some(timeout) => tokio::time::timeout(timeout, drained).await.map_err(|_| {
            let what = format!("{name} has not finished draining after {}", age(timeout.as_millis() as u64));
            let hint = "the drain continues and the node accepts no requests; run the command again, or cancel \
                it with --undo";
            Failure::new("timeout", what, hint)
        })?,
        None => drained.await,
    };
    spinner.finish_and_clear();
    let reply = drained?;
    let text = || {
        let took = age(began.elapsed().as_millis() as u64);
        let mut text = format!(
            "{name} may be stopped: clients use other nodes, and its memory is flushed to disk ({took})"
        );
        if reply.hints > 0 {
            let (hints, whom) = (reply.hints, reply.hints_for.join(", "));
            text += &format!(
                "\n{hints} hints for {whom} stay on its disk because no node could accept them now; \
                 they are replayed after its next start"
            );
        }
        text
    };
    let json =
        || json!({ "node": name, "drained": true, "hints": reply.hints, "hints_for": reply.hints_for });
    output.result(text, json)?;
    Ok(Exit::Ok)
}

fn progress_message(reply: &DrainReply) -> String {
    match reply {
        DrainReply { done: true, .. } => "flushing its memory to disk".into(),
        DrainReply { requests: 1.., .. } => format!("finishing {} requests", reply.requests),
        DrainReply { hints, hints_for, .. } => {
            format!("handing off {hints} hints for {}", hints_for.join(", "))
        }
    }
}

async fn refuse_if_others_are_away(admin: &Admin, all: &[NodeStatus], name: &str) -> Result<()> {
    let others: Vec<&NodeStatus> = all.iter().filter(|member| member.name != name).collect();
    let asked = join_all(others.iter().map(|other| admin.status_of(&other.client_address))).await;
    let away = others.iter().zip(&asked).filter(|(_, status)| !status.as_ref().is_ok_and(serves));
    let away: Vec<&str> = away.map(|(other, _)| other.name.as_str()).collect();
    if away.is_empty() {
        return Ok(());
    }
    let what = format!("not serving: {}; draining {name} as well may make keys unavailable", away.join(", "));
    let hint = "bring the other nodes back first (see `merganser cluster status`), or use --force";
    Err(Failure::new("others_away", what, hint).into())
}

fn serves(status: &StatusReply) -> bool {
    !status.drained && super::own_state(status) == "up"
}
