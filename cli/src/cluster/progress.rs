//! How far a change of members is, whom it waits for, and since when.
//!
//! In: what each node says of itself. Out: lines for `cluster status`, JSON; the end of a change, for those who wait. Absent: the
//! commands that begin and steer a change (`moves`).

use super::age;
use crate::failure::Failure;
use crate::output::{size, table};
use anyhow::Result;
use futures::future::join_all;
use merganser_client::Admin;
use merganser_client::proto::{Members, Move, NodeStatus, Phase, StatusReply, Transfer};
use serde_json::{Value, json};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A member that has not got on for so long holds the change up.
const STALLED_MS: u64 = 60_000;
/// Later changes do not hide a refusal for so long.
const REFUSAL_SHOWN_MS: u64 = 86_400_000;
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Whoever waits is told again after so long, also where the phase is the same.
const TELL_EVERY: Duration = Duration::from_secs(5);
/// Whoever waits gives up when no member has answered for so long.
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

/// One line.
pub(crate) fn of_move(change: &Move) -> String {
    let Move { plan, summary, .. } = change;
    let what = match change.phase() {
        Phase::Ended if !change.refusal.is_empty() => {
            return format!("change {plan} ({summary}) never began: {}", change.refusal);
        }
        Phase::Queued => "waits for the changes before it",
        Phase::Ended => {
            let how = if change.aborted { "was aborted" } else { "has ended" };
            let took = age(change.since_ms.saturating_sub(change.began_ms));
            return format!("change {plan} ({summary}) {how} after {took}");
        }
        _ if change.paused => "PAUSED; `merganser cluster resume` goes on",
        Phase::Settled if change.aborted => "aborted; members remove what they were given",
        _ if change.aborted => "aborted; keys return to their old holders",
        Phase::Copy => "phase 1 of 4, keys are copied",
        Phase::Join => "phase 2 of 4, writes go to old and new holders",
        Phase::Switch => "phase 3 of 4, reads ask the new holders",
        Phase::Settled => "phase 4 of 4, old holders remove their copies",
        Phase::Back | Phase::Unspecified => "in a phase that this program does not know",
    };
    let arcs = match (change.arrived_share, change.arc_share) {
        (0.0, 0.0 | 1.0) | (1.0, _) => String::new(),
        (arrived, 0.0) => format!("; {:.0} % of the ring is through", arrived * 100.0),
        (arrived, arc) => {
            format!(", in an arc of 1/{:.0}; {:.0} % of the ring is through", 1.0 / arc, arrived * 100.0)
        }
    };
    format!("change {plan} ({summary}), for {}: {what}{arcs}", age(ms_since(change.since_ms)))
}

/// A line for each change that waits, each after a line end.
pub(super) fn of_queue(members: &Members) -> String {
    members.queued.iter().map(|queued| format!("\n{}", of_move(queued))).collect()
}

/// A line for each kind of member that needs an operator, each after a line end.
pub(super) fn of_members(members: &Members) -> String {
    let candidates: &[String] = if members.moving.is_some() { &[] } else { &members.candidates };
    let kinds = [
        ("invited", members.invited.as_slice(), "start with `merganser serve --join TOKEN`"),
        ("joined, without keys", candidates, "next: `merganser cluster preview`"),
        ("lost", &members.lost, "start with an empty directory, or `merganser cluster preview --leave NAME`"),
    ];
    let kinds = kinds.into_iter().filter(|(_, names, _)| !names.is_empty());
    kinds.map(|(kind, names, next)| format!("\n{kind}: {}; {next}", names.join(", "))).collect()
}

/// What the nodes that answer say together.
pub(super) struct Progress<'a> {
    /// As the node with the latest document knows them.
    pub(super) members: &'a Members,
    heard: Vec<&'a StatusReply>,
}

impl<'a> Progress<'a> {
    /// None: no node that answers knows of changes of members.
    pub(super) fn of(heard: impl Iterator<Item = &'a StatusReply>) -> Option<Progress<'a>> {
        let heard: Vec<&StatusReply> = heard.collect();
        let latest = heard
            .iter()
            .max_by_key(|status| status.chain.as_ref().map(|chain| (chain.generation, chain.version)))?;
        Some(Progress { members: latest.members.as_ref()?, heard })
    }

    fn transfer(&self, node: &str) -> Option<&Transfer> {
        self.heard.iter().find(|status| status.node == node)?.transfer.as_ref()
    }

    /// What an involved member does, or why it holds the change up.
    fn state(&self, node: &str) -> String {
        let mut transfers = self.heard.iter().filter_map(|status| status.transfer.as_ref());
        match self.transfer(node) {
            None => "no answer".into(),
            Some(Transfer { done: true, .. })
                if transfers.any(|voter| voter.unreported.iter().any(|name| name == node)) =>
            {
                "reports".into()
            }
            Some(Transfer { done: true, .. }) => "done".into(),
            Some(Transfer { waits_for, idle_ms, .. }) if !waits_for.is_empty() => {
                format!("waits for {}, since {}", waits_for.join(", "), age(*idle_ms))
            }
            Some(_) => "works".into(),
        }
    }

    fn awaited(&self) -> Vec<&str> {
        self.members.involved.iter().map(String::as_str).filter(|node| self.state(node) != "done").collect()
    }

    /// The members that have held the change up for long.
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

    /// For `cluster status`; each line after a line end.
    pub(super) fn text(&self) -> String {
        let mut text = of_members(self.members);
        let Some(moving) = &self.members.moving else {
            text.extend(self.members.ended.first().map(|ended| format!("\nlast {}", of_move(ended))));
            return text + &self.refusals(1) + &of_queue(self.members);
        };
        let rows = self.members.involved.iter().map(|node| {
            let figures = self.transfer(node).map(|own| {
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
            [vec![node.clone(), self.state(node)], figures.unwrap_or_default().into()].concat()
        });
        text += &format!(
            "\n\n{}\n{}",
            of_move(moving),
            table(&["NODE", "STATE", "LOOKED THROUGH", "KEYS SENT", "BYTES SENT", "RATE", "LEFT"], rows)
        );
        for node in &self.members.involved {
            let error = self.transfer(node).map(|own| &own.last_error).filter(|error| !error.is_empty());
            text.extend(error.map(|error| format!("\nlast error of {node}, {error}")));
        }
        if let stalled @ [_, ..] = self.stalled().as_slice() {
            text += &format!(
                "\nSTALLED at {}: start what is down, or `merganser cluster abort`; a disk that never comes back: `merganser cluster preview --lose NAME`",
                stalled.join(", ")
            );
        }
        text + &self.refusals(0) + &of_queue(self.members)
    }

    /// A line for each change that was refused within the last day, but for the `told` latest changes.
    fn refusals(&self, told: usize) -> String {
        let is_shown =
            |ended: &&Move| !ended.refusal.is_empty() && ms_since(ended.since_ms) < REFUSAL_SHOWN_MS;
        self.members
            .ended
            .iter()
            .skip(told)
            .filter(is_shown)
            .map(|ended| format!("\n{}", of_move(ended)))
            .collect()
    }

    pub(super) fn json(&self) -> Value {
        let mut value = members_json(self.members);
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

/// Asks `nodes` until one of them knows that the change of this plan has ended, and tells how far it is meanwhile.
pub(crate) async fn until_ended(
    admin: &Admin,
    nodes: &[NodeStatus],
    plan: &str,
    tell: impl Fn(&str),
) -> Result<(Move, Members)> {
    let admin = admin.clone().with_timeout(Duration::from_secs(2));
    let (mut told, mut heard_at) = (None, Instant::now());
    while heard_at.elapsed() < SILENCE_MAX {
        let heard = join_all(nodes.iter().map(|node| admin.status_of(&node.client_address))).await;
        if let Some(progress) = Progress::of(heard.iter().flatten()) {
            heard_at = Instant::now();
            if let Some(ended) = progress.members.ended.iter().find(|ended| ended.plan == plan) {
                return Ok((ended.clone(), progress.members.clone()));
            }
            let is_news = |moving: &&Move| {
                told.is_none_or(|(phase, at): (i32, Instant)| {
                    phase != moving.phase || at.elapsed() > TELL_EVERY
                })
            };
            if let Some(moving) = progress.members.moving.as_ref().filter(is_news) {
                told = Some((moving.phase, heard_at));
                let of = |node: &str| match progress.transfer(node) {
                    Some(own) if !own.done && own.waits_for.is_empty() => {
                        let left = own.left_ms.map(|ms| format!(", {} left", age(ms))).unwrap_or_default();
                        format!("; {node} {:.0} %{left}", own.progress * 100.0)
                    }
                    _ => format!("; {node}: {}", progress.state(node)),
                };
                tell(&format!(
                    "{}{}",
                    of_move(moving),
                    progress.awaited().into_iter().map(of).collect::<String>()
                ));
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(Failure::new(
        "unavailable",
        "no member answers any more",
        "the change goes on when they are back: `merganser cluster status`",
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_stands_still_names_who_holds_it_up() {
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
        let heard = [
            status("a", Transfer { done: true, ..Transfer::default() }),
            status("b", Transfer { idle_ms: 90_000, waits_for: vec!["d".into()], ..Transfer::default() }),
            status("c", Transfer { progress: 0.5, ..Transfer::default() }),
        ];
        let progress = Progress::of(heard.iter()).unwrap();
        assert_eq!(
            ["a", "b", "c", "d"].map(|node| progress.state(node)),
            ["done", "waits for d, since 90 s", "works", "no answer"]
        );
        assert!(progress.text().contains("STALLED at b, d:"), "{}", progress.text());
    }
}
