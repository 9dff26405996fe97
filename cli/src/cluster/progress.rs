//! Reports the progress of a membership change: its phase, which members it waits for, and for how long.
//!
//! This module combines the status replies of all nodes into text and JSON for `cluster status`. It also
//! waits for a change to finish, for `cluster commit --wait` and `dev`.

use super::{age, losses};
use crate::failure::Failure;
use crate::output::{size, table};
use anyhow::Result;
use futures::future::join_all;
use merganser_client::Admin;
use merganser_client::proto::{Members, Move, NodeStatus, Phase, StatusReply, Transfer};
use serde_json::{Value, json};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A member that has made no progress for this long is reported as stalled.
const STALLED_MS: u64 = 60_000;
/// How long a rejected change is still shown after later changes have finished.
const REFUSAL_SHOWN_MS: u64 = 86_400_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often progress is reported while the phase stays the same.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Waiting fails when no member has responded for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Unspecified => "unknown",
        Phase::Copy => "copy",
        Phase::Join => "join",
        Phase::Switch => "switch",
        Phase::Back => "back",
        Phase::Settled => "settled",
        Phase::Ended => "ended",
        Phase::Queued => "queued",
    }
}

fn ms_since(wall_ms: u64) -> u64 {
    (SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
        .saturating_sub(wall_ms)
}

/// Describes a membership change in one line.
pub(crate) fn change_line(change: &Move) -> String {
    let Move { plan, summary, .. } = change;
    let what = match change.phase() {
        Phase::Ended if !change.refusal.is_empty() => {
            return format!("change {plan} ({summary}) never started: {}", change.refusal);
        }
        Phase::Queued => "queued behind earlier changes",
        Phase::Ended => {
            let how = if change.aborted { "was aborted" } else { "has ended" };
            let took = age(change.since_ms.saturating_sub(change.began_ms));
            return format!("change {plan} ({summary}) {how} after {took}");
        }
        _ if change.paused => "PAUSED; continue with `merganser cluster resume`",
        Phase::Settled if change.aborted => "aborted; members are removing the copies that they received",
        _ if change.aborted => "aborted; keys are returning to their old replicas",
        Phase::Copy => "phase 1 of 4, copying keys",
        Phase::Join => "phase 2 of 4, writes go to old and new replicas",
        Phase::Switch => "phase 3 of 4, reads go to the new replicas",
        Phase::Settled => "phase 4 of 4, old replicas remove their copies",
        Phase::Back | Phase::Unspecified => "in a phase that this program does not know",
    };
    let arcs = match (change.arrived_share, change.arc_share) {
        (0.0, 0.0 | 1.0) | (1.0, _) => String::new(),
        (arrived, 0.0) => format!("; {:.0} % of the ring is done", arrived * 100.0),
        (arrived, arc) => {
            format!(", in an arc of 1/{:.0}; {:.0} % of the ring is done", 1.0 / arc, arrived * 100.0)
        }
    };
    format!("change {plan} ({summary}), for {}: {what}{arcs}", age(ms_since(change.since_ms)))
}

/// Returns a line for each queued change. Each line starts with a newline.
pub(super) fn queue_lines(members: &Members) -> String {
    members.queued.iter().map(|queued| format!("\n{}", change_line(queued))).collect()
}

/// Returns a line for each kind of member that needs an operator's action. Each line starts with a newline.
pub(super) fn member_lines(members: &Members) -> String {
    let candidates: &[String] = if members.moving.is_some() { &[] } else { &members.candidates };
    let about_lost = losses::advice(members);
    let kinds = [
        ("invited", members.invited.as_slice(), "start with `merganser serve --join TOKEN`"),
        ("joined, without keys", candidates, "next: `merganser cluster preview`"),
        ("lost", &members.lost, about_lost.as_str()),
    ];
    let kinds = kinds.into_iter().filter(|(_, names, _)| !names.is_empty());
    kinds.map(|(kind, names, next)| format!("\n{kind}: {}; {next}", names.join(", "))).collect()
}

/// The progress of membership changes, combined from the nodes that responded.
pub(super) struct Progress<'a> {
    /// The membership according to the node with the newest cluster metadata.
    pub(super) members: &'a Members,
    statuses: Vec<&'a StatusReply>,
}

impl<'a> Progress<'a> {
    /// Combines status replies. Returns `None` if there are none, or if the newest has no membership
    /// information.
    pub(super) fn of(statuses: impl Iterator<Item = &'a StatusReply>) -> Option<Progress<'a>> {
        let statuses: Vec<&StatusReply> = statuses.collect();
        let latest = statuses
            .iter()
            .max_by_key(|status| status.chain.as_ref().map(|chain| (chain.generation, chain.version)))?;
        Some(Progress { members: latest.members.as_ref()?, statuses })
    }

    fn transfer(&self, node: &str) -> Option<&Transfer> {
        self.statuses.iter().find(|status| status.node == node)?.transfer.as_ref()
    }

    /// Describes what an involved member is doing, or why it is holding up the change.
    fn state(&self, node: &str) -> String {
        let mut transfers = self.statuses.iter().filter_map(|status| status.transfer.as_ref());
        match self.transfer(node) {
            None => "no answer".into(),
            Some(Transfer { done: true, .. })
                if transfers.any(|voter| voter.unreported.iter().any(|name| name == node)) =>
            {
                "reporting".into()
            }
            Some(Transfer { done: true, .. }) => "done".into(),
            Some(Transfer { waits_for, idle_ms, .. }) if !waits_for.is_empty() => {
                format!("waiting for {} ({})", waits_for.join(", "), age(*idle_ms))
            }
            Some(_) => "working".into(),
        }
    }

    fn awaited(&self) -> Vec<&str> {
        self.members.involved.iter().map(String::as_str).filter(|node| self.state(node) != "done").collect()
    }

    /// Returns the members that have held up the change for longer than `STALLED_MS`.
    fn stalled(&self) -> Vec<&str> {
        let Some(moving) = self
            .members
            .moving
            .as_ref()
            .filter(|moving| !moving.paused && ms_since(moving.since_ms) > STALLED_MS)
        else {
            return Vec::new();
        };
        let is_idle = |transfer: &Transfer| {
            transfer.idle_ms > STALLED_MS
                || (!transfer.done && transfer.progress == 0.0 && moving.phase() != Phase::Copy)
        };
        self.awaited().into_iter().filter(|node| self.transfer(node).is_none_or(is_idle)).collect()
    }

    /// Returns the lines for `cluster status`. Each line starts with a newline.
    pub(super) fn text(&self) -> String {
        let mut text = member_lines(self.members);
        let Some(moving) = &self.members.moving else {
            text.extend(self.members.ended.first().map(|ended| format!("\nlast {}", change_line(ended))));
            return text + &self.refusals(1) + &queue_lines(self.members);
        };
        let rows = self.members.involved.iter().map(|node| {
            let metrics = self.transfer(node).map(|own| {
                let rate =
                    Some(own.bytes_per_s).filter(|rate| *rate > 0).map(|rate| format!("{}/s", size(rate)));
                let [rate, left] =
                    [rate, own.left_ms.map(age)].map(|known| known.unwrap_or_else(|| "–".into()));
                [
                    format!("{:.0} %", own.progress * 100.0),
                    own.keys_sent.to_string(),
                    size(own.bytes_sent),
                    rate,
                    left,
                ]
            });
            [vec![node.clone(), self.state(node)], metrics.unwrap_or_default().into()].concat()
        });
        text += &format!(
            "\n\n{}\n{}",
            change_line(moving),
            table(&["NODE", "STATE", "SCANNED", "KEYS SENT", "BYTES SENT", "RATE", "LEFT"], rows)
        );
        for node in &self.members.involved {
            let error = self.transfer(node).map(|own| &own.last_error).filter(|error| !error.is_empty());
            text.extend(error.map(|error| format!("\nlast error of {node}, {error}")));
        }
        if let stalled @ [_, ..] = self.stalled().as_slice() {
            let advice = if self.members.blocked_by_lost {
                format!(
                    "{} must return or be removed; {}",
                    self.members.lost.join(", "),
                    losses::advice(self.members)
                )
            } else if self.members.involved.iter().all(|node| self.transfer(node).is_some()) {
                "all members answer, so run `merganser doctor`; a full disk stalls a change, and so does damaged \
                 data of a keyspace with one copy"
                    .to_owned()
            } else {
                "start the nodes that are down; if their disks are permanently lost, switch them off and run \
                 `merganser cluster preview --lose NAMES`"
                    .to_owned()
            };
            text += &format!("\nSTALLED at {}: {advice}", stalled.join(", "));
        }
        text + &self.refusals(0) + &queue_lines(self.members)
    }

    /// Returns a line for each change that was rejected within the last day, except among the `skip` latest
    /// changes.
    fn refusals(&self, skip: usize) -> String {
        let is_shown =
            |ended: &&Move| !ended.refusal.is_empty() && ms_since(ended.since_ms) < REFUSAL_SHOWN_MS;
        self.members
            .ended
            .iter()
            .skip(skip)
            .filter(is_shown)
            .map(|ended| format!("\n{}", change_line(ended)))
            .collect()
    }

    pub(super) fn json(&self) -> Value {
        let mut value = members_json(self.members);
        value["remedy"] = json!(losses::remedy(self.members));
        (value["awaited"], value["stalled"]) = (json!(self.awaited()), json!(self.stalled()));
        value
    }
}

pub(super) fn members_json(members: &Members) -> Value {
    let of = |change: &Move| {
        json!({
            "plan": change.plan,
            "summary": change.summary,
            "phase": phase_name(change.phase()),
            "arrived_share": change.arrived_share,
            "arc_share": change.arc_share,
            "paused": change.paused,
            "aborted": change.aborted,
            "refusal": Some(&change.refusal).filter(|refusal| !refusal.is_empty()),
            "began_ms": change.began_ms,
            "since_ms": change.since_ms,
        })
    };
    json!({
        "invited": members.invited,
        "candidates": members.candidates,
        "lost": members.lost,
        "moving": members.moving.as_ref().map(of),
        "queued": members.queued.iter().map(of).collect::<Vec<_>>(),
        "ended": members.ended.iter().map(of).collect::<Vec<_>>(),
    })
}

pub(super) fn transfer_json(transfer: &Transfer) -> Value {
    let Transfer { done, progress, keys_sent, bytes_sent, idle_ms, waits_for, stored_bytes, .. } = transfer;
    json!({
        "done": done,
        "progress": progress,
        "keys_sent": keys_sent,
        "bytes_sent": bytes_sent,
        "idle_ms": idle_ms,
        "waits_for": waits_for,
        "stored_bytes": stored_bytes,
        "bytes_per_s": transfer.bytes_per_s,
        "left_ms": transfer.left_ms,
        "last_error": Some(&transfer.last_error).filter(|error| !error.is_empty()),
    })
}

/// Returns whether a move of this plan is running or queued. A change that adds a datacenter has two moves.
pub(super) fn is_pending(members: &Members, plan: &str) -> bool {
    members.moving.iter().chain(&members.queued).any(|change| change.plan == plan)
}

/// Returns the change with this plan id once all its moves have ended, combined into one.
fn ended_change(members: &Members, plan: &str) -> Option<Move> {
    let moves = members.ended.iter().filter(|ended| ended.plan == plan && !is_pending(members, plan));
    moves.cloned().reduce(|later, earlier| match earlier.aborted {
        true => earlier,
        false => Move { began_ms: earlier.began_ms.min(later.began_ms), ..later },
    })
}

/// Polls `nodes` until one of them reports that the change with this plan id has ended. Meanwhile, passes
/// progress lines to `report`.
pub(crate) async fn until_ended(
    admin: &Admin,
    nodes: &[NodeStatus],
    plan: &str,
    report: impl Fn(&str),
) -> Result<(Move, Members)> {
    let admin = admin.clone().with_timeout(Duration::from_secs(2));
    let (mut last_report, mut last_reply_at) = (None, Instant::now());
    while last_reply_at.elapsed() < SILENCE_MAX {
        let statuses = join_all(nodes.iter().map(|node| admin.status_of(&node.client_address))).await;
        if let Some(progress) = Progress::of(statuses.iter().flatten()) {
            last_reply_at = Instant::now();
            if let Some(ended) = ended_change(progress.members, plan) {
                return Ok((ended, progress.members.clone()));
            }
            let is_news = |moving: &&Move| {
                last_report.is_none_or(|(phase, at): (i32, Instant)| {
                    phase != moving.phase || at.elapsed() > REPORT_INTERVAL
                })
            };
            if let Some(moving) = progress.members.moving.as_ref().filter(is_news) {
                last_report = Some((moving.phase, last_reply_at));
                let of = |node: &str| match progress.transfer(node) {
                    Some(own) if !own.done && own.waits_for.is_empty() => {
                        let left = own.left_ms.map(|ms| format!(", {} left", age(ms))).unwrap_or_default();
                        format!("; {node} {:.0} %{left}", own.progress * 100.0)
                    }
                    _ => format!("; {node}: {}", progress.state(node)),
                };
                report(&format!(
                    "{}{}",
                    change_line(moving),
                    progress.awaited().into_iter().map(of).collect::<String>()
                ));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Failure::new(
        "unavailable",
        "no member is responding",
        "the change continues when they are back: `merganser cluster status`",
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_two_moves_ends_with_the_second() {
        let step = |began_ms| Move { plan: "p".into(), began_ms, since_ms: began_ms + 1, ..Move::default() };
        let after_first = Members { ended: vec![step(1)], ..Members::default() };
        assert_eq!(ended_change(&Members { queued: vec![step(2)], ..after_first.clone() }, "p"), None);
        assert_eq!(ended_change(&Members { moving: Some(step(2)), ..after_first }, "p"), None);
        let after_both = Members { ended: vec![step(2), step(1)], ..Members::default() };
        assert_eq!(ended_change(&after_both, "p"), Some(Move { since_ms: 3, ..step(1) }));
    }

    #[test]
    fn a_stalled_change_names_the_members_that_hold_it_up() {
        let moving = Move { phase: Phase::Copy.into(), since_ms: 1, ..Move::default() };
        let members = Members {
            involved: ["a", "b", "c", "d"].map(String::from).into(),
            moving: Some(moving),
            ..Members::default()
        };
        let status = |node: &str, transfer| StatusReply {
            node: node.into(),
            members: Some(members.clone()),
            transfer: Some(transfer),
            ..StatusReply::default()
        };
        let statuses = [
            status("a", Transfer { done: true, ..Transfer::default() }),
            status("b", Transfer { idle_ms: 90_000, waits_for: vec!["d".into()], ..Transfer::default() }),
            status("c", Transfer { progress: 0.5, ..Transfer::default() }),
        ];
        let progress = Progress::of(statuses.iter()).unwrap();
        assert_eq!(
            ["a", "b", "c", "d"].map(|node| progress.state(node)),
            ["done", "waiting for d (90 s)", "working", "no answer"]
        );
        assert!(progress.text().contains("STALLED at b, d:"), "{}", progress.text());
    }
}
