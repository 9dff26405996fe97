//! A member's side of a GC round: it answers `Confirm`, `Hold` and `Close`.
//!
//! A member confirms a key only to the key's GC coordinator, so that a single node collects and checkpoints
//! it. Every member of the scope confirms that it holds no hint of the key and coordinates no write to it. A
//! primary also confirms that its *durable* state is exactly the proposed one. Confirming creates a GC
//! marker, which `gate` enforces.
//!
//! Before it checks anything, the member persists a new tick, ordered after all earlier writes. This makes
//! those writes durable, and lets `membership` detect a disk that is rolled back to before the answer.
//!
//! A late `Close` is still true, so a replica may act on it at any time. A primary that misses it keeps the agreed
//! state, which shows no value and is collected again. A GC coordinator that dies after the `Hold` leaves only
//! harmless markers.
//!
//! A put during a round changes the state at its coordinator, which then keeps everything. Replicas that have
//! closed accept the new version, and count the tombstone as seen. A lattice that was reset under delete-wins keeps
//! its record, because its epoch must not restart.

use super::gc_coordinator::round_timeout_ms;
use super::gc_marker::GcMarker;
use super::{Action, GcView, Task, TickWaiter, TombstoneGc};
use crate::base::id::{ActorId, KeyspaceId, Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::model::catalog::{KeyspaceEntry, Protocol};
use crate::model::target::Target;
use crate::model::version::{FIRST_ATTEMPTS, KeyState, Kind, codec};
use crate::protocol::event::{Effect, Record, StorageFailure};
use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate, KEYS_MAX, TombstoneGcMessage};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Identifies a round on a member: its GC coordinator and its id.
pub(crate) type RoundId = (NodeId, OpId);

/// What closing a round does to a stored key.
pub(crate) enum CloseOutcome {
    /// The key stays, with a shorter context.
    Shorter(KeyState),
    /// The key is removed. `remains` is the state to remember, and `upto` is the last of this node's own dots
    /// in it.
    Gone { remains: KeyState, upto: u64 },
}

/// The requests that a member is processing for GC coordinators.
#[derive(Default)]
pub(super) struct Member {
    asked: BTreeMap<RoundId, ConfirmRequest>,
    /// The last reply to each GC coordinator, for duplicate requests.
    answered: BTreeMap<NodeId, (OpId, Vec<bool>, u64)>,
    /// The rounds with keys whose closing is not durable yet.
    closing: BTreeMap<RoundId, Closing>,
    /// Keys that are closed only once the given tick, and so all earlier writes, are durable.
    awaiting_tick: Vec<(u64, RoundId, Vec<Target>)>,
    pub(super) counts: Counts,
}

/// A placeholder for a tick that was requested but not yet assigned.
const TICK_UNKNOWN: u64 = u64::MAX;

/// Counters since startup.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) reaped: u64,
    pub(super) retired: u64,
    /// The number of rounds that were refused, cut short or not begun because the GC markers were full.
    pub(super) refusals: u64,
}

struct ConfirmRequest {
    subjects: Vec<(Target, KeyState, GcCandidate)>,
    confirmed: Vec<bool>,
    /// Once this tick is durable, so is every write submitted before the request.
    tick: u64,
    /// The number of keys still being read, or `None` if the checks have not begun.
    unread: Option<usize>,
}

struct Closing {
    left: usize,
    failed: bool,
}

#[cfg(test)]
impl Member {
    pub(super) fn last_answer(&self, coordinator: NodeId) -> Option<(OpId, Vec<bool>)> {
        self.answered.get(&coordinator).map(|(round, confirmed, _)| (*round, confirmed.clone()))
    }
}

impl TombstoneGc {
    /// Handles a tombstone GC message from a member.
    pub(crate) fn message(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        from: NodeId,
        message: TombstoneGcMessage,
    ) {
        match message {
            TombstoneGcMessage::Confirm { round, members, keyspace, subjects } => {
                let keyspace =
                    cluster_view.place.metadata_service.by_id(keyspace).filter(|_| !cluster_view.is_paused());
                self.on_confirm(cluster_view, (from, round), &members, keyspace, subjects);
            }
            TombstoneGcMessage::Hold { round, keyspace, keys, ticks } => {
                self.on_hold(ctx, cluster_view, (from, round), keyspace, keys, &ticks);
            }
            TombstoneGcMessage::Close { round, keyspace, subjects } => {
                self.close(cluster_view, (from, round), keyspace, subjects);
            }
            TombstoneGcMessage::Confirmed { round, confirmed, tick } => {
                self.confirmed(ctx, cluster_view, from, round, &confirmed, tick);
            }
            TombstoneGcMessage::Held { round, held } => self.held(ctx, cluster_view, from, round, held),
            TombstoneGcMessage::Closed { round } => self.closed(from, round),
            TombstoneGcMessage::ActorQuery { round, actors } => {
                self.on_roll_call(cluster_view, from, round, actors)
            }
            TombstoneGcMessage::ActorReply { round, named } => self.on_roll_call_reply(from, round, &named),
        }
    }

    fn on_confirm(
        &mut self,
        cluster_view: &GcView,
        of: RoundId,
        members: &[NodeId],
        keyspace: Option<Arc<KeyspaceEntry>>,
        subjects: Vec<GcCandidate>,
    ) {
        let (coordinator, round) = of;
        let answered = self.member.answered.get(&coordinator);
        if let Some((_, confirmed, tick)) = answered.filter(|(last, _, _)| *last == round) {
            let message = TombstoneGcMessage::Confirmed { round, confirmed: confirmed.clone(), tick: *tick };
            return self.send(coordinator, message);
        }
        if self.member.asked.contains_key(&of) {
            return;
        }
        let count = subjects.len();
        let bytes_max = cluster_view.config.gc_marker_bytes;
        let is_full = self.gc_markers.bytes() >= bytes_max;
        self.member.counts.refusals += u64::from(is_full);
        let known = keyspace.filter(|entry| {
            count <= KEYS_MAX
                && !cluster_view.place.metadata_service.may_import(entry)
                && !is_full
                && subjects.iter().all(|subject| !subject.key.is_empty())
        });
        let Some(entry) = known else {
            let message = TombstoneGcMessage::Confirmed { round, confirmed: vec![false; count], tick: 0 };
            return self.send(coordinator, message);
        };
        let kind = entry.settings.policy.kind();
        let mut known = Vec::with_capacity(count);
        let mut confirmed = vec![true; count];
        for (index, subject) in subjects.into_iter().enumerate() {
            let target = Target::new(entry.clone(), &subject.key);
            let outline = codec::outline(&subject.outline.head).ok().filter(|state| state.kind() == kind);
            // The coordinator may have forgotten a member that this node has not.
            let asks_scope =
                cluster_view.scope(&target.entry, target.token).iter().all(|node| members.contains(node));
            confirmed[index] =
                outline.is_some() && asks_scope && cluster_view.collector(&target) == Some(coordinator);
            confirmed[index] &= self.gc_markers.has_room_for(&subject.action, bytes_max);
            confirmed[index] &= cluster_view.may_collect(&entry, target.token);
            if let Some(outline) = outline.as_ref().filter(|_| confirmed[index]) {
                self.actions.push(Action::RaiseBallotFloor(outline.ballots().0));
                if subject.action == GcAction::Remove
                    && cluster_view.place.metadata_service.catalog().protocol() >= Protocol::V11
                {
                    self.actions.push(Action::RecordRemoval(Millis(outline.stamp().millis)));
                }
            }
            self.gc_markers.watch(target.storage_key.clone(), round);
            known.push((target, outline.unwrap_or_else(|| KeyState::empty(kind)), subject));
        }
        // A coordinator runs one round at a time, so any older request was abandoned.
        let given_up: Vec<RoundId> =
            self.member.asked.keys().filter(|(whose, _)| *whose == coordinator).copied().collect();
        given_up.into_iter().for_each(|old| drop(self.take_confirm_request(old)));
        let tick = TICK_UNKNOWN;
        self.member.asked.insert(of, ConfirmRequest { subjects: known, confirmed, tick, unread: None });
        self.actions.push(Action::Tick(TickWaiter::Inquiry(of)));
    }

    /// Drops all pending `Confirm` requests without answering them.
    pub(super) fn drop_confirm_requests(&mut self) {
        let asked: Vec<RoundId> = self.member.asked.keys().copied().collect();
        asked.into_iter().for_each(|of| drop(self.take_confirm_request(of)));
    }

    fn take_confirm_request(&mut self, of: RoundId) -> Option<ConfirmRequest> {
        let request = self.member.asked.remove(&of)?;
        for (target, _, _) in &request.subjects {
            self.gc_markers.unwatch(&target.storage_key, of.1);
        }
        Some(request)
    }

    /// Continues the work that waited for a tick. The tick is durable, and so are all writes submitted before
    /// it was requested.
    pub(crate) fn tick_is_durable(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let tick = cluster_view.identity.durable().tick;
        let asked = self.member.asked.iter();
        let due = asked.filter(|(_, request)| request.unread.is_none() && request.tick <= tick);
        let due: Vec<RoundId> = due.map(|(of, _)| *of).collect();
        due.into_iter().for_each(|of| self.check_confirm_request(ctx, cluster_view, of));
        let (ready, waiting) =
            std::mem::take(&mut self.member.awaiting_tick).into_iter().partition(|(at, _, _)| *at <= tick);
        self.member.awaiting_tick = waiting;
        let ready: Vec<(u64, RoundId, Vec<Target>)> = ready;
        for (_, of, targets) in ready {
            self.close_keys(of, targets);
        }
    }

    /// Checks the keys of a `Confirm` request, once all earlier writes are durable.
    fn check_confirm_request(&mut self, ctx: &mut StepContext, cluster_view: &GcView, of: RoundId) {
        let Some(mut request) = self.member.asked.remove(&of) else { return };
        let mut reads = Vec::new();
        let objects = request.subjects.iter().map(|(target, _, _)| target.storage_key.clone()).collect();
        let in_flight = cluster_view.writes.among(&objects);
        for (index, (target, _, subject)) in request.subjects.iter().enumerate() {
            let is_quiet = !in_flight.contains(&target.storage_key)
                && self.is_quiescent(ctx, cluster_view, target, of.1);
            request.confirmed[index] &= is_quiet || may_be_busy(cluster_view, target, subject);
            let may_store = cluster_view.is_primary(target) || cluster_view.may_store_former_copies();
            if request.confirmed[index] && may_store {
                reads.push((index, target.storage_key.clone()));
            }
        }
        request.unread = Some(reads.len());
        self.member.asked.insert(of, request);
        for (index, key) in reads {
            let ticket = self.tasks.ticket(ctx, Task::Check(of, index));
            ctx.effects.push(Effect::ReadHead { ticket, key });
        }
        self.answer_if_complete(cluster_view, of);
    }

    /// Returns whether no work on a key has begun on this node since the request, and no hint of it is
    /// stored.
    fn is_quiescent(&self, ctx: &StepContext, cluster_view: &GcView, target: &Target, round: OpId) -> bool {
        let key = &target.storage_key;
        let hinted = cluster_view.hints.holds(key) && !mutant!(ctx, ReapWithoutHintCheck);
        self.gc_markers.is_untouched(key, round) && !hinted && !cluster_view.place.copies.is_busy(key)
    }

    /// Compares the stored state of a key with the proposed one.
    pub(crate) fn on_state_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        of: RoundId,
        index: usize,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(mut request) = self.member.asked.remove(&of) else { return };
        let (target, outline, subject) = &request.subjects[index];
        // A fallback replica must have no record, because `Close` would not remove it.
        let is_primary = cluster_view.is_primary(target);
        let is_empty_fallback = !is_primary && matches!(result, Ok(None));
        let kind = target.entry.settings.policy.kind();
        let held = if is_primary { ctx.outline_of(kind, &target.storage_key, result).ok() } else { None };
        // By each primary's own clock, an expired value must be expired and an `lww` timestamp must be in the
        // past.
        let now = ctx.now.min(cluster_view.membership.wall_time(ctx.now));
        let may_be_busy = may_be_busy(cluster_view, target, subject);
        let agrees = held.is_some_and(|held| {
            let is_due = held.collectable_at().is_some_and(|at| at <= now);
            match (&subject.action, &held, &outline) {
                // The proposal may hold a version whose dot would be forgotten.
                _ if held.open_proposal().is_some() => false,
                // Only some replicas may have joined the fragments before they expired. Repair cannot even that out,
                // because this round's markers cover both forms.
                (GcAction::Remove, KeyState::Lattice(held), KeyState::Lattice(proposed)) => {
                    is_due && held.epoch == proposed.epoch && held.seen() == proposed.seen()
                }
                (_, KeyState::Causal(held), KeyState::Causal(proposed)) if may_be_busy => {
                    proposed.seen().within(held.seen()) && !held.has_abandoned_attempt()
                }
                (action, ..) => held.digest() == outline.digest() && (*action != GcAction::Remove || is_due),
            }
        });
        request.confirmed[index] &= (agrees || is_empty_fallback)
            && (may_be_busy || self.is_quiescent(ctx, cluster_view, target, of.1));
        request.unread = request.unread.map(|unread| unread.saturating_sub(1));
        self.member.asked.insert(of, request);
        self.answer_if_complete(cluster_view, of);
    }

    fn answer_if_complete(&mut self, cluster_view: &GcView, of: RoundId) {
        if self.member.asked.get(&of).is_none_or(|request| request.unread != Some(0)) {
            return;
        }
        let Some(request) = self.take_confirm_request(of) else { return };
        let (coordinator, round) = of;
        let (confirmed, tick) = (request.confirmed, request.tick);
        for ((target, outline, subject), yes) in request.subjects.into_iter().zip(&confirmed) {
            if *yes && subject.action != GcAction::Agree {
                self.create_gc_marker(cluster_view, round, &target, outline, subject, false);
            }
        }
        self.member.answered.insert(coordinator, (round, confirmed.clone(), tick));
        self.actions.push(Action::SendEntries(coordinator, vec![cluster_view.place.own]));
        self.send(coordinator, TombstoneGcMessage::Confirmed { round, confirmed, tick });
    }

    /// Creates a GC marker. Returns whether it closes an existing marker of the same state.
    fn create_gc_marker(
        &mut self,
        cluster_view: &GcView,
        round: OpId,
        target: &Target,
        outline: KeyState,
        subject: GcCandidate,
        closed: bool,
    ) -> bool {
        self.gc_markers.withdraw_proposed(&target.storage_key);
        let older = self.gc_markers.get(&target.storage_key);
        let older = older.as_deref();
        let same = older.filter(|older| closed && older.is_of(&outline));
        let (was_there, touched) = (same.is_some(), same.is_some_and(|older| older.touched));
        let GcCandidate { outline: record, action, .. } = subject;
        let mut gc_marker = GcMarker::new(round, outline, record, action, older);
        (gc_marker.closed, gc_marker.touched) = (closed, touched);
        let scope = cluster_view.place.replica_map(&target.entry).scope(target.token);
        // Twice the timeout leaves a slow disk the time to close the key.
        let active_ms = 2 * round_timeout_ms(cluster_view.config);
        self.gc_markers.insert(target.storage_key.clone(), gc_marker, scope, active_ms);
        was_there
    }

    /// Handles `Hold`, which follows once all members have confirmed. The reply is sent only after the
    /// members' ticks are persisted here, so that this node can detect a rollback of any of their disks, even
    /// after a crash.
    fn on_hold(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        of: RoundId,
        keyspace: KeyspaceId,
        keys: Vec<Bytes>,
        ticks: &[(NodeId, u64)],
    ) {
        if !self.holds_gc_markers(cluster_view, of.1, keyspace, &keys) {
            return self.send(of.0, TombstoneGcMessage::Held { round: of.1, held: false });
        }
        if let Some(entry) = cluster_view.place.metadata_service.by_id(keyspace) {
            let mut agreed = BTreeSet::new();
            for key in &keys {
                let storage_key = Target::new(entry.clone(), key).storage_key;
                if self.gc_markers.agree(&storage_key) {
                    agreed.insert(storage_key);
                }
            }
            // No replica has an older state any more, and none drops what replaced it before this node has
            // replied. Only a read with replies from both before and after now could bring that state back.
            if !agreed.is_empty() {
                self.actions.push(Action::RestartReads(agreed));
            }
        }
        // If entries were lost, gossip delivers the missing ticks, and the coordinator repeats its request.
        let known = |(node, tick): &(NodeId, u64)| {
            cluster_view.membership.boot_info_of(*node).is_some_and(|boot_info| boot_info.tick >= *tick)
        };
        if ticks.iter().all(known) {
            let ticket = self.tasks.ticket(ctx, Task::MembersPersisted(of, keyspace, keys));
            self.actions.push(Action::PersistMembers(ticket));
        }
    }

    pub(super) fn holds_gc_markers(
        &self,
        cluster_view: &GcView,
        round: OpId,
        keyspace: KeyspaceId,
        keys: &[Bytes],
    ) -> bool {
        let Some(entry) = cluster_view.place.metadata_service.by_id(keyspace) else { return false };
        keys.iter().all(|key| {
            !key.is_empty() && self.gc_markers.holds(&Target::new(entry.clone(), key).storage_key, round)
        })
    }

    /// Handles `Close`: all members have confirmed and held, so the stored states are removed or shortened.
    fn close(
        &mut self,
        cluster_view: &GcView,
        of: RoundId,
        keyspace: KeyspaceId,
        subjects: Vec<GcCandidate>,
    ) {
        let Some(entry) = cluster_view.place.metadata_service.by_id(keyspace) else { return };
        let kind = entry.settings.policy.kind();
        let (mut targets, mut behind) = (Vec::new(), Vec::new());
        let registers = subjects.iter().filter(|subject| kind == Kind::Lww && !subject.key.is_empty());
        let objects = registers.map(|subject| Target::new(entry.clone(), &subject.key).storage_key).collect();
        let in_flight = cluster_view.writes.among(&objects);
        for subject in subjects {
            let outline = codec::outline(&subject.outline.head).ok().filter(|state| state.kind() == kind);
            let is_to_end = !subject.key.is_empty() && subject.action != GcAction::Agree;
            let Some(outline) = outline.filter(|_| is_to_end) else { continue };
            let target = Target::new(entry.clone(), &subject.key);
            // A node that restarted in the meantime has no marker. It creates one now, before it removes the
            // record.
            let was_there = self.create_gc_marker(cluster_view, of.1, &target, outline, subject, true);
            if !in_flight.contains(&target.storage_key) {
                self.gc_markers.settle(&target.storage_key);
            }
            if !cluster_view.is_primary(&target) {
                self.gc_markers.pack_closed(&target.storage_key);
                continue;
            }
            // A new marker does not know about `lww` writes submitted before it, so those must complete
            // first.
            if was_there || kind != Kind::Lww { targets.push(target) } else { behind.push(target) }
        }
        if targets.is_empty() && behind.is_empty() {
            return self.send(of.0, TombstoneGcMessage::Closed { round: of.1 });
        }
        let left = targets.len() + behind.len();
        self.member.closing.insert(of, Closing { left, failed: false });
        if !behind.is_empty() {
            self.actions.push(Action::Tick(TickWaiter::Ends(of, behind)));
        }
        self.close_keys(of, targets);
    }

    fn close_keys(&mut self, of: RoundId, targets: Vec<Target>) {
        self.actions.extend(targets.into_iter().map(|target| Action::Close(target, of)));
    }

    /// Assigns the tick that an `Action::Tick` requested.
    pub(crate) fn ticked(&mut self, behind: TickWaiter, tick: u64) {
        match behind {
            TickWaiter::Inquiry(of) => {
                self.member.asked.get_mut(&of).into_iter().for_each(|request| request.tick = tick);
            }
            TickWaiter::Ends(of, targets) => self.member.awaiting_tick.push((tick, of, targets)),
        }
    }

    /// Decides what happens to the stored state of a key whose marker is closed: its context loses the
    /// retired dots, or it is removed if it has nothing new. `own` is this node's actor.
    pub(crate) fn close_key(
        &mut self,
        own: ActorId,
        target: &Target,
        state: &KeyState,
        is_stored: bool,
    ) -> Option<CloseOutcome> {
        let gc_marker = self.gc_markers.get(&target.storage_key)?;
        let outcome = if gc_marker.removes(state) {
            let remains = match state {
                KeyState::Lww(_) | KeyState::Atomic(_) => KeyState::empty(state.kind()),
                _ => gc_marker.remains(),
            };
            // A `Close` is repeated if its acknowledgement is slow.
            if is_stored {
                self.member.counts.reaped += 1;
                self.index.collected(&target.storage_key);
            }
            Some(CloseOutcome::Gone { remains, upto: state.seen().last(own) })
        } else if !state.is_empty()
            && let Some(shorter) = gc_marker.shortened(state)
        {
            self.member.counts.retired += 1;
            Some(CloseOutcome::Shorter(shorter))
        } else {
            None
        };
        self.gc_markers.pack_closed(&target.storage_key);
        outcome
    }

    /// Records that closing one key of a round is durable, was not needed, or failed. Returns whether to send
    /// `Closed` to the round's coordinator.
    pub(crate) fn on_key_closed(
        &mut self,
        own: NodeId,
        coordinator: NodeId,
        round: OpId,
        is_ok: bool,
    ) -> bool {
        let of = (coordinator, round);
        let Some(closing) = self.member.closing.get_mut(&of) else { return false };
        closing.left -= 1;
        closing.failed |= !is_ok;
        if closing.left > 0 {
            return false;
        }
        let failed = closing.failed;
        self.member.closing.remove(&of);
        if !failed && coordinator == own {
            self.closed(coordinator, round);
        }
        !failed && coordinator != own
    }
}

/// Returns whether this node may confirm a key whose state has moved on. The dots of first attempts have done their job
/// at a primary that has stored them, whatever it has stored since. A key that is never idle could not retire them
/// otherwise, and would soon have no room for more.
fn may_be_busy(cluster_view: &GcView, target: &Target, subject: &GcCandidate) -> bool {
    matches!(&subject.action, GcAction::Retire(actors) if actors[..] == [FIRST_ATTEMPTS])
        && cluster_view.is_primary(target)
        && !cluster_view.hints.holds(&target.storage_key)
}
