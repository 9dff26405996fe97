//! `cluster status | topology | hints | repair | collection | hot | drain | finalize | renew-context-key | outcome | recover`, and
//! `invite | preview | commit | pause | resume | abort`.
//!
//! In: the cluster's own words. Out: tables. Every node is asked for itself, because one that
//! hangs is told of by others only after a while. Absent: what changes something, which has files of its own.

mod basics;
mod chain;
mod drain;
pub(crate) mod foreign;
mod invite;
mod moves;
pub(crate) mod progress;
mod repair_now;
mod views;

use crate::{
    args::Global,
    failure::{Exit, Failure},
    output::{Output, table},
    watch::Watch,
};
use anyhow::Result;
use clap::{Args, Subcommand};
use foreign::Foreign;
use futures::future::join_all;
use merganser_client::{
    Admin, Error, Member, Topology,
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
    /// The nodes, and how each sees the others.
    Status {
        /// Also what the first node that answers counts.
        #[arg(long)]
        metrics: bool,
    },
    /// Writes that nodes keep for others until they are back.
    Hints,
    /// When the nodes' data was last proven equal, and what is being repaired.
    Repair {
        /// Compare all replicas at once, and end when they were proven equal.
        #[arg(long, conflicts_with = "every")]
        now: bool,
    },
    /// What deletes left behind, and how far it is collected.
    Collection,
    /// The keys that are asked for most.
    Hot,
    /// Make a node ready to be stopped: clients go elsewhere, and nothing is left in its memory.
    Drain(drain::DrainArgs),
    /// Print the token with which one more node joins, or a member that has lost its directory returns.
    Invite(invite::InviteArgs),
    /// What a change of members would move, and the command that commits it. Without flags: all nodes that have joined are added.
    Preview(moves::Edits),
    /// Begin the change that was previewed. It goes on by itself, while clients work.
    Commit(moves::CommitArgs),
    /// Copy nothing for now.
    Pause,
    /// Go on with a change that was paused.
    Resume,
    /// Lead the change under way back to where it began, and begin none that waits.
    Abort {
        /// Only the changes that wait; the one under way goes on.
        #[arg(long)]
        queued: bool,
    },
    /// After an upgrade of all nodes: none will go back, and what the new release brings may be used.
    Finalize,
    /// Seal the contexts that clients hold with a new key.
    RenewContextKey {
        /// Refuse at once what the former key sealed: clients read again [default: after the next renewal].
        #[arg(long)]
        forget_former: bool,
    },
    /// Whether a change of a keyspace, plugin or user was made, after an uncertain answer.
    Outcome {
        /// As the uncertain answer named it.
        change: String,
    },
    /// Make changes possible again when most voters have lost their disks for good. Reads and writes never need this.
    Recover(chain::RecoverArgs),
    /// The members of the ring; with a key, who holds it.
    Topology {
        /// Whose primaries to show.
        #[arg(long, requires = "keyspace")]
        key: Option<OsString>,
        /// KEY is given as hexadecimal digits.
        #[arg(long, requires = "key")]
        key_hex: bool,
        /// In which keyspace.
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
        return Err(Failure::usage("this is no view to watch", "leave --watch out").into());
    }
    let done = match &args.action {
        Action::Drain(args) => drain::run(args, global, output).await,
        Action::Outcome { change } => chain::outcome(change, global, output).await,
        Action::Recover(args) => chain::recover(args, global, output).await,
        Action::Invite(args) => invite::run(args, global, output).await,
        Action::Preview(edits) => moves::preview(edits, global, output).await,
        Action::Commit(args) => moves::commit(args, global, output).await,
        Action::Pause => moves::steer(Steer::Pause, &global.admin().await?, output).await,
        Action::Resume => moves::steer(Steer::Resume, &global.admin().await?, output).await,
        Action::Abort { queued } => {
            let steer = if *queued { Steer::ClearQueue } else { Steer::Abort };
            moves::steer(steer, &global.admin().await?, output).await
        }
        Action::Finalize => basics::finalize(global, output).await,
        Action::RenewContextKey { forget_former } => {
            basics::renew_context_key(*forget_former, global, output).await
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
            let topology = global.connect().await?.topology();
            match key.as_ref().zip(keyspace.as_ref()) {
                Some((key, keyspace)) => {
                    primaries(&topology, keyspace, &crate::key::bytes(key, *key_hex)?, output)
                }
                None => members(&topology, output),
            }
        }
        _ => unreachable!("`run` has done what is no view"),
    }
}

/// What one node says of itself.
type Heard = (NodeStatus, Result<StatusReply, Error>);

async fn status(admin: &Admin, metrics: bool, output: Output) -> Result<Exit> {
    let mut first = admin.status().await?;
    first.nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let heard = first.nodes.iter().map(|node| async {
        let own = admin.status_of(&node.client_address).await;
        (node.clone(), own)
    });
    let mut heard: Vec<Heard> = join_all(heard).await;
    let mut foreign = Vec::from_iter(foreign::of_asked(&first));
    for (node, own) in &mut heard {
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
        status_text(&first, &heard, metrics) + &lines.collect::<String>()
    };
    output.result(text, || {
        let mut value = status_json(&first, &heard);
        value["foreign"] = foreign.iter().map(|it| json!({ "what": it.what, "advice": it.advice })).collect();
        value
    })?;
    let all_answered = heard.iter().all(|(_, own)| own.is_ok());
    Ok(if all_answered && foreign.is_empty() { Exit::Ok } else { Exit::Error })
}

fn status_text(first: &StatusReply, heard: &[Heard], metrics: bool) -> String {
    let rows = heard.iter().map(|(node, own)| {
        let (state, clock, version, up) = match own {
            Ok(own) => {
                let clock = own_entry(own).map_or_else(String::new, clock_offset);
                (own_state(own).to_owned(), clock, own.version.clone(), age(own.uptime_ms))
            }
            Err(error) => {
                (format!("no answer: {}", error.code()), String::new(), String::new(), String::new())
            }
        };
        let seen_down: Vec<&str> = heard.iter().filter_map(|(_, other)| sees_down(other, node)).collect();
        let seen = if seen_down.is_empty() { "all".into() } else { format!("not {}", seen_down.join(", ")) };
        let share = format!("{:.1} %", node.share * 100.0);
        let address = node.client_address.clone();
        vec![node.name.clone(), address, node.zone.clone(), share, state, seen, clock, up, version]
    });
    let header = ["NODE", "CLIENTS", "ZONE", "SHARE", "STATE", "REACHED BY", "CLOCK", "UP FOR", "VERSION"];
    let mut text = format!("cluster {}\n{}", first.cluster, table(&header, rows));
    if let Some(chain) = &first.chain {
        text += &format!("\n{}", chain::text(chain));
    }
    let insecure = heard.iter().filter(|(_, own)| own.as_ref().is_ok_and(|own| own.insecure));
    let insecure: Vec<&str> = insecure.map(|(node, _)| node.name.as_str()).collect();
    if !insecure.is_empty() {
        let names = insecure.join(", ");
        text.push_str(&format!(
            "\ninsecure: {names} (plaintext; whoever reaches the ports reads and writes everything)"
        ));
    }
    if let Some(line) = basics::protocol_line(heard.iter().filter_map(|(_, own)| own.as_ref().ok())) {
        text.push_str(&line);
    }
    text.extend(progress_of(heard).map(|progress| progress.text()));
    let peers = first.nodes.iter().filter(|node| node.link() != Link::Self_).map(|node| {
        let heard = node.last_heard_ms.map_or_else(|| "never".into(), |ms| format!("{ms} ms ago"));
        vec![
            node.name.clone(),
            health_name(node).into(),
            link_name(node.link()).into(),
            format!("{:.2}", node.phi),
            heard,
            clock_offset(node),
            format!("{:016x}", node.disk),
            node.boots.to_string(),
            format!("{:016x}", node.incarnation),
        ]
    });
    let header = ["PEER", "HEALTH", "LINK", "PHI", "LAST HEARD", "CLOCK", "DISK", "BOOTS", "INCARNATION"];
    text += &format!("\n\nas {} sees them\n{}", first.node, table(&header, peers));
    for (at, refused) in refused_links(heard) {
        text += &format!("\nnot linked: {at} and {}: {}", refused.name, refused.link_refused);
    }
    if metrics {
        let rows = first.metrics.iter().map(|m| vec![m.name.clone(), number(m.value), m.help.clone()]);
        text += &format!("\n\nmetrics of {}\n{}", first.node, table(&["METRIC", "VALUE", "MEANS"], rows));
    }
    text
}

fn progress_of(heard: &[Heard]) -> Option<Progress<'_>> {
    Progress::of(heard.iter().filter_map(|(_, own)| own.as_ref().ok()))
}

/// Links that were refused, as each node that answers says.
fn refused_links(heard: &[Heard]) -> Vec<(&str, &NodeStatus)> {
    let mut refused = Vec::new();
    for own in heard.iter().filter_map(|(_, own)| own.as_ref().ok()) {
        let links = own.nodes.iter().filter(|node| !node.link_refused.is_empty());
        refused.extend(links.map(|node| (own.node.as_str(), node)));
    }
    refused
}

/// What a node that answers says of itself.
fn own_entry(own: &StatusReply) -> Option<&NodeStatus> {
    own.nodes.iter().find(|node| node.link() == Link::Self_)
}

fn own_state(own: &StatusReply) -> &'static str {
    match own_entry(own) {
        _ if own.drained => "drained",
        Some(NodeStatus { joining: true, .. }) => "joining",
        _ => "up",
    }
}

/// By how much a clock is ahead of another.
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

/// The name of the node that answered `other`, if it cannot reach `node`.
fn sees_down<'a>(other: &'a Result<StatusReply, Error>, node: &NodeStatus) -> Option<&'a str> {
    let other = other.as_ref().ok()?;
    let seen = other.nodes.iter().find(|seen| seen.name == node.name)?;
    (seen.link() == Link::Down).then_some(other.node.as_str())
}

fn status_json(first: &StatusReply, heard: &[Heard]) -> Value {
    let node = |(node, own): &Heard| {
        let mut value = json!({
            "name": node.name,
            "client_address": node.client_address,
            "peer_address": node.peer_address,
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
                "transfer": own.transfer.as_ref().map(progress::transfer_json),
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
    json!({ "cluster": first.cluster, "chain": first.chain.as_ref().map(chain::to_json), "members": progress_of(heard).map(|progress| progress.json()), "nodes": heard.iter().map(node).collect::<Vec<_>>() })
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

fn members(topology: &Topology, output: Output) -> Result<Exit> {
    let mut members: Vec<&Member> = topology.members().collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let rows = || {
        members.iter().map(|member| {
            let up = if member.up { "up" } else { "down" };
            let (zone, weight) = (member.zone.clone(), number(member.weight));
            vec![member.name.clone(), member.address.to_string(), zone, weight, up.into()]
        })
    };
    output.result(
        || {
            let table = table(&["NODE", "CLIENTS", "ZONE", "WEIGHT", "STATE"], rows());
            format!("layout {}\n{table}", topology.layout_version())
        },
        || {
            let members: Vec<Value> = members.iter().map(|member| member_json(member)).collect();
            json!({ "layout_version": topology.layout_version(), "members": members })
        },
    )?;
    Ok(Exit::Ok)
}

fn primaries(topology: &Topology, keyspace: &str, key: &[u8], output: Output) -> Result<Exit> {
    let primaries = topology.primaries(keyspace, key);
    if primaries.is_empty() {
        let what = format!("the topology has no keyspace `{keyspace}`");
        return Err(Failure::new("unknown_keyspace", what, "list them with `merganser keyspace list`").into());
    }
    output.result(
        || {
            let lines = primaries.iter().map(|member| format!("{}  {}", member.name, member.address));
            lines.collect::<Vec<_>>().join("\n")
        },
        || primaries.iter().map(|member| member_json(member)).collect(),
    )?;
    Ok(Exit::Ok)
}

fn member_json(member: &Member) -> Value {
    json!({
        "name": member.name,
        "client_address": &*member.address,
        "zone": member.zone,
        "weight": member.weight,
        "up": member.up,
    })
}

/// Whole numbers without a point.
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
