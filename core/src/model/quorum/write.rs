//! Tracks which replicas have stored a written state, and chooses a fallback replica for each primary that
//! has not.
//!
//! ```text
//!   a place for each primary ─ durable there ─▶ counts for each write in the state ─▶ `Met`, or `Wait`
//!                            └ missing ─▶ `Ask` the next fallback replica ─ there is none ─▶ `Hopeless`, for that place
//! ```
//!
//! The parent module defines which replies count. `writes/replication` handles messages and timers.

use super::{Ack, QuorumTracker, Role, Verdict};
use crate::base::id::{NodeId, OpId};
use crate::model::request::Acks;

/// The result of replicating the state to one node.
#[derive(Clone, Copy)]
pub(crate) enum Answer<'a> {
    /// The node's durable state covers the written state.
    Durable,
    /// The node refused, did not reply, or is unreachable. `fallbacks` lists the reachable fallback replicas,
    /// nearest first.
    Missing { fallbacks: &'a [NodeId] },
}

/// The quorums of all writes that are replicated in one state.
pub(crate) struct WriteQuorum {
    own: NodeId,
    places: Vec<Place>,
    /// The writes whose clients still wait.
    writes: Vec<(OpId, QuorumTracker)>,
    /// Whether any of the writes is sloppy.
    sloppy: bool,
}

/// One of the N copies: a primary and the fallback replicas that substitute for it.
struct Place {
    primary: NodeId,
    /// The nodes that were asked to store a hint for the primary.
    fallbacks: Vec<NodeId>,
    is_hopeless: bool,
    is_held: bool,
}

impl Place {
    fn is_of(&self, node: NodeId) -> bool {
        self.primary == node || self.fallbacks.contains(&node)
    }
}

impl WriteQuorum {
    /// Creates the quorum for a state that coordinator `own` has sent to the primaries.
    pub(crate) fn new(own: NodeId, primaries: &[NodeId], writes: Vec<(OpId, QuorumTracker)>) -> WriteQuorum {
        let place = |&primary| Place { primary, fallbacks: Vec::new(), is_hopeless: false, is_held: false };
        let sloppy = writes.iter().any(|(_, tracker)| tracker.is_sloppy());
        WriteQuorum { own, places: primaries.iter().map(place).collect(), writes, sloppy }
    }

    /// Records one node's result. After `Met`, [`WriteQuorum::take_met`] returns the writes that have their
    /// quorum.
    ///
    /// `Hopeless` is returned once for a place for which no fallback replica was ever found. The other places
    /// may still meet the quorum.
    pub(crate) fn add_result(&mut self, from: NodeId, answer: Answer) -> Verdict {
        let place = self.places.iter().position(|place| place.is_of(from));
        match (answer, place) {
            (Answer::Durable, Some(place)) => {
                self.places[place].is_held = true;
                let place = self.places[place].primary;
                let role = if place == from { Role::Primary } else { Role::Fallback };
                self.vote(Ack { node: from, place, role })
            }
            // The copy on a coordinating fallback replica counts for whichever place lacks one.
            (Answer::Durable, None) if from == self.own => {
                self.vote(Ack { node: from, place: from, role: Role::Fallback })
            }
            (Answer::Missing { fallbacks }, Some(place)) => self.cover(place, fallbacks),
            (_, None) => Verdict::Wait,
        }
    }

    fn vote(&mut self, vote: Ack) -> Verdict {
        let mut verdict = Verdict::Wait;
        for (_, tracker) in &mut self.writes {
            debug_assert!(!tracker.is_met(), "a write that is met is taken before the next answer");
            tracker.add(vote);
            if tracker.is_met() {
                verdict = Verdict::Met;
            }
        }
        verdict
    }

    /// Chooses a fallback replica for a place. No node substitutes for two primaries.
    fn cover(&mut self, place: usize, fallbacks: &[NodeId]) -> Verdict {
        let is_free = |node: &NodeId| self.sloppy && *node != self.own && self.primary_of(*node).is_none();
        let free = fallbacks.iter().copied().find(is_free);
        let place = &mut self.places[place];
        match free {
            _ if place.is_held || place.primary == self.own => Verdict::Wait,
            Some(node) => {
                place.fallbacks.push(node);
                Verdict::Ask(node)
            }
            None if place.is_hopeless || !place.fallbacks.is_empty() => Verdict::Wait,
            None => {
                place.is_hopeless = true;
                Verdict::Hopeless
            }
        }
    }

    /// Removes and returns the writes that have their quorum, in order.
    pub(crate) fn take_met(&mut self) -> impl Iterator<Item = (OpId, Acks)> {
        self.writes
            .extract_if(.., |(_, tracker)| tracker.is_met())
            .map(|(op, tracker)| (op, tracker.into_acks()))
    }

    /// Removes a write, and returns the acknowledgements that it had.
    pub(crate) fn give_up(&mut self, write: OpId) -> Option<Acks> {
        let index = self.writes.iter().position(|(op, _)| *op == write)?;
        Some(self.writes.remove(index).1.into_acks())
    }

    /// Returns the writes that still wait, in order.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = OpId> + '_ {
        self.writes.iter().map(|(op, _)| *op)
    }

    /// Returns the primaries for which no node has stored the state yet.
    pub(crate) fn unheld(&self) -> Vec<NodeId> {
        self.places.iter().filter(|place| !place.is_held).map(|place| place.primary).collect()
    }

    /// Returns the primary that `node` is, or substitutes for.
    pub(crate) fn primary_of(&self, node: NodeId) -> Option<NodeId> {
        self.places.iter().find(|place| place.is_of(node)).map(|place| place.primary)
    }

    /// Returns how many fallback replicas have been contacted.
    pub(crate) fn fallbacks_asked(&self) -> usize {
        self.places.iter().map(|place| place.fallbacks.len()).sum()
    }

    /// Returns whether fallback replicas may be used.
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
