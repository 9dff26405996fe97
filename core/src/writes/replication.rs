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

use super::{Ask, Awaits, Writes};
use crate::event::Record;
use crate::id::{Millis, NodeId, OpId};
use crate::message::Message;
use crate::mutant::Mutant;
use crate::quorum::write::{Answer, WriteQuorum};
use crate::quorum::{Tally, Verdict};
use crate::request::Acks;
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::{Timer, Turn};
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
    /// Sends a state with these writes in it to the key's other primaries or their stand-ins. Answers the number under which they
    /// acknowledge the state, and the primaries that need a marker here.
    pub(crate) fn replicate(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        target: &Target,
        record: &Record,
        writes: &[OpId],
    ) -> (OpId, Vec<NodeId>) {
        let (op, own) = (turn.op(), turn.config.node);
        let mut patience_ms = turn.config.stand_in_after_ms;
        let (mut primaries, mut tallies) = (None, Vec::with_capacity(writes.len()));
        for id in writes {
            let Some(write) = self.writes.get_mut(id) else { continue };
            let Awaits::Replicas { replication: replication @ None, .. } = &mut write.awaits else {
                unreachable!("a write is sent with its dot, and once");
            };
            *replication = Some(op);
            let mut tally = Tally::new(write.needed, write.sloppy);
            tally.counts_messages = turn.mutant(Mutant::DuplicateAcksCounted);
            tallies.push((*id, tally));
            patience_ms = patience_ms.min(write.deadline.since(turn.now) / 3);
            primaries.get_or_insert_with(|| write.primaries.clone());
        }
        let primaries = primaries.as_deref().unwrap_or_default();
        let others = || primaries.iter().copied().filter(|node| *node != own);
        for to in others().filter(|node| sight.is_reachable(*node)) {
            let (keyspace, key, record) = (target.entry.id, target.key.clone(), record.clone());
            turn.send(
                to,
                Message::Replicate { plan: sight.ring.version(), op: Some(op), keyspace, key, record },
            );
        }
        let silent_at = turn.now.after(patience_ms.max(1));
        let quorum = WriteQuorum::new(own, primaries, tallies);
        let mut replication = Replication {
            target: target.clone(),
            record: record.clone(),
            quorum,
            silent_at: Some(silent_at),
        };
        let markers = replication.cover(turn, sight, op, others().filter(|node| !sight.is_reachable(*node)));
        turn.set_timer(silent_at, Timer::StandIn(op));
        self.replications.insert(op, Box::new(replication));
        if turn.mutant(Mutant::AckWithoutOwnWrite) {
            self.acknowledged(turn, sight, op, own);
        }
        (op, markers)
    }

    /// What `node` holds durably covers the writes of a replication.
    pub(crate) fn acknowledged(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, node: NodeId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        if replication.quorum.add_result(node, Answer::Durable) == Verdict::Met {
            for (id, acks) in replication.quorum.take_met() {
                let mut write = self.writes.remove(&id).expect("a write that ends leaves its replication");
                write.met(turn, sight, &mut self.recent, id, acks);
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
        let markers =
            replication.cover(turn, sight, op, sight.primaries(&replication.target).iter().copied());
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
                        Message::Hint {
                            plan: sight.ring.version(),
                            op,
                            target: primary,
                            keyspace,
                            key,
                            record,
                        },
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
