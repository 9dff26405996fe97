//! An owner's part: rounds, one at a time, for the keys of which this node is the first primary.
//!
//! ```text
//!   idle ─▶ looking ─▶ Confirm ───────────────────────────▶ Hold ─▶ Close, until all have
//!                        some keys not confirmed: left out    └ one has not held: nothing happens
//! ```
//!
//! The members of a round are the scopes of its keys (`batch`).
//! That every member says twice that it refuses what the keys cover, and the second time after all have
//! said it once, makes all of them refuse it at one moment: whoever sent something older did so before,
//! and it met a grave or died with the process that it was sent to. In: batches, answers. Out: rounds,
//! and what they are waiting for. Absent: how a batch is found (`look`).

use super::batch::Batch;
use super::index::Place;
use super::look::Looking;
use super::{Ask, Fence, Sight};
use crate::id::{Millis, NodeId, OpId};
use crate::message::fence::{Fate, FenceMessage};
use crate::mutant::Mutant;
use crate::target::Target;
use crate::turn::Turn;
use std::collections::{BTreeMap, BTreeSet};

/// So often the rest after a round of which nothing came is doubled at most.
const FRUITLESS_MAX: u32 = 5;
/// Patience with members, in periods and at least in milliseconds.
const PATIENCE_PERIODS: u64 = 10;
const PATIENCE_MS_MIN: u64 = 2_000;
/// Ends of rounds that are repeated until all have heard them.
const CLOSING_MAX: usize = 16;
/// How often at most: who has not heard then is told when it offers what was collected.
const CLOSES_MAX: u32 = 20;

/// What an owner has under way.
#[derive(Default)]
pub(super) struct Owner {
    pub(super) stage: Stage,
    closing: BTreeMap<OpId, Ending>,
    pub(super) counts: Counts,
    /// Rounds in a row of which nothing came: a hint that waits, a key that is always written. Each costs every
    /// member a sync, so the next ones come later and later.
    fruitless: u32,
    /// Who had not answered when a round was last given up.
    pub(super) silent: BTreeSet<NodeId>,
    /// Who is away, and in the scope of something that is due.
    pub(super) held_up_by: BTreeSet<NodeId>,
    pub(super) last_round: Option<Millis>,
}

/// Counts since the start.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) rounds: u64,
    /// Rounds given up, and periods in which none could begin.
    pub(super) blocked: u64,
    pub(super) confirmed: u64,
}

#[derive(Default)]
pub(super) enum Stage {
    #[default]
    Idle,
    Looking(Looking),
    Asking(Round, BTreeMap<NodeId, (Vec<bool>, u64)>),
    Holding(Round, BTreeSet<NodeId>),
}

/// A batch of keys on its way through the fence.
pub(super) struct Round {
    id: OpId,
    batch: Batch,
    places: BTreeSet<Place>,
    /// Those of the batch.
    members: BTreeSet<NodeId>,
    /// Of the members, as they confirmed.
    ticks: Vec<(NodeId, u64)>,
    until: Millis,
}

/// A round that all members held.
struct Ending {
    batch: Batch,
    waiting: BTreeSet<NodeId>,
    times: u32,
}

impl Ending {
    /// For each member that has not let go.
    fn closes(&self, round: OpId) -> Vec<Ask> {
        let close = |to: &NodeId| {
            let (keyspace, subjects) = (self.batch.keyspace, self.batch.part_of(*to).cloned().collect());
            Ask::Tell(*to, FenceMessage::Close { round, keyspace, subjects })
        };
        self.waiting.iter().map(close).collect()
    }
}

impl Fence {
    /// A period of this node's own rounds.
    pub(crate) fn own_period(&mut self, turn: &mut Turn, sight: &Sight) {
        let until = match &self.owner.stage {
            Stage::Idle => return self.begin_looking(turn, sight),
            Stage::Looking(looking) => looking.until,
            Stage::Asking(round, _) | Stage::Holding(round, _) => round.until,
        };
        if until <= turn.now {
            return self.give_up(turn);
        }
        self.ask_to_hold();
    }

    fn begin_looking(&mut self, turn: &mut Turn, sight: &Sight) {
        if !self.index.any_due(turn.now) || !sight.may_collect() {
            return;
        }
        let until = self.round_patience(turn);
        self.owner.stage = Stage::Looking(Looking::new(until));
        self.look_on(turn, sight);
    }

    fn round_patience(&self, turn: &Turn) -> Millis {
        turn.now.after((PATIENCE_PERIODS * turn.config.collect_period_ms).max(PATIENCE_MS_MIN))
    }

    /// A batch has been found: its members are asked.
    pub(super) fn begin_fence_round(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        batch: Batch,
        places: BTreeSet<Place>,
    ) {
        self.owner.counts.rounds += 1;
        let (id, members, until) = (turn.op(), batch.members(), self.round_patience(turn));
        let round = Round { id, batch, places, members, ticks: Vec::new(), until };
        if turn.mutant(Mutant::ReapByTime) {
            return self.end_fence_round(turn, sight, round);
        }
        if turn.mutant(Mutant::RetireUnagreed) {
            return self.retire_unagreed(turn, sight, round);
        }
        let (members, keyspace) = (Vec::from_iter(round.members.iter().copied()), round.batch.keyspace);
        for &to in &members {
            let subjects = round.batch.part_of(to).cloned().collect();
            self.tell(to, FenceMessage::Confirm { round: id, members: members.clone(), keyspace, subjects });
        }
        self.owner.stage = Stage::Asking(round, BTreeMap::new());
    }

    /// The bug of retiring dead actors with nobody asked (see `Mutant::RetireUnagreed`).
    fn retire_unagreed(&mut self, turn: &mut Turn, sight: &Sight, mut round: Round) {
        let agreed = round.batch.take(&Fate::Agree);
        agreed.iter().for_each(|subject| self.seal_key(turn, sight, round.batch.keyspace, subject));
        round.batch.take(&Fate::Reap);
        self.end_fence_round(turn, sight, round);
    }

    /// A member has answered.
    pub(super) fn confirmed(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        from: NodeId,
        id: OpId,
        confirmed: &[bool],
        tick: u64,
    ) {
        let Stage::Asking(round, answers) = &mut self.owner.stage else { return };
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
        let Stage::Asking(mut round, answers) = std::mem::take(&mut self.owner.stage) else { return };
        round.batch.keep_confirmed(answers.iter().map(|(node, (answer, _))| (*node, &answer[..])));
        let agreed = round.batch.take(&Fate::Agree);
        agreed.iter().for_each(|subject| self.seal_key(turn, sight, round.batch.keyspace, subject));
        round.members = round.batch.members();
        match (round.members.is_empty(), agreed.is_empty()) {
            (true, true) => return self.rest_longer(turn, &round.places),
            (true, false) => return self.rest_places(turn, &round.places),
            (false, _) => {}
        }
        round.ticks = round.members.iter().map(|node| (*node, answers[node].1)).collect();
        self.owner.counts.confirmed += round.batch.len() as u64;
        self.owner.stage = Stage::Holding(round, BTreeSet::new());
        self.ask_to_hold();
    }

    /// Those that have not said that they held are asked, until they know what they need to.
    fn ask_to_hold(&mut self) {
        let Stage::Holding(round, answers) = &self.owner.stage else { return };
        for &to in round.members.difference(answers) {
            let keys = round.batch.part_of(to).map(|subject| subject.key.clone()).collect();
            let (keyspace, ticks) = (round.batch.keyspace, round.ticks.clone());
            self.asks.push(Ask::Tell(to, FenceMessage::Hold { round: round.id, keyspace, keys, ticks }));
        }
    }

    /// A member has held to its word, or not.
    pub(super) fn held(&mut self, turn: &mut Turn, sight: &Sight, from: NodeId, id: OpId, held: bool) {
        let Stage::Holding(round, answers) = &mut self.owner.stage else { return };
        if round.id != id || !round.members.contains(&from) {
            return;
        }
        if !held {
            return self.give_up(turn);
        }
        answers.insert(from);
        if answers.len() < round.members.len() {
            return;
        }
        if let Stage::Holding(round, _) = std::mem::take(&mut self.owner.stage) {
            self.end_fence_round(turn, sight, round);
        }
    }

    /// All members have held: it happens.
    fn end_fence_round(&mut self, turn: &mut Turn, sight: &Sight, round: Round) {
        let Round { id, batch, places, members, .. } = round;
        if let Some(entry) = sight.place.keyspaces.by_id(batch.keyspace) {
            let ended = batch.subjects().map(|subject| Target::new(entry.clone(), &subject.key));
            ended.for_each(|target| self.seals.forget(&target.storage_key));
        }
        self.owner.stage = Stage::Idle;
        self.owner.fruitless = 0;
        self.owner.last_round = Some(turn.now);
        self.owner.silent.clear();
        while self.owner.closing.len() >= CLOSING_MAX {
            self.owner.closing.pop_first();
        }
        let ending = Ending { batch, waiting: members, times: 0 };
        self.asks.extend(ending.closes(id));
        self.owner.closing.insert(id, ending);
        // What is left in these ranges is looked at once more, soon: then they are known to be clean.
        self.rest_places(turn, &places);
    }

    /// A member has let go.
    pub(super) fn closed(&mut self, from: NodeId, id: OpId) {
        let Some(ending) = self.owner.closing.get_mut(&id) else { return };
        ending.waiting.remove(&from);
        if ending.waiting.is_empty() {
            self.owner.closing.remove(&id);
        }
    }

    /// Those that have not said that they let go are told again.
    pub(crate) fn close_again(&mut self) {
        self.owner.closing.retain(|id, ending| {
            ending.times += 1;
            // Not at once: most are on their way.
            if ending.times.is_power_of_two() && ending.times > 1 {
                self.asks.extend(ending.closes(*id));
            }
            ending.times < CLOSES_MAX
        });
    }

    pub(super) fn give_up(&mut self, turn: &mut Turn) {
        let (round, heard): (Round, BTreeSet<NodeId>) = match std::mem::take(&mut self.owner.stage) {
            Stage::Asking(round, answers) => (round, answers.into_keys().collect()),
            Stage::Holding(round, answers) => (round, answers),
            Stage::Looking(_) | Stage::Idle => return,
        };
        self.owner.counts.blocked += 1;
        self.owner.silent = &round.members - &heard;
        self.rest_longer(turn, &round.places);
    }

    /// Nothing came of a round for these.
    fn rest_longer(&mut self, turn: &mut Turn, places: &BTreeSet<Place>) {
        let doubled = self.owner.fruitless.min(FRUITLESS_MAX);
        self.owner.fruitless = doubled + 1;
        let rest_ms = self.rested(turn).since(turn.now) << doubled;
        let until = turn.now.after(rest_ms);
        places.iter().for_each(|place| self.index.rest(place, until));
    }
}
