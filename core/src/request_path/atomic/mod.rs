//! The proposer, which makes the requests for atomic keys (R24) and the checked writes of other keys (R26) linearizable
//! with CASPaxos.
//!
//! ```text
//!   request ─▶ the key's queue ─▶ load the own copy ─▶ would anything change? ── no ─▶ Read ─▶ replies
//!                    ▲                                      │ yes                       │ no quiescent majority
//!                    │                                      ▼                           │
//!                    └──────── outbid ◀─────────────────  Prepare ◀─────────────────────┘
//!                                                           ▼
//!                                                         Accept ─▶ replies
//! ```
//!
//! A key has one round at a time on each node. This file keeps the queues, `round` runs the phases, and `tally` counts
//! the votes. The acceptor is in `replica`.
//!
//! The round of an atomic key serves at most one write, and all gets and failed conditions that were waiting when it
//! began: `waiting` validates a request, and `evaluate` says what it does to a state. `checked` has what differs for
//! checked writes. See `docs/decisions/consensus.md`.

#[cfg(test)]
mod atomic_test;
mod checked;
mod evaluate;
mod round;
#[cfg(test)]
mod schedules_test;
mod tally;
mod waiting;

use crate::base::id::{Millis, OpId};
use crate::base::record::Record;
use crate::model::request::{Outcome, Problem, Request};
use crate::model::target::Target;
use crate::model::version::{Ballot, KeyState};
use crate::request_path::admitted::{Admitted, Evaluation};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::{Actions, StepContext, Timer};
use bytes::Bytes;
use round::Round;
use std::collections::{BTreeMap, VecDeque};
use waiting::Waiting;

/// How many requests may wait for one key.
const QUEUE_MAX: usize = 4_096;
/// The retry delay for a request that cannot be served just now.
const RETRY_AFTER_MS: u32 = 100;

/// Follow-up actions that the node performs for the proposer.
pub(crate) enum Action {
    /// Load the local copy of a key, and call [`Proposer::own_copy_loaded`] for this round.
    LoadOwnCopy(Target, OpId),
    /// Deliver an outcome.
    Answer(Origin, Outcome),
    /// Route a request again, to the key's first primary.
    Route { origin: Origin, request: Request, deadline: Millis },
    /// Apply checked writes to a state, and call [`Proposer::evaluated`].
    Evaluate(Box<Evaluation>),
    /// Store and replicate a chosen proposal, and end these checked writes as they were evaluated.
    Commit { target: Target, proposal: Box<(KeyState, Record)>, writes: Vec<OpId> },
    /// Tell these checked writes that a majority has the state on which they failed.
    Confirm(Vec<OpId>),
    /// End a checked write that no round has decided.
    Refuse(OpId, Problem),
}

/// The requests for one key that no attempt has taken yet.
struct Queue {
    ops: VecDeque<OpId>,
    /// What the key's round lacked when it last had to wait. Requests that time out get this error.
    shortfall: Option<Problem>,
}

/// The requests that this node proposes, and their rounds.
#[derive(Default)]
pub(crate) struct Proposer {
    /// The unanswered requests for atomic keys. A queue or round may still name one that has timed out.
    requests: BTreeMap<OpId, Box<Waiting>>,
    checked: BTreeMap<OpId, checked::Undecided>,
    /// By storage key, the last ballot in which this node had checked writes chosen. It owns the rest of that run.
    runs: BTreeMap<Bytes, Ballot>,
    /// By storage key. A key has a queue exactly while it has a round.
    queues: BTreeMap<Bytes, Queue>,
    /// The rounds, by the id of their current phase.
    rounds: BTreeMap<OpId, Box<Round>>,
    /// The number of the last ballot.
    last_number: u64,
    pub(crate) actions: Actions<Action>,
}

impl Proposer {
    /// Queues a request. A get that `has_other_proposer` goes to the key's first primary if it needs a round, so
    /// that it does not outbid the writes there.
    pub(crate) fn begin(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        request: Request,
        has_other_proposer: bool,
    ) {
        let Admitted { origin, deadline, ref target, .. } = admitted;
        let has_room = self.check_room(target);
        let waiting = match has_room
            .and_then(|()| Waiting::new(ctx, cluster_view, &admitted, request, has_other_proposer))
        {
            Ok(waiting) => waiting,
            Err(problem) => return self.actions.push(Action::Answer(origin, Outcome::Failed(problem))),
        };
        let op = ctx.op();
        ctx.set_timer(deadline, Timer::AtomicRequest(op));
        self.requests.insert(op, Box::new(waiting));
        self.enqueue(ctx, cluster_view, Round::new(admitted.target), Some(op));
    }

    fn check_room(&self, target: &Target) -> Result<(), Problem> {
        let is_full = self.queues.get(&target.storage_key).is_some_and(|queue| queue.ops.len() >= QUEUE_MAX);
        if is_full { Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS }) } else { Ok(()) }
    }

    /// Adds a request to its key's queue, and starts `round` unless the key has one.
    fn enqueue(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        round: Box<Round>,
        op: Option<OpId>,
    ) {
        match self.queues.get_mut(&round.target.storage_key) {
            Some(queue) => queue.ops.extend(op),
            None => {
                let queue = Queue { ops: VecDeque::from_iter(op), shortfall: None };
                self.queues.insert(round.target.storage_key.clone(), queue);
                self.start(ctx, cluster_view, round);
            }
        }
    }

    fn is_waiting(&self, op: OpId) -> bool {
        self.requests.contains_key(&op) || self.checked.contains_key(&op)
    }

    /// Handles the deadline of a request.
    pub(crate) fn timed_out(&mut self, ctx: &mut StepContext, op: OpId) {
        let of_atomic = self.requests.get(&op).map(|waiting| &waiting.storage_key);
        let Some(storage_key) = of_atomic.or(self.checked.get(&op).map(|write| &write.storage_key)) else {
            return;
        };
        let shortfall = self.queues.get(storage_key).and_then(|queue| queue.shortfall.clone());
        self.fail(ctx, op, shortfall.unwrap_or(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS }));
    }

    /// Ends a request with `problem`, or as uncertain if a replica may have accepted its write.
    fn fail(&mut self, ctx: &mut StepContext, op: OpId, problem: Problem) {
        if self.remove_checked(ctx, op) {
            return self.actions.push(Action::Refuse(op, problem));
        }
        let Some(waiting) = self.remove(ctx, op) else { return };
        let problem = if waiting.was_proposed() { waiting.uncertain(ctx) } else { problem };
        self.actions.push(Action::Answer(waiting.origin, Outcome::Failed(problem)));
    }

    /// Gives a request back to the coordinator. One whose write was proposed ends as uncertain instead, because
    /// the next proposer could answer that nothing was done.
    fn hand_back(&mut self, ctx: &mut StepContext, op: OpId) {
        let Some(waiting) = self.remove(ctx, op) else { return };
        if waiting.was_proposed() {
            return self
                .actions
                .push(Action::Answer(waiting.origin, Outcome::Failed(waiting.uncertain(ctx))));
        }
        let Waiting { origin, request, deadline, .. } = *waiting;
        self.actions.push(Action::Route { origin: origin.overtaken(), request, deadline });
    }

    fn remove(&mut self, ctx: &mut StepContext, op: OpId) -> Option<Box<Waiting>> {
        let waiting = self.requests.remove(&op)?;
        ctx.clear_timer(waiting.deadline, Timer::AtomicRequest(op));
        Some(waiting)
    }

    /// Puts requests back at the front of their key's queue, in order.
    fn requeue(&mut self, target: &Target, ops: Vec<OpId>) {
        let queue = self.queue(target);
        for op in ops.into_iter().rev() {
            queue.ops.push_front(op);
        }
    }

    /// Takes the unanswered requests from a key's queue.
    fn take_queue(&mut self, target: &Target) -> Vec<OpId> {
        let mut ops = Vec::from(std::mem::take(&mut self.queue(target).ops));
        ops.retain(|op| self.is_waiting(*op));
        ops
    }

    fn queue(&mut self, target: &Target) -> &mut Queue {
        self.queues.get_mut(&target.storage_key).expect("a key with a round has a queue")
    }

    /// Returns the number of unanswered requests.
    pub(crate) fn in_flight(&self) -> usize {
        self.requests.len()
    }

    /// Returns the storage keys that must not be collected, because a round may write them or look for its write.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let writing = self.rounds.values().filter(|round| round.is_writing());
        let proposed = self.requests.values().filter(|waiting| waiting.was_proposed());
        writing.map(|round| &round.target.storage_key).chain(proposed.map(|waiting| &waiting.storage_key))
    }
}
