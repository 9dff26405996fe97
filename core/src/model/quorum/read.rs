//! Tracks which replicas a read has contacted and heard from, and chooses the next one.
//!
//! ```text
//!   a reply ─ counts ─▶ `Met`, or `Wait`
//!           └ does not ─▶ `Ask` the next replica ─ none is left, and all have replied ─▶ `Hopeless`
//! ```
//!
//! The parent module defines which replies count. `reads/gather` handles states, messages and timers.

use super::{Ack, QuorumTracker, Role, Verdict};
use crate::base::id::{Millis, NodeId};
use crate::base::ring::Primaries;
use crate::model::request::Problem;
use crate::model::version::Digest;

/// A replica's reply to a read.
#[derive(Clone, Copy)]
pub(crate) enum Answer {
    /// The replica holds the state with this digest.
    Holds(Digest),
    /// Like `Holds`, but the replica may lack what it held before its disk was replaced (R17).
    Rebuilding(Digest),
    /// The replica could not serve the read.
    Refused,
}

/// The quorum of one read.
#[derive(Clone)]
pub(crate) struct ReadQuorum {
    own: NodeId,
    pub(crate) primaries: Primaries,
    pub(crate) tracker: QuorumTracker,
    /// Replicas not yet contacted, best last.
    unasked: Vec<NodeId>,
    /// Replicas that were contacted, and when.
    asked: Vec<(NodeId, Millis)>,
    /// The digest that each replica holds, starting with the local copy.
    answers: Vec<(NodeId, Digest)>,
    /// Replicas that refused. Tracked because a refusal may be delivered twice.
    refused: Vec<NodeId>,
    /// How many primaries that are not being rebuilt have replied.
    pub(crate) complete_copies: u32,
}

impl ReadQuorum {
    /// Creates the quorum for a read that node `own` coordinates.
    pub(crate) fn new(own: NodeId, primaries: Primaries, tracker: QuorumTracker) -> ReadQuorum {
        let answers = Vec::with_capacity(tracker.needed() as usize);
        let (unasked, asked, refused) = Default::default();
        ReadQuorum { own, primaries, tracker, unasked, asked, answers, refused, complete_copies: 0 }
    }

    /// Sets the other replicas that may be contacted, best last.
    pub(crate) fn set_candidates(&mut self, others: Vec<NodeId>) {
        debug_assert!(self.asked.is_empty(), "the order is fixed before any replica is contacted");
        debug_assert!(!others.contains(&self.own), "a coordinator sends itself no message");
        self.unasked = others;
    }

    /// Adds candidates to try after all others. Nodes that are already known are skipped.
    pub(crate) fn add_last_candidates(&mut self, mut further: Vec<NodeId>) {
        let known = self.others();
        further.retain(|node| *node != self.own && !known.contains(node));
        self.unasked.splice(0..0, further);
    }

    /// Records the local copy, which is read first. For `has_value`, see [`QuorumTracker::has_value`].
    pub(crate) fn add_own(&mut self, answer: Answer, has_value: bool) {
        debug_assert!(
            self.asked.is_empty() && self.answers.is_empty(),
            "the local copy is added first, and once"
        );
        self.count(self.own, answer, has_value);
    }

    /// Records another replica's reply. If the verdict is `Ask`, that node is marked as contacted at `now`.
    pub(crate) fn add_result(
        &mut self,
        now: Millis,
        from: NodeId,
        answer: Answer,
        has_value: bool,
    ) -> Verdict {
        if self.awaited_since(from).is_none() {
            return Verdict::Wait;
        }
        if matches!(answer, Answer::Refused) {
            if self.refused.contains(&from) {
                return Verdict::Wait;
            }
            self.refused.push(from);
        }
        let missing = self.tracker.missing();
        self.count(from, answer, has_value);
        if self.tracker.is_met() {
            Verdict::Met
        } else if self.tracker.missing() >= missing
            && let Some(next) = self.ask_best(now)
        {
            Verdict::Ask(next)
        } else if self.is_exhausted() {
            Verdict::Hopeless
        } else {
            Verdict::Wait
        }
    }

    fn count(&mut self, node: NodeId, answer: Answer, has_value: bool) {
        self.tracker.has_value = has_value;
        let (digest, role) = match answer {
            Answer::Holds(digest) if self.primaries.contains(&node) => (digest, Role::Primary),
            Answer::Holds(digest) => (digest, Role::Fallback),
            Answer::Rebuilding(digest) => (digest, Role::Rebuilding),
            Answer::Refused => return,
        };
        self.complete_copies += u32::from(role == Role::Primary);
        self.answers.push((node, digest));
        self.tracker.add(Ack { node, place: node, role });
    }

    /// Returns the best remaining candidate, and marks it as contacted at `now`.
    pub(crate) fn ask_best(&mut self, now: Millis) -> Option<NodeId> {
        let node = self.unasked.pop()?;
        debug_assert!(self.asked.iter().all(|(asked, _)| *asked != node), "a read asks a replica once");
        self.asked.push((node, now));
        Some(node)
    }

    /// Like [`ReadQuorum::ask_best`], but picks the worst candidate.
    pub(crate) fn ask_worst(&mut self, now: Millis) -> Option<NodeId> {
        self.unasked.reverse();
        let node = self.ask_best(now);
        self.unasked.reverse();
        node
    }

    /// Keeps only the candidates that match the predicate.
    pub(crate) fn retain_candidates(&mut self, is_wanted: impl FnMut(&NodeId) -> bool) {
        self.unasked.retain(is_wanted);
    }

    pub(crate) fn has_unasked(&self) -> bool {
        !self.unasked.is_empty()
    }

    /// Returns whether no candidates remain and all contacted replicas have replied.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.outstanding().next().is_none()
    }

    /// Returns the replicas that have neither reported a state nor refused, including those not yet contacted.
    pub(crate) fn outstanding(&self) -> impl Iterator<Item = NodeId> {
        let awaited = self.awaited().map(|(node, _)| node).filter(|node| !self.refused.contains(node));
        self.unasked.iter().copied().chain(awaited)
    }

    /// Returns the contacted replicas that have not reported a state, and when each was contacted.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = (NodeId, Millis)> {
        self.asked.iter().copied().filter(|(node, _)| self.digest_of(*node).is_none())
    }

    pub(crate) fn awaited_since(&self, node: NodeId) -> Option<Millis> {
        self.awaited().find(|(asked, _)| *asked == node).map(|(_, at)| at)
    }

    /// Returns the other replicas, both contacted ones and candidates.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.asked.iter().map(|(node, _)| *node).chain(self.unasked.iter().copied()).collect()
    }

    /// Returns the replicas that have reported a state.
    pub(crate) fn replied(&self) -> impl Iterator<Item = NodeId> {
        self.answers.iter().map(|(node, _)| *node)
    }

    /// Returns the digest that a replica reported.
    pub(crate) fn digest_of(&self, node: NodeId) -> Option<Digest> {
        self.answers.iter().find(|(answered, _)| *answered == node).map(|(_, digest)| *digest)
    }

    /// Returns whether a replica has replied that the key's range is being rebuilt.
    pub(crate) fn is_rebuilding(&self, node: NodeId) -> bool {
        self.tracker.acks.iter().any(|ack| ack.node == node && ack.role == Role::Rebuilding)
    }

    /// Returns the primaries whose state differs from the joined one. Fallback replicas are not repaired,
    /// because their hints are replayed anyway.
    pub(crate) fn lagging(&self, joined: Digest) -> impl Iterator<Item = NodeId> {
        let differing = self.answers.iter().filter(move |(_, digest)| *digest != joined);
        differing.map(|(node, _)| *node).filter(|node| self.primaries.contains(node))
    }

    /// Returns `Ok` if the quorum is met, or else the error for the client.
    pub(crate) fn result(&self) -> Result<(), Problem> {
        let tracker = &self.tracker;
        let (needed, missing) = (tracker.needed(), tracker.missing());
        if missing == 0 {
            return Ok(());
        }
        // Without a primary, none of the replies counts.
        let reachable = if tracker.lacks_primary() { 0 } else { needed - missing };
        let is_uncounted = |ack: &&Ack| reachable == 0 || !tracker.counts(ack.role);
        let rebuilding = tracker.acks.iter().filter(|ack| ack.role == Role::Rebuilding).filter(is_uncounted);
        Err(Problem::NotEnoughReplicas { needed, reachable, rebuilding: rebuilding.count() as u32 })
    }
}
