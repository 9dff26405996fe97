//! A read gathers the answers of its quorum.
//!
//! ```text
//!   own copy ─▶ digests of R-1 others ─▶ enough ─▶ all that must be found is there ─▶ `repair`
//!                 │ differs: whole state ─▶ joined  └ not: all within reach are asked
//!                 │ late: one more replica (hedge)
//! ```
//!
//! In: answers of storage and of replicas, time. Out: questions, a joined state. Absent: whose answer counts (`quorum`).

use super::pace::Paces;
use super::{Ask, Awaits, Read, Reads, Task};
use crate::admitted::Goal;
use crate::event::{Effect, Record, StorageFailure};
use crate::fence::Graves;
use crate::id::{Dot, Millis, NodeId, OpId, Ticket};
use crate::message::{Message, ReadAnswer};
use crate::placement::Copies;
use crate::quorum::Verdict;
use crate::quorum::read::Answer;
use crate::sight::Sight;
use crate::turn::{Timer, Turn};
use crate::version::{KeyState, codec};

impl Reads {
    /// A read looks at this node's own copy.
    pub(crate) fn take_off(&mut self, turn: &mut Turn, sight: &Sight, copies: &dyn Copies, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert_eq!(read.awaits, Awaits::TakeOff, "a read takes off once");
        read.awaits = Awaits::Replicas;
        read.quorum.may_ask(read.order(sight, &self.paces));
        if read.is_orphaned {
            return self.own_copy(turn, sight, op, Err("the key is other nodes' by now".to_owned()));
        }
        if !read.quorum.primaries.contains(&turn.config.node) {
            return self.asks.push(Ask::Gather(op, read.target.clone()));
        }
        if let Some(state) = copies.state(&read.target.storage_key) {
            return self.own_copy(turn, sight, op, Ok(state.clone()));
        }
        let ticket = self.tasks.ticket(turn, Task(op));
        turn.effects.push(Effect::Read { ticket, key: read.target.storage_key.clone() });
    }

    /// Storage has read this node's copy.
    pub(crate) fn read(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(Task(op)) = self.tasks.remove(ticket) else { return };
        let Some(read) = self.reads.get(&op) else { return };
        let state = turn.state_of(read.target.entry.settings.policy.kind(), &read.target.storage_key, result);
        self.own_copy(turn, sight, op, state);
    }

    /// This node's copy is known, or why not. The read asks as many other replicas as it still needs.
    pub(crate) fn own_copy(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        op: OpId,
        state: Result<KeyState, String>,
    ) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        let answer = match &state {
            Ok(state) if sight.answers_in_full() => Answer::Holds(state.digest()),
            Ok(state) => Answer::Refilling(state.digest()),
            // Damaged is not "not found": the others are asked instead.
            Err(_) => Answer::Refused,
        };
        if let Ok(state) = state {
            read.merged = state;
        }
        read.quorum.add_own(answer, read.has_value());
        if read.quorum.tally.is_met() {
            return self.met(turn, sight, op);
        }
        for _ in 0..read.quorum.tally.missing() {
            read.ask_best(turn, op);
        }
        // Now and then the slowest replica is asked, which nobody would ask otherwise.
        let probes = self.paces.begun() && read.quorum.has_unasked() && self.paces.spend();
        if probes && let Some(slowest) = read.quorum.ask_worst(turn.now) {
            read.ask(turn, op, slowest);
            turn.counters.probes += 1;
        }
        read.arm_hedge(turn, &self.paces, op);
    }

    /// The replicas that were asked are late: the read asks one more, as far as the budget goes.
    pub(crate) fn hedge(&mut self, turn: &mut Turn, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert_eq!(read.awaits, Awaits::Replicas, "a hedge ends with the gathering");
        read.hedge_at = None;
        if read.hedge_was_refused || self.paces.spend() {
            read.ask_best(turn, op);
            turn.counters.hedges += 1;
        } else {
            read.hedge_was_refused = true;
            turn.counters.hedges_refused += 1;
        }
        read.arm_hedge(turn, &self.paces, op);
    }

    /// A replica answers.
    pub(crate) fn replied(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        from: NodeId,
        op: OpId,
        answer: ReadAnswer,
    ) {
        let now = turn.now;
        let Some(read) = self.reads.get_mut(&op) else { return self.paces.came_late(from, op, now) };
        let Some(asked_at) = read.quorum.awaited_since(from) else { return };
        if read.awaits != Awaits::Replicas {
            return self.paces.came_late(from, op, now);
        }
        // A refusal counts as slow, however fast it came.
        let least_ms = if matches!(answer, ReadAnswer::Refused(_)) { turn.config.hedge_ms } else { 0 };
        self.paces.answered(from, now.since(asked_at).max(least_ms));
        let (answer, reused) = read.merge(turn.config.node, answer);
        let verdict = read.quorum.add_result(now, from, answer, read.has_value());
        if let Verdict::Ask(next) = verdict {
            read.ask(turn, op, next);
        }
        turn.dots_reused(reused, &read.target.storage_key);
        // The clients of a hopeless read are told at their deadlines.
        if verdict == Verdict::Met {
            self.met(turn, sight, op);
        }
    }

    /// R replicas have answered. If they hold less than the read must find, all replicas within reach are asked.
    fn met(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        read.excuse_collected(sight.graves);
        if !read.is_caught_up() {
            read.quorum.ask_only(|node| sight.is_reachable(*node));
            if read.quorum.tally.is_sloppy() {
                // A stand-in may hold as a hint what must be found. Asked earlier, it could take a primary's place in the quorum.
                read.quorum.may_ask_last(sight.reachable_stand_ins(&read.target));
            }
            while read.quorum.has_unasked() {
                read.ask_best(turn, op);
            }
            if !read.quorum.is_exhausted() {
                return;
            }
        }
        read.awaits = Awaits::View;
        read.viewed_at = sight.membership.wall_time(turn.now);
        if let Some(left) = sight.graves.left_to_show(&read.target.storage_key, &read.merged) {
            read.merged = left;
        }
        if let Some(at) = read.hedge_at.take() {
            turn.clear_timer(at, Timer::Hedge(op));
        }
        read.note_silence(turn.now, &mut self.paces, op);
        self.repair(turn, sight, op);
    }
}

impl Read {
    /// The other replicas, best last: fast before slow, and all that can be reached before those that cannot.
    fn order(&self, sight: &Sight, paces: &Paces) -> Vec<NodeId> {
        let (own, primaries, tally) = (sight.config.node, &self.quorum.primaries, &self.quorum.tally);
        let mut others: Vec<NodeId> = primaries.iter().copied().filter(|node| *node != own).collect();
        paces.order(&mut others);
        others.sort_by_key(|node| sight.is_reachable(*node));
        let reachable = sight.count_reachable(primaries);
        if tally.is_sloppy() && reachable < tally.needed() {
            // Stand-ins come after the primaries that can be reached, and before those that cannot.
            let away = others.iter().filter(|node| !sight.is_reachable(**node)).count();
            let mut stand_ins = sight.reachable_stand_ins(&self.target);
            stand_ins.retain(|node| *node != own);
            stand_ins.truncate(primaries.len() - reachable as usize);
            others.splice(away..away, stand_ins.into_iter().rev());
        }
        others
    }

    fn ask_best(&mut self, turn: &mut Turn, op: OpId) {
        if let Some(to) = self.quorum.ask_best(turn.now) {
            self.ask(turn, op, to);
        }
    }

    /// Asks a replica for its state, unless that state is the same as this node's.
    fn ask(&self, turn: &mut Turn, op: OpId, to: NodeId) {
        debug_assert!(self.quorum.awaited_since(to).is_some(), "the quorum knows who is asked");
        let (keyspace, key) = (self.target.entry.id, self.target.key.clone());
        let unless = self.quorum.digest_of(turn.config.node);
        let as_stand_in = !self.quorum.primaries.contains(&to);
        turn.send(to, Message::Read { plan: turn.plan, op, keyspace, key, unless, as_stand_in });
    }

    /// Sees to it that one more replica is asked if the answers are late.
    fn arm_hedge(&mut self, turn: &mut Turn, paces: &Paces, op: OpId) {
        debug_assert!(self.hedge_at.is_none(), "a read has one hedge at a time");
        if !self.quorum.has_unasked() {
            return;
        }
        let expected_ms = paces.patience_ms(&self.quorum.others()).max(turn.config.hedge_ms);
        let at = turn.now.after(match self.hedge_was_refused {
            true => expected_ms.max(self.deadline.since(turn.now) / 3),
            false => expected_ms,
        });
        self.hedge_at = Some(at);
        turn.set_timer(at, Timer::Hedge(op));
    }

    /// Joins what a replica sent. Answers what that is to the quorum, and the dots that carry two values.
    fn merge(&mut self, own: NodeId, answer: ReadAnswer) -> (Answer, Vec<Dot>) {
        let kind = self.target.entry.settings.policy.kind();
        let holds =
            if matches!(answer, ReadAnswer::Refilling(_)) { Answer::Refilling } else { Answer::Holds };
        let digest = match answer {
            ReadAnswer::Same => self.quorum.digest_of(own),
            ReadAnswer::State(None) | ReadAnswer::Refilling(None) => Some(KeyState::empty(kind).digest()),
            ReadAnswer::State(Some(record)) | ReadAnswer::Refilling(Some(record)) => {
                match codec::state(&record) {
                    Ok(state) if state.kind() == kind => {
                        return (holds(state.digest()), self.merged.sync(&state));
                    }
                    _ => None,
                }
            }
            ReadAnswer::Refused(_) => None,
        };
        (digest.map_or(Answer::Refused, holds), Vec::new())
    }

    /// Whether no client would be told "not found" now. A write's look tells no client, and must not hold the write up (P2).
    fn has_value(&self) -> bool {
        self.merged.is_live(self.viewed_at) || matches!(self.goal, Goal::Look { .. })
    }

    /// Nobody holds what was collected any more, so the read need not find that.
    fn excuse_collected(&mut self, graves: &Graves) {
        if !self.at_least.is_of_nothing()
            && let Some(left) = graves.left(&self.target.storage_key)
        {
            self.at_least.seen = self.at_least.seen.minus(&left);
            if graves.is_collected(&self.target) {
                let buried = graves.stamp_buried(&self.target);
                self.at_least.stamp = self.at_least.stamp.filter(|stamp| *stamp > buried);
            }
        }
    }

    /// The replicas that were asked and have not answered are at least so slow.
    pub(super) fn note_silence(&self, now: Millis, paces: &mut Paces, op: OpId) {
        self.quorum.awaited().for_each(|(node, asked_at)| paces.outrun(node, op, asked_at, now));
    }
}
