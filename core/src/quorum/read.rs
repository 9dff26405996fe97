//! Which replicas a read has asked, which have answered, and who is asked next. Pure.
//!
//! ```text
//!   an answer ─ counts ─▶ `Met`, or `Wait`
//!             └ does not ─▶ `Ask` the next replica ─ there is none, and all have answered ─▶ `Hopeless`
//! ```
//!
//! In: the order in which to ask, answers. Out: verdicts, who lags. Absent: whose vote counts (the file above); states, messages
//! and timers (`reads/gather`).

use super::{Ack, Role, Tally, Verdict};
use crate::id::{Millis, NodeId};
use crate::request::Problem;
use crate::ring::Primaries;
use crate::version::Digest;

/// What a replica said.
#[derive(Clone, Copy)]
pub(crate) enum Answer {
    /// The replica holds the state with this digest.
    Holds(Digest),
    /// The same, but the replica may lack what it held before its disk was replaced (R17).
    Refilling(Digest),
    /// The replica cannot say.
    Refused,
}

/// The quorum of one read.
#[derive(Clone)]
pub(crate) struct ReadQuorum {
    own: NodeId,
    pub(crate) primaries: Primaries,
    pub(crate) tally: Tally,
    /// Replicas that were not asked yet, best last.
    unasked: Vec<NodeId>,
    /// Replicas that were asked, and when.
    asked: Vec<(NodeId, Millis)>,
    /// What each replica holds; the own copy comes first.
    answers: Vec<(NodeId, Digest)>,
    /// Replicas that cannot say. A link may repeat a refusal.
    refused: Vec<NodeId>,
}

impl ReadQuorum {
    /// A read at the coordinator `own` that has asked nobody yet.
    pub(crate) fn new(own: NodeId, primaries: Primaries, tally: Tally) -> ReadQuorum {
        let answers = Vec::with_capacity(tally.needed() as usize);
        let (unasked, asked, refused) = Default::default();
        ReadQuorum { own, primaries, tally, unasked, asked, answers, refused }
    }

    /// These are the other replicas that may be asked, best last.
    pub(crate) fn may_ask(&mut self, others: Vec<NodeId>) {
        debug_assert!(self.asked.is_empty(), "the order is fixed before anybody is asked");
        debug_assert!(!others.contains(&self.own), "a coordinator sends itself no message");
        self.unasked = others;
    }

    /// These nodes may be asked, too, after all others. Nobody is asked twice.
    pub(crate) fn may_ask_last(&mut self, mut further: Vec<NodeId>) {
        let known = self.others();
        further.retain(|node| *node != self.own && !known.contains(node));
        self.unasked.splice(0..0, further);
    }

    /// Takes the own copy, which is read before any other. `has_value`: see [`Tally::has_value`].
    pub(crate) fn add_own(&mut self, answer: Answer, has_value: bool) {
        debug_assert!(self.asked.is_empty() && self.answers.is_empty(), "the own copy comes first, and once");
        self.count(self.own, answer, has_value);
    }

    /// Takes another replica's answer. The node of an `Ask` counts as asked `now`.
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
        let missing = self.tally.missing();
        self.count(from, answer, has_value);
        if self.tally.is_met() {
            Verdict::Met
        } else if self.tally.missing() >= missing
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
        self.tally.has_value = has_value;
        let (digest, role) = match answer {
            Answer::Holds(digest) if self.primaries.contains(&node) => (digest, Role::Primary),
            Answer::Holds(digest) => (digest, Role::StandIn),
            Answer::Refilling(digest) => (digest, Role::Refilling),
            Answer::Refused => return,
        };
        self.answers.push((node, digest));
        self.tally.add(Ack { node, place: node, role });
    }

    /// The best replica that was not asked yet. It counts as asked `now`.
    pub(crate) fn ask_best(&mut self, now: Millis) -> Option<NodeId> {
        let node = self.unasked.pop()?;
        debug_assert!(self.asked.iter().all(|(asked, _)| *asked != node), "a read asks a replica once");
        self.asked.push((node, now));
        Some(node)
    }

    /// As [`ReadQuorum::ask_best`], from the other end.
    pub(crate) fn ask_worst(&mut self, now: Millis) -> Option<NodeId> {
        self.unasked.reverse();
        let node = self.ask_best(now);
        self.unasked.reverse();
        node
    }

    /// Only replicas of this sort are asked from now on.
    pub(crate) fn ask_only(&mut self, is_wanted: impl FnMut(&NodeId) -> bool) {
        self.unasked.retain(is_wanted);
    }

    pub(crate) fn has_unasked(&self) -> bool {
        !self.unasked.is_empty()
    }

    /// Nobody is left to ask, and all who were asked have answered.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.unasked.is_empty() && self.awaited().all(|(node, _)| self.refused.contains(&node))
    }

    /// The replicas that were asked and have not said what they hold, and when each was asked.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = (NodeId, Millis)> {
        self.asked.iter().copied().filter(|(node, _)| self.digest_of(*node).is_none())
    }

    pub(crate) fn awaited_since(&self, node: NodeId) -> Option<Millis> {
        self.awaited().find(|(asked, _)| *asked == node).map(|(_, at)| at)
    }

    /// The replicas that were asked or might be.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        self.asked.iter().map(|(node, _)| *node).chain(self.unasked.iter().copied()).collect()
    }

    /// What a replica said that it holds.
    pub(crate) fn digest_of(&self, node: NodeId) -> Option<Digest> {
        self.answers.iter().find(|(answered, _)| *answered == node).map(|(_, digest)| *digest)
    }

    /// The primaries that answered with another state than the joined one. A stand-in is never repaired: its hints go home.
    pub(crate) fn lagging(&self, joined: Digest) -> impl Iterator<Item = NodeId> {
        let differing = self.answers.iter().filter(move |(_, digest)| *digest != joined);
        differing.map(|(node, _)| *node).filter(|node| self.primaries.contains(node))
    }

    /// Whether enough replicas have answered, in words for a client.
    pub(crate) fn result(&self) -> Result<(), Problem> {
        let (needed, refilling) = (self.tally.needed(), self.tally.uncounted());
        match self.tally.missing() {
            0 => Ok(()),
            missing => Err(Problem::NotEnoughReplicas { needed, reachable: needed - missing, refilling }),
        }
    }
}
