//! Tombstone garbage collection (GC). Tombstones, expired values and dead actors are removed only once no
//! older state of their key can exist anywhere (R9, R14). `docs/decisions/repair.md` has the proof.
//!
//! ```text
//!   write path, walk ─▶ key ranges with something to collect                    index, walk
//!   GC coordinator   ─▶ scans the heads of a range ─▶ a batch of keys           candidates
//!                    ─▶ Confirm ─▶ Hold ─▶ Close, with the keys' scopes         gc_coordinator, pace
//!                    ─▶ checkpoints a lattice before its dead actors retire     checkpoints
//!   each member      ─▶ nothing in flight, nothing older: a GC marker           member, gc_markers
//!                    ─▶ what a marker covers is neither accepted nor sent       gc_marker, gate
//! ```
//!
//! The *GC coordinator* of a key is its first primary that is not forgotten. A key's *scope* is its primaries
//! and fallback replicas. To *reap* a key is to remove its record; to *retire* a dead actor is to remove it
//! from a context. An actor is *dead* once its node has announced a successor.
//!
//! Nothing is collected by age alone, because that resurrects data. Hiding expired values from readers is the
//! job of `model::version::expiry`.

mod backlog;
mod batch;
mod candidates;
mod checkpoints;
mod gate;
mod gc_coordinator;
mod gc_marker;
mod gc_markers;
mod index;
mod member;
mod pace;
mod pause;
mod roll_call;
mod view;
mod walk;

pub use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate, TombstoneGcMessage};
pub use view::{CollectionProgress, CollectionView};

use crate::base::id::{ActorId, KeyspaceId, Millis, NodeId, Ticket};
use crate::base::mutant::mutant;
use crate::base::ring::{RingToken, Scope};
use crate::cluster::membership::{Membership, RunningIdentity};
use crate::cluster::metadata::MetadataService;
use crate::cluster::placement::Placement;
use crate::model::catalog::KeyspaceEntry;
use crate::model::config::Config;
use crate::model::target::Target;
use crate::model::version::{Ballot, CheckedDots, DotSet, FIRST_ATTEMPTS, KeyState};
use crate::protocol::event::{Record, ScanPage, StorageFailure};
use crate::runtime::step::{self, Component, StepContext, Tasks, Timer};
use crate::services::handoff::Hints;
use bytes::Bytes;
pub(crate) use checkpoints::Checkpoints;
use gc_coordinator::GcCoordinator;
pub(crate) use gc_markers::GcMarkers;
use index::{Index, Note, Scan};
pub(crate) use member::CloseOutcome;
use member::{Member, RoundId};
pub(crate) use pause::has_stable_scope;
use std::collections::BTreeSet;
use walk::Walk;

/// Dead actors are retired from a key's context once it has this many without a live version.
const RETIRE_FROM: usize = 2;
/// The first attempts that a key's context covers are retired once there are this many, even without dead actors.
const RETIRE_FIRST_ATTEMPTS_FROM: usize = 8;
/// GC markers age by at most this many periods at once. Any further time is assumed to be a pause of this
/// node.
const PERIODS_AT_ONCE: u64 = 2;
/// The lifetime of a GC marker under a mutant: long enough for a round, but not for hint replay.
const MUTANT_GC_MARKER_MS: u64 = 150;

/// The read-only state that tombstone GC needs for one handler call.
pub(crate) struct GcView<'a> {
    pub(crate) config: &'a Config,
    pub(crate) place: Placement<'a>,
    pub(crate) membership: &'a Membership,
    pub(crate) identity: &'a RunningIdentity,
    pub(crate) hints: &'a Hints,
    pub(crate) writes: &'a dyn Writes,
    /// Whether no membership change is in progress and this disk holds only keys for which this node is a
    /// primary. `pause` decides what is collected otherwise.
    pub(crate) is_settled: bool,
}

/// The writes in flight on this node.
pub(crate) trait Writes {
    /// Returns those of `objects` that have a write in flight, locally or to other nodes.
    fn among(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes>;

    /// Returns whether a key in `from..to` is being written locally.
    fn any_within(&self, from: &Bytes, to: &Bytes) -> bool;

    /// Returns the storage keys of this node's own copies that are being written.
    fn own(&self) -> Vec<Bytes>;
}

/// A follow-up action that `Node` carries out for tombstone GC. Actions must run in order.
pub(crate) enum Action {
    /// Send a message to a member, which may be this node.
    Send(NodeId, TombstoneGcMessage),
    /// Send a member the gossip entries of these members, which hold their ticks.
    SendEntries(NodeId, Vec<NodeId>),
    /// Make this node's next tick durable, after all writes submitted so far.
    Tick(TickWaiter),
    /// Persist what is known about the members, with a write under this ticket.
    PersistMembers(Ticket),
    /// Restart the reads and inspections of these storage keys that are still gathering replies.
    RestartReads(BTreeSet<Bytes>),
    /// Remove or shorten the stored state of a key whose GC marker is closed.
    Close(Target, RoundId),
    /// Checkpoint a lattice: store the contributions of its dead actors again, under a new dot.
    Checkpoint { target: Target, actors: Vec<ActorId>, did: DotSet },
    /// Refuse votes up to this ballot, because an atomic key that promised it may be removed.
    RaiseBallotFloor(Ballot),
    /// Remember across a restart that a key which was last written at this time may be removed.
    RecordRemoval(Millis),
    /// Get an atomic key, which completes its last round or has its expiry chosen.
    GetAtomic(Target),
    /// Decide the open proposal of a key, which a walk has found after a restart.
    Settle(Target),
    /// Report ranges of the disk that cannot be read.
    Damaged(Vec<(Bytes, Bytes)>),
    /// Report a key that was found on disk with this state, and that may not be tracked in memory.
    Found(Target, Box<KeyState>),
    /// Forget former actors of this node that no context names any more.
    Forget(BTreeSet<ActorId>),
}

/// What is waiting for a tick to become durable.
pub(crate) enum TickWaiter {
    /// A GC coordinator's `Confirm` request.
    Inquiry(RoundId),
    /// The closing of these keys of a round.
    Ends(RoundId, Vec<Target>),
}

/// The purpose of a pending storage operation.
enum Task {
    /// Reads the heads of a range for a batch.
    Candidates(Scan),
    /// Reads a page of a walk that ends at this storage key.
    Walk(Bytes),
    /// Reads the walk's stored position.
    WalkPosition,
    /// Reads the stored state of one key of a `Confirm` request.
    Check(RoundId, usize),
    /// Persists what is known about the members. After that, `Held` may be sent for these keys.
    MembersPersisted(RoundId, KeyspaceId, Vec<Bytes>),
}

impl step::Task for Task {
    const COMPONENT: Component = Component::TombstoneGc;
}

/// The tombstone GC component.
#[derive(Default)]
pub(crate) struct TombstoneGc {
    pub(crate) gc_markers: GcMarkers,
    index: Index,
    walk: Walk,
    member: Member,
    coordinator: GcCoordinator,
    roll_call: roll_call::RollCalls,
    pub(crate) checkpoints: checkpoints::Checkpoints,
    /// The members that were forgotten as of the last period.
    forgotten: Vec<NodeId>,
    /// The number of known actor deaths when a full walk was last scheduled, or `None` if there has been none
    /// since boot.
    walked_deaths: Option<u64>,
    period_at: Millis,
    /// The number of actors in the largest context written in the current interval, and in the previous one.
    largest: [usize; 2],
    tasks: Tasks<Task>,
    actions: Vec<Action>,
}

impl GcView<'_> {
    /// Returns every member of the cluster, including this node.
    fn members(&self) -> impl Iterator<Item = NodeId> {
        self.config.members.iter().map(|member| member.ring.id)
    }

    /// Returns the members whose agreement may be needed. An invited node that has not joined has never held
    /// a key.
    fn members_needed(&self) -> Vec<NodeId> {
        let layout = self.place.metadata_service.layout();
        self.members().filter(|node| !self.place.is_forgotten(*node) && !layout.is_invited(*node)).collect()
    }

    /// Returns the members whose agreement is needed for a key: its scope, without forgotten members.
    fn scope(&self, entry: &KeyspaceEntry, token: RingToken) -> Scope {
        let replica_map = self.place.replica_map(entry);
        let mut scope = replica_map.scope(token);
        scope.retain(|node| !self.place.is_forgotten(*node));
        scope
    }

    /// Returns the needed members that are unreachable.
    fn members_away(&self) -> Vec<NodeId> {
        let mut members = self.members_needed();
        members.retain(|node| !self.place.is_reachable(*node));
        members
    }

    fn collector(&self, target: &Target) -> Option<NodeId> {
        collector(self.place.metadata_service, self.membership, target)
    }

    fn collects(&self, target: &Target) -> bool {
        self.collector(target) == Some(self.place.own)
    }

    fn is_primary(&self, target: &Target) -> bool {
        self.place.replica_map(&target.entry).primaries(target.token).contains(&self.place.own)
    }
}

/// Returns the GC coordinator of a key's slot: its first primary that is not forgotten. That node also
/// checkpoints the slot's lattices. Members that agree on who is forgotten agree on the coordinator.
pub(crate) fn collector(
    metadata_service: &MetadataService,
    membership: &Membership,
    target: &Target,
) -> Option<NodeId> {
    let primaries = metadata_service.replica_map(&target.entry).primaries(target.token);
    primaries.iter().copied().find(|node| !membership.is_forgotten(*node))
}

/// Returns the dead actors that can be retired from a key's context, or none if there are too few to justify
/// a round.
fn to_retire(membership: &Membership, storage_key: &Bytes, state: &KeyState) -> Vec<ActorId> {
    let is_past_term = |actor| CheckedDots::of(storage_key).is_before(actor, state.ballots().1);
    let mut dead = state.retirable(|actor| membership.is_dead_actor(actor) || is_past_term(actor));
    if has_many_first_attempts(state) && dead.contains(&FIRST_ATTEMPTS) {
        // On their own, they can be retired while the key is being written.
        return vec![FIRST_ATTEMPTS];
    }
    if dead.len() < RETIRE_FROM {
        dead.clear();
    }
    dead
}

fn has_many_first_attempts(state: &KeyState) -> bool {
    matches!(state, KeyState::Causal(siblings) if siblings.seen().first_attempts() >= RETIRE_FIRST_ATTEMPTS_FROM)
}

impl TombstoneGc {
    /// Returns the actions queued since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    fn send(&mut self, to: NodeId, message: TombstoneGcMessage) {
        self.actions.push(Action::Send(to, message));
    }

    /// Starts the periodic collection.
    pub(crate) fn start(&mut self, ctx: &mut StepContext) {
        self.gc_markers.set_secret(&ctx.config.fresh_secret);
        self.gc_markers.is_disabled = mutant!(ctx, NoGcMarker);
        if ctx.config.collect_period_ms == 0 {
            return;
        }
        self.period_at = ctx.now;
        ctx.set_timer(ctx.now.after(ctx.config.collect_period_ms), Timer::Collect);
        self.load_walk(ctx);
    }

    /// Handles the period timer: ages the GC markers and continues the walk. Returns whether this node may
    /// run collection rounds and roll calls.
    pub(crate) fn period(&mut self, ctx: &mut StepContext, cluster_view: &GcView) -> bool {
        let period_ms = ctx.config.collect_period_ms;
        if period_ms == 0 {
            return false;
        }
        ctx.set_timer(ctx.now.after(period_ms), Timer::Collect);
        let passed_ms = ctx.now.since(self.period_at).min(PERIODS_AT_ONCE * period_ms);
        self.period_at = ctx.now;
        if !cluster_view.place.members.is_serving {
            return false;
        }
        let away = cluster_view.members_away();
        self.gc_markers.age(passed_ms, &away, TombstoneGc::gc_marker_ms(ctx.config));
        self.index.retain_keyspaces(|keyspace| cluster_view.place.metadata_service.by_id(keyspace).is_some());
        self.coordinator.blocked_by.retain(|node| away.contains(node));
        let forgotten: Vec<NodeId> =
            cluster_view.members().filter(|node| cluster_view.place.is_forgotten(*node)).collect();
        if forgotten != self.forgotten {
            // Slots may have a different GC coordinator now.
            self.forgotten = forgotten;
            self.walk_all(cluster_view);
        }
        // The write path notes keys whose contexts name dead actors, but cannot note those whose actors die
        // later.
        if self.walked_deaths != Some(cluster_view.membership.deaths()) {
            self.walk_all(cluster_view);
        }
        self.continue_walk(ctx, cluster_view);
        true
    }

    /// Handles a plan change: abandons the rounds in progress, and rescans because this node may now
    /// coordinate other slots.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext, cluster_view: &GcView, has_other_holders: bool) {
        self.abandon_round(ctx);
        // The new plan ended that round, not the members that had yet to answer.
        self.coordinator.silent.clear();
        self.drop_confirm_requests();
        self.roll_call.forget_own_call();
        // This visits all markers, and most plans of a change only advance an arc.
        if has_other_holders {
            self.forget_paused_markers(cluster_view);
        }
        if cluster_view.place.metadata_service.layout().moving.is_none() {
            self.walk_all(cluster_view);
        }
    }

    /// Handles the result of a scan of heads.
    pub(crate) fn scanned(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Candidates(scan)) => self.on_candidates_read(ctx, cluster_view, scan, result),
            Some(Task::Walk(to)) => self.walked(ctx, cluster_view, to, result),
            Some(Task::Check(..) | Task::MembersPersisted(..) | Task::WalkPosition) | None => {}
        }
    }

    /// Handles the result of a read.
    pub(crate) fn read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Check(of, index)) => self.on_state_read(ctx, cluster_view, of, index, result),
            Some(Task::Candidates(scan)) => {
                let page = result.map(|record| ScanPage {
                    entries: Vec::from_iter(record.map(|record| (scan.range.0.clone(), record))),
                    ..ScanPage::default()
                });
                self.on_candidates_read(ctx, cluster_view, scan, page);
            }
            Some(Task::WalkPosition) => self.walk.resume(ctx.now, result.ok().flatten()),
            _ => {}
        }
    }

    /// Handles the completion of a write.
    pub(crate) fn written(&mut self, cluster_view: &GcView, ticket: Ticket, is_ok: bool) {
        if let Some(Task::MembersPersisted(of, keyspace, keys)) = self.tasks.remove(ticket).filter(|_| is_ok)
        {
            let held = self.holds_gc_markers(cluster_view, of.1, keyspace, &keys);
            self.send(of.0, TombstoneGcMessage::Held { round: of.1, held });
        }
    }

    /// Returns the lifetime of a GC marker.
    fn gc_marker_ms(config: &Config) -> u64 {
        if !mutant!(config, ReapWithoutHintCheck) { config.gc_marker_ms } else { MUTANT_GC_MARKER_MS }
    }

    /// Notes a state that is about to be written, if it has or will have something to collect. `collects`
    /// returns whether this node is the key's GC coordinator.
    pub(crate) fn note(
        &mut self,
        now: Millis,
        target: &Target,
        state: &KeyState,
        membership: &Membership,
        collects: impl FnOnce() -> bool,
    ) {
        self.gc_markers.withdraw_if_hiding(&target.storage_key, state);
        let actors = match state {
            KeyState::Causal(siblings) => siblings.seen().actors(),
            KeyState::Lattice(fragments) => fragments.seen().actors(),
            KeyState::Lww(_) | KeyState::Atomic(_) => 0,
        };
        self.largest[0] = self.largest[0].max(actors);
        let gone_at = state.collectable_at();
        let is_long = actors > RETIRE_FROM || has_many_first_attempts(state);
        let may_retire = is_long && !to_retire(membership, &target.storage_key, state).is_empty();
        if (gone_at.is_none() && !may_retire) || !collects() {
            return;
        }
        let due = if may_retire { now } else { gone_at.unwrap_or(now).max(now) };
        self.index.note(&target.storage_key, Note::of(&target.storage_key, due).counting(state, now));
    }
}

#[cfg(test)]
mod pace_test;
#[cfg(test)]
mod retirement_test;
#[cfg(test)]
mod tombstone_gc_test;
#[cfg(test)]
mod walk_test;
