//! The `cluster` subcommands: their arguments, their dispatch, and the output of `cluster status`.
//!
//! `cluster status` queries every node directly, because the other nodes notice a hung node only after a
//! delay. The other subcommands are in submodules.

pub(crate) mod backlogs;
pub(crate) mod datacenters;
mod disks;
mod drain;
pub(crate) mod foreign;
pub(crate) mod hosts;
mod invite;
mod losses;
mod metadata;
mod moves;
pub(crate) mod progress;
mod rebuilds;
mod repair_now;
mod settings;
mod topology;
mod views;

use crate::{
    args::Global,
    failure::{Exit, Failure},
    output::{Output, table},
    watch_flag::Watch,
};
use anyhow::Result;
use clap::{Args, Subcommand};
use foreign::Foreign;
use futures::future::join_all;
use merganser_client::{
    Admin, Error,
    proto::{
        NodeStatus, StatusReply,
        node_status::{Health, Link},
        steer_request::Steer,
    },
};
use progress::Progress;
use serde_json::{Value, json};
use std::ffi::OsString;

#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    #[command(flatten)]
    watch: Watch,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the nodes, how each sees the others, and the replication lag between datacenters.
    Status {
        /// Also show the metrics of the first node that responds.
        #[arg(long)]
        metrics: bool,
    },
    /// Show hints: writes that nodes store for unreachable nodes until those return.
    Hints,
    /// Show when replicas were last verified to be in sync, and what is being repaired.
    Repair {
        /// Compare all replicas now, and wait until they are verified to be in sync.
        #[arg(long, conflicts_with = "every")]
        now: bool,
    },
    /// Show tombstones and the progress of their garbage collection.
    Collection,
    /// Show the most requested keys.
    Hot,
    /// Prepare a node for shutdown: redirect its clients and flush its memory to disk.
    Drain(drain::DrainArgs),
    /// Print an invitation token, with which a new node joins or a member that lost its data directory
    /// returns. --datacenter names a new node's datacenter, which may be new too.
    Invite(invite::InviteArgs),
    /// Preview what a change of the members or of a keyspace's copies would move, and print the command that
    /// commits it. Without flags, the change adds all nodes that have joined.
    Preview(moves::Edits),
    /// Start the previewed change. Rebalancing runs in the background while clients keep working.
    Commit(moves::CommitArgs),
    /// Pause the copying of data for a membership change.
    Pause,
    /// Resume a paused membership change.
    Resume,
    /// Roll back the membership change in progress, and cancel the queued ones.
    Abort {
        /// Cancel only the queued changes; the one in progress continues.
        #[arg(long)]
        queued: bool,
    },
    /// Finalize an upgrade of all nodes: enable the new release's features and rule out a rollback.
    Finalize,
    /// Rotate the key that signs the causal contexts that clients hold.
    RenewContextKey {
        /// Reject contexts signed with the previous keys immediately, so that clients must read again
        /// [default: the two previous keys stay valid].
        #[arg(long)]
        forget_former: bool,
    },
    /// Find out whether a keyspace, plugin or user change with an uncertain outcome took effect.
    Outcome {
        /// The id of the change, from the error that reported the uncertain outcome.
        change: String,
    },
    /// Make metadata changes possible again after a majority of the voters permanently lost their disks.
    /// Gets and merged writes work without it.
    Recover(metadata::RecoverArgs),
    /// Show the members of the ring, or the primaries of one key.
    Topology {
        /// Show the primaries of this key.
        #[arg(long, requires = "keyspace")]
        key: Option<OsString>,
        /// KEY is given as hexadecimal digits.
        #[arg(long, requires = "key")]
        key_hex: bool,
        /// The keyspace of the key.
        #[arg(long, requires = "key")]
        keyspace: Option<String>,
    },
}

pub(crate) async fn run(args: ClusterArgs, global: &Global, output: Output) -> Result<Exit> {
    let is_view = matches!(
        args.action,
        Action::Status { .. }
            | Action::Hints
            | Action::Repair { now: false }
            | Action::Collection
            | Action::Hot
            | Action::Topology { .. }
    );
    if args.watch.every.is_some() && !is_view {
        return Err(Failure::usage("this command does not support --watch", "leave --watch out").into());
    }
    let done = match &args.action {
        Action::Drain(args) => drain::run(args, global, output).await,
        Action::Outcome { change } => metadata::outcome(change, global, output).await,
        Action::Recover(args) => metadata::recover(args, global, output).await,
        Action::Invite(args) => invite::run(args, global, output).await,
        Action::Preview(edits) => moves::preview(edits, global, output).await,
        Action::Commit(args) => moves::commit(args, global, output).await,
        Action::Pause => moves::control_change(Steer::Pause, &global.admin().await?, output).await,
        Action::Resume => moves::control_change(Steer::Resume, &global.admin().await?, output).await,
        Action::Abort { queued } => {
            let steer = if *queued { Steer::ClearQueue } else { Steer::Abort };
            moves::control_change(steer, &global.admin().await?, output).await
        }
        Action::Finalize => settings::finalize(global, output).await,
        Action::RenewContextKey { forget_former } => {
            settings::renew_context_key(*forget_former, global, output).await
        }
        Action::Repair { now: true } => repair_now::run(global, output).await,
        view => args.watch.show(output, async |output| show(view, global, output).await).await,
    };
    if is_view { done } else { done.map_err(crate::rights::needs_operator) }
}

async fn show(view: &Action, global: &Global, output: Output) -> Result<Exit> {
    match view {
        Action::Status { metrics } => status(&global.admin().await?, *metrics, output).await,
        Action::Hints => views::hints(global, output).await,
        Action::Repair { .. } => views::repair(global, output).await,
        Action::Collection => views::collection(global, output).await,
        Action::Hot => views::hot(global, output).await,
        Action::Topology { key, key_hex, keyspace } => {
            let key = key.as_ref().map(|key| crate::key::bytes(key, *key_hex)).transpose()?;
            topology::run(keyspace.as_deref().zip(key.as_deref()), global, output).await
        }
        _ => unreachable!("`run` handles every action that is not a view"),
    }
}

/// A member, and its own response to a status request.
type MemberStatus = (NodeStatus, Result<StatusReply, Error>);

async fn status(admin: &Admin, metrics: bool, output: Output) -> Result<Exit> {
    let mut first = admin.status().await?;
    first.nodes.sort_by(|a, b| (&a.datacenter, &a.name).cmp(&(&b.datacenter, &b.name)));
    let statuses = first.nodes.iter().map(|node| async {
        let own = admin.status_of(&node.client_address).await;
        (node.clone(), own)
    });
    let mut statuses: Vec<MemberStatus> = join_all(statuses).await;
    let mut foreign = Vec::from_iter(foreign::of_asked(&first));
    for (node, own) in &mut statuses {
        // What another cluster says must not be shown as the member's state.
        if let Some(found) = own.as_ref().ok().and_then(|own| foreign::at_address(&first, node, own)) {
            *own = Err(Error::Refused { reason: found.what.clone() });
            foreign.push(found);
        }
    }
    let text = || {
        let lines = foreign
            .iter()
            .map(|Foreign { what, advice }| format!("\n\nANOTHER CLUSTER: {what}\nnext: {advice}"));
        // This command may be unable to reach a node that the cluster reaches.
        let down = statuses.iter().filter(|(node, own)| own.is_err() && node.link() == Link::Down);
        let down = Vec::from_iter(down.map(|(node, _)| node.name.as_str()));
        let mut text = status_text(&first, &statuses, metrics) + &disks::text(&statuses);
        text += &rebuilds::text(&statuses, &down);
        text.extend(first.chain.as_ref().and_then(|chain| metadata::lost_majority(chain, &down)));
        text + &lines.collect::<String>()
    };
    output.result(text, || {
        let mut value = status_json(&first, &statuses);
        value["foreign"] = foreign.iter().map(|it| json!({ "what": it.what, "advice": it.advice })).collect();
        value
    })?;
    let all_answered = statuses.iter().all(|(_, own)| own.is_ok());
    // A full disk is no failure here, because scripts wait with this command until the nodes answer.
    Ok(if all_answered && foreign.is_empty() { Exit::Ok } else { Exit::Error })
}

fn status_text(first: &StatusReply, last_heard: &[MemberStatus], metrics: bool) -> String {
    let has_several = datacenters::names(&first.nodes).len() > 1;
    let rows = last_heard.iter().map(|(node, own)| {
        let (state, clock, version, up) = match own {
            Ok(own) => {
                let clock = own_entry(own).map_or_else(String::new, clock_offset);
                (own_state(own).to_owned(), clock, own.version.clone(), age(own.uptime_ms))
            }
            Err(error) => {
                (format!("no answer: {}", error.code()), String::new(), String::new(), String::new())
            }
        };
        let seen_down: Vec<&str> =
            last_heard.iter().filter_map(|(_, other)| sees_down(other, node)).collect();
        let seen = if seen_down.is_empty() { "all".into() } else { format!("not {}", seen_down.join(", ")) };
        let share = format!("{:.1} %", node.share * 100.0);
        let address = node.client_address.clone();
        let mut row = vec![node.name.clone(), address];
        row.extend(has_several.then(|| datacenters::of(node).to_owned()));
        row.extend([node.zone.clone(), share, state, seen, clock, up, version]);
        row
    });
    let mut header = vec!["NODE", "CLIENTS"];
    header.extend(has_several.then_some("DATACENTER"));
    header.extend(["ZONE", "SHARE", "STATE", "REACHED BY", "CLOCK", "UP FOR", "VERSION"]);
    let mut text = format!("cluster {}\n{}", first.cluster, table(&header, rows));
    if let Some(chain) = &first.chain {
        text += &format!("\n{}", metadata::text(chain));
    }
    let insecure = last_heard.iter().filter(|(_, own)| own.as_ref().is_ok_and(|own| own.insecure));
    let insecure: Vec<&str> = insecure.map(|(node, _)| node.name.as_str()).collect();
    if !insecure.is_empty() {
        let names = insecure.join(", ");
        text.push_str(&format!(
            "\ninsecure: {names} (plaintext; anyone who can reach the ports can read and write all \
             data)"
        ));
    }
    if let Some(line) = settings::protocol_line(last_heard.iter().filter_map(|(_, own)| own.as_ref().ok())) {
        text.push_str(&line);
    }
    text.extend(progress_of(last_heard).map(|progress| progress.text()));
    if has_several {
        text += &format!("\n\n{}", datacenters::text(last_heard));
    }
    let peers = first.nodes.iter().filter(|node| node.link() != Link::Self_).map(|node| {
        let last_heard = node.last_heard_ms.map_or_else(|| "never".into(), |ms| format!("{ms} ms ago"));
        vec![
            node.name.clone(),
            health_name(node).into(),
            link_name(node.link()).into(),
            format!("{:.2}", node.phi),
            last_heard,
            clock_offset(node),
            format!("{:016x}", node.disk),
            node.boots.to_string(),
            format!("{:016x}", node.incarnation),
        ]
    });
    let header = ["PEER", "HEALTH", "LINK", "PHI", "LAST HEARD", "CLOCK", "DISK", "BOOTS", "INCARNATION"];
    text += &format!("\n\nas {} sees them\n{}", first.node, table(&header, peers));
    for (at, refused) in refused_links(last_heard) {
        text += &format!("\nconnection refused between {at} and {}: {}", refused.name, refused.link_refused);
    }
    if metrics {
        let rows = first.metrics.iter().map(|m| vec![m.name.clone(), number(m.value), m.help.clone()]);
        text +=
            &format!("\n\nmetrics of {}\n{}", first.node, table(&["METRIC", "VALUE", "DESCRIPTION"], rows));
    }
    text
}

fn progress_of(statuses: &[MemberStatus]) -> Option<Progress<'_>> {
    Progress::of(statuses.iter().filter_map(|(_, own)| own.as_ref().ok()))
}

/// Returns the refused peer connections, each with the name of the node that reports it.
fn refused_links(statuses: &[MemberStatus]) -> Vec<(&str, &NodeStatus)> {
    let mut refused = Vec::new();
    for own in statuses.iter().filter_map(|(_, own)| own.as_ref().ok()) {
        let links = own.nodes.iter().filter(|node| !node.link_refused.is_empty());
        refused.extend(links.map(|node| (own.node.as_str(), node)));
    }
    refused
}

/// Returns the responding node's own entry in its status reply.
fn own_entry(own: &StatusReply) -> Option<&NodeStatus> {
    own.nodes.iter().find(|node| node.link() == Link::Self_)
}

fn own_state(own: &StatusReply) -> &'static str {
    match own_entry(own) {
        _ if own.drained => "drained",
        Some(NodeStatus { joining: true, .. }) => "joining",
        Some(NodeStatus { storage: Some(storage), .. }) if storage.full => "disk full",
        _ => "up",
    }
}

/// Formats how far the node's clock is ahead, with the error bound.
fn clock_offset(node: &NodeStatus) -> String {
    let known = |ahead_ms: i64| format!("{ahead_ms:+} ms ±{}", node.clock_error_ms);
    node.clock_ahead_ms.map_or_else(|| "unknown".into(), known)
}

fn health_name(node: &NodeStatus) -> &'static str {
    match node.health() {
        _ if node.forgotten => "forgotten",
        Health::Unspecified => "unknown",
        Health::Self_ => "self",
        Health::Up => "up",
        Health::Suspect => "suspect",
        Health::Down => "down",
    }
}

/// Returns the name of the node that sent `other`, if that node cannot reach `node`.
fn sees_down<'a>(other: &'a Result<StatusReply, Error>, node: &NodeStatus) -> Option<&'a str> {
    let other = other.as_ref().ok()?;
    let seen = other.nodes.iter().find(|seen| seen.name == node.name)?;
    (seen.link() == Link::Down).then_some(other.node.as_str())
}

fn status_json(first: &StatusReply, statuses: &[MemberStatus]) -> Value {
    let node = |(node, own): &MemberStatus| {
        let mut value = json!({
            "name": node.name,
            "client_address": node.client_address,
            "peer_address": node.peer_address,
            "datacenter": datacenters::of(node),
            "zone": node.zone,
            "weight": node.weight,
            "share": node.share,
        });
        value["answer"] = match own {
            Err(error) => json!({ "error": { "code": error.code(), "message": error.what() } }),
            Ok(own) => json!({
                "version": own.version,
                "uptime_ms": own.uptime_ms,
                "incarnation": format!("{:016x}", own.incarnation),
                "joining": own_state(own) == "joining",
                "drained": own.drained,
                "storage": disks::of(own).map(disks::to_json),
                "transfer": own.transfer.as_ref().map(progress::transfer_json),
                "datacenters": own.datacenters.iter().map(datacenters::view_json).collect::<Vec<_>>(),
                "insecure": own.insecure,
                "protocol": own.protocol,
                "protocol_newest": own.protocol_newest,
                "clock_ahead_ms": own_entry(own).and_then(|node| node.clock_ahead_ms),
                "clock_error_ms": own_entry(own).map(|node| node.clock_error_ms),
                "peers": own.nodes.iter().filter(|n| n.link() != Link::Self_).map(|n| (n.name.clone(), peer_json(n))).collect::<serde_json::Map<_, _>>(),
                "links": own.nodes.iter().map(|n| (n.name.clone(), json!(link_name(n.link())))).collect::<serde_json::Map<_, _>>(),
                "metrics": own.metrics.iter().map(|m| (m.name.clone(), json!(m.value))).collect::<serde_json::Map<_, _>>(),
            }),
        };
        value
    };
    json!({ "cluster": first.cluster, "chain": first.chain.as_ref().map(metadata::to_json), "members": progress_of(statuses).map(|progress| progress.json()), "nodes": statuses.iter().map(node).collect::<Vec<_>>(), "replication": datacenters::json(statuses) })
}

fn peer_json(node: &NodeStatus) -> Value {
    json!({
        "health": health_name(node),
        "phi": node.phi,
        "last_heard_ms": node.last_heard_ms,
        "clock_ahead_ms": node.clock_ahead_ms,
        "clock_error_ms": node.clock_error_ms,
        "disk": format!("{:016x}", node.disk),
        "boots": node.boots,
        "incarnation": format!("{:016x}", node.incarnation),
        "announced_address": node.announced_address,
        "forgotten": node.forgotten,
        "link_refused": node.link_refused,
    })
}

fn link_name(link: Link) -> &'static str {
    match link {
        Link::Unspecified => "unknown",
        Link::Self_ => "self",
        Link::Up => "up",
        Link::Down => "down",
    }
}

/// Formats a number: whole numbers without a decimal point, others with three decimals.
fn number(value: f64) -> String {
    if value.fract() == 0.0 && value.abs() < 1e15 { format!("{value:.0}") } else { format!("{value:.3}") }
}

fn age(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_ages_are_short() {
        let rows = [(0.0, "0"), (3.0, "3"), (0.5, "0.500"), (1e20, "100000000000000000000.000")];
        for (value, text) in rows {
            assert_eq!(number(value), text);
        }
        for (ms, text) in [(999, "0 s"), (119_999, "119 s"), (120_000, "2 min"), (7_200_000, "2 h")] {
            assert_eq!(age(ms), text);
        }
    }

    #[test]
    fn status_mentions_datacenters_only_if_there_are_several() {
        let text = |datacenters: [&str; 2]| {
            let nodes = datacenters.map(|name| NodeStatus { datacenter: name.into(), ..Default::default() });
            let first = StatusReply { nodes: nodes.to_vec(), ..Default::default() };
            status_text(&first, &nodes.map(|node| (node, Ok(first.clone()))), false)
        };
        for word in ["DATACENTER", "LAG"] {
            assert!(text(["eu", "us"]).contains(word) && !text(["eu", "eu"]).contains(word), "{word}");
        }
    }

    #[test]
    fn a_node_that_one_other_cannot_reach_shows_who() {
        let node = |name: &str, link| NodeStatus { name: name.into(), link, ..Default::default() };
        let answer = |name: &str, sees: Link| {
            let nodes = vec![node("a", sees as i32)];
            Ok(StatusReply { node: name.into(), nodes, ..Default::default() })
        };
        let a = node("a", Link::Self_ as i32);
        assert_eq!(sees_down(&answer("b", Link::Down), &a), Some("b"));
        assert_eq!(sees_down(&answer("c", Link::Up), &a), None);
        assert_eq!(sees_down(&Err(Error::ContextRequired), &a), None);
    }
}
