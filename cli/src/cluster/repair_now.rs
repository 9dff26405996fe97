//! `cluster repair --now`: runs anti-entropy on all replicas immediately, and waits until they are verified
//! to be in sync.
//!
//! The command prints how many replica pairs were compared and how many keys were repaired. `repair.mb_per_s`
//! still limits the rate.

use crate::{args::Global, failure::Exit, members, output::Output};
use anyhow::Result;
use futures::future::join_all;
use merganser_client::proto::RepairNowReply;
use serde_json::json;
use std::{cell::RefCell, collections::BTreeSet};

pub(super) async fn run(global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let all = members::all(&admin).await?;
    let bar = output.bar(1, "{wide_bar} {pos} of {len} replica pairs verified in sync");
    let latest = RefCell::new(vec![RepairNowReply::default(); all.len()]);
    let ask = async |index: usize| {
        let on_progress = |reply: &RepairNowReply| {
            let mut latest = latest.borrow_mut();
            latest[index] = reply.clone();
            bar.set_length(latest.iter().map(|reply| reply.total).sum::<u64>().max(1));
            bar.set_position(latest.iter().map(|reply| reply.proven).sum());
        };
        admin.repair_now(&all[index].client_address, on_progress).await
    };
    let asked = join_all((0..all.len()).map(ask));
    // Empty if the timeout expires first.
    let ended = match global.timeout {
        Some(timeout) => tokio::time::timeout(timeout, asked).await.unwrap_or_default(),
        None => asked.await,
    };
    bar.finish_and_clear();
    let latest = latest.into_inner();
    let (proven, total) = latest.iter().fold((0, 0), |(p, t), reply| (p + reply.proven, t + reply.total));
    let keys_sent: u64 = latest.iter().map(|reply| reply.keys_sent).sum();
    let mut away: BTreeSet<&str> = latest.iter().flat_map(|reply| &reply.away).map(String::as_str).collect();
    away.extend(
        all.iter().zip(&ended).filter(|(_, end)| end.is_err()).map(|(member, _)| member.name.as_str()),
    );
    let is_proven = proven == total && !ended.is_empty();
    let text = || {
        let mut text =
            format!("{proven} of {total} replica pairs verified in sync; {keys_sent} keys repaired");
        if !is_proven {
            text += "\nthe repair continues in the background; see `merganser cluster repair`";
        }
        if !away.is_empty() {
            let names: Vec<&str> = away.iter().copied().collect();
            text += &format!(
                "\nnot compared: {} (unreachable); each is compared once it is back",
                names.join(", ")
            );
        }
        text
    };
    let json = || json!({ "proven": proven, "total": total, "keys_sent": keys_sent, "away": away });
    output.result(text, json)?;
    Ok(if is_proven && away.is_empty() { Exit::Ok } else { Exit::Error })
}
