//! The clients who wait for a read: which of a hot key's reads serves them, and for how long each of them waits.
//!
//! Reads of one key may share an answer (`flights`); every client keeps its own patience. In: reads that begin and end, time.
//! Out: outcomes for those who wait. Absent: reading (`gather`).

use super::flights::Seat;
use super::{Ask, Awaits, Read, Reads};
use crate::admitted::Goal;
use crate::id::{Millis, OpId};
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::plugin::PluginAnswer;
use crate::quorum::Need;
use crate::request::{Outcome, Problem};
use crate::sight::Sight;
use crate::turn::{Timer, Turn};
use crate::version::Context;
use bytes::Bytes;

/// Reads that may share an answer: of one key, at as many replicas, for the same.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    storage_key: Bytes,
    need: Need,
    sloppy: bool,
    goal: Goal,
    at_least: Context,
}

/// A client that waits for a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub(super) origin: Origin,
    pub(super) deadline: Millis,
}

impl Reads {
    /// A read takes off at once, or with the next flight if its key is hot.
    pub(super) fn board(&mut self, turn: &mut Turn, mut read: Read, is_hot: bool) {
        let op = turn.op();
        read.route = is_hot.then(|| Route {
            storage_key: read.target.storage_key.clone(),
            need: read.need,
            sloppy: read.quorum.tally.is_sloppy(),
            goal: read.goal.clone(),
            at_least: read.at_least.clone(),
        });
        let joins_flying = turn.mutant(Mutant::ReadJoinsRunningFlight);
        match read.route.as_ref().map_or(Seat::Fly, |route| self.flights.seat(route, op, joins_flying)) {
            Seat::With(other) => return self.go_with(turn, other, read),
            Seat::Fly => self.asks.push(Ask::TakeOff(op)),
            Seat::Board => {}
        }
        turn.set_timer(read.deadline, Timer::Read(op));
        self.reads.insert(op, Box::new(read));
    }

    /// The read `op` takes over the clients of another read.
    fn go_with(&mut self, turn: &mut Turn, op: OpId, joining: Read) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert!(
            read.awaits == Awaits::TakeOff || turn.mutant(Mutant::ReadJoinsRunningFlight),
            "a client shares only a read that has looked nowhere yet"
        );
        turn.counters.reads_shared += joining.waiters.len() as u64;
        read.waiters.extend(joining.waiters);
        // The read takes the keyspace as it is now: nothing was read yet.
        read.target = joining.target;
        turn.clear_timer(read.deadline, Timer::Read(op));
        read.deadline = read.deadline.min(joining.deadline);
        turn.set_timer(read.deadline, Timer::Read(op));
    }

    /// A read is over: its timers go, and the next flight of its route takes off.
    pub(super) fn finish(&mut self, turn: &mut Turn, op: OpId) -> Option<Read> {
        let read = self.reads.remove(&op)?;
        turn.clear_timer(read.deadline, Timer::Read(op));
        if let Some(at) = read.hedge_at {
            turn.clear_timer(at, Timer::Hedge(op));
        }
        if let Some(next) = read.route.as_ref().and_then(|route| self.flights.landed(route, op)) {
            debug_assert!(self.reads.contains_key(&next), "a flight that boards has a read");
            self.asks.push(Ask::TakeOff(next));
        }
        Some(*read)
    }

    /// Tells all of these waiters the same.
    pub(super) fn answer(&mut self, waiters: &[Waiter], outcome: Outcome) {
        for (waiter, outcome) in waiters.iter().zip(std::iter::repeat_n(outcome, waiters.len())) {
            self.asks.push(Ask::Answer(waiter.origin, outcome));
        }
    }

    /// A read ends without a reply. A write that waits for the read is given what was found, and judges that itself.
    pub(super) fn fail(&mut self, turn: &mut Turn, op: OpId, problem: Problem) {
        let Some(read) = self.finish(turn, op) else { return };
        match read.goal {
            Goal::Look { write } => self.asks.push(Ask::Looked(write, read.into_looked())),
            _ => self.answer(&read.waiters, Outcome::Failed(problem)),
        }
    }

    /// The patience of some or all of a read's waiters is over.
    pub(crate) fn timed_out(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        let (late, patient): (Vec<Waiter>, Vec<Waiter>) =
            read.waiters.iter().partition(|waiter| waiter.deadline <= turn.now);
        debug_assert!(!late.is_empty(), "a read's deadline is that of one of its waiters");
        let is_over = patient.is_empty();
        if let Some(next) = patient.iter().map(|waiter| waiter.deadline).min() {
            (read.waiters, read.deadline) = (patient, next);
            turn.set_timer(next, Timer::Read(op));
        }
        if let Awaits::Join | Awaits::View = read.awaits {
            // The plugin has taken too long: the siblings are shown (R7), to the late waiters alone.
            let shown = if is_over { op } else { self.part(turn, op, late) };
            let answer = PluginAnswer::Failed("no answer within the request's time".into());
            return self.view_done(turn, sight, shown, answer);
        }
        read.note_silence(turn.now, &mut self.paces, op);
        let problem = read.quorum.result().err().unwrap_or_else(|| read.stale());
        match is_over {
            true => self.fail(turn, op, problem),
            false => self.answer(&late, Outcome::Failed(problem)),
        }
    }

    /// Gives some waiters a read of their own, which has come as far as the shared one.
    fn part(&mut self, turn: &mut Turn, op: OpId, waiters: Vec<Waiter>) -> OpId {
        let parted = turn.op();
        if let Some(mut read) = self.reads.get(&op).cloned() {
            (read.waiters, read.route) = (waiters, None);
            self.reads.insert(parted, read);
        }
        parted
    }
}
