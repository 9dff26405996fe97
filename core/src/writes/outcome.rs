//! The three ends of a write: W replicas hold it, nothing was stored, or nobody knows.
//!
//! In: met quorums, problems, time. Out: one outcome for all who wait for the write, and what a retry will find. Absent: counting
//! acknowledgements (`replication`).

use super::change::Change;
use super::{Awaits, Displaced, Minted, RETRY_AFTER_MS, Write, Writes};
use crate::catalog::Policy;
use crate::draft::Issued;
use crate::event::{Effect, Notice};
use crate::id::OpId;
use crate::origin::Origin;
use crate::recent::{Recent, RecentWrite};
use crate::request::{Acks, Outcome, Problem, WriteReply};
use crate::sight::Sight;
use crate::turn::{Timer, Turn};
use crate::version::context::SPANS_MAX;
use crate::version::{Context, squeezed};
use bytes::Bytes;

impl Writes {
    /// This attempt has stored nothing. A write that an earlier attempt has stored stays uncertain, and its id stays known (R19).
    pub(crate) fn refuse(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, problem: Problem) {
        let Some(write) = self.remove(op) else { return };
        assert!(!write.has_dot(), "a write that has a dot is never refused");
        if let Change::Again(issued) = write.change {
            turn.counters.uncertain += 1;
            write.remember(sight, &mut self.recent, issued);
            let problem =
                Problem::Uncertain { dot: Some(issued.dot), context: Bytes::new(), acks: write.no_acks() };
            return write.end(turn, sight, op, Outcome::Failed(problem));
        }
        if let Some(request_id) = write.request_id {
            self.recent.forget((request_id, write.target.token));
        }
        write.end(turn, sight, op, Outcome::Failed(problem));
    }

    /// A write without a dot ends here, since the plan is another. All who wait for a new write are answered by its next coordinator.
    pub(super) fn hand_back(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) -> Vec<Displaced> {
        let mut displaced = Vec::new();
        if let Some(write) =
            self.writes.get_mut(&op).filter(|write| !matches!(write.change, Change::Again(_)))
            && let Some(request) = &write.request
        {
            let (origins, deadline) = (write.origins.drain(..).map(Origin::overtaken), write.deadline);
            displaced.extend(origins.map(|origin| Displaced { origin, request: request.clone(), deadline }));
        }
        self.refuse(turn, sight, op, Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        displaced
    }

    /// The client's patience is over, or the state with the write in it was lost.
    pub(crate) fn give_up(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(write) = self.writes.get(&op) else { return };
        let problem = match write.awaits {
            Awaits::Replicas { .. } | Awaits::SiblingCount { .. } => {
                return self.leave_uncertain(turn, sight, op);
            }
            Awaits::Plugin => Problem::Unresolved { reason: "no answer within the request's time".into() },
            Awaits::Validation(_) | Awaits::Key => Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS },
        };
        self.refuse(turn, sight, op, problem);
    }

    /// A write has a dot, and nobody here knows what became of the write.
    fn leave_uncertain(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(write) = self.remove(op) else { return };
        let (minted, acks) = match &write.awaits {
            Awaits::Replicas { minted, replication } => {
                let acks = replication.and_then(|replication| self.leave_replication(turn, replication, op));
                debug_assert_eq!(
                    acks.is_some(),
                    replication.is_some(),
                    "a replication lasts while a write waits for it"
                );
                (minted, acks.unwrap_or_else(|| write.no_acks()))
            }
            Awaits::SiblingCount { minted, acks } => (minted, acks.clone()),
            Awaits::Validation(_) | Awaits::Key | Awaits::Plugin => return,
        };
        turn.counters.uncertain += 1;
        write.remember(sight, &mut self.recent, minted.issued);
        let problem =
            Problem::Uncertain { dot: Some(minted.issued.dot), context: write.token(sight, minted), acks };
        write.end(turn, sight, op, Outcome::Failed(problem));
    }

    /// W replicas hold the write, and its siblings are counted.
    pub(super) fn succeed(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(mut write) = self.remove(op) else { return };
        let Awaits::SiblingCount { minted, acks } = std::mem::replace(&mut write.awaits, Awaits::Key) else {
            unreachable!("a write succeeds only after its quorum is met");
        };
        write.remember(sight, &mut self.recent, minted.issued);
        if write.origins.contains(&Origin::Owner) {
            turn.counters.write_backs += 1;
            let (keyspace, key) = (write.target.entry.name.clone(), write.target.key.clone());
            turn.effects.push(Effect::Notice(Notice::WroteBack { keyspace, key }));
        }
        let reply = WriteReply {
            dot: minted.issued.dot,
            context: write.token(sight, &minted),
            acks,
            siblings: minted.siblings,
            unvalidated: write.unvalidated.take(),
            durability: write.target.entry.settings.durability,
        };
        write.end(turn, sight, op, Outcome::Wrote(reply));
    }
}

impl Write {
    /// What a retry is told when nobody can know whether its first attempt took effect.
    pub(super) fn first_attempt_unknown(&self) -> Problem {
        Problem::Uncertain { dot: None, context: Bytes::new(), acks: self.no_acks() }
    }

    fn no_acks(&self) -> Acks {
        Acks { needed: self.need.among(&self.primaries), ..Acks::default() }
    }

    /// From now on a retry finds the write by its dot, and is not another write.
    fn remember(&self, sight: &Sight, recent: &mut Recent, issued: Issued) {
        if let Some(request_id) = self.request_id {
            let Issued { dot, previous, stamp } = issued;
            let write = RecentWrite::Minted { dot, previous, stamp, fingerprint: self.fingerprint };
            recent.set((request_id, self.target.token), write, sight.membership.running_ms());
        }
    }

    /// The token that covers the write and what its client saw.
    fn token(&self, sight: &Sight, minted: &Minted) -> Bytes {
        let is_register = self.target.entry.settings.policy == Policy::Lww;
        let seen = squeezed(&minted.seen, [minted.issued.dot].into_iter(), SPANS_MAX);
        sight.token(&self.target, &Context { seen, stamp: is_register.then_some(minted.issued.stamp) })
    }

    /// The write's timers go, and all who wait are told.
    fn end(&self, turn: &mut Turn, sight: &Sight, op: OpId, outcome: Outcome) {
        turn.clear_timer(self.deadline, Timer::Write(op));
        if let Awaits::Validation(until) = self.awaits {
            turn.clear_timer(until, Timer::Validate(op));
        }
        for (origin, outcome) in self.origins.iter().zip(std::iter::repeat_n(outcome, self.origins.len())) {
            origin.answer(turn, sight, outcome);
        }
    }
}
