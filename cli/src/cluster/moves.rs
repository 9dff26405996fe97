//! `cluster preview | commit | pause | resume | abort`: changes of the members or of a keyspace's copies, and
//! the rebalancing that they cause.
//!
//! The flags describe the edits. `preview` prints their effect and the command that commits
//! them. The cluster validates the change, and `progress` reports how far it is.

use super::{age, losses, progress};
use crate::args::Global;
use crate::failure::Exit;
use crate::output::{Output, copies_json, copies_text, size, table};
use crate::serve::setting;
use anyhow::Result;
use clap::Args;
use futures::future::join_all;
use merganser_client::Admin;
use merganser_client::proto::{
    Copies, CopiesChange, Edit, Flow, KeyspaceCopies, Members, PreviewReply, Transfer, edit::Change,
    edit::Plain, steer_request::Steer,
};
use merganser_core::base::ring::Datacenter;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The changes to make. Without any of these options, all nodes that have joined are added.
#[derive(Debug, Args)]
pub(super) struct Edits {
    /// Add these nodes, which have joined, to the ring so that they hold keys.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = crate::args::list_item)]
    add: Vec<String>,
    /// Decommission these members: they hand off their keys and then stop.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = crate::args::list_item)]
    leave: Vec<String>,
    /// Replace OLD with NEW, which has joined: NEW takes over exactly the keys of OLD, and OLD leaves.
    #[arg(long, value_name = "OLD=NEW", value_parser = setting)]
    replace: Vec<(String, String)>,
    /// Set a member's share of the keys, relative to the others. With weight 0 it holds no keys, but may
    /// still vote.
    #[arg(long, value_name = "NAME=WEIGHT", value_parser = weight)]
    weight: Vec<(String, f64)>,
    /// Move a member to another zone.
    #[arg(long, value_name = "NAME=ZONE", value_parser = setting)]
    zone: Vec<(String, String)>,
    /// Declare the disks of these stopped members permanently lost, so that no change waits for them. Data
    /// that only they held is lost.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = crate::args::list_item)]
    lose: Vec<String>,
    /// Like --lose, for all members of a datacenter. Writes that it had not yet sent to the others are lost.
    #[arg(long, value_name = "NAME")]
    lose_datacenter: Vec<Datacenter>,
    /// Change a keyspace's copies: carts:5 in each of its datacenters, or carts:eu=3,us=3. A datacenter that is
    /// left out loses its copies.
    #[arg(long, value_name = "KEYSPACE:COPIES", value_parser = crate::args::keyspace_copies)]
    copies: Vec<KeyspaceCopies>,
    /// Queue this change behind any that are in progress or already queued.
    #[arg(long)]
    queue: bool,
}

#[derive(Debug, Args)]
pub(super) struct CommitArgs {
    /// The plan id that the preview printed.
    #[arg(long)]
    plan: String,
    #[command(flatten)]
    edits: Edits,
    /// Show progress until the change has finished. Ctrl-C stops waiting, but not the change.
    #[arg(long)]
    wait: bool,
}

fn weight(text: &str) -> Result<(String, f64), String> {
    let (name, weight) = setting(text)?;
    Ok((name, weight.parse().map_err(|_| format!("{weight:?} is not a number"))?))
}

impl Edits {
    /// Returns the edits for the request, ordered so that each comes after those that it depends on.
    fn to_proto(&self) -> Vec<Edit> {
        let edit = |node: &String, change| Edit { node: node.clone(), change: Some(change) };
        let without_node = |change| Edit { node: String::new(), change: Some(change) };
        let lost = self.lose_datacenter.iter().map(|name| Change::LoseDatacenter(name.to_string()));
        let mut edits: Vec<Edit> = lost.map(without_node).collect();
        edits.extend(self.lose.iter().map(|node| edit(node, Change::Lose(Plain {}))));
        edits.extend(self.add.iter().map(|node| edit(node, Change::Add(Plain {}))));
        edits.extend(self.replace.iter().map(|(old, new)| edit(old, Change::ReplaceBy(new.clone()))));
        edits.extend(self.weight.iter().map(|(node, weight)| edit(node, Change::Weight(*weight))));
        edits.extend(self.zone.iter().map(|(node, zone)| edit(node, Change::Zone(zone.clone()))));
        edits.extend(self.copies.iter().cloned().map(Change::Copies).map(without_node));
        edits.extend(self.leave.iter().map(|node| edit(node, Change::Leave(Plain {}))));
        edits
    }
}

/// Formats an edit as a flag, quoted for a Unix shell where necessary. A zone may contain any character.
pub(super) fn flag(edit: &str) -> String {
    let (name, value) = edit.split_once(' ').unwrap_or((edit, ""));
    if value.starts_with('-') || value.contains(|c: char| !c.is_ascii_alphanumeric() && !"=._-:,".contains(c))
    {
        return format!("--{name}='{}'", value.replace('\'', r"'\''"));
    }
    format!("--{name} {value}")
}

/// Describes how the copies of keyspaces change, and what that means for their clients.
fn copies_lines(changes: &[CopiesChange]) -> Vec<String> {
    if changes.is_empty() {
        return Vec::new();
    }
    let rows = changes.iter().map(|CopiesChange { keyspace, before, after, r, w }| {
        vec![keyspace.clone(), copies_text(before), copies_text(after), r.to_string(), w.to_string()]
    });
    let mut lines = vec![table(&["KEYSPACE", "COPIES", "WILL HAVE", "R", "W"], rows)];
    for CopiesChange { keyspace, before, after, .. } in changes {
        let missing_in =
            |list: &[Copies], one: &Copies| list.iter().all(|it| it.datacenter != one.datacenter);
        if after.len() > 1 && after.iter().any(|new| missing_in(before, new)) {
            lines.push(format!(
                "warning: QUORUM and ALL on {keyspace} will span datacenters and wait for the WAN; \
                 LOCAL_QUORUM and the keyspace's R and W stay within one"
            ));
        }
        lines.extend(before.iter().filter(|old| missing_in(after, old)).map(|old| {
            format!(
                "warning: {keyspace} will have no copy in {}, so local levels will fail there",
                old.datacenter
            )
        }));
    }
    lines
}

/// A preview, with the disk usage that converts its shares into bytes.
struct Estimate {
    reply: PreviewReply,
    /// The transfer status of each source member that responded.
    disks: BTreeMap<String, Transfer>,
}

impl Estimate {
    /// Estimates the bytes that `flow` moves. Returns `None` if its source did not report its stored size.
    fn bytes(&self, flow: &Flow) -> Option<u64> {
        let held = self.reply.shares.iter().find(|share| share.node == flow.from)?.before;
        let held = Some(held).filter(|held| *held > 0.0)?;
        Some((self.disks.get(&flow.from)?.stored_bytes as f64 * flow.share / held) as u64)
    }

    fn sum(&self, is_counted: impl Fn(&Flow) -> bool) -> u64 {
        self.reply.flows.iter().filter(|flow| is_counted(flow)).filter_map(|flow| self.bytes(flow)).sum()
    }

    /// Returns the time that the slowest source needs at its maximum transfer rate.
    fn least_ms(&self) -> u64 {
        let of = |(node, disk): (&String, &Transfer)| {
            self.sum(|flow| flow.from == *node).saturating_mul(1_000) / disk.bytes_per_s_max.max(1)
        };
        self.disks.iter().map(of).max().unwrap_or(0)
    }

    fn command(&self) -> String {
        let flags: Vec<String> = self.reply.edits.iter().map(|edit| flag(edit)).collect();
        let queue = if self.reply.behind.is_empty() { "" } else { " --queue" };
        format!("merganser cluster commit --plan {}{queue} {}", self.reply.plan, flags.join(" "))
            .trim_end()
            .to_owned()
    }

    fn text(&self) -> String {
        let reply = &self.reply;
        let edits =
            if reply.edits.is_empty() { "rebalance the shares".to_owned() } else { reply.edits.join(", ") };
        let mut lines = vec![format!("plan {}: {edits}", reply.plan)];
        if !reply.behind.is_empty() {
            lines.push(format!("queued behind: {}", reply.behind.join("; ")));
        }
        lines.extend(copies_lines(&reply.keyspaces));
        let percent = |share: f64| format!("{:.1} %", share * 100.0);
        if !reply.awaited.is_empty() {
            let rows = reply.shares.iter().map(|share| {
                let (sends, receives) =
                    (self.sum(|flow| flow.from == share.node), self.sum(|flow| flow.to == share.node));
                vec![
                    share.node.clone(),
                    percent(share.before),
                    percent(share.after),
                    size(sends),
                    size(receives),
                ]
            });
            lines.push(table(&["NODE", "HOLDS", "WILL HOLD", "SENDS", "RECEIVES"], rows));
            lines.push(format!(
                "shares are of all keys with {} replicas; sizes are as stored, after compression",
                reply.copies
            ));
            let total = size(self.sum(|_| true));
            lines.push(match reply.keyspaces.is_empty() {
                true => format!(
                    "about {total} to move, which takes at least {}; under client load, the rate drops to an \
                     eighth",
                    age(self.least_ms().max(1_000))
                ),
                false => format!(
                    "at most {total} to move: the sizes count all keyspaces, and every replica that could \
                     send a key"
                ),
            });
            lines.push(format!("the change waits for: {}", reply.awaited.join(", ")));
        }
        lines.push(format!("voters afterwards: {}", reply.voters.join(", ")));
        lines.extend(reply.copies_in_one_zone.map(|copies| {
            format!("losing one zone will lose at most {copies} of {} replicas", reply.copies)
        }));
        let under_replicated: BTreeMap<_, _> = reply.thin.iter().collect();
        lines.extend(under_replicated.iter().map(|(keyspace, n)| {
            format!("UNDER-REPLICATED: {keyspace} needs {n} replicas, but fewer members will hold keys")
        }));
        if !reply.away.is_empty() {
            lines.push(format!(
                "UNREACHABLE: {}; the change would stall until they are back, or are declared lost \
                 with --lose",
                reply.away.join(", ")
            ));
        }
        lines.extend(losses::preview_lines(reply));
        lines.push(format!("\nnext: {}", self.command()));
        lines.join("\n")
    }

    fn json(&self) -> Value {
        let reply = &self.reply;
        let shares = reply
            .shares
            .iter()
            .map(|share| json!({ "node": share.node, "before": share.before, "after": share.after }));
        let flows = reply.flows.iter().map(|flow| json!({ "from": flow.from, "to": flow.to, "share": flow.share, "bytes": self.bytes(flow) }));
        let keyspaces = reply.keyspaces.iter().map(|CopiesChange { keyspace, before, after, r, w }| {
            json!({ "keyspace": keyspace, "before": copies_json(before), "after": copies_json(after), "r": r, "w": w })
        });
        json!({
            "plan": reply.plan,
            "edits": reply.edits,
            "behind": reply.behind,
            "copies": reply.copies,
            "keyspaces": keyspaces.collect::<Vec<_>>(),
            "shares": shares.collect::<Vec<_>>(),
            "flows": flows.collect::<Vec<_>>(),
            "bytes": self.sum(|_| true),
            "least_ms": self.least_ms(),
            "voters": reply.voters,
            "awaited": reply.awaited,
            "away": reply.away,
            "thin": reply.thin,
            "copies_in_one_zone": reply.copies_in_one_zone,
            "lost_share": reply.lost_share,
            "lost": reply.lost,
            "risks": reply.risks.iter().map(losses::risk_json).collect::<Vec<_>>(),
            "running_change": losses::effect_name(reply.running_change()),
            "dropped": reply.dropped,
            "command": self.command(),
        })
    }
}

pub(super) async fn preview(edits: &Edits, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    let mut reply = match edits.queue {
        true => admin.preview_queued(edits.to_proto()).await?,
        false => admin.preview(edits.to_proto()).await?,
    };
    reply.shares.sort_by(|a, b| a.node.cmp(&b.node));
    [&mut reply.voters, &mut reply.awaited, &mut reply.away, &mut reply.lost]
        .into_iter()
        .for_each(|names| names.sort());
    let mut sources = crate::members::all(&admin).await?;
    sources.retain(|member| {
        reply.flows.iter().any(|flow| flow.from == member.name) && !reply.away.contains(&member.name)
    });
    let statuses = join_all(sources.iter().map(|member| admin.status_of(&member.client_address))).await;
    let disks =
        statuses.into_iter().flatten().filter_map(|status| Some((status.node, status.transfer?))).collect();
    let estimate = Estimate { reply, disks };
    output.result(|| estimate.text(), || estimate.json())?;
    Ok(Exit::Ok)
}

pub(super) async fn commit(args: &CommitArgs, global: &Global, output: Output) -> Result<Exit> {
    let admin = global.admin().await?;
    // List the members before the commit, because the queried node may be one that leaves.
    let nodes = if args.wait { crate::members::all(&admin).await? } else { Vec::new() };
    let members = match args.edits.queue {
        true => admin.commit_queued(args.edits.to_proto(), args.plan.clone()).await?,
        false => admin.commit(args.edits.to_proto(), args.plan.clone()).await?,
    };
    if !(args.wait && progress::is_pending(&members, &args.plan)) {
        return print_members(&members, output);
    }
    let (ended, members) =
        progress::until_ended(&admin, &nodes, &args.plan, |line| output.note(line)).await?;
    output.result(|| progress::change_line(&ended), || progress::members_json(&members))?;
    Ok(if ended.aborted { Exit::Error } else { Exit::Ok })
}

pub(super) async fn control_change(steer: Steer, admin: &Admin, output: Output) -> Result<Exit> {
    print_members(&admin.control_rebalance(steer).await?, output)
}

fn print_members(members: &Members, output: Output) -> Result<Exit> {
    let text = || match &members.moving {
        Some(moving) => {
            let (moving, queue) = (progress::change_line(moving), progress::queue_lines(members));
            format!("{moving}{queue}\nnext: merganser cluster status --watch")
        }
        None => format!("Committed.{}", progress::member_lines(members)),
    };
    output.result(text, || progress::members_json(members))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_that_a_preview_prints_can_be_pasted_into_a_shell() {
        for (edit, said) in [
            ("weight c=0.5", "--weight c=0.5"),
            ("zone c=east; rm x", "--zone='c=east; rm x'"),
            ("zone c=it's", r"--zone='c=it'\''s'"),
            ("copies carts:eu=3,us=3", "--copies carts:eu=3,us=3"),
            ("add -d", "--add='-d'"),
        ] {
            assert_eq!(flag(edit), said);
        }
    }

    #[test]
    fn a_preview_warns_when_a_keyspace_gains_or_loses_a_datacenter() {
        let lines = |before, after| {
            let [before, after] =
                [before, after].map(|it| crate::args::per_datacenter(it).unwrap().to_proto());
            copies_lines(&[CopiesChange { keyspace: "carts".into(), before, after, r: 3, w: 4 }])
        };
        let [table] = &lines("eu=3,us=3", "eu=5,us=3")[..] else { panic!("a warning for a plain change") };
        let row: Vec<&str> = table.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(row, ["carts", "eu=3,us=3", "eu=5,us=3", "3", "4"]);
        assert!(lines("eu=3", "eu=3,us=3")[1].contains("QUORUM and ALL on carts will span datacenters"));
        assert!(lines("eu=3", "us=3")[1].contains("no copy in eu"));
    }
}
