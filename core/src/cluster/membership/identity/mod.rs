//! This node's identity while it runs: its actor, dots, boot count and tick.
//!
//! Every change is durable before it is announced, and only one identity write is in flight at a time. `boot`
//! determines the identity at startup, and `own_disk` handles the other members' reports about it.

use super::{Action, BootInfo, Membership, Task};
use crate::base::id::{ActorId, Dot, Millis};
use crate::base::mutant::mutant;
use crate::model::boot;
use crate::model::version::Ballot;
use crate::model::version::DotSet;
use crate::protocol::event::{Durability, Effect, Notice, WriteOp};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeSet;

/// This node's current identity, and the part of it that is durable.
pub(crate) struct RunningIdentity {
    /// The current identity, which is ahead of the disk while a write is pending.
    now: boot::Identity,
    durable: boot::Identity,
    /// The identity in the write that is in flight.
    writing: Option<boot::Identity>,
    /// Keys with a write that waits for a dot.
    held: BTreeSet<Bytes>,
    /// What [`boot::Identity::last_removed`] was when this process started.
    removed_before_start: Option<Millis>,
}

impl RunningIdentity {
    /// Wraps an identity that the server has already synced.
    pub(crate) fn new(identity: boot::Identity) -> RunningIdentity {
        let (durable, removed_before_start) = (identity.clone(), identity.last_removed);
        RunningIdentity { durable, now: identity, writing: None, held: BTreeSet::new(), removed_before_start }
    }

    pub(crate) fn now(&self) -> &boot::Identity {
        &self.now
    }

    /// Returns the identity that is known to be on disk.
    pub(crate) fn durable(&self) -> &boot::Identity {
        &self.durable
    }

    /// Returns whether the actor may issue dots that contexts will name.
    fn actor_is_named(&self) -> bool {
        self.actor_is_durable() && self.durable.named
    }

    /// Returns whether `next` has the same disk as the durable identity, and no lower boot count or tick.
    fn is_followed_by(&self, next: &boot::Identity) -> bool {
        next.disk == self.durable.disk && next.boots >= self.durable.boots && next.tick >= self.durable.tick
    }

    fn actor_is_durable(&self) -> bool {
        self.durable.incarnation.actor == self.now.incarnation.actor
    }

    /// Returns whether the current identity is durable. The dot counter need not be.
    pub(crate) fn is_durable(&self) -> bool {
        let (now, durable) = (&self.now, &self.durable);
        self.actor_is_durable()
            && (now.boots, now.tick, now.named) == (durable.boots, durable.tick, durable.named)
            && (&now.former_actors, &now.former_disks) == (&durable.former_actors, &durable.former_disks)
            && now.rebuilding == durable.rebuilding
    }
}

impl Membership {
    /// Returns the very last write of a clean shutdown, or `None` while the identity is not durable.
    ///
    /// A node that never served does not mark it as clean: no member has confirmed that this disk is the
    /// newest, and another boot from the same image may have used its actor.
    pub(crate) fn clean_marker(&self) -> Option<WriteOp> {
        (self.identity.is_durable() && !self.is_leaving())
            .then(|| self.identity.now.op(self.is_serving() && !self.actor_is_unvouched()))
    }

    /// Returns whether the actor was resumed from a marker that may still turn out to be outdated.
    fn actor_is_unvouched(&self) -> bool {
        self.identity.now.resumed && !self.is_vouched_for()
    }

    /// Switches to a new actor if the resumed one is not vouched for, rather than waiting for an offline
    /// member.
    pub(super) fn replace_unvouched_actor(&mut self, ctx: &mut StepContext) {
        let is_unvouched = self.actor_is_unvouched();
        // Check only once: an actor that was vouched for stays so.
        self.identity.now.resumed = false;
        if is_unvouched {
            self.start_new_actor(ctx);
        }
    }

    /// Returns the actor that issues this node's dots.
    pub(crate) fn actor(&self) -> ActorId {
        self.identity.now().incarnation.actor
    }

    /// Returns this node's identity.
    pub(crate) fn identity(&self) -> &RunningIdentity {
        &self.identity
    }

    /// Records that a key was garbage-collected which this actor had written, up to this counter. See
    /// [`boot::Identity::collected`].
    pub(crate) fn record_collected(&mut self, counter: u64) {
        self.identity.now.collected = self.identity.now.collected.max(counter);
    }

    /// Records that a key with a write from this time may be collected. It is durable with the next tick.
    pub(crate) fn record_removal(&mut self, written_at: Millis) {
        self.identity.now.last_removed = self.identity.now.last_removed.max(Some(written_at));
    }

    /// Returns the time of the latest write of any key that an earlier process collected, whose GC markers are lost.
    pub(crate) fn collected_before_start(&self) -> Option<Millis> {
        self.identity.removed_before_start
    }

    /// Returns the ballot at or below which this node refuses to vote on any atomic key (R24).
    pub(crate) fn ballot_floor(&self) -> Ballot {
        self.identity.now.ballot_floor
    }

    /// Raises the floor before a key with this ballot is collected. It is durable with the next tick.
    pub(crate) fn raise_ballot_floor(&mut self, ballot: Ballot) {
        self.identity.now.ballot_floor = self.identity.now.ballot_floor.max(ballot);
    }

    /// Issues a dot for a key that has a context. Returns `None` until it is durable that contexts may name
    /// this actor.
    pub(crate) fn issue_dot(&mut self, ctx: &mut StepContext) -> Option<Dot> {
        self.replace_unvouched_actor(ctx);
        if !self.identity.now.named {
            self.identity.now.named = true;
            self.store_identity(ctx);
        }
        self.identity.actor_is_named().then(|| self.next_dot())
    }

    /// Issues a dot for a register. Nothing must be durable first, because no context keeps the actor, and a
    /// boot without a clean marker starts a new one anyway.
    pub(crate) fn issue_register_dot(&mut self, ctx: &mut StepContext) -> Dot {
        self.replace_unvouched_actor(ctx);
        self.next_dot()
    }

    fn next_dot(&mut self) -> Dot {
        let incarnation = &mut self.identity.now.incarnation;
        let issued = incarnation.issued;
        incarnation.issued += 1;
        assert!(incarnation.issued > issued, "the dot counter strictly increases");
        Dot { actor: incarnation.actor, counter: incarnation.issued }
    }

    /// Returns the last dot that was issued. Its counter is 0 before the first.
    pub(crate) fn last_dot(&self) -> Dot {
        let incarnation = self.identity.now.incarnation;
        Dot { actor: incarnation.actor, counter: incarnation.issued }
    }

    /// Registers an active key whose write waits for a dot.
    pub(crate) fn hold(&mut self, active: Bytes) {
        self.identity.held.insert(active);
    }

    /// Returns the highest counter of this node's actor in any key that it has garbage collected.
    pub(crate) fn collected_counter(&self) -> u64 {
        self.identity.now.collected
    }

    /// Checks incoming dots of a key against the stored ones. If they include a later dot of this node's
    /// actor, the node has lost data, and switches to a new actor (riak_kv#679, PR#1094, PR#1643).
    pub(crate) fn observe(&mut self, ctx: &mut StepContext, incoming: &DotSet, known: &DotSet) {
        let actor = self.identity.now.incarnation.actor;
        // A garbage-collected key is no sign of data loss.
        let (seen, mine) = (incoming.last(actor), known.last(actor).max(self.identity.now.collected));
        if seen > mine {
            self.amnesia(ctx, Dot { actor, counter: seen });
        }
    }

    /// Like [`Membership::observe`], but compares with the actor's counter over all keys.
    pub(crate) fn observe_dot(&mut self, ctx: &mut StepContext, dot: Dot) {
        let incarnation = self.identity.now.incarnation;
        if dot.actor == incarnation.actor && dot.counter > incarnation.issued {
            self.amnesia(ctx, dot);
        }
    }

    /// Like [`Membership::observe_dot`], for a set of dots. A fallback replica can check no more than this,
    /// because it may have replayed and deleted the hints with its own dots.
    pub(crate) fn observe_all(&mut self, ctx: &mut StepContext, seen: &DotSet) {
        let actor = self.actor();
        self.observe_dot(ctx, Dot { actor, counter: seen.last(actor) });
    }

    fn amnesia(&mut self, ctx: &mut StepContext, seen: Dot) {
        ctx.counters.amnesias += 1;
        let issued = self.identity.now.incarnation.issued;
        ctx.effects.push(Effect::Notice(Notice::Amnesia { seen, issued }));
        self.start_new_actor(ctx);
    }

    /// Switches to a new actor, because dots of the current one may exist elsewhere but not here. An actor
    /// that no context names has issued none, and is kept.
    pub(crate) fn renew(&mut self, ctx: &mut StepContext) {
        if self.identity.now.named {
            self.start_new_actor(ctx);
        }
    }

    /// Starts a new actor, which must be durable before it issues a dot that a context names.
    fn start_new_actor(&mut self, ctx: &mut StepContext) {
        if mutant!(ctx, StableActor) {
            return;
        }
        let actor = ActorId(ctx.random());
        self.identity.now.renew(actor);
        debug_assert!(
            !self.identity.actor_is_named(),
            "no context names a new actor before the actor is durable"
        );
        self.store_identity(ctx);
    }

    /// Increments the tick and returns it. Members that learn it will recognize an earlier image of this disk
    /// as outdated. The tick is announced once [`RunningIdentity::durable`] has it.
    pub(crate) fn bump_tick(&mut self, ctx: &mut StepContext) -> u64 {
        self.identity.now.tick += 1;
        self.store_identity(ctx);
        self.identity.now.tick
    }

    /// Makes this disk the successor of the one in `boot_info`: it continues that disk's boot count, and that
    /// disk's actors are dead. This disk is rebuilt, unless the other one left the cluster and so handed its keys over.
    pub(super) fn succeed(&mut self, ctx: &mut StepContext, boot_info: &BootInfo) {
        let now = &mut self.identity.now;
        now.boots = now.boots.max(boot_info.boots.saturating_add(1));
        let disks = [boot_info.disk].into_iter().chain(boot_info.former_disks.iter().copied());
        boot::prepend_bounded(&mut now.former_disks, disks.collect::<Vec<_>>(), boot::FORMER_DISKS_MAX);
        let actors = [boot_info.actor].into_iter().chain(boot_info.former_actors.iter().copied());
        boot::prepend_bounded(&mut now.former_actors, actors.collect::<Vec<_>>(), boot::FORMER_ACTORS_MAX);
        let actor = now.incarnation.actor;
        now.former_actors.retain(|former| *former != actor);
        let disk = now.disk;
        now.former_disks.retain(|former| *former != disk);
        if self.namesake_disks.contains(&boot_info.disk) {
            self.store_identity(ctx);
        } else {
            self.begin_rebuild(ctx);
        }
    }

    /// Starts a rebuild, because this disk may lack writes that were acknowledged under this node's name
    /// (R17).
    pub(super) fn begin_rebuild(&mut self, ctx: &mut StepContext) {
        self.identity.now.rebuilding = true;
        self.rebuilt_ranges = None;
        self.actions.push(Action::OwnDiskIsNew);
        self.store_identity(ctx);
    }

    /// Makes this process the successor of another that had this node's name for a while. It also starts a
    /// new actor, because members may have concluded that the current one is dead.
    pub(super) fn outlive(&mut self, ctx: &mut StepContext, boot_info: &BootInfo) {
        self.identity.now.tick = self.identity.now.tick.max(boot_info.tick);
        self.start_new_actor(ctx);
        self.succeed(ctx, boot_info);
    }

    /// Returns whether this disk replaced another and has not been proven equal to the other replicas since
    /// (R17).
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.identity.now.rebuilding
    }

    /// Ends the rebuild: this node now has everything that the other replicas hold of its keys.
    pub(crate) fn rebuilt(&mut self, ctx: &mut StepContext) {
        self.identity.now.rebuilding = false;
        self.rebuilt_ranges = None;
        ctx.effects.push(Effect::Notice(Notice::Rebuilt));
        self.store_identity(ctx);
    }

    /// Removes former actors that no context names any more.
    pub(crate) fn forget_actors(&mut self, ctx: &mut StepContext, unnamed: &BTreeSet<ActorId>) {
        self.identity.now.former_actors.retain(|actor| !unnamed.contains(actor));
        if !self.identity.is_durable() {
            self.store_identity(ctx);
        }
    }

    /// Writes the identity. If a write is in flight, its completion starts the next one.
    pub(super) fn store_identity(&mut self, ctx: &mut StepContext) {
        if self.identity.writing.is_some() {
            return;
        }
        assert!(self.identity.is_followed_by(&self.identity.now), "R16: no older identity is written");
        let ticket = self.tasks.ticket(ctx, Task::Identity);
        let ops = vec![self.identity.now.op(false)];
        self.identity.writing = Some(self.identity.now.clone());
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// Retries a failed identity write. This runs in each period rather than on a timer, which would be late
    /// if the clock were set back.
    pub(super) fn retry_identity_write(&mut self, ctx: &mut StepContext) {
        if !self.identity.is_durable() {
            self.store_identity(ctx);
        }
    }

    pub(super) fn identity_written(&mut self, ctx: &mut StepContext, is_ok: bool) {
        debug_assert!(self.identity.writing.is_some(), "an identity ticket has a write in flight");
        let Some(written) = self.identity.writing.take() else { return };
        if !is_ok {
            // Without a durable actor this node coordinates nothing; the next period tries again.
            return;
        }
        assert!(self.identity.is_followed_by(&written), "R16: what is durable never goes back");
        self.identity.durable = written;
        if !self.identity.is_durable() {
            self.store_identity(ctx);
        }
        self.own_boot_info_changed(ctx);
        self.actions.push(Action::IdentityIsDurable);
    }

    /// Returns the keys whose writes waited for a dot, once dots can be issued. It also returns them if the
    /// actor was replaced, so that they request a dot of the new one.
    pub(crate) fn release_held(&mut self) -> BTreeSet<Bytes> {
        match self.identity.actor_is_named() || !self.identity.now.named {
            true => std::mem::take(&mut self.identity.held),
            false => BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod identity_test;
