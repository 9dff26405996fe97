//! A change on its way: a majority of the members promises, then a majority stores, then it holds (R18).
//!
//! ```text
//!   wish ─▶ plan ─▶ Hold to all ─▶ a majority holds ─▶ Store to them ─▶ a majority has stored ─▶ ready? ─▶ reply
//!             ▲        │ somebody knows better, or is busy: release, wait a little
//!             └────────┘
//! ```
//!
//! In: wishes, answers of members, time. Out: messages, the operator's reply. Whoever is told "done" has an entry that
//! a majority has on its disks and above which only somebody can write who has seen it. Absent: what a
//! member promises (`promise`).

use super::operators::What;
use super::wish::{Plan, Wish};
use crate::admin::{AdminProblem, AdminReply};
use crate::catalog::{Catalog, Revision};
use crate::event::{Effect, Effects};
use crate::id::{ClientTicket, Millis, NodeId, OpId, PluginHash};
use crate::message::{Agreement, Claim, Message, NotHeld};
use crate::mutant::Mutant;
use crate::node::{Node, Purpose, Timer};
use crate::version::Stamp;
use std::collections::BTreeSet;

/// How long an operator's change may look for a majority.
const PATIENCE_MS: u64 = 8_000;
/// How long one attempt waits for answers; shorter than a promise stands.
const ATTEMPT_MS: u64 = 2_000;
/// Pause before another attempt, times its number, with chance.
const PAUSE_MS: u64 = 20;
/// The same, where members did not answer: others come first meanwhile.
const SILENCE_PAUSE_MS: u64 = 500;
/// Changes under way at one node.
const PROPOSALS_MAX: usize = 128;

/// One change, as far as it is.
pub(super) struct Proposal {
    /// Of the operator. None: the members wish it themselves.
    ticket: Option<ClientTicket>,
    wish: Wish,
    /// Nobody was a principal when somebody wished it, so nobody has judged whether he may.
    unjudged: bool,
    attempts: u64,
    until: Millis,
    /// When this state of it is looked at again.
    due: Millis,
    phase: Phase,
}

enum Phase {
    /// Until the next attempt.
    Pausing,
    Holding {
        plan: Plan,
        revision: Revision,
        held: BTreeSet<NodeId>,
        refused: BTreeSet<NodeId>,
    },
    Storing {
        entries: Catalog,
        stored: BTreeSet<NodeId>,
        refused: BTreeSet<NodeId>,
    },
}

impl Phase {
    /// Of so many members, how many must promise.
    fn needed(&self, majority: usize, members: usize) -> usize {
        match self {
            Phase::Holding { plan, .. } if plan.concerns_all => members,
            _ => majority,
        }
    }
}

impl Proposal {
    /// Whether a disk is to be given up.
    pub(super) fn forgets(&self) -> bool {
        matches!(self.wish, Wish::Forget { .. })
    }

    /// Bytes that this change is about.
    pub(super) fn pushes(&self) -> Option<PluginHash> {
        match &self.wish {
            Wish::Push { hash, .. } => Some(*hash),
            _ => None,
        }
    }
}

impl Node {
    pub(super) fn majority(&self) -> usize {
        self.config.members.len() / 2 + 1
    }

    /// Begins to carry a change to the members.
    pub(super) fn propose(
        &mut self,
        now: Millis,
        ticket: Option<ClientTicket>,
        wish: Wish,
        effects: &mut Effects,
    ) {
        if self.keyspaces.proposals.len() >= PROPOSALS_MAX {
            let (what, limit) = ("changes at a time", PROPOSALS_MAX as u64);
            return failed(ticket, AdminProblem::LimitReached { what, limit, unused: Vec::new() }, effects);
        }
        let until = now.after(PATIENCE_MS);
        let unjudged = self.keyspaces.catalog.principals.is_none();
        let proposal =
            Proposal { ticket, wish, unjudged, attempts: 0, until, due: now, phase: Phase::Pausing };
        self.attempt(now, proposal, effects);
    }

    /// One attempt, under an op of its own, so that answers to an earlier one do not count.
    fn attempt(&mut self, now: Millis, mut proposal: Proposal, effects: &mut Effects) {
        let op = self.op();
        let revision = self.next_revision(now);
        let is_open = self.keyspaces.catalog.principals.is_none();
        if proposal.unjudged && !is_open {
            return failed(proposal.ticket, AdminProblem::Unjudged, effects);
        }
        let mut plan = match self.plan(&proposal.wish, revision) {
            Ok(plan) => plan,
            Err(problem) => return failed(proposal.ticket, problem, effects),
        };
        plan.claims.extend((!is_open).then_some(Claim::Judged));
        if self.mutant(Mutant::BothCreatesSayOk) {
            let entries = plan.at(revision);
            self.keyspaces.catalog.join(&entries);
            self.catalog_changed(Purpose::Own, effects);
            let linked: Vec<NodeId> = self.linked().collect();
            linked.into_iter().for_each(|to| self.push_catalog(now, to, effects));
            return self.agreed(now, proposal.ticket, &entries, effects);
        }
        let peers: Vec<NodeId> = self.linked().filter(|peer| self.is_member(*peer)).collect();
        if peers.len() + 1 < self.majority() {
            return failed(proposal.ticket, self.no_majority(peers.len() + 1), effects);
        }
        proposal.attempts += 1;
        let (counter, claims) = (revision.counter, plan.claims.clone());
        proposal.phase = Phase::Holding { plan, revision, held: BTreeSet::new(), refused: BTreeSet::new() };
        proposal.due = now.after(ATTEMPT_MS);
        self.set_timer(proposal.due, Timer::Proposal(op));
        self.keyspaces.proposals.insert(op, proposal);
        // Itself first: where it cannot, nobody else is kept from anything.
        let own = self.config.node;
        let held = self.promise(own, op, counter, claims.clone());
        let is_held = held.is_ok();
        self.answered_hold(now, own, op, held, effects);
        if is_held {
            for to in peers {
                let message = Agreement::Hold { op, counter, claims: claims.clone() };
                effects.push(Effect::Send { to, message: Message::Agreement(message) });
            }
        }
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.config.members.iter().any(|member| member.ring.id == node)
    }

    fn no_majority(&self, reachable: usize) -> AdminProblem {
        let members = self.config.members.len() as u32;
        AdminProblem::NoMajority { reachable: reachable as u32, members }
    }

    /// Above all that this node knows, whatever its clock says.
    fn next_revision(&mut self, now: Millis) -> Revision {
        let stamp = self.membership.issue_stamp(self.wall_time(now), Stamp::default());
        let counter = match self.mutant(Mutant::RevisionBelow) {
            true => stamp.millis,
            false => self.keyspaces.known_counter() + 1,
        };
        Revision { counter, stamp, node: self.config.node }
    }

    /// A word of a member about a change, or a question.
    pub(crate) fn agreement(&mut self, now: Millis, from: NodeId, message: Agreement, effects: &mut Effects) {
        if !self.is_member(from) {
            return;
        }
        let reply = match message {
            Agreement::Hold { op, counter, claims } => match self.promise(from, op, counter, claims) {
                Ok(()) => Agreement::Held { op },
                Err(reason) => Agreement::NotHeld { op, reason },
            },
            Agreement::Store { op, entries } => match self.store_promised(from, op, &entries, effects) {
                // Answered once it is durable.
                true => return,
                false => Agreement::Stored { op, is_stored: false },
            },
            Agreement::Release { op } => return self.release(from, op),
            Agreement::Held { op } => return self.answered_hold(now, from, op, Ok(()), effects),
            Agreement::NotHeld { op, reason } => {
                return self.answered_hold(now, from, op, Err(reason), effects);
            }
            Agreement::Stored { op, is_stored } => return self.stored_by(now, from, op, is_stored, effects),
        };
        effects.push(Effect::Send { to: from, message: Message::Agreement(reply) });
    }

    fn answered_hold(
        &mut self,
        now: Millis,
        from: NodeId,
        op: OpId,
        answer: Result<(), NotHeld>,
        effects: &mut Effects,
    ) {
        let (majority, members) = (self.majority(), self.config.members.len());
        let Some(proposal) = self.keyspaces.proposals.get_mut(&op) else {
            // Done with, or given up: what it holds it may let go of.
            if answer.is_ok() && from != self.config.node {
                let message = Message::Agreement(Agreement::Release { op });
                effects.push(Effect::Send { to: from, message });
            }
            return;
        };
        let needed = proposal.phase.needed(majority, members);
        match (&mut proposal.phase, answer) {
            (Phase::Holding { plan, revision, held, .. }, Ok(())) => {
                held.insert(from);
                if held.len() < needed {
                    return;
                }
                let (entries, held) = (plan.clone().at(*revision), std::mem::take(held));
                proposal.phase = Phase::Storing {
                    entries: entries.clone(),
                    stored: BTreeSet::new(),
                    refused: BTreeSet::new(),
                };
                let before = std::mem::replace(&mut proposal.due, now.after(ATTEMPT_MS));
                self.clear_timer(before, Timer::Proposal(op));
                self.set_timer(now.after(ATTEMPT_MS), Timer::Proposal(op));
                held.into_iter().for_each(|to| self.store_at(now, to, op, entries.clone(), effects));
            }
            // One more that can have it at once.
            (Phase::Storing { entries, .. }, Ok(())) => {
                let entries = entries.clone();
                self.store_at(now, from, op, entries, effects);
            }
            (Phase::Holding { refused, .. }, Err(reason)) => {
                refused.insert(from);
                let hopeless = members - refused.len() < needed || from == self.config.node;
                match reason {
                    NotHeld::Known { entries } => {
                        if self.keyspaces.catalog.join(&entries) {
                            self.catalog_changed(Purpose::Own, effects);
                        }
                        self.pause(now, op, 0, effects);
                    }
                    NotHeld::Behind { counter } => {
                        self.keyspaces.promises_behind(counter);
                        self.pause(now, op, 0, effects);
                    }
                    NotHeld::Busy if hopeless => self.pause(now, op, PAUSE_MS, effects),
                    NotHeld::Busy => {}
                }
            }
            (Phase::Storing { .. }, Err(_)) | (Phase::Pausing, _) => {}
        }
    }

    fn store_at(&mut self, now: Millis, to: NodeId, op: OpId, entries: Catalog, effects: &mut Effects) {
        if to != self.config.node {
            let message = Message::Agreement(Agreement::Store { op, entries: Box::new(entries) });
            effects.push(Effect::Send { to, message });
        } else if !self.store_promised(to, op, &entries, effects) {
            self.stored_by(now, to, op, false, effects);
        }
    }

    /// This attempt is over; another one follows after about `pause_ms` times the number of those before.
    fn pause(&mut self, now: Millis, op: OpId, pause_ms: u64, effects: &mut Effects) {
        let Some(mut proposal) = self.take_back(op, effects) else { return };
        let pause_ms = pause_ms * proposal.attempts.min(10);
        // Never none: whatever a member says, time passes.
        let pause_ms = 1 + pause_ms + self.random_below(pause_ms + 1);
        if now.after(pause_ms) >= proposal.until {
            let problem = conflict_of(&proposal.wish);
            return failed(proposal.ticket, problem, effects);
        }
        let op = self.op();
        proposal.phase = Phase::Pausing;
        proposal.due = now.after(pause_ms);
        self.set_timer(proposal.due, Timer::Proposal(op));
        self.keyspaces.proposals.insert(op, proposal);
    }

    /// Takes an attempt out, and lets all go of what they hold for it.
    fn take_back(&mut self, op: OpId, effects: &mut Effects) -> Option<Proposal> {
        let proposal = self.keyspaces.proposals.remove(&op)?;
        self.clear_timer(proposal.due, Timer::Proposal(op));
        self.release(self.config.node, op);
        if let Phase::Holding { .. } = &proposal.phase {
            // Also those whose answer has not come: it may have got lost.
            let asked: Vec<NodeId> = self.linked().collect();
            for to in asked {
                let message = Message::Agreement(Agreement::Release { op });
                effects.push(Effect::Send { to, message });
            }
        }
        Some(proposal)
    }

    /// A member has stored the entries, or has not.
    pub(super) fn stored_by(
        &mut self,
        now: Millis,
        from: NodeId,
        op: OpId,
        is_stored: bool,
        effects: &mut Effects,
    ) {
        let (majority, members) = (self.majority(), self.config.members.len());
        let Some(proposal) = self.keyspaces.proposals.get_mut(&op) else { return };
        let Phase::Storing { entries, stored, refused } = &mut proposal.phase else { return };
        if is_stored {
            stored.insert(from)
        } else {
            refused.insert(from)
        };
        if stored.len() >= majority {
            let (ticket, entries) = (proposal.ticket, std::mem::take(entries));
            self.take_back(op, effects);
            self.agreed(now, ticket, &entries, effects);
        } else if members - refused.len() < majority {
            self.leave_uncertain(op, effects);
        }
    }

    fn leave_uncertain(&mut self, op: OpId, effects: &mut Effects) {
        let Some(proposal) = self.take_back(op, effects) else { return };
        let Phase::Storing { stored, .. } = proposal.phase else { return };
        let (stored, members) = (stored.len() as u32, self.config.members.len() as u32);
        let problem = AdminProblem::Uncertain { name: name_of(&proposal.wish), stored, members };
        failed(proposal.ticket, problem, effects);
    }

    /// A change is due: its pause is over, or nobody has answered for long.
    pub(crate) fn proposal_due(&mut self, now: Millis, op: OpId, effects: &mut Effects) {
        let Some(proposal) = self.keyspaces.proposals.get(&op) else { return };
        match &proposal.phase {
            Phase::Pausing => {
                if let Some(proposal) = self.keyspaces.proposals.remove(&op) {
                    self.attempt(now, proposal, effects);
                }
            }
            Phase::Holding { held, .. } if now.after(ATTEMPT_MS) >= proposal.until => {
                let members = self.config.members.len();
                let problem = match proposal.phase.needed(0, members) {
                    0 => self.no_majority(held.len()),
                    _ => {
                        let held = held.len();
                        AdminProblem::Refused(format!(
                            "{held} of {members} nodes agreed in time; this needs all"
                        ))
                    }
                };
                if let Some(proposal) = self.take_back(op, effects) {
                    failed(proposal.ticket, problem, effects);
                }
            }
            Phase::Holding { .. } => self.pause(now, op, SILENCE_PAUSE_MS, effects),
            Phase::Storing { .. } => self.leave_uncertain(op, effects),
        }
    }

    /// The members have agreed; the operator is told once they are ready.
    fn agreed(
        &mut self,
        now: Millis,
        ticket: Option<ClientTicket>,
        entries: &Catalog,
        effects: &mut Effects,
    ) {
        if let Some(lost) = &entries.lost {
            return self.agreed_to_forget(lost, effects);
        }
        let Some(ticket) = ticket else { return };
        let gone = entries.dropped.values().map(|dropped| &dropped.entry);
        if let Some(entry) = entries.keyspaces.values().chain(gone).next() {
            return self.wait(now, ticket, What::Keyspace(Box::new(entry.clone())), effects);
        }
        if let Some(principals) = &entries.principals {
            return self.wait(now, ticket, What::Principals(principals.clone()), effects);
        }
        match (entries.plugins.values().next(), &entries.basics) {
            (Some(entry), _) if !entry.removed => self.wait(now, ticket, What::Plugin(entry.hash), effects),
            (None, Some(basics)) => self.wait(now, ticket, What::Basics(basics.clone()), effects),
            _ => {
                let views = entries.plugins.values().map(|entry| self.plugin_view(entry.clone())).collect();
                effects.push(Effect::AdminReply { ticket, reply: AdminReply::Plugins(views) });
            }
        }
    }
}

fn failed(ticket: Option<ClientTicket>, problem: AdminProblem, effects: &mut Effects) {
    if let Some(ticket) = ticket {
        effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
    }
}

fn name_of(wish: &Wish) -> String {
    match wish {
        Wish::Create { name, .. }
        | Wish::Update { name, .. }
        | Wish::Drop { name, .. }
        | Wish::Restore { name, .. }
        | Wish::Truncate { name }
        | Wish::Push { name, .. }
        | Wish::Principal { name, .. } => name.clone(),
        Wish::Remove { plugin } => plugin.clone(),
        Wish::Finalize => "protocol".into(),
        Wish::RenewContextKey { .. } => "context key".into(),
        Wish::Forget { .. } => "lost disk".into(),
    }
}

/// Others were always first.
fn conflict_of(wish: &Wish) -> AdminProblem {
    let what = match wish {
        Wish::Create { .. }
        | Wish::Update { .. }
        | Wish::Drop { .. }
        | Wish::Restore { .. }
        | Wish::Truncate { .. } => "keyspace",
        Wish::Push { .. } | Wish::Remove { .. } => "plugin",
        Wish::Principal { .. } => "principal",
        Wish::Finalize | Wish::RenewContextKey { .. } | Wish::Forget { .. } => "cluster setting",
    };
    AdminProblem::Conflict { what, name: name_of(wish), revision: None }
}
