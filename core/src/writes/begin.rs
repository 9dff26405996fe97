//! A write is taken on: told from its own earlier attempts, and validated by the keyspace's plugin.
//!
//! A put whose value the plugin did not look at in time is kept, *unvalidated*, unless its keyspace would rather refuse the put
//! (R7). In: admitted requests, verdicts of plugins. Out: writes under way, refusals. Absent: the key's state.

use super::change::{context_of, expiry};
use super::{Awaits, Change, Condition, RETRY_AFTER_MS, Task, Write, Writes};
use crate::admitted::Admitted;
use crate::catalog::OnUnvalidated;
use crate::draft::Issued;
use crate::event::Effect;
use crate::id::{ActorId, OpId, Ticket};
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::plugin::{PluginAnswer, PluginCall};
use crate::plugin_calls::{key_info, plugin_failed, reason};
use crate::quorum::Need;
use crate::recent::RecentWrite;
use crate::request::{Basis, Operation, Problem, Request};
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::{Timer, Turn};
use crate::version::{Context, DotSet};

/// Longest that a put waits for its value's validation.
const VALIDATION_MS_MAX: u64 = 1_000;

impl Write {
    fn new(
        turn: &Turn,
        sight: &Sight,
        admitted: Admitted,
        context: Option<Context>,
        change: Change,
    ) -> Write {
        let Admitted { origin, target, need, sloppy, deadline, primaries } = admitted;
        debug_assert!(!matches!(origin, Origin::Scan { .. }), "a scan writes nothing");
        debug_assert!(
            sloppy || primaries.contains(&turn.config.node),
            "only a primary coordinates a strict write"
        );
        Write {
            origins: vec![origin],
            target,
            primaries,
            need,
            sloppy,
            request_id: None,
            fingerprint: change.fingerprint(),
            request: None,
            context,
            condition: None,
            change,
            deadline,
            until_ms: sight.membership.own_time_at(turn.now, deadline),
            unvalidated: None,
            awaits: Awaits::Key,
        }
    }
}

/// This node's own request for a key, at a majority of the primaries.
pub(super) fn at_majority(turn: &Turn, sight: &Sight, origin: Origin, target: Target) -> Admitted {
    let primaries = sight.primaries(&target).clone();
    let deadline = turn.now.after(turn.config.timeout_ms);
    Admitted { origin, target, need: Need::Majority, sloppy: false, deadline, primaries }
}

impl Writes {
    /// A client's write begins.
    pub(crate) fn begin(&mut self, turn: &mut Turn, sight: &Sight, admitted: Admitted, request: Request) {
        let origin = admitted.origin;
        if let Err(problem) = self.take_on(turn, sight, admitted, request) {
            origin.refuse(turn, sight, problem);
        }
    }

    fn take_on(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        admitted: Admitted,
        request: Request,
    ) -> Result<(), Problem> {
        let (basis, request_id, change) = match request.operation.clone() {
            Operation::Put { value, content_type, basis, request_id, ttl_ms } => {
                let expires_at = expiry(sight.membership.wall_time(turn.now), &admitted.target, ttl_ms)?;
                (basis, request_id, Change::Put { value, content_type, receipt: None, expires_at })
            }
            Operation::Delete { basis, request_id } => (basis, request_id, Change::Delete { receipt: None }),
            Operation::Apply { op, context, request_id } => {
                (context.map_or(Basis::Unsaid, Basis::Context), request_id, Change::Op(op))
            }
            Operation::Get { .. }
            | Operation::Query { .. }
            | Operation::Scan(_)
            | Operation::GetOutcome(_) => return Ok(()),
        };
        let context = context_of(sight, &admitted.target, &basis, &change)?;
        turn.counters.writes += 1;
        let mut write = Write {
            request_id: Some(request_id),
            request: Some(request),
            condition: Condition::of(&basis),
            ..Write::new(turn, sight, admitted, context, change)
        };
        let earlier = self.recent.get((request_id, write.target.token));
        match earlier.filter(|_| !turn.mutant(Mutant::RetryGetsNewDot)) {
            Some(earlier) if earlier.fingerprint() != write.fingerprint => {
                return Err(Problem::RequestIdReused);
            }
            Some(RecentWrite::Writing { op, .. }) => {
                if let Some(first) = self.writes.get_mut(&op) {
                    first.origins.append(&mut write.origins);
                    return Ok(());
                }
            }
            Some(RecentWrite::Minted { dot, previous, stamp, .. }) => {
                write.change = Change::Again(Issued { dot, previous, stamp });
            }
            None => self.may_begin(turn, sight, &write)?,
        }
        self.enter(turn, sight, write);
        Ok(())
    }

    /// A write that is new here needs a sound clock, if a clock orders it, and room for its id.
    fn may_begin(&mut self, turn: &mut Turn, sight: &Sight, write: &Write) -> Result<(), Problem> {
        if write.change.needs_clock(&write.target.entry.settings.policy)
            && let Err(ahead_ms) = sight.membership.may_order(turn.now)
        {
            turn.counters.clock_refused += 1;
            return Err(Problem::ClockSkew { node: turn.config.own_name(), ahead_ms });
        }
        if !self.recent.make_room(sight.membership.running_ms()) {
            turn.counters.shed += 1;
            return Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
        Ok(())
    }

    /// A key's collector stores a lattice's value once more, under a dot that stands for what these dead actors did (R14).
    pub(crate) fn seal(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        target: Target,
        actors: Vec<ActorId>,
        did: DotSet,
    ) {
        self.begin_own(
            turn,
            sight,
            Origin::Collection,
            target,
            Context::default(),
            Change::Seal { actors, did },
        );
    }

    /// A resolution (R3) or a seal (R14) is an ordinary write, at a majority.
    pub(super) fn begin_own(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        origin: Origin,
        target: Target,
        context: Context,
        change: Change,
    ) {
        if !sight.primaries(&target).contains(&turn.config.node) {
            // The members have changed while the plugin was asked.
            return;
        }
        let write = Write::new(turn, sight, at_majority(turn, sight, origin, target), Some(context), change);
        self.enter(turn, sight, write);
    }

    /// A write is under way from now on. The plugin is asked about a client's value, where there is a plugin.
    fn enter(&mut self, turn: &mut Turn, sight: &Sight, mut write: Write) {
        let op = turn.op();
        if let Some(request_id) = write.request_id {
            let recent = RecentWrite::Writing { op, fingerprint: write.fingerprint };
            self.recent.set((request_id, write.target.token), recent, sight.membership.running_ms());
        }
        turn.set_timer(write.deadline, Timer::Write(op));
        self.local_registers.track(&write);
        if let Change::Put { value, receipt: None, .. } = &write.change
            && let Some(plugin) = write.target.entry.settings.policy.plugin()
        {
            let until = turn.now.after((write.deadline.since(turn.now) / 3).clamp(1, VALIDATION_MS_MAX));
            turn.set_timer(until, Timer::Validate(op));
            write.awaits = Awaits::Validation(until);
            let call = PluginCall::Validate { key: key_info(&write.target), value: value.clone() };
            let ticket = self.tasks.ticket(turn, Task(op));
            turn.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
            self.writes.insert(op, Box::new(write));
        } else {
            self.writes.insert(op, Box::new(write));
            self.look_or_store(turn, sight, op);
        }
    }

    /// The plugin has answered about a put's value.
    pub(crate) fn plugin_done(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        ticket: Ticket,
        answer: PluginAnswer,
    ) {
        if let Some(Task(op)) = self.tasks.remove(ticket) {
            self.validated(turn, sight, op, answer);
        }
    }

    /// The plugin did not look at a put's value in time.
    pub(crate) fn validation_timed_out(&mut self, turn: &mut Turn, sight: &Sight, op: OpId) {
        self.validated(turn, sight, op, PluginAnswer::Failed("no answer in time".into()));
    }

    fn validated(&mut self, turn: &mut Turn, sight: &Sight, op: OpId, answer: PluginAnswer) {
        let Some(write) = self.writes.get_mut(&op) else { return };
        let Awaits::Validation(until) = write.awaits else { return };
        write.awaits = Awaits::Key;
        turn.clear_timer(until, Timer::Validate(op));
        match answer {
            PluginAnswer::Valid => {}
            PluginAnswer::Rejected { kind, message } => {
                return self.refuse(turn, sight, op, Problem::InvalidValue { kind, reason: message });
            }
            // No answer is no reason to refuse a write (R7), unless the keyspace says so.
            other => {
                let reason = reason(other);
                plugin_failed(turn, &write.target.entry, format!("validate: {reason}"));
                if write.target.entry.settings.on_unvalidated == OnUnvalidated::Refuse {
                    let reason = format!("the value could not be validated: {reason}");
                    return self.refuse(turn, sight, op, Problem::Unresolved { reason });
                }
                turn.counters.unvalidated += 1;
                write.unvalidated = Some(reason);
            }
        }
        self.look_or_store(turn, sight, op);
    }
}
