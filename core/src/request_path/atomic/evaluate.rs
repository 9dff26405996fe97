//! What a request does to the state of an atomic key, and the reply that it gets once that state is chosen.
//!
//! Only the request can say that it is a retry. If every write with a request id counted as a possible one, an `update`
//! that is far behind would end as `Uncertain` instead of reading again.

use super::waiting::{Condition, Intent, Waiting, Write};
use crate::base::id::Millis;
use crate::base::mutant::mutant;
use crate::cluster::view::{self, View};
use crate::model::request::{
    Acks, GetReply, Outcome, OutcomeReply, Problem, Want, WriteEffect, WriteId, WriteReply,
};
use crate::model::target::Target;
use crate::model::version::acceptor::PastWrite;
use crate::model::version::{
    Acceptor, Ballot, Content, Context, DotSet, KeyState, Register, RequestMark, SKEW_MS_MAX, Stamp, Version,
};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// What a write would do to a state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It changes the state.
    Applies,
    /// The state already has it, under this revision.
    Applied(Ballot),
    /// Its condition does not hold.
    Changed,
    /// An earlier attempt may have been applied and forgotten.
    Unknown,
    /// Another request had its id.
    IdReused,
}

impl Write {
    pub(super) fn verdict(&self, ctx: &StepContext, state: &Acceptor, wall: Millis) -> Verdict {
        let earlier = state.history.known().find(|past| past.request.id_hash() == self.mark.id_hash());
        if let Some(past) = earlier.filter(|_| !mutant!(ctx, RetryWithoutMarks)) {
            return if past.request == self.mark {
                Verdict::Applied(past.revision)
            } else {
                Verdict::IdReused
            };
        }
        if self.may_be_forgotten(ctx, state, wall) {
            return Verdict::Unknown;
        }
        if self.condition.holds(state) { Verdict::Applies } else { Verdict::Changed }
    }

    /// Returns whether an earlier attempt may have taken effect although the key's history lacks it.
    fn may_be_forgotten(&self, ctx: &StepContext, state: &Acceptor, wall: Millis) -> bool {
        let forgotten = state.history.forgotten;
        // The key is not collected while this node has a write proposed.
        if self.first_ballot.zip(forgotten).is_some_and(|(first, past)| past.revision >= first) {
            return true;
        }
        if let Condition::Revision(base) = self.condition {
            // A restored key has no history, but a write that took effect would have changed its revision.
            return self.may_be_retry && !self.condition.holds(state) && !state.history.reaches_back_to(base);
        }
        // Without a base revision, only the clocks can say where the first attempt would lie.
        let Some(first_attempt) = self.first_attempt else { return false };
        let earliest = Millis(first_attempt.0.saturating_sub(SKEW_MS_MAX));
        let may_be_collected = earliest.after(ctx.config.atomic_retry_window_ms) <= wall;
        may_be_collected || forgotten.is_some_and(|past| past.at >= earliest)
    }

    /// Makes this write the state's version, with `ballot` as its revision.
    pub(super) fn apply(&mut self, ctx: &StepContext, state: &mut Acceptor, ballot: Ballot, wall: Millis) {
        self.first_ballot.get_or_insert(ballot);
        let version = Version {
            content: self.content.clone(),
            stamp: Stamp { millis: wall.0, logical: 0 },
            content_type: self.content_type.clone(),
            request: Some(self.mark),
            receipt: None,
            // A lease runs from here, so its holder may count it from when it sent the request.
            expires_at: self.ttl_ms.map(|ttl_ms| wall.after(ttl_ms)),
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        let creates = state.value().is_none() && self.content != Content::Tombstone;
        state.register = Register::of(ballot.dot(), version);
        let past = PastWrite { revision: ballot, at: wall, logical: 0, request: self.mark };
        state.history.push(past, ctx.config.atomic_retry_window_ms);
        if creates {
            state.history.creation = state.history.writes.last().copied();
        }
    }
}

/// A state that a majority holds, and from which requests are answered.
pub(super) struct Chosen<'a> {
    pub(super) target: &'a Target,
    pub(super) state: &'a Acceptor,
    pub(super) acks: Acks,
}

impl Chosen<'_> {
    /// Returns the outcome of a request, or `None` if it is a write that needs a round of its own.
    pub(super) fn outcome(
        &self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        waiting: &Waiting,
    ) -> Option<Outcome> {
        let write = match &waiting.intent {
            Intent::Get(want) => return Some(Outcome::Got(self.get(cluster_view, *want))),
            Intent::LookUp(write) => {
                return Some(Outcome::LookedUp(OutcomeReply {
                    effect: self.effect(*write),
                    acks: self.acks.clone(),
                }));
            }
            Intent::Write(write) => write,
        };
        let problem = match write.verdict(ctx, self.state, cluster_view.membership.wall_time(ctx.now)) {
            Verdict::Applies => return None,
            Verdict::Applied(revision) => return Some(self.wrote(cluster_view, write, revision)),
            Verdict::Changed => {
                // A revision never returns, but a key can become absent again while an earlier attempt is under way.
                let is_conclusive = write.may_be_retry && write.condition != Condition::Absent;
                Problem::Changed { context: self.context(cluster_view), is_conclusive }
            }
            Verdict::Unknown => {
                ctx.counters.uncertain += 1;
                Problem::forgotten(Acks { needed: self.acks.needed, ..Acks::default() })
            }
            Verdict::IdReused => Problem::RequestIdReused,
        };
        Some(Outcome::Failed(problem))
    }

    pub(super) fn wrote(&self, cluster_view: &ClusterView, write: &Write, revision: Ballot) -> Outcome {
        let (dot, saw_deleted) = (revision.dot(), write.content == Content::Tombstone);
        let context =
            Context { seen: DotSet::single(dot, 0), saw_deleted, is_atomic: true, ..Context::default() };
        Outcome::Wrote(WriteReply {
            dot,
            context: cluster_view.context_token(self.target, &context),
            acks: self.acks.clone(),
            siblings: 1,
            unvalidated: None,
            durability: self.target.entry.settings.durability,
            merge: None,
            answer: None,
            missed_read_quorum: false,
        })
    }

    fn get(&self, cluster_view: &ClusterView, want: Want) -> GetReply {
        let View { presence, siblings, resolution } = match want {
            Want::Resolved | Want::Siblings => view::of_register(&self.state.register),
            Want::State => {
                let state = KeyState::Atomic(self.state.clone()).for_backup();
                // A value lasts until a round has chosen its expiry, whatever this node's clock says.
                view::of_state(&state, Millis(0))
            }
        };
        GetReply {
            presence,
            siblings,
            context: self.context(cluster_view),
            resolution,
            acks: self.acks.clone(),
        }
    }

    fn context(&self, cluster_view: &ClusterView) -> Bytes {
        let seen = self.state.register.seen();
        let saw_deleted = !seen.is_empty() && self.state.value().is_none();
        let context = Context { seen, saw_deleted, is_atomic: true, ..Context::default() };
        cluster_view.context_token(self.target, &context)
    }

    fn effect(&self, write: WriteId) -> WriteEffect {
        let is_it = |past: &&PastWrite| match write {
            WriteId::Request(id) => RequestMark::with_id(id)(&past.request),
            WriteId::Dot(dot) => past.revision.dot() == dot,
        };
        let current = self.state.register.winner.as_ref().and_then(|(_, version)| version.request);
        match self.state.history.known().find(is_it) {
            None => WriteEffect::Unknown,
            Some(past) if current == Some(past.request) => WriteEffect::Live(past.revision.dot()),
            Some(past) => WriteEffect::Replaced(past.revision.dot()),
        }
    }
}
