//! Tracks the clients that wait for each read, and their deadlines.
//!
//! Reads of a hot key may share a result (see `flights`), but every client keeps its own timeout.

use super::flights::Assignment;
use super::{Action, Awaits, Read, Reads};
use crate::base::id::{Millis, OpId};
use crate::base::mutant::mutant;
use crate::model::plugin::PluginAnswer;
use crate::model::quorum::Need;
use crate::model::request::{Outcome, Problem};
use crate::model::version::Context;
use crate::request_path::admitted::Goal;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coverage::SessionWrites;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;

/// What reads must have in common to share a result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    storage_key: Bytes,
    need: Need,
    sloppy: bool,
    goal: Goal,
    at_least: Context,
    session: Option<Box<SessionWrites>>,
}

/// A client that waits for a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub(super) origin: Origin,
    pub(super) deadline: Millis,
}

impl Reads {
    /// Starts a read immediately or, if its key is hot, adds it to the next flight.
    pub(super) fn start_or_coalesce(&mut self, ctx: &mut StepContext, mut read: Read, is_hot: bool) {
        let op = ctx.op();
        read.route = is_hot.then(|| Route {
            storage_key: read.target.storage_key.clone(),
            need: read.need,
            sloppy: read.quorum.tracker.is_sloppy(),
            goal: read.goal.clone(),
            at_least: read.at_least.clone(),
            session: read.session.clone(),
        });
        let joins_flying = mutant!(ctx, ReadJoinsRunningFlight);
        match read
            .route
            .as_ref()
            .map_or(Assignment::Start, |route| self.flights.assign(route, op, joins_flying))
        {
            Assignment::Share(other) => return self.coalesce(ctx, other, read),
            Assignment::Start => self.actions.push(Action::Start(op)),
            Assignment::Queue => {}
        }
        ctx.set_timer(read.deadline, Timer::Read(op));
        self.reads.insert(op, Box::new(read));
    }

    /// Moves the waiters of `joining` to the read `op`.
    fn coalesce(&mut self, ctx: &mut StepContext, op: OpId, joining: Read) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        debug_assert!(
            read.awaits == Awaits::Start || mutant!(ctx, ReadJoinsRunningFlight),
            "a client shares only a read that has not started"
        );
        ctx.counters.reads_shared += joining.waiters.len() as u64;
        read.waiters.extend(joining.waiters);
        // Nothing has been read yet, so use the current keyspace settings.
        read.target = joining.target;
        ctx.clear_timer(read.deadline, Timer::Read(op));
        read.deadline = read.deadline.min(joining.deadline);
        ctx.set_timer(read.deadline, Timer::Read(op));
    }

    /// Removes a read and its timers, and starts the next flight of its route.
    pub(super) fn finish(&mut self, ctx: &mut StepContext, op: OpId) -> Option<Read> {
        let read = self.reads.remove(&op)?;
        ctx.clear_timer(read.deadline, Timer::Read(op));
        if let Some(at) = read.hedge_at {
            ctx.clear_timer(at, Timer::Hedge(op));
        }
        if let Some(next) = read.route.as_ref().and_then(|route| self.flights.finished(route, op)) {
            debug_assert!(self.reads.contains_key(&next), "a queued flight has a read");
            self.actions.push(Action::Start(next));
        }
        Some(*read)
    }

    /// Sends the same outcome to all of these waiters.
    pub(super) fn answer(&mut self, waiters: &[Waiter], outcome: Outcome) {
        for (waiter, outcome) in waiters.iter().zip(std::iter::repeat_n(outcome, waiters.len())) {
            self.actions.push(Action::Answer(waiter.origin, outcome));
        }
    }

    /// Fails a read. A write that waits for a pre-read instead gets what was found, and decides for itself.
    ///
    /// No second round has confirmed that join, and lattice writes store it. It still revives no collected version:
    ///
    /// - A node in the key's scope restarts the read on `Hold`, and `Replica::learn` applies its GC marker.
    /// - A primary that loses the key ends the write (`Writes::displace`), so nothing uses the join.
    /// - A fallback replica that leaves the scope may keep the write. But the new plan restarts the read, the key is
    ///   not collected during that change, and the change waits for the write (`Node::seek_strays`).
    pub(super) fn fail(&mut self, ctx: &mut StepContext, op: OpId, problem: Problem) {
        let Some(read) = self.finish(ctx, op) else { return };
        match read.goal {
            Goal::PreRead { write } => {
                self.actions.push(Action::PreReadDone(write, read.into_pre_read_result()))
            }
            _ => self.answer(&read.waiters, Outcome::Failed(problem)),
        }
    }

    /// Handles the timeout of some or all of a read's waiters.
    pub(crate) fn timed_out(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        let (late, remaining): (Vec<Waiter>, Vec<Waiter>) =
            read.waiters.iter().partition(|waiter| waiter.deadline <= ctx.now);
        debug_assert!(!late.is_empty(), "a read's deadline is that of one of its waiters");
        let is_over = remaining.is_empty();
        if let Some(next) = remaining.iter().map(|waiter| waiter.deadline).min() {
            (read.waiters, read.deadline) = (remaining, next);
            ctx.set_timer(next, Timer::Read(op));
        }
        if let Awaits::Join | Awaits::View | Awaits::Log = read.awaits {
            // The plugin or the conflict log took too long. The timed-out waiters get the siblings (R7).
            let shown = if is_over { op } else { self.split_off(ctx, op, late) };
            return self.view_done(ctx, cluster_view, shown, PluginAnswer::TimedOut);
        }
        read.record_missing_replies(ctx.now, &mut self.latencies, op);
        let problem = match read.quorum.result() {
            Err(problem) => problem,
            Ok(()) if read.durable.is_some() => read.lacks_replica(),
            Ok(()) => read.stale(),
        };
        match is_over {
            true => self.fail(ctx, op, problem),
            false => self.answer(&late, Outcome::Failed(problem)),
        }
    }

    /// Moves some waiters to a copy of the shared read, and returns its id.
    fn split_off(&mut self, ctx: &mut StepContext, op: OpId, waiters: Vec<Waiter>) -> OpId {
        let parted = ctx.op();
        if let Some(mut read) = self.reads.get(&op).cloned() {
            (read.waiters, read.route) = (waiters, None);
            self.reads.insert(parted, read);
        }
        parted
    }
}
