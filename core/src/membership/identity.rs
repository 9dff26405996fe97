//! Who this node is while it runs: its actor and dots, its boots and ticks, each durable before
//! anybody hears of it (semantics §3).
//!
//! In: dots of ours that come in, ticks that are asked for, completions of storage. Out: dots, and
//! one write of the identity record at a time. Absent: who a node is after a start (`boot`), and
//! what the others make of it (`own_disk`).

use super::{Ask, Life, Membership, Task};
use crate::boot;
use crate::event::{Durability, Effect, Notice, WriteOp};
use crate::id::{ActorId, Dot};
use crate::mutant::Mutant;
use crate::turn::Turn;
use crate::version::DotSet;
use bytes::Bytes;
use std::collections::BTreeSet;

/// Who this node is now, and how much of that is durable.
pub(crate) struct RunningIdentity {
    /// Ahead of the disk while a write is under way.
    now: boot::Identity,
    durable: boot::Identity,
    /// What the write under way makes durable.
    writing: Option<boot::Identity>,
    /// Keys with a write that waits for a dot.
    held: BTreeSet<Bytes>,
}

impl RunningIdentity {
    /// As the shell has synced it.
    pub(crate) fn new(identity: boot::Identity) -> RunningIdentity {
        RunningIdentity { durable: identity.clone(), now: identity, writing: None, held: BTreeSet::new() }
    }

    pub(crate) fn now(&self) -> &boot::Identity {
        &self.now
    }

    /// As the disk has it for certain.
    pub(crate) fn durable(&self) -> &boot::Identity {
        &self.durable
    }

    /// Whether a dot may be issued that contexts will name.
    fn actor_is_named(&self) -> bool {
        self.actor_is_durable() && self.durable.named
    }

    /// Whether `next` is of the same disk as the durable identity, with no fewer boots and ticks.
    fn is_followed_by(&self, next: &boot::Identity) -> bool {
        next.disk == self.durable.disk && next.boots >= self.durable.boots && next.tick >= self.durable.tick
    }

    fn actor_is_durable(&self) -> bool {
        self.durable.incarnation.actor == self.now.incarnation.actor
    }

    /// Whether nothing of it waits for the disk; the counter of dots needs none.
    pub(crate) fn is_durable(&self) -> bool {
        let (now, durable) = (&self.now, &self.durable);
        self.actor_is_durable()
            && (now.boots, now.tick, now.named) == (durable.boots, durable.tick, durable.named)
            && (&now.former_actors, &now.former_disks) == (&durable.former_actors, &durable.former_disks)
            && now.refilling == durable.refilling
    }
}

impl Membership {
    /// The very last write of a clean shutdown; None while the identity is not durable. Of a node that never served it proves
    /// nothing: no member has said that this disk is the newest, and its actor may be another boot's, from the same image.
    pub(crate) fn clean_marker(&self) -> Option<WriteOp> {
        (self.identity.is_durable() && !self.is_leaving())
            .then(|| self.identity.now.op(self.is_serving() && !self.actor_is_unvouched()))
    }

    /// Whether this actor was taken up from a marker that may be an old one, for all this node has heard.
    fn actor_is_unvouched(&self) -> bool {
        self.identity.now.resumed && !self.is_vouched_for()
    }

    /// Nobody waits for a member that is away: from now on this node is somebody else.
    pub(super) fn leave_unvouched_actor(&mut self, turn: &mut Turn) {
        let is_unvouched = self.actor_is_unvouched();
        // Asked once: what was vouched for stays so.
        self.identity.now.resumed = false;
        if is_unvouched {
            self.become_another(turn);
        }
    }

    /// As whom this node issues dots.
    pub(crate) fn actor(&self) -> ActorId {
        self.identity.now().incarnation.actor
    }

    /// Who this node is, and how much of that is durable.
    pub(crate) fn identity(&self) -> &RunningIdentity {
        &self.identity
    }

    /// A key was collected that this actor had written, up to that counter: see [`boot::Identity::collected`].
    pub(crate) fn let_go_upto(&mut self, counter: u64) {
        self.identity.now.collected = self.identity.now.collected.max(counter);
    }

    /// The next dot, of a key with a context; None while it is not durable yet that contexts may name this actor.
    pub(crate) fn mint(&mut self, turn: &mut Turn) -> Option<Dot> {
        self.leave_unvouched_actor(turn);
        if !self.identity.now.named {
            self.identity.now.named = true;
            self.store_identity(turn);
        }
        self.identity.actor_is_named().then(|| self.next_dot())
    }

    /// The next dot, of a register: no context keeps its actor, and a boot that finds no marker takes another in any
    /// case, so nothing need be durable first.
    pub(crate) fn mint_unnamed(&mut self, turn: &mut Turn) -> Dot {
        self.leave_unvouched_actor(turn);
        self.next_dot()
    }

    fn next_dot(&mut self) -> Dot {
        let incarnation = &mut self.identity.now.incarnation;
        let issued = incarnation.issued;
        incarnation.issued += 1;
        assert!(incarnation.issued > issued, "my counter strictly increases");
        Dot { actor: incarnation.actor, counter: incarnation.issued }
    }

    /// The last dot that was issued; with counter 0 before the first.
    pub(crate) fn last_dot(&self) -> Dot {
        let incarnation = self.identity.now.incarnation;
        Dot { actor: incarnation.actor, counter: incarnation.issued }
    }

    /// An active key with a write that waits for a dot.
    pub(crate) fn hold(&mut self, active: Bytes) {
        self.identity.held.insert(active);
    }

    /// Something names our dots of a key. If it knows a later one than we do, our data is older
    /// than what left us: from now on we are somebody else (riak_kv#679, PR#1094, PR#1643).
    pub(crate) fn observe(&mut self, turn: &mut Turn, incoming: &DotSet, known: &DotSet) {
        let actor = self.identity.now.incarnation.actor;
        // A key that was collected is not a key that was lost.
        let (seen, mine) = (incoming.last(actor), known.last(actor).max(self.identity.now.collected));
        if seen > mine {
            self.amnesia(turn, Dot { actor, counter: seen });
        }
    }

    /// As [`Membership::observe`], where only the counter of all keys is known.
    pub(crate) fn observe_dot(&mut self, turn: &mut Turn, dot: Dot) {
        let incarnation = self.identity.now.incarnation;
        if dot.actor == incarnation.actor && dot.counter > incarnation.issued {
            self.amnesia(turn, dot);
        }
    }

    /// As [`Membership::observe_dot`], for all dots of a set. A stand-in can check no more: its own dots may have gone home.
    pub(crate) fn observe_all(&mut self, turn: &mut Turn, seen: &DotSet) {
        let actor = self.actor();
        self.observe_dot(turn, Dot { actor, counter: seen.last(actor) });
    }

    fn amnesia(&mut self, turn: &mut Turn, seen: Dot) {
        turn.counters.amnesias += 1;
        let issued = self.identity.now.incarnation.issued;
        turn.effects.push(Effect::Notice(Notice::Amnesia { seen, issued }));
        self.become_another(turn);
    }

    /// Dots of this actor may be elsewhere and not here: it never issues one after them. An actor that no context names
    /// issued none.
    pub(crate) fn renew(&mut self, turn: &mut Turn) {
        if self.identity.now.named {
            self.become_another(turn);
        }
    }

    /// Takes a new actor, durable before its first dot that a context names.
    fn become_another(&mut self, turn: &mut Turn) {
        if turn.mutant(Mutant::StableActor) {
            return;
        }
        let actor = ActorId(turn.random());
        self.identity.now.renew(actor);
        debug_assert!(
            !self.identity.actor_is_named(),
            "no context names a new actor before the actor is durable"
        );
        self.store_identity(turn);
    }

    /// Raises the tick, which the others will remember: an image of this disk from before now is
    /// noticed by whoever has heard of it. Says which tick; it is durable, and told to others, once
    /// [`RunningIdentity::durable`] says so.
    pub(crate) fn bump_tick(&mut self, turn: &mut Turn) -> u64 {
        self.identity.now.tick += 1;
        self.store_identity(turn);
        self.identity.now.tick
    }

    /// This is a new disk of a node that had others: it counts its boots on from theirs, and their
    /// actors are dead.
    pub(super) fn succeed(&mut self, turn: &mut Turn, life: &Life) {
        let now = &mut self.identity.now;
        now.boots = now.boots.max(life.boots.saturating_add(1));
        let disks = [life.disk].into_iter().chain(life.former_disks.iter().copied());
        boot::add(&mut now.former_disks, disks.collect::<Vec<_>>(), boot::FORMER_DISKS_MAX);
        let actors = [life.actor].into_iter().chain(life.former_actors.iter().copied());
        boot::add(&mut now.former_actors, actors.collect::<Vec<_>>(), boot::FORMER_ACTORS_MAX);
        let actor = now.incarnation.actor;
        now.former_actors.retain(|former| *former != actor);
        let disk = now.disk;
        now.former_disks.retain(|former| *former != disk);
        self.begin_refill(turn);
    }

    /// This disk may lack what was acknowledged in this node's name (R17).
    pub(super) fn begin_refill(&mut self, turn: &mut Turn) {
        self.identity.now.refilling = true;
        self.asks.push(Ask::OwnDiskIsNew);
        self.store_identity(turn);
    }

    /// Another process had this node's name for a while, and this one goes on: as its successor, on its own disk. What others made of the
    /// other one they may have made of this actor, too: that it is dead.
    pub(super) fn outlive(&mut self, turn: &mut Turn, life: &Life) {
        self.identity.now.tick = self.identity.now.tick.max(life.tick);
        self.become_another(turn);
        self.succeed(turn, life);
    }

    /// Whether this disk came after another one and was not proven equal to the other replicas since (R17).
    pub(crate) fn is_refilling(&self) -> bool {
        self.identity.now.refilling
    }

    /// What others hold of this node's keys is here.
    pub(crate) fn refilled(&mut self, turn: &mut Turn) {
        self.identity.now.refilling = false;
        turn.effects.push(Effect::Notice(Notice::Refilled));
        self.store_identity(turn);
    }

    /// No context names these any more.
    pub(crate) fn forget_actors(&mut self, turn: &mut Turn, unnamed: &BTreeSet<ActorId>) {
        self.identity.now.former_actors.retain(|actor| !unnamed.contains(actor));
        if !self.identity.is_durable() {
            self.store_identity(turn);
        }
    }

    /// Writes the identity, unless a write is under way: its end begins the next one.
    pub(super) fn store_identity(&mut self, turn: &mut Turn) {
        if self.identity.writing.is_some() {
            return;
        }
        assert!(self.identity.is_followed_by(&self.identity.now), "R16: no older identity is written");
        let ticket = self.tasks.ticket(turn, Task::Identity);
        let ops = vec![self.identity.now.op(false)];
        self.identity.writing = Some(self.identity.now.clone());
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// In each period: what could not be written is written again. No timer is set for that: one
    /// that was set before the clock was put back would come late by as much.
    pub(super) fn store_identity_again(&mut self, turn: &mut Turn) {
        if !self.identity.is_durable() {
            self.store_identity(turn);
        }
    }

    pub(super) fn identity_written(&mut self, turn: &mut Turn, is_ok: bool) {
        debug_assert!(self.identity.writing.is_some(), "a ticket of the identity has its write");
        let Some(written) = self.identity.writing.take() else { return };
        if !is_ok {
            // Without a durable actor this node coordinates nothing; the next period tries again.
            return;
        }
        assert!(self.identity.is_followed_by(&written), "R16: what is durable never goes back");
        self.identity.durable = written;
        if !self.identity.is_durable() {
            self.store_identity(turn);
        }
        self.own_life_changed(turn);
        self.asks.push(Ask::IdentityIsDurable);
    }

    /// The keys whose writes have waited for a dot, if dots can be issued now, or if the actor for which they waited was replaced: then they
    /// ask for the new one.
    pub(crate) fn release_held(&mut self) -> BTreeSet<Bytes> {
        match self.identity.actor_is_named() || !self.identity.now.named {
            true => std::mem::take(&mut self.identity.held),
            false => BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod identity_test;
