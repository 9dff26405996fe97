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

use super::Keyspaces;
use super::operators::Awaited;
use super::wish::{Plan, Wish};
use crate::admin::{AdminProblem, AdminReply};
use crate::catalog::{Catalog, Revision};
use crate::config::Config;
use crate::event::Effect;
use crate::id::{ClientTicket, Millis, NodeId, OpId, PluginHash};
use crate::membership::Membership;
use crate::message::{Agreement, Claim, Message, NotHeld};
use crate::mutant::Mutant;
use crate::turn::{Timer, Turn};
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

impl Keyspaces {
    /// Begins to carry a change to the members.
    pub(super) fn propose(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        ticket: Option<ClientTicket>,
        wish: Wish,
    ) {
        if self.proposals.len() >= PROPOSALS_MAX {
            let (what, limit) = ("changes at a time", PROPOSALS_MAX as u64);
            return failed(turn, ticket, AdminProblem::LimitReached { what, limit, unused: Vec::new() });
        }
        let until = turn.now.after(PATIENCE_MS);
        let unjudged = self.catalog.principals.is_none();
        let proposal =
            Proposal { ticket, wish, unjudged, attempts: 0, until, due: turn.now, phase: Phase::Pausing };
        self.attempt(turn, membership, proposal);
    }

    /// One attempt, under an op of its own, so that answers to an earlier one do not count.
    fn attempt(&mut self, turn: &mut Turn, membership: &mut Membership, mut proposal: Proposal) {
        let op = turn.op();
        let revision = self.next_revision(turn, membership);
        let is_open = self.catalog.principals.is_none();
        if proposal.unjudged && !is_open {
            return failed(turn, proposal.ticket, AdminProblem::Unjudged);
        }
        let mut plan = match self.plan(turn.config, membership, &proposal.wish, revision) {
            Ok(plan) => plan,
            Err(problem) => return failed(turn, proposal.ticket, problem),
        };
        plan.claims.extend((!is_open).then_some(Claim::Judged));
        if turn.mutant(Mutant::BothCreatesSayOk) {
            let entries = plan.at(revision);
            self.catalog.join(&entries);
            self.catalog_changed(turn, membership, None);
            let linked: Vec<NodeId> = membership.linked().collect();
            linked.into_iter().for_each(|to| self.push_catalog(turn, to));
            return self.agreed(turn, membership, proposal.ticket, &entries);
        }
        let peers: Vec<NodeId> = membership.linked().filter(|peer| turn.config.is_member(*peer)).collect();
        if peers.len() + 1 < turn.config.majority() {
            return failed(turn, proposal.ticket, no_majority(turn.config, peers.len() + 1));
        }
        debug_assert!(matches!(proposal.phase, Phase::Pausing), "a change has one attempt at a time");
        proposal.attempts += 1;
        let (counter, claims) = (revision.counter, plan.claims.clone());
        proposal.phase = Phase::Holding { plan, revision, held: BTreeSet::new(), refused: BTreeSet::new() };
        proposal.due = turn.now.after(ATTEMPT_MS);
        turn.set_timer(proposal.due, Timer::Proposal(op));
        self.proposals.insert(op, proposal);
        // Itself first: where it cannot, nobody else is kept from anything.
        let own = turn.config.node;
        let held = self.promise(membership, own, op, counter, claims.clone());
        let is_held = held.is_ok();
        self.answered_hold(turn, membership, own, op, held);
        if is_held {
            for to in peers {
                let message = Agreement::Hold { op, counter, claims: claims.clone() };
                turn.send(to, Message::Agreement(message));
            }
        }
    }

    /// Above all that this node knows, whatever its clock says.
    fn next_revision(&self, turn: &mut Turn, membership: &mut Membership) -> Revision {
        let stamp = membership.issue_stamp(membership.wall_time(turn.now), Stamp::default());
        let counter = match turn.mutant(Mutant::RevisionBelow) {
            true => stamp.millis,
            false => self.known_counter() + 1,
        };
        Revision { counter, stamp, node: turn.config.node }
    }

    /// A word of a member about a change, or a question.
    pub(crate) fn agreement(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        message: Agreement,
    ) {
        if !turn.config.is_member(from) {
            return;
        }
        let reply = match message {
            Agreement::Hold { op, counter, claims } => {
                match self.promise(membership, from, op, counter, claims) {
                    Ok(()) => Agreement::Held { op },
                    Err(reason) => Agreement::NotHeld { op, reason },
                }
            }
            Agreement::Store { op, entries } => {
                match self.store_promised(turn, membership, from, op, &entries) {
                    // Answered once it is durable.
                    true => return,
                    false => Agreement::Stored { op, is_stored: false },
                }
            }
            Agreement::Release { op } => return self.release(from, op),
            Agreement::Held { op } => return self.answered_hold(turn, membership, from, op, Ok(())),
            Agreement::NotHeld { op, reason } => {
                return self.answered_hold(turn, membership, from, op, Err(reason));
            }
            Agreement::Stored { op, is_stored } => {
                return self.stored_by(turn, membership, from, op, is_stored);
            }
        };
        turn.send(from, Message::Agreement(reply));
    }

    fn answered_hold(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        op: OpId,
        answer: Result<(), NotHeld>,
    ) {
        let (majority, members) = (turn.config.majority(), turn.config.members.len());
        let Some(proposal) = self.proposals.get_mut(&op) else {
            // Done with, or given up: what it holds it may let go of.
            if answer.is_ok() && from != turn.config.node {
                let message = Message::Agreement(Agreement::Release { op });
                turn.send(from, message);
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
                assert!(held.len() >= majority, "R18: nothing is stored before a majority has promised");
                debug_assert!(held.contains(&turn.config.node), "R18: the node that asks has promised first");
                let (entries, held) = (plan.clone().at(*revision), std::mem::take(held));
                proposal.phase = Phase::Storing {
                    entries: entries.clone(),
                    stored: BTreeSet::new(),
                    refused: BTreeSet::new(),
                };
                let before = std::mem::replace(&mut proposal.due, turn.now.after(ATTEMPT_MS));
                turn.clear_timer(before, Timer::Proposal(op));
                turn.set_timer(turn.now.after(ATTEMPT_MS), Timer::Proposal(op));
                held.into_iter().for_each(|to| self.store_at(turn, membership, to, op, entries.clone()));
            }
            // One more that can have it at once.
            (Phase::Storing { entries, .. }, Ok(())) => {
                let entries = entries.clone();
                self.store_at(turn, membership, from, op, entries);
            }
            (Phase::Holding { refused, .. }, Err(reason)) => {
                refused.insert(from);
                let hopeless = members - refused.len() < needed || from == turn.config.node;
                match reason {
                    NotHeld::Known { entries } => {
                        if self.catalog.join(&entries) {
                            self.catalog_changed(turn, membership, None);
                        }
                        self.pause(turn, membership, op, 0);
                    }
                    NotHeld::Behind { counter } => {
                        self.promises_behind(counter);
                        self.pause(turn, membership, op, 0);
                    }
                    NotHeld::Busy if hopeless => self.pause(turn, membership, op, PAUSE_MS),
                    NotHeld::Busy => {}
                }
            }
            (Phase::Storing { .. }, Err(_)) | (Phase::Pausing, _) => {}
        }
    }

    fn store_at(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        to: NodeId,
        op: OpId,
        entries: Catalog,
    ) {
        if to != turn.config.node {
            let message = Message::Agreement(Agreement::Store { op, entries: Box::new(entries) });
            turn.send(to, message);
        } else if !self.store_promised(turn, membership, to, op, &entries) {
            self.stored_by(turn, membership, to, op, false);
        }
    }

    /// This attempt is over; another one follows after about `pause_ms` times the number of those before.
    fn pause(&mut self, turn: &mut Turn, membership: &Membership, op: OpId, pause_ms: u64) {
        let Some(mut proposal) = self.take_back(turn, membership, op) else { return };
        let pause_ms = pause_ms * proposal.attempts.min(10);
        // Never none: whatever a member says, time passes.
        let pause_ms = 1 + pause_ms + turn.random_below(pause_ms + 1);
        if turn.now.after(pause_ms) >= proposal.until {
            let problem = conflict_of(&proposal.wish);
            return failed(turn, proposal.ticket, problem);
        }
        let op = turn.op();
        proposal.phase = Phase::Pausing;
        proposal.due = turn.now.after(pause_ms);
        turn.set_timer(proposal.due, Timer::Proposal(op));
        self.proposals.insert(op, proposal);
    }

    /// Takes an attempt out, and lets all go of what they hold for it.
    fn take_back(&mut self, turn: &mut Turn, membership: &Membership, op: OpId) -> Option<Proposal> {
        let proposal = self.proposals.remove(&op)?;
        turn.clear_timer(proposal.due, Timer::Proposal(op));
        self.release(turn.config.node, op);
        if let Phase::Holding { .. } = &proposal.phase {
            // Also those whose answer has not come: it may have got lost.
            let asked: Vec<NodeId> = membership.linked().collect();
            for to in asked {
                let message = Message::Agreement(Agreement::Release { op });
                turn.send(to, message);
            }
        }
        Some(proposal)
    }

    /// A member has stored the entries, or has not.
    pub(super) fn stored_by(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        op: OpId,
        is_stored: bool,
    ) {
        let (majority, members) = (turn.config.majority(), turn.config.members.len());
        let Some(proposal) = self.proposals.get_mut(&op) else { return };
        let Phase::Storing { entries, stored, refused } = &mut proposal.phase else { return };
        if is_stored {
            stored.insert(from)
        } else {
            refused.insert(from)
        };
        if stored.len() >= majority {
            assert!(
                stored.iter().all(|node| turn.config.is_member(*node)),
                "R18: only members make a majority"
            );
            let (ticket, entries) = (proposal.ticket, std::mem::take(entries));
            self.take_back(turn, membership, op);
            self.agreed(turn, membership, ticket, &entries);
        } else if members - refused.len() < majority {
            self.leave_uncertain(turn, membership, op);
        }
    }

    fn leave_uncertain(&mut self, turn: &mut Turn, membership: &Membership, op: OpId) {
        let Some(proposal) = self.take_back(turn, membership, op) else { return };
        let Phase::Storing { stored, .. } = proposal.phase else { return };
        assert!(stored.len() < turn.config.majority(), "R18: what a majority has stored is not uncertain");
        let (stored, members) = (stored.len() as u32, turn.config.members.len() as u32);
        let problem = AdminProblem::Uncertain { name: name_of(&proposal.wish), stored, members };
        failed(turn, proposal.ticket, problem);
    }

    /// A change is due: its pause is over, or nobody has answered for long.
    pub(crate) fn proposal_due(&mut self, turn: &mut Turn, membership: &mut Membership, op: OpId) {
        let Some(proposal) = self.proposals.get(&op) else { return };
        debug_assert!(proposal.due <= turn.now, "a change has one wake-up, at the time when it is due");
        match &proposal.phase {
            Phase::Pausing => {
                if let Some(proposal) = self.proposals.remove(&op) {
                    self.attempt(turn, membership, proposal);
                }
            }
            Phase::Holding { held, .. } if turn.now.after(ATTEMPT_MS) >= proposal.until => {
                let members = turn.config.members.len();
                let problem = match proposal.phase.needed(0, members) {
                    0 => no_majority(turn.config, held.len()),
                    _ => {
                        let held = held.len();
                        AdminProblem::Refused(format!(
                            "{held} of {members} nodes agreed in time; this needs all"
                        ))
                    }
                };
                if let Some(proposal) = self.take_back(turn, membership, op) {
                    failed(turn, proposal.ticket, problem);
                }
            }
            Phase::Holding { .. } => self.pause(turn, membership, op, SILENCE_PAUSE_MS),
            Phase::Storing { .. } => self.leave_uncertain(turn, membership, op),
        }
    }

    /// The members have agreed; the operator is told once they are ready.
    fn agreed(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        ticket: Option<ClientTicket>,
        entries: &Catalog,
    ) {
        if let Some(lost) = &entries.lost {
            return self.agreed_to_forget(turn, membership, lost);
        }
        let Some(ticket) = ticket else { return };
        let gone = entries.dropped.values().map(|dropped| &dropped.entry);
        if let Some(entry) = entries.keyspaces.values().chain(gone).next() {
            return self.wait(turn, membership, ticket, Awaited::Keyspace(Box::new(entry.clone())));
        }
        if let Some(principals) = &entries.principals {
            return self.wait(turn, membership, ticket, Awaited::Principals(principals.clone()));
        }
        match (entries.plugins.values().next(), &entries.basics) {
            (Some(entry), _) if !entry.removed => {
                self.wait(turn, membership, ticket, Awaited::Plugin(entry.hash))
            }
            (None, Some(basics)) => self.wait(turn, membership, ticket, Awaited::Basics(basics.clone())),
            _ => {
                let views = entries
                    .plugins
                    .values()
                    .map(|entry| self.plugin_view(turn.config, membership, entry.clone()))
                    .collect();
                turn.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Plugins(views) });
            }
        }
    }
}

fn failed(turn: &mut Turn, ticket: Option<ClientTicket>, problem: AdminProblem) {
    if let Some(ticket) = ticket {
        turn.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
    }
}

fn no_majority(config: &Config, reachable: usize) -> AdminProblem {
    let members = config.members.len() as u32;
    AdminProblem::NoMajority { reachable: reachable as u32, members }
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
