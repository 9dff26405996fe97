//! The GC coordinator's side: runs one round at a time for the keys whose first primary is this node.
//!
//! ```text
//!   idle ─▶ gathering ─▶ Confirm ──────────────────────────▶ Hold ─▶ Close, repeated until acknowledged
//!                         └ unconfirmed keys are left out     └ a member has not held: abandoned
//! ```
//!
//! The members of a round are the scopes of its keys (see `batch`). Each member states twice that it rejects
//! what the keys cover, the second time after all have stated it once. There is therefore an instant at which
//! all of them reject it. Any older state was sent before that instant, and either met a GC marker or was
//! lost with the process that it was sent to.

use super::batch::Batch;
use super::candidates::Gathering;
use super::index::KeyRange;
use super::pace::Pace;
use super::{Action, GcView, TombstoneGc};
use crate::base::id::{Millis, NodeId, OpId};
use crate::model::config::Config;
use crate::model::target::Target;
use crate::protocol::message::tombstone_gc::{GcAction, TombstoneGcMessage};
use crate::runtime::step::StepContext;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The maximum number of times that the backoff doubles after rounds that collect nothing.
const FRUITLESS_MAX: u32 = 5;
/// So few refused keys do not slow their keyspace down, even if they are all of a batch.
const REFUSED_KEYS_TOLERATED: usize = 16;
/// The timeout of a round in periods. It is at least `TIMEOUT_MS_MIN`.
const TIMEOUT_PERIODS: u64 = 10;
const TIMEOUT_MS_MIN: u64 = 2_000;
/// The maximum number of rounds whose `Close` is being repeated.
const CLOSING_MAX: usize = 16;
/// With this many, the next round waits for a period, because the members' disks do not keep up.
const CLOSING_TO_WAIT: usize = 4;
/// The number of periods for which a `Close` is repeated. A member that still misses it gets it when it sends
/// collected data.
const CLOSES_MAX: u32 = 20;

/// Returns how long a gathering or a round may take.
pub(super) fn round_timeout_ms(config: &Config) -> u64 {
    (TIMEOUT_PERIODS * config.collect_period_ms).max(TIMEOUT_MS_MIN)
}

/// The state of this node as a GC coordinator.
#[derive(Default)]
pub(super) struct GcCoordinator {
    pub(super) stage: Stage,
    pub(super) pace: Pace,
    closing: BTreeMap<OpId, Ending>,
    pub(super) counts: Counts,
    /// The number of consecutive rounds that collected nothing, for example because of a pending hint or a
    /// constantly written key. Each round costs every member a sync, so the next ones back off.
    fruitless: u32,
    /// The members that had not answered when a round was last abandoned.
    pub(super) silent: BTreeSet<NodeId>,
    /// The members that are down and in the scope of a due range.
    pub(super) blocked_by: BTreeSet<NodeId>,
    pub(super) last_round: Option<Millis>,
}

/// Counters since startup.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) rounds: u64,
    /// The number of abandoned rounds, and of periods in which no round could begin.
    pub(super) blocked: u64,
    pub(super) confirmed: u64,
}

#[derive(Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    Gathering(Gathering),
    Confirming(Round, BTreeMap<NodeId, (Vec<bool>, u64)>),
    Holding(Round, BTreeSet<NodeId>),
}

/// A GC round for one batch of keys.
pub(super) struct Round {
    id: OpId,
    batch: Batch,
    ranges: BTreeSet<KeyRange>,
    /// The union of the batch's scopes.
    members: BTreeSet<NodeId>,
    /// The tick that each member reported when it confirmed.
    ticks: Vec<(NodeId, u64)>,
    until: Millis,
    /// Whether more keys are likely to be ready, so that the next round should follow at once.
    has_backlog: bool,
}

/// A round that all members held, and whose `Close` is being delivered.
struct Ending {
    batch: Batch,
    waiting: BTreeSet<NodeId>,
    times: u32,
}

impl Ending {
    /// Returns a `Close` for each member that has not acknowledged it.
    fn closes(&self, round: OpId) -> Vec<Action> {
        let close = |to: &NodeId| {
            let (keyspace, subjects) = (self.batch.keyspace, self.batch.part_of(*to).cloned().collect());
            Action::Send(*to, TombstoneGcMessage::Close { round, keyspace, subjects })
        };
        self.waiting.iter().map(close).collect()
    }
}

impl TombstoneGc {
    /// Drives this node's own rounds once per period: starts one, times it out, or repeats `Hold`.
    pub(crate) fn own_period(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let may_gather = self.coordinator.pace.period();
        match &mut self.coordinator.stage {
            Stage::Idle if may_gather => self.begin_gathering(ctx, cluster_view),
            Stage::Gathering(gathering) if gathering.until <= ctx.now => {
                // A slow disk must not keep what was found from being collected.
                let gathering = std::mem::take(gathering);
                self.coordinator.stage = Stage::Idle;
                self.finish_gathering(ctx, cluster_view, gathering);
            }
            Stage::Confirming(round, _) | Stage::Holding(round, _) if round.until <= ctx.now => {
                self.abandon_round(ctx)
            }
            _ => self.send_hold(),
        }
    }

    pub(super) fn begin_gathering(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let pace = &self.coordinator.pace;
        let due = self.index.due_keyspaces(ctx.now, pace.turn());
        let keyspaces = VecDeque::from_iter(due.filter(|keyspace| !pace.is_waiting(*keyspace)));
        if keyspaces.is_empty() || cluster_view.is_paused() || !pace.may_search() {
            return;
        }
        let until = ctx.now.after(round_timeout_ms(ctx.config));
        self.gather_next(ctx, cluster_view, Gathering::new(keyspaces, until));
    }

    /// Begins a round by sending `Confirm` to the members of a batch.
    pub(super) fn begin_round(
        &mut self,
        ctx: &mut StepContext,
        batch: Batch,
        ranges: BTreeSet<KeyRange>,
        has_backlog: bool,
    ) {
        self.coordinator.counts.rounds += 1;
        let (id, members, until) = (ctx.op(), batch.members(), ctx.now.after(round_timeout_ms(ctx.config)));
        let round = Round { id, batch, ranges, members, ticks: Vec::new(), until, has_backlog };
        let (members, keyspace) = (Vec::from_iter(round.members.iter().copied()), round.batch.keyspace);
        for &to in &members {
            let subjects = round.batch.part_of(to).cloned().collect();
            self.send(
                to,
                TombstoneGcMessage::Confirm { round: id, members: members.clone(), keyspace, subjects },
            );
        }
        self.coordinator.stage = Stage::Confirming(round, BTreeMap::new());
    }

    /// Handles a member's reply to `Confirm`.
    pub(super) fn confirmed(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        from: NodeId,
        id: OpId,
        confirmed: &[bool],
        tick: u64,
    ) {
        let Stage::Confirming(round, answers) = &mut self.coordinator.stage else { return };
        let fits = round.id == id
            && round.members.contains(&from)
            && confirmed.len() == round.batch.part_of(from).count();
        if !fits {
            return;
        }
        answers.insert(from, (confirmed.to_vec(), tick));
        if answers.len() < round.members.len() {
            return;
        }
        let Stage::Confirming(mut round, answers) = std::mem::take(&mut self.coordinator.stage) else {
            return;
        };
        let proposed = round.batch.len();
        round.batch.keep_confirmed(answers.iter().map(|(node, (answer, _))| (*node, &answer[..])));
        if proposed - round.batch.len() > round.batch.len().max(REFUSED_KEYS_TOLERATED) {
            self.coordinator.pace.mostly_refused(round.batch.keyspace);
        }
        if !round.has_backlog {
            self.coordinator.pace.pause(answers.len());
        }
        let agreed = round.batch.take(&GcAction::Agree);
        agreed
            .iter()
            .for_each(|subject| self.checkpoint_key(ctx, cluster_view, round.batch.keyspace, subject));
        round.members = round.batch.members();
        match (round.members.is_empty(), agreed.is_empty()) {
            (true, true) => return self.back_off(ctx, &round.ranges),
            (true, false) => return self.postpone_ranges(ctx, &round.ranges),
            (false, _) => {}
        }
        round.ticks = round.members.iter().map(|node| (*node, answers[node].1)).collect();
        self.coordinator.counts.confirmed += round.batch.len() as u64;
        self.coordinator.stage = Stage::Holding(round, BTreeSet::new());
        self.send_hold();
    }

    /// Sends `Hold` to the members that have not replied to it. Each replies only once it knows the ticks of its
    /// keys' scopes, so those members' entries go first.
    fn send_hold(&mut self) {
        let Stage::Holding(round, answers) = &self.coordinator.stage else { return };
        for &to in round.members.difference(answers) {
            let keys = round.batch.part_of(to).map(|subject| subject.key.clone()).collect();
            let (keyspace, peers) = (round.batch.keyspace, round.batch.scopes_with(to));
            let ticks = round.ticks.iter().copied().filter(|(node, _)| peers.contains(node)).collect();
            self.actions.push(Action::SendEntries(to, Vec::from_iter(peers)));
            self.actions
                .push(Action::Send(to, TombstoneGcMessage::Hold { round: round.id, keyspace, keys, ticks }));
        }
    }

    /// Handles a member's reply to `Hold`.
    pub(super) fn held(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        from: NodeId,
        id: OpId,
        held: bool,
    ) {
        let Stage::Holding(round, answers) = &mut self.coordinator.stage else { return };
        if round.id != id || !round.members.contains(&from) {
            return;
        }
        if !held {
            return self.abandon_round(ctx);
        }
        answers.insert(from);
        if answers.len() < round.members.len() {
            return;
        }
        if let Stage::Holding(round, _) = std::mem::take(&mut self.coordinator.stage) {
            self.commit_round(ctx, cluster_view, round);
        }
    }

    /// Commits a round that all members have held, by sending `Close`.
    fn commit_round(&mut self, ctx: &mut StepContext, cluster_view: &GcView, round: Round) {
        let Round { id, batch, ranges, members, has_backlog, .. } = round;
        if let Some(entry) = cluster_view.place.metadata_service.by_id(batch.keyspace) {
            let ended = batch.subjects().map(|subject| Target::new(entry.clone(), &subject.key));
            ended.for_each(|target| self.checkpoints.forget(&target.storage_key));
        }
        self.coordinator.stage = Stage::Idle;
        self.coordinator.fruitless = 0;
        self.coordinator.last_round = Some(ctx.now);
        self.coordinator.silent.clear();
        while self.coordinator.closing.len() >= CLOSING_MAX {
            self.coordinator.closing.pop_first();
        }
        let ending = Ending { batch, waiting: members, times: 0 };
        self.actions.extend(ending.closes(id));
        self.coordinator.closing.insert(id, ending);
        // Scan these ranges once more soon, to establish that nothing is left in them.
        self.postpone_ranges(ctx, &ranges);
        if has_backlog && self.coordinator.closing.len() < CLOSING_TO_WAIT {
            self.begin_gathering(ctx, cluster_view);
        }
    }

    /// Handles a member's acknowledgement of `Close`.
    pub(super) fn closed(&mut self, from: NodeId, id: OpId) {
        let Some(ending) = self.coordinator.closing.get_mut(&id) else { return };
        ending.waiting.remove(&from);
        if ending.waiting.is_empty() {
            self.coordinator.closing.remove(&id);
        }
    }

    /// Resends `Close` to the members that have not acknowledged it.
    pub(crate) fn close_again(&mut self) {
        self.coordinator.closing.retain(|id, ending| {
            ending.times += 1;
            // Not in the first period, when most acknowledgements are still in flight.
            if ending.times.is_power_of_two() && ending.times > 1 {
                self.actions.extend(ending.closes(*id));
            }
            ending.times < CLOSES_MAX
        });
    }

    pub(super) fn abandon_round(&mut self, ctx: &mut StepContext) {
        let (round, replied): (Round, BTreeSet<NodeId>) = match std::mem::take(&mut self.coordinator.stage) {
            Stage::Confirming(round, answers) => (round, answers.into_keys().collect()),
            Stage::Holding(round, answers) => (round, answers),
            Stage::Gathering(_) | Stage::Idle => return,
        };
        self.coordinator.counts.blocked += 1;
        self.coordinator.silent = &round.members - &replied;
        self.back_off(ctx, &round.ranges);
    }

    /// Postpones these ranges with exponential backoff, after a round that collected nothing.
    fn back_off(&mut self, ctx: &mut StepContext, ranges: &BTreeSet<KeyRange>) {
        let doubled = self.coordinator.fruitless.min(FRUITLESS_MAX);
        self.coordinator.fruitless = doubled + 1;
        let rest_ms = self.rescan_time(ctx).since(ctx.now) << doubled;
        let until = ctx.now.after(rest_ms);
        ranges.iter().for_each(|place| self.index.postpone(place, until));
    }
}
