//! A state with new writes in it, on its way to the key's primaries, or to those who stand in for them.
//!
//! ```text
//!   a place for each primary ─ reachable ────────────────▶ Replicate ──▶ held once it is durable there
//!                            └ not, or silent for a while ▶ Hint to the next node of the walk, or, if
//!                                                           there is none, a marker here: held nowhere
//! ```
//!
//! In: states, acknowledgements, time. Out: messages, writes that are met. Absent: who counts and who is asked next
//! (`quorum`); how a hint is kept (`handoff`).

use super::{Ask, Awaits, Displaced, Writes};
use crate::draft::{Draft, Home};
use crate::event::Record;
use crate::id::{Millis, NodeId, OpId};
use crate::message::Message;
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::quorum::write::{Answer, WriteQuorum};
use crate::quorum::{Tally, Verdict};
use crate::request::Acks;
use crate::ring::Duty;
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::{Timer, Turn};
use std::borrow::Cow;
use std::cell::LazyCell;

/// A state on its way.
pub(super) struct Replication {
    pub(super) target: Target,
    record: Record,
    quorum: WriteQuorum,
    /// When stand-ins are asked in the place of the silent; None: never again.
    silent_at: Option<Millis>,
}

impl Writes {
    /// Sends a draft's state, with its unsent writes, to the key's other primaries or their stand-ins. Answers the number under which
    /// the own copy is acknowledged, and the primaries that need a marker here.
    pub(crate) fn replicate(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        draft: &Draft,
        record: &Record,
    ) -> (OpId, Vec<NodeId>) {
        // The plan may have made a stand-in a holder since its write was given a dot: its hints are no copy of a primary.
        let lacks_copy = draft.home != Home::Object && sight.holds(turn.config.node, &draft.target);
        let (op, markers) = self.send(turn, sight, (&draft.target, record), &draft.unsent, lacks_copy);
        if draft.home == Home::Object {
            return (op, markers);
        }
        (if lacks_copy { turn.op() } else { op }, Vec::new())
    }

    /// Sends a state by the present plan. `to_self`: this node takes the state in as any other primary does.
    fn send(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        (target, record): (&Target, &Record),
        writes: &[OpId],
        to_self: bool,
    ) -> (OpId, Vec<NodeId>) {
        let (op, own, first) = (turn.op(), turn.config.node, sight.primaries(target));
        let other = sight.ring.other_primaries(target.token, target.n());
        let is_counted = |duty| duty == Duty::Quorum && !turn.mutant(Mutant::JoinWritesOldSetOnly);
        let second = other.filter(|(_, duty)| is_counted(*duty)).map(|(second, _)| second);
        let (mut patience_ms, mut tallies) =
            (turn.config.stand_in_after_ms, Vec::with_capacity(writes.len()));
        for id in writes {
            let Some(write) = self.writes.get_mut(id) else { continue };
            let Awaits::Replicas { replication, .. } = &mut write.awaits else {
                unreachable!("a write is sent with its dot");
            };
            *replication = Some(op);
            let seen = if turn.mutant(Mutant::QuorumOfOwnView) {
                sight.count_reachable(first).max(1) as usize
            } else {
                first.len()
            };
            let mut tally = Tally::new(write.need.among(&first[..seen]), write.sloppy);
            if let Some(second) = second {
                tally = tally.and(first.clone(), second.clone(), write.need.among_second(second));
            }
            tally.counts_messages = turn.mutant(Mutant::DuplicateAcksCounted);
            tallies.push((*id, tally));
            patience_ms = patience_ms.min(write.deadline.since(turn.now) / 3);
        }
        let mut places = Cow::Borrowed(&first[..]);
        let further =
            other.iter().flat_map(|(nodes, _)| nodes.iter().copied()).filter(|node| !first.contains(node));
        let counts_further = second.is_some() || turn.mutant(Mutant::CopyCountsAsAck);
        if counts_further {
            places.to_mut().extend(further.clone());
        }
        let uncounted = further.filter(|_| !counts_further).map(|node| (node, None));
        for (to, op) in places.iter().map(|node| (*node, Some(op))).chain(uncounted) {
            if (to != own || to_self) && sight.is_reachable(to) {
                let (keyspace, key, record) = (target.entry.id, target.key.clone(), record.clone());
                turn.send(to, Message::Replicate { plan: turn.plan, op, keyspace, key, record });
            }
        }
        let silent_at = turn.now.after(patience_ms.max(1));
        let quorum = WriteQuorum::new(own, &places, tallies);
        let mut replication = Replication {
            target: target.clone(),
            record: record.clone(),
            quorum,
            silent_at: Some(silent_at),
        };
        let markers = replication.cover(
            turn,
            sight,
            op,
            places.iter().copied().filter(|node| !sight.is_reachable(*node)),
        );
        turn.set_timer(silent_at, Timer::StandIn(op));
        self.replications.insert(op, Box::new(replication));
        if turn.mutant(Mutant::AckWithoutOwnWrite) {
            self.acknowledged(turn, sight, op, own);
        }
        (op, markers)
    }

    /// The plan is another, and no answer so far counts. A write without a dot goes on if this node keeps its key as before, and is handed
    /// back otherwise. Each state on its way is sent again, with the dots that it has: no client sees that (E17).
    pub(crate) fn replan(&mut self, turn: &mut Turn, sight: &Sight) -> Vec<Displaced> {
        let (own, mut displaced) = (turn.config.node, Vec::new());
        for (op, write) in self.writes.iter_mut() {
            let former = std::mem::replace(&mut write.primaries, sight.primaries(&write.target).clone());
            let stays_primary = former.contains(&own) && write.primaries.contains(&own);
            let stays_stand_in = former == write.primaries && !sight.holds(own, &write.target);
            let is_own = matches!(write.origins.first(), Some(Origin::Owner | Origin::Collection));
            displaced
                .extend((!write.has_dot() && (is_own || !(stays_primary || stays_stand_in))).then_some(*op));
        }
        let displaced = displaced.into_iter().flat_map(|op| self.hand_back(turn, sight, op)).collect();
        for (former, replication) in self.replications.take_all() {
            let Replication { target, record, quorum, silent_at } = *replication;
            silent_at.into_iter().for_each(|at| turn.clear_timer(at, Timer::StandIn(former)));
            let writes: Vec<OpId> = quorum.awaited().collect();
            let (_, markers) = self.send(turn, sight, (&target, &record), &writes, true);
            self.asks.push(Ask::Mark(target, markers));
        }
        displaced
    }

    /// What `node` holds durably covers the writes of a replication.
    pub(crate) fn acknowledged(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, node: NodeId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        if replication.quorum.add_result(node, Answer::Durable) == Verdict::Met {
            while let Some((id, acks)) =
                self.replications.get_mut(&op).and_then(|it| it.quorum.take_met().next())
            {
                self.quorum_met(turn, sight, id, acks);
            }
        }
        self.forget_if_over(turn, op);
    }

    /// A primary or a stand-in has refused a replication: the next stand-in is asked at once.
    pub(crate) fn refused_by(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, node: NodeId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        let markers = replication.cover(turn, sight, op, [node].into_iter());
        self.asks.push(Ask::Mark(replication.target.clone(), markers));
    }

    /// Primaries have been silent for long enough: stand-ins keep the state for them.
    pub(crate) fn stand_ins_due(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        debug_assert!(replication.silent_at.is_some(), "a replication knows of its timer");
        let before = replication.quorum.stand_ins_asked();
        let markers = replication.cover(turn, sight, op, replication.quorum.primaries().into_iter());
        // The stand-ins that are asked now may be silent, too.
        let again = replication.quorum.stand_ins_asked() > before && replication.quorum.is_awaited();
        replication.silent_at = again.then(|| turn.now.after(turn.config.stand_in_after_ms));
        if let Some(at) = replication.silent_at {
            turn.set_timer(at, Timer::StandIn(op));
        }
        self.asks.push(Ask::Mark(replication.target.clone(), markers));
        self.forget_if_over(turn, op);
    }

    /// A write waits no longer for the replication `op`. Answers who had acknowledged the write.
    pub(super) fn leave_replication(&mut self, turn: &mut Turn, op: OpId, write: OpId) -> Option<Acks> {
        let acks = self.replications.get_mut(&op)?.quorum.give_up(write);
        self.forget_if_over(turn, op);
        acks
    }

    /// Forgets a replication once no write waits for it and every place is seen to.
    fn forget_if_over(&mut self, turn: &mut Turn, op: OpId) {
        let Some(replication) = self.replications.get(&op) else { return };
        match replication.silent_at {
            _ if replication.quorum.is_awaited() => return,
            Some(_) if !replication.quorum.is_held_everywhere() => return,
            Some(at) => turn.clear_timer(at, Timer::StandIn(op)),
            None => {}
        }
        self.replications.remove(&op);
    }
}

impl Replication {
    /// Sends hints in the place of nodes that are missing. Answers the primaries that this node is to keep a marker for.
    fn cover(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        op: OpId,
        missing: impl Iterator<Item = NodeId>,
    ) -> Vec<NodeId> {
        let sloppy = self.quorum.is_sloppy();
        let stand_ins =
            LazyCell::new(|| if sloppy { sight.reachable_stand_ins(&self.target) } else { Vec::new() });
        let mut markers = Vec::new();
        for node in missing {
            let Some(primary) = self.quorum.primary_of(node) else { continue };
            match self.quorum.add_result(node, Answer::Missing { stand_ins: &stand_ins }) {
                Verdict::Ask(to) => {
                    debug_assert_eq!(
                        self.quorum.primary_of(to),
                        Some(primary),
                        "a hint counts for its primary"
                    );
                    let (keyspace, key, record) =
                        (self.target.entry.id, self.target.key.clone(), self.record.clone());
                    turn.send(
                        to,
                        Message::Hint { plan: turn.plan, op, target: primary, keyspace, key, record },
                    );
                }
                // A stand-in coordinator needs no marker: its own copy is a hint for every primary.
                Verdict::Hopeless if self.quorum.primary_of(turn.config.node).is_some() => {
                    markers.push(primary)
                }
                Verdict::Hopeless | Verdict::Wait | Verdict::Met => {}
            }
        }
        markers
    }
}
