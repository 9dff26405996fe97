//! `cluster hints | repair | collection | hot`: read-only views of the nodes' background work and hot keys.
//!
//! Every node is queried directly, and the output names those that do not respond. The output is a table, or
//! JSON with an entry for each node.

use super::{age, backlogs};
use crate::{
    args::Global,
    failure::Exit,
    output::{Output, bytes_json, table},
};
use anyhow::Result;
use futures::future::join_all;
use merganser_client::{
    Admin, Error,
    proto::{CollectionReply, HintsReply, HotKeysReply, RepairReply},
};
use merganser_server::Finding;
use serde_json::{Map, Value, json};

/// Each node's name and its response.
type Answers<R> = Vec<(String, Result<R, Error>)>;

/// Queries every node that the first responding node knows.
async fn query_all<R, F>(admin: &Admin, ask: impl Fn(String) -> F) -> Result<Answers<R>>
where
    F: Future<Output = Result<R, Error>>,
{
    let mut nodes = admin.status().await?.nodes;
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let answers = nodes.iter().map(|node| ask(node.client_address.clone()));
    let answers = join_all(answers).await;
    Ok(nodes.into_iter().map(|node| node.name).zip(answers).collect())
}

fn print_answers<R>(
    answers: &Answers<R>,
    output: Output,
    header: &[&str],
    rows: impl Fn(&str, &R) -> Vec<Vec<String>>,
    json: impl Fn(&R) -> Value,
    nothing: &str,
    notes: &[String],
) -> Result<Exit> {
    let text = || {
        let mut lines = Vec::new();
        let mut silent = Vec::new();
        for (node, answer) in answers {
            match answer {
                Ok(reply) => lines.extend(rows(node, reply)),
                Err(error) => silent.push(format!("{node}: no answer ({})", error.code())),
            }
        }
        let mut parts =
            vec![if lines.is_empty() { nothing.into() } else { table(header, lines.into_iter()) }];
        parts.extend(silent);
        parts.extend_from_slice(notes);
        parts.join("\n")
    };
    let all = || {
        let of = |answer: &Result<R, Error>| match answer {
            Ok(reply) => json(reply),
            Err(error) => json!({ "error": { "code": error.code(), "message": error.what() } }),
        };
        Value::Object(answers.iter().map(|(node, answer)| (node.clone(), of(answer))).collect::<Map<_, _>>())
    };
    output.result(text, all)?;
    Ok(if answers.iter().all(|(_, answer)| answer.is_ok()) { Exit::Ok } else { Exit::Error })
}

pub(super) async fn hints(global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let answers = query_all(&admin, async |address| admin.hints_of(&address).await).await?;
    let rows = |node: &str, reply: &HintsReply| {
        let row = |hints: &merganser_client::proto::HintsFor| {
            let state = if hints.going_home { "replaying" } else { "waiting" };
            vec![
                node.to_owned(),
                hints.target.clone(),
                hints.count.to_string(),
                bytes(hints.bytes),
                age(hints.oldest_ms),
                state.into(),
                hints.dropped.to_string(),
            ]
        };
        reply.targets.iter().map(row).collect()
    };
    let json = |reply: &HintsReply| {
        let of = |hints: &merganser_client::proto::HintsFor| {
            json!({
                "target": hints.target,
                "count": hints.count,
                "bytes": hints.bytes,
                "oldest_ms": hints.oldest_ms,
                "going_home": hints.going_home,
                "dropped": hints.dropped,
            })
        };
        reply.targets.iter().map(of).collect()
    };
    let header = ["HELD BY", "FOR", "WRITES", "BYTES", "OLDEST", "STATE", "LEFT TO REPAIR"];
    print_answers(
        &answers,
        output,
        &header,
        rows,
        json,
        "no node holds hints: no write is waiting to be replayed",
        &[],
    )
}

pub(super) async fn repair(global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let answers = query_all(&admin, async |address| admin.repair_of(&address).await).await?;
    let rows = |node: &str, reply: &RepairReply| {
        let row = |equality: &merganser_client::proto::Equality| {
            let proven = match equality.proven_equal_ms_ago {
                Some(ms) => format!("{} ago", age(ms)),
                None => "not yet".into(),
            };
            vec![
                node.to_owned(),
                equality.peer.clone(),
                format!("{} with n = {}", equality.keyspaces, equality.replicas),
                proven,
                equality.keyspace.clone(),
                format!("{} of {}", equality.ranges_differing, equality.ranges),
                equality.keys_sent.to_string(),
                bytes(equality.bytes_sent),
            ]
        };
        reply.equalities.iter().map(row).collect()
    };
    let json = |reply: &RepairReply| {
        let of = |equality: &merganser_client::proto::Equality| {
            json!({
                "replicas": equality.replicas,
                "keyspaces": equality.keyspaces,
                "keyspace": equality.keyspace,
                "peer": equality.peer,
                "proven_equal_ms_ago": equality.proven_equal_ms_ago,
                "ranges": equality.ranges,
                "ranges_differing": equality.ranges_differing,
                "keys_sent": equality.keys_sent,
                "bytes_sent": equality.bytes_sent,
            })
        };
        let scrub = reply.scrub.unwrap_or_default();
        json!({
            "equalities": reply.equalities.iter().map(of).collect::<Vec<_>>(),
            "scrub": {
                "walks": scrub.walks,
                "records": scrub.records,
                "bytes": scrub.bytes,
                "rot_found": scrub.rot_found,
                "divergences": scrub.divergences,
                "repaired": scrub.repaired,
                "damaged": scrub.damaged,
                "evidence": scrub.evidence,
            },
        })
    };
    let header = [
        "NODE",
        "PEER",
        "KEYSPACES",
        "VERIFIED IN SYNC",
        "OLDEST KEYSPACE",
        "RANGES DIFFERING",
        "KEYS SENT",
        "BYTES SENT",
    ];
    print_answers(&answers, output, &header, rows, json, "there is no keyspace to compare yet", &[])
}

/// Returns each node's progress in collection, with the reasons why it is behind.
async fn query_collection(admin: &Admin) -> Result<Answers<(CollectionReply, Vec<Finding>)>> {
    let answers = query_all(admin, async |address| {
        let reply = admin.gc_status_of(&address).await?;
        // The status only adds the reasons, so the answer is useful without it.
        Ok::<_, Error>((reply, admin.status_of(&address).await.ok()))
    })
    .await?;
    let replies = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    let mut findings =
        backlogs::examine(admin, replies.filter_map(|(_, status)| status.clone()).collect()).await;
    let mut explained = Vec::new();
    for (node, answer) in answers {
        let mut behind = findings.remove(&node).unwrap_or_default();
        behind.retain(|finding| finding.area == "collection");
        explained.push((node, answer.map(|(reply, _)| (reply, behind))));
    }
    Ok(explained)
}

pub(super) async fn collection(global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let answers = query_collection(&admin).await?;
    let is_changing =
        admin.status().await.is_ok_and(|status| status.members.is_some_and(|it| it.moving.is_some()));
    let rows = |node: &str, (reply, behind): &(CollectionReply, Vec<Finding>)| {
        let state = match reply.waiting_for.as_slice() {
            _ if reply.looking_back => "scanning all keys".into(),
            [] if is_changing => "limited by a membership change".into(),
            [] if behind.is_empty() => "on".into(),
            [] => "behind".into(),
            missing => format!("waiting for {}", missing.join(", ")),
        };
        vec![vec![
            node.to_owned(),
            state,
            reply.tombstones.to_string(),
            reply.oldest_ms.map_or_else(|| "-".into(), age),
            reply.last_round_ms.map_or_else(|| "none yet".into(), |ms| format!("{} ago", age(ms))),
            reply.collected.to_string(),
            reply.retired.to_string(),
            reply.refused.to_string(),
        ]]
    };
    let json = |(reply, behind): &(CollectionReply, Vec<Finding>)| {
        let of = |progress: &merganser_client::proto::CollectionProgress| {
            json!({
                "keyspace": progress.keyspace,
                "slots": progress.slots,
                "tombstones": progress.tombstones,
            })
        };
        json!({
            "tombstones": reply.tombstones,
            "oldest_ms": reply.oldest_ms,
            "waiting_for": reply.waiting_for,
            "behind": behind.iter().map(|it| json!({ "what": it.what, "advice": it.advice })).collect::<Vec<_>>(),
            "rounds": reply.rounds,
            "rounds_blocked": reply.rounds_blocked,
            "confirmed": reply.confirmed,
            "collected": reply.collected,
            "retired": reply.retired,
            "refused": reply.refused,
            "last_round_ms": reply.last_round_ms,
            "graves": reply.graves,
            "largest_context": reply.largest_context,
            "looking_back": reply.looking_back,
            "keyspaces": reply.keyspaces.iter().map(of).collect::<Vec<_>>(),
        })
    };
    let header =
        ["NODE", "STATE", "TOMBSTONES", "OLDEST", "LAST ROUND", "COLLECTED", "RETIRED", "REFUSED LATE"];
    let mut notes = Vec::new();
    for (node, answer) in &answers {
        if let Ok((_, behind)) = answer {
            notes.extend(behind.iter().map(|it| format!("{node}: {}\n  → {}", it.what, it.advice)));
        }
    }
    print_answers(&answers, output, &header, rows, json, "no node responded", &notes)
}

pub(super) async fn hot(global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let answers = query_all(&admin, async |address| admin.hot_keys_of(&address).await).await?;
    let rows = |node: &str, reply: &HotKeysReply| {
        let row = |key: &merganser_client::proto::HotKey| {
            vec![
                node.to_owned(),
                key.keyspace.clone(),
                crate::key::shown(&key.key),
                format!("{:.0}", key.reads_per_second),
                format!("{:.0}", key.writes_per_second),
                format!("{:.1} %", key.share * 100.0),
            ]
        };
        reply.keys.iter().map(row).collect()
    };
    let json = |reply: &HotKeysReply| {
        let of = |key: &merganser_client::proto::HotKey| {
            json!({
                "keyspace": key.keyspace,
                "key": bytes_json(&key.key),
                "reads_per_second": key.reads_per_second,
                "writes_per_second": key.writes_per_second,
                "share": key.share,
            })
        };
        reply.keys.iter().map(of).collect()
    };
    let header = ["NODE", "KEYSPACE", "KEY", "READS/S", "WRITES/S", "SHARE"];
    print_answers(&answers, output, &header, rows, json, "no hot keys", &[])
}

fn bytes(bytes: u64) -> String {
    indicatif::HumanBytes(bytes).to_string()
}
