//! Who holds a state with new writes in it, and who is asked in the place of a primary that does not. Pure.
//!
//! ```text
//!   a place for each primary ─ durable there ─▶ a vote for each write in the state ─▶ `Met`, or `Wait`
//!                            └ missing ─▶ `Ask` the next stand-in ─ there is none ─▶ `Hopeless`, for that place
//! ```
//!
//! In: what became of the state at each node. Out: verdicts, writes that are met. Absent: whose vote counts (the file above);
//! messages and time (`writes/replication`).

use super::{Ack, Role, Tally, Verdict};
use crate::id::{NodeId, OpId};
use crate::request::Acks;

/// What became of the state at one node.
#[derive(Clone, Copy)]
pub(crate) enum Answer<'a> {
    /// What the node holds durably covers the state.
    Durable,
    /// The node refused, is silent, or cannot be reached. `stand_ins` are those that can be reached now, nearest first.
    Missing { stand_ins: &'a [NodeId] },
}

/// The quorums of the writes that travel in one state.
pub(crate) struct WriteQuorum {
    own: NodeId,
    places: Vec<Place>,
    /// The writes whose clients still wait.
    writes: Vec<(OpId, Tally)>,
    /// Stand-ins count for some of the writes.
    sloppy: bool,
}

/// One of the N copies.
struct Place {
    primary: NodeId,
    /// These were asked to keep a hint for the primary.
    stand_ins: Vec<NodeId>,
    is_hopeless: bool,
    is_held: bool,
}

impl Place {
    fn is_of(&self, node: NodeId) -> bool {
        self.primary == node || self.stand_ins.contains(&node)
    }
}

impl WriteQuorum {
    /// The coordinator `own` has sent a state with these writes to the primaries.
    pub(crate) fn new(own: NodeId, primaries: &[NodeId], writes: Vec<(OpId, Tally)>) -> WriteQuorum {
        let place = |&primary| Place { primary, stand_ins: Vec::new(), is_hopeless: false, is_held: false };
        let sloppy = writes.iter().any(|(_, tally)| tally.is_sloppy());
        WriteQuorum { own, places: primaries.iter().map(place).collect(), writes, sloppy }
    }

    /// Takes one node's answer. After `Met`, [`WriteQuorum::take_met`] says which writes are. `Hopeless` is said once of a place for
    /// which no stand-in was ever found; the other places may still meet the quorum.
    pub(crate) fn add_result(&mut self, from: NodeId, answer: Answer) -> Verdict {
        let place = self.places.iter().position(|place| place.is_of(from));
        match (answer, place) {
            (Answer::Durable, Some(place)) => {
                self.places[place].is_held = true;
                let place = self.places[place].primary;
                let role = if place == from { Role::Primary } else { Role::StandIn };
                self.vote(Ack { node: from, place, role })
            }
            // A stand-in coordinator's copy is one for whichever place lacks one.
            (Answer::Durable, None) if from == self.own => {
                self.vote(Ack { node: from, place: from, role: Role::StandIn })
            }
            (Answer::Missing { stand_ins }, Some(place)) => self.cover(place, stand_ins),
            (_, None) => Verdict::Wait,
        }
    }

    fn vote(&mut self, vote: Ack) -> Verdict {
        let mut verdict = Verdict::Wait;
        for (_, tally) in &mut self.writes {
            debug_assert!(!tally.is_met(), "a write that is met is taken before the next answer");
            tally.add(vote);
            if tally.is_met() {
                verdict = Verdict::Met;
            }
        }
        verdict
    }

    /// Finds a stand-in for a place. No node stands in for two places.
    fn cover(&mut self, place: usize, stand_ins: &[NodeId]) -> Verdict {
        let is_free = |node: &NodeId| self.sloppy && *node != self.own && self.primary_of(*node).is_none();
        let free = stand_ins.iter().copied().find(is_free);
        let place = &mut self.places[place];
        match free {
            _ if place.is_held || place.primary == self.own => Verdict::Wait,
            Some(node) => {
                place.stand_ins.push(node);
                Verdict::Ask(node)
            }
            None if place.is_hopeless || !place.stand_ins.is_empty() => Verdict::Wait,
            None => {
                place.is_hopeless = true;
                Verdict::Hopeless
            }
        }
    }

    /// The writes that have their quorum, in their order. They wait no longer.
    pub(crate) fn take_met(&mut self) -> impl Iterator<Item = (OpId, Acks)> {
        self.writes.extract_if(.., |(_, tally)| tally.is_met()).map(|(op, tally)| (op, tally.into_acks()))
    }

    /// A write waits no longer. Answers who had counted for it.
    pub(crate) fn give_up(&mut self, write: OpId) -> Option<Acks> {
        let index = self.writes.iter().position(|(op, _)| *op == write)?;
        Some(self.writes.remove(index).1.into_acks())
    }

    /// The writes that still wait, in their order.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = OpId> + '_ {
        self.writes.iter().map(|(op, _)| *op)
    }

    /// The primaries of all places.
    pub(crate) fn primaries(&self) -> Vec<NodeId> {
        self.places.iter().map(|place| place.primary).collect()
    }

    /// The primary that a node is, or was asked to stand in for.
    pub(crate) fn primary_of(&self, node: NodeId) -> Option<NodeId> {
        self.places.iter().find(|place| place.is_of(node)).map(|place| place.primary)
    }

    /// How many stand-ins were asked so far.
    pub(crate) fn stand_ins_asked(&self) -> usize {
        self.places.iter().map(|place| place.stand_ins.len()).sum()
    }

    /// Whether stand-ins are asked at all.
    pub(crate) fn is_sloppy(&self) -> bool {
        self.sloppy
    }

    /// Whether a write still waits for its quorum.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Whether every place but the coordinator's own is held.
    pub(crate) fn is_held_everywhere(&self) -> bool {
        self.places.iter().all(|place| place.is_held || place.primary == self.own)
    }
}
