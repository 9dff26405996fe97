//! `node flush | compact | verify`: storage maintenance, on one node at a time so that the others keep
//! serving undisturbed.
//!
//! The commands show progress and then print a row for each node. The exit code is 1 if a node failed or has
//! damage. Nodes repair damage by themselves, from other replicas.

use crate::{
    args::Global,
    failure::Exit,
    members::NodeSelection,
    output::{Output, size, table},
};
use anyhow::Result;
use clap::{Args, Subcommand};
use merganser_client::{Admin, Error, proto::WorkReply};
use serde_json::{Value, json};

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Flush the data in memory to a table on disk, so that the next start is fast.
    Flush {
        #[command(flatten)]
        which: NodeSelection,
    },
    /// Merge all tables to reclaim the disk space of overwritten, deleted and expired data.
    Compact {
        #[command(flatten)]
        which: NodeSelection,
    },
    /// Read every table and value file to check for corruption. Damage is repaired automatically from other replicas.
    Verify {
        #[command(flatten)]
        which: NodeSelection,
        /// The maximum read rate, in megabytes per second.
        #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..))]
        mb_per_s: u64,
    },
}

pub(crate) async fn run(args: NodeArgs, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let (Action::Flush { which } | Action::Compact { which } | Action::Verify { which, .. }) = &args.action;
    let mut done = Vec::new();
    for member in which.members(&admin).await? {
        let bar = output.bar(1, "{prefix} {wide_bar} {percent} %  {eta}");
        bar.set_prefix(member.name.clone());
        let on_progress = |reply: &WorkReply| {
            bar.set_length(reply.total.max(1));
            bar.set_position(reply.done);
        };
        let ended = work(&admin, &member.client_address, &args.action, on_progress).await;
        bar.finish_and_clear();
        done.push((member.name, ended));
    }
    output.result(
        || text(&args.action, &done),
        || done.iter().map(|(name, ended)| row_json(name, ended)).collect(),
    )?;
    let sound =
        |ended: &Result<WorkReply, Error>| ended.as_ref().is_ok_and(|reply| reply.damaged_pieces == 0);
    Ok(if done.iter().all(|(_, ended)| sound(ended)) { Exit::Ok } else { Exit::Error })
}

async fn work(
    admin: &Admin,
    address: &str,
    action: &Action,
    on_progress: impl FnMut(&WorkReply),
) -> Result<WorkReply, Error> {
    match action {
        Action::Flush { .. } => admin.flush(address).await,
        Action::Compact { .. } => admin.compact(address, on_progress).await,
        Action::Verify { mb_per_s, .. } => admin.verify(address, *mb_per_s, on_progress).await,
    }
}

fn text(action: &Action, done: &[(String, Result<WorkReply, Error>)]) -> String {
    let outcome = |reply: &WorkReply| match action {
        Action::Flush { .. } => "flushed".to_owned(),
        Action::Compact { .. } => "compacted".to_owned(),
        Action::Verify { .. } if reply.damaged_pieces == 0 => format!("no damage: {} read", size(reply.done)),
        Action::Verify { .. } => {
            format!("{} damaged pieces; they are repaired from other replicas", reply.damaged_pieces)
        }
    };
    let rows = done.iter().map(|(name, ended)| match ended {
        Ok(reply) => vec![name.clone(), outcome(reply), size(reply.table_bytes)],
        Err(error) => vec![name.clone(), format!("{}; {}", error.what(), error.hint()), String::new()],
    });
    let mut text = table(&["NODE", "OUTCOME", "TABLES"], rows);
    for (name, reply) in done.iter().filter_map(|(name, ended)| Some((name, ended.as_ref().ok()?))) {
        for piece in &reply.damage {
            text += &format!("\nDAMAGE  {name}: table {} at {}: {}", piece.table, piece.offset, piece.what);
        }
    }
    text
}

fn row_json(name: &str, ended: &Result<WorkReply, Error>) -> Value {
    let reply = match ended {
        Ok(reply) => reply,
        Err(error) => {
            return json!({ "node": name, "error": { "code": error.code(), "message": error.what() } });
        }
    };
    let piece = |piece: &merganser_client::proto::DamagedPiece| json!({ "table": piece.table, "offset": piece.offset, "what": piece.what });
    json!({
        "node": name,
        "done": reply.done,
        "table_bytes": reply.table_bytes,
        "damaged_pieces": reply.damaged_pieces,
        "damage": reply.damage.iter().map(piece).collect::<Vec<_>>(),
    })
}
