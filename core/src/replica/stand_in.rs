//! A replica that stands in for a key's primaries: what it takes for them becomes hints.
//!
//! In: states of coordinators whose target cannot be reached. Out: their writes, acknowledged once they are durable. Absent: how hints are
//! kept, and their way home (`handoff`).

use super::{Batch, Completion, Job, Neighbours, Replica, Sent};
use crate::draft::Home;
use crate::id::{NodeId, OpId};
use crate::message::{Message, Refusal};
use crate::mutant::Mutant;
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{KeyState, Register, codec};

impl Replica {
    /// A coordinator asks this node to stand in for `primary`.
    pub(crate) fn stand_in(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        sent: Sent,
        op: OpId,
        primary: NodeId,
    ) {
        let from = sent.from;
        if let Err(refusal) = self.take_hint(turn, rooms, sent, op, primary) {
            turn.send(from, Message::Replicated { plan: turn.plan, op, result: Err(refusal) });
        }
    }

    fn take_hint(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        sent: Sent,
        op: OpId,
        primary: NodeId,
    ) -> Result<(), Refusal> {
        let (of, state) = sent.decode(rooms.sight().keyspaces)?;
        if !may_stand_in(&rooms.sight(), &of, primary) {
            return Err(Refusal::NotStandIn);
        }
        let Some((state, record)) = rooms.graves().sift(&of, state, sent.record) else {
            if !rooms.graves().is_collected(&of) {
                // The state may yet be needed, and this node has promised to keep nothing of it.
                return Err(Refusal::Collecting);
            }
            // There is nothing to keep: every primary had the state durably, and let go of it.
            turn.send(sent.from, Message::Replicated { plan: turn.plan, op, result: Ok(()) });
            return Ok(());
        };
        let (ops, kept) = rooms.keep_hints(turn, &of, &[primary], &record).ok_or(Refusal::HintsFull)?;
        match &state {
            KeyState::Lww(Register { winner: Some((dot, _)) }) => rooms.membership().observe_dot(turn, *dot),
            KeyState::Lww(_) => {}
            _ => rooms.membership().observe_all(turn, &state.seen()),
        }
        let mut batch = Batch::of_hints(kept);
        if turn.mutant(Mutant::HintCountedBeforeDurable) {
            turn.send(sent.from, Message::Replicated { plan: turn.plan, op, result: Ok(()) });
        } else {
            batch.completions.push(Completion::Peer { to: sent.from, op });
        }
        self.send_to_disk(turn, batch, ops, of.entry.settings.durability);
        Ok(())
    }

    /// A coordinator that stands in joins what other replicas hold into its own draft of a key.
    pub(crate) fn learn(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: Target,
        home: Home,
        state: KeyState,
    ) {
        let record = codec::record(&state);
        if let Some((state, record)) = rooms.graves().sift(&target, state, record) {
            let job = Job::Sync { state, record: Some(record), completions: Vec::new() };
            self.enqueue(turn, rooms, target, home, job);
        }
    }

    /// Keeps markers for these primaries by a batch of their own.
    pub(crate) fn mark(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        of: &Target,
        primaries: &[NodeId],
    ) {
        let (ops, kept) = rooms.keep_markers(turn, of, primaries);
        if !ops.is_empty() {
            self.send_to_disk(turn, Batch::of_hints(kept), ops, of.entry.settings.durability);
        }
    }
}

/// Whether `primary` is a primary of the key, and this node comes after the primaries.
fn may_stand_in(sight: &Sight, of: &Target, primary: NodeId) -> bool {
    sight.holds(primary, of) && sight.ring.stands_in(sight.config.node, of.token, of.n())
}
