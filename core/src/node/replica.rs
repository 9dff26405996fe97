//! Opens the door of the replica, passes on what that needs of its neighbours, and carries out what it asks.
//!
//! In: events for the replica. Out: its calls and asks, each to the one room that it concerns. Absent: what is stored, and when.

use super::Node;
use crate::anti_entropy::{AntiEntropy, TreeWrite};
use crate::config::Config;
use crate::draft::{Applied, Applying, Attempt, Draft};
use crate::event::{Effects, Record, WriteOp};
use crate::fence::{Fence, FenceMessage, Graves, LetGo, collector};
use crate::handoff::{Hints, Kept};
use crate::id::{Millis, NodeId, OpId};
use crate::keyspaces::Keyspaces;
use crate::leaf::Share;
use crate::membership::Membership;
use crate::message::{Message, Refusal};
use crate::plugin::PluginAnswer;
use crate::replica::{Ask, Completion, Neighbours, Replica};
use crate::request::Problem;
use crate::ring::Ring;
use crate::sight::Sight;
use crate::target::Target;
use crate::transfer::Transfers;
use crate::turn::Turn;
use crate::version::KeyState;
use crate::writes::{Mint, Writes};

/// The rooms behind [`Neighbours`]. The replica sees that list, and none of these fields.
pub(super) struct Beside<'a> {
    config: &'a Config,
    ring: &'a Ring,
    keyspaces: &'a Keyspaces,
    membership: &'a mut Membership,
    writes: &'a mut Writes,
    fence: &'a mut Fence,
    anti_entropy: &'a mut AntiEntropy,
    hints: &'a mut Hints,
    transfers: &'a mut Transfers,
}

impl Node {
    /// Lets the replica do something, then carries out what it asks.
    pub(super) fn enter_replica(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Replica, &mut Turn, &mut Beside),
    ) {
        let Node { desk, keyspaces, membership, writes, fence, anti_entropy, hints, transfers, .. } = self;
        let turn = &mut desk.turn(now, effects);
        let config = turn.config;
        let mut rooms = Beside {
            config,
            ring: keyspaces.ring(),
            keyspaces,
            membership,
            writes,
            fence,
            anti_entropy,
            hints,
            transfers,
        };
        visit(&mut self.replica, turn, &mut rooms);
        self.carry_out_of_replica(now, effects);
    }

    fn carry_out_of_replica(&mut self, now: Millis, effects: &mut Effects) {
        // This node's own acknowledgement may have completed the quorum of a conditional write, which then reads.
        let asks_of_writes = self.writes.asks.hand_over();
        for _ in 0..self.replica.asks.hand_over() {
            match self.replica.asks.take() {
                Ask::Gather(target, wanted) => self
                    .enter_hints(now, effects, |room, turn, place| room.gather(turn, place, &target, wanted)),
                Ask::Conflict(target, latest) => self.conflict_seen(now, &target, latest, effects),
            }
        }
        self.carry_out_of_writes(now, asks_of_writes, effects);
    }
}

impl Beside<'_> {
    fn enter_writes<T>(&mut self, visit: impl FnOnce(&mut Writes, &mut Mint) -> T) -> T {
        let Beside { config, ring, keyspaces, membership, fence: Fence { graves, seals, .. }, .. } = self;
        visit(self.writes, &mut Mint { config, ring, keyspaces, graves, membership, seals })
    }
}

impl Neighbours for Beside<'_> {
    fn sight(&self) -> Sight<'_> {
        let Beside { config, ring, keyspaces, membership, fence, .. } = self;
        Sight { config, ring, keyspaces, membership, graves: &fence.graves }
    }

    fn membership(&mut self) -> &mut Membership {
        self.membership
    }

    fn complete(&mut self, turn: &mut Turn, completions: Vec<Completion>, result: Result<(), Refusal>) {
        let own = self.config.node;
        for completion in completions {
            match completion {
                Completion::Peer { to, op } => {
                    turn.send(to, Message::Replicated { plan: turn.plan, op, result })
                }
                Completion::Own { replication, .. } if result.is_ok() => {
                    self.enter_writes(|room, mint| room.acknowledged(turn, &mint.sight(), replication, own));
                }
                // The other replicas may still meet the quorum.
                Completion::Own { .. } => {}
                Completion::HintStored(kept) => self.hints.stored(kept),
                Completion::Taken { id } => self.anti_entropy.taken(id, result.is_ok()),
                Completion::Given { intake } => self.transfers.taken(turn, intake, result.is_ok()),
                Completion::Closed { owner, round } => {
                    if self.fence.let_go_done(own, owner, round, result.is_ok()) {
                        turn.send(owner, Message::Fence(turn.plan, FenceMessage::Closed { round }));
                    }
                }
            }
        }
    }

    fn apply(
        &mut self,
        turn: &mut Turn,
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Applied {
        self.enter_writes(|room, mint| room.apply(turn, mint, draft, op, applying))
    }

    fn attempt(&mut self, turn: &mut Turn, draft: &mut Draft, op: OpId) -> Attempt {
        self.enter_writes(|room, mint| room.attempt(turn, mint, draft, op))
    }

    fn answered(
        &mut self,
        turn: &mut Turn,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> Applied {
        self.enter_writes(|room, mint| room.answered(turn, mint, draft, applying, epoch, answer))
    }

    fn replicate(&mut self, turn: &mut Turn, draft: &Draft, record: &Record) -> (OpId, Vec<NodeId>) {
        self.enter_writes(|room, mint| room.replicate(turn, &mint.sight(), draft, record))
    }

    fn refuse(&mut self, turn: &mut Turn, op: OpId, problem: Problem) {
        self.enter_writes(|room, mint| room.refuse(turn, &mint.sight(), op, problem));
    }

    fn give_up(&mut self, turn: &mut Turn, op: OpId) {
        self.enter_writes(|room, mint| room.give_up(turn, &mint.sight(), op));
    }

    fn graves(&mut self) -> &mut Graves {
        &mut self.fence.graves
    }

    fn note_collectable(&mut self, now: Millis, target: &Target, state: &KeyState) {
        let (config, ring, membership) = (self.config, self.ring, &*self.membership);
        let collects =
            || config.collect_period_ms > 0 && collector(ring, membership, target) == Some(config.node);
        self.fence.note(now, target, state, membership, collects);
    }

    fn let_go(&mut self, target: &Target, state: &KeyState) -> Option<LetGo> {
        self.fence.let_go(self.membership.actor(), target, state)
    }

    fn change_leaf(
        &mut self,
        target: &Target,
        shares: Option<(Share, Share)>,
    ) -> (Option<WriteOp>, TreeWrite) {
        match shares {
            Some((before, after)) => self.anti_entropy.change(target, before, after),
            None => self.anti_entropy.change_unread(target),
        }
    }

    fn leaf_written(&mut self, leaf: TreeWrite, is_ok: bool) {
        self.anti_entropy.written(self.config, leaf, is_ok);
    }

    fn keep_hints(
        &mut self,
        turn: &mut Turn,
        of: &Target,
        primaries: &[NodeId],
        record: &Record,
    ) -> Option<(Vec<WriteOp>, Vec<Kept>)> {
        let with_room = self.hints.with_room(turn, of, primaries, record);
        (!with_room.is_empty()).then(|| self.hints.keep(turn, of, &with_room, Some(record)))
    }

    fn keep_markers(
        &mut self,
        turn: &mut Turn,
        of: &Target,
        primaries: &[NodeId],
    ) -> (Vec<WriteOp>, Vec<Kept>) {
        if primaries.is_empty() {
            return (Vec::new(), Vec::new());
        }
        self.hints.keep_markers(turn, of, primaries)
    }
}
