//! Schedules the validation and joining of a lattice key's operands, off the write path and one plugin call
//! at a time.
//!
//! ```text
//!   put ─▶ operand ─▶ wait briefly for a join ─┬─ done ────▶ one write of one fragment
//!                                              └─ not yet ─▶ one write of operands; the join is written later
//!   failure ─▶ backoff ─▶ retry, less and less often; at once for an operation or a delete
//! ```
//!
//! `join` applies the results, and `backoff` schedules the retries. See `docs/decisions/lattices.md`.

use super::active::{ActiveKey, Call, Grace, Purpose};
use super::bisect::Step;
use super::join::quarantine;
use super::{Job, Neighbours, Replica, Task};
use crate::base::id::{Millis, OpId};
use crate::base::mutant::mutant;
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{DotSet, EffectiveStatus, Fragments, KeyState, Kind};
use crate::protocol::event::Effect;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Destination, OperationStep};
use crate::runtime::plugin_calls::key_info;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;

/// How long a write waits for the join of its operand, if the previous join was in time. The plugin usually
/// answers within a millisecond, which saves writing the operands and then their join.
const JOIN_GRACE_MS: u64 = 5;
/// The timeout of a plugin call.
const ANSWER_MS_MAX: u64 = 15_000;
/// The maximum number of due keys processed in one step.
const WOKEN_MAX: usize = 32;

impl Replica {
    /// Starts the next plugin call for a key, if none is in flight and there is work. Operations go first.
    pub(super) fn call_next(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        active: &mut ActiveKey,
    ) {
        // A restored state must stay as it was imported until it has been verified.
        let is_restoring = active.draft.target.entry.settings.is_restoring();
        let is_lattice = matches!(active.draft.state(), Some(KeyState::Lattice(_)));
        if active.call.is_some() || !is_lattice || is_restoring {
            return;
        }
        let wall = components.membership().wall_time(ctx.now);
        let mut is_awaited = false;
        while let Some(op) = active.operations.pop_front() {
            match components.start_operation(ctx, &mut active.draft, op) {
                OperationStep::Over => {}
                OperationStep::NoDot => {
                    active.operations.push_front(op);
                    components.membership().hold(active.name.clone());
                    break;
                }
                OperationStep::JoinFirst | OperationStep::Again => {
                    match self.backoffs.recent_failure(ctx.now, &active.name) {
                        Some(problem) => components.refuse(ctx, op, problem),
                        None => {
                            active.operations.push_front(op);
                            is_awaited = true;
                            break;
                        }
                    }
                }
                OperationStep::Call(applying, call) => {
                    return self.call(ctx, active, Purpose::Apply(applying), *call);
                }
            }
        }
        if !is_awaited && self.backoffs.is_backing_off(ctx.now, &active.name) {
            return;
        }
        if let Some((about, call)) = self.next_of_operands(ctx, wall, active) {
            self.call(ctx, active, about, call);
        } else if !self.backoffs.is_backing_off(ctx.now, &active.name) {
            self.backoffs.end(&active.name);
        }
    }

    /// Returns the next validation or join to request.
    fn next_of_operands(
        &mut self,
        ctx: &mut StepContext,
        wall: Millis,
        active: &mut ActiveKey,
    ) -> Option<(Purpose, PluginCall)> {
        let epoch = active.draft.target.entry.epoch;
        let quarantine_stops_joins = mutant!(ctx, QuarantineStopsOthers);
        let fragments = active.draft.live_fragments(wall, ctx)?;
        let join = |claims: Vec<DotSet>| {
            let operands = fragments.iter().filter(|it| claims.contains(&it.claim));
            let expires_at = match mutant!(ctx, JoinExpiresEarly) {
                false => Fragments::expiry_of(operands),
                true => operands.filter_map(|it| it.expires_at).min(),
            };
            Purpose::Join(claims, expires_at)
        };
        let about = match active.bisection.as_mut().map(|sorting| sorting.next(&fragments)) {
            Some(Step::Validate(claim)) => Purpose::Validate(claim),
            Some(Step::Join(claims)) => join(claims),
            Some(Step::Quarantine(aside)) => {
                active.bisection = None;
                let is_unjoined = fragments.valid().count() > 1;
                let mut any = false;
                for (claim, reason) in aside {
                    any |= quarantine(ctx, &mut active.draft, &claim, epoch, &reason);
                }
                if !any && is_unjoined {
                    // The join of all operands failed, but no single operand is at fault. Retry later.
                    self.backoffs.failed(ctx, &active.name, "the join fails intermittently".into(), false);
                    return None;
                }
                return self.next_of_operands(ctx, wall, active);
            }
            None => {
                let valid: Vec<DotSet> = fragments.valid().map(|fragment| fragment.claim.clone()).collect();
                let mut unvalidated = fragments.unjoined().filter(|fragment| {
                    fragment.validation_status.in_epoch(epoch) == EffectiveStatus::Unvalidated
                });
                match (valid.len(), unvalidated.next()) {
                    (2.., _) if !(quarantine_stops_joins && fragments.unjoined().next().is_some()) => {
                        join(valid)
                    }
                    (_, Some(fragment)) => Purpose::Validate(fragment.claim.clone()),
                    _ => return None,
                }
            }
        };
        let key = key_info(&active.draft.target);
        let call = match &about {
            Purpose::Validate(claim) => {
                let value = value_of(&fragments, claim)?;
                PluginCall::Validate { key, value }
            }
            Purpose::Join(claims, _) => {
                let states = claims.iter().filter_map(|claim| value_of(&fragments, claim)).collect();
                PluginCall::Merge { key, states }
            }
            Purpose::Apply(_) => return None,
        };
        Some((about, call))
    }

    pub(super) fn call(
        &mut self,
        ctx: &mut StepContext,
        active: &mut ActiveKey,
        purpose: Purpose,
        call: PluginCall,
    ) {
        assert!(active.call.is_none(), "a key has one call of its plugin at a time");
        let id = ctx.op();
        let is_join = matches!(purpose, Purpose::Join(..));
        ctx.counters.joins += u64::from(is_join);
        let may_wait = active.grace == Grace::Offered;
        if is_join && active.draft.is_dirty() && active.bisection.is_none() && may_wait {
            active.grace = Grace::Running;
        }
        let until = match &purpose {
            Purpose::Apply(applying) => applying.deadline,
            _ if active.grace == Grace::Running => ctx.now.after(JOIN_GRACE_MS),
            _ => ctx.now.after(ANSWER_MS_MAX),
        };
        let entry = &active.draft.target.entry;
        active.call = Some(Call { id, purpose, epoch: entry.epoch, until });
        ctx.set_timer(until, Timer::Plugin(id));
        self.calls.insert(id, active.name.clone());
        if let Some(plugin) = entry.settings.policy.plugin() {
            let ticket = self.tasks.ticket(ctx, Task::Call { name: active.name.clone(), id });
            ctx.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
        }
    }

    /// Clears an active key's plugin call after its result or timeout.
    pub(super) fn end_call(&mut self, ctx: &mut StepContext, active: &mut ActiveKey) -> Option<Call> {
        let call = active.call.take()?;
        ctx.clear_timer(call.until, Timer::Plugin(call.id));
        let name = self.calls.remove(&call.id);
        debug_assert_eq!(name.as_ref(), Some(&active.name), "a call in flight is listed under its key");
        if active.grace == Grace::Running {
            active.grace = Grace::Offered;
        }
        Some(call)
    }

    /// Handles the end of a call's grace period, or its timeout.
    pub(crate) fn plugin_timed_out(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        id: OpId,
    ) {
        let Some(name) = self.calls.get(&id).cloned() else { return };
        match self.active.get_mut(&name).map(|active| (&mut active.call, &mut active.grace)) {
            Some((Some(call), grace @ Grace::Running)) if call.id == id => {
                (*grace, call.until) = (Grace::Spent, ctx.now.after(ANSWER_MS_MAX));
                ctx.set_timer(call.until, Timer::Plugin(id));
                self.work(ctx, components, &name);
            }
            Some((Some(call), _)) if call.id == id => {
                let answer = match call.purpose {
                    Purpose::Apply(_) => PluginAnswer::TimedOut,
                    _ => PluginAnswer::Failed("no answer in time".into()),
                };
                self.on_plugin_result(ctx, components, &name, id, answer);
            }
            _ => drop(self.calls.remove(&id)),
        }
    }

    /// Schedules a key in which a read saw unjoined operands.
    pub(crate) fn schedule_operands(&mut self, ctx: &mut StepContext, target: &Target) {
        self.backoffs.seen(ctx, target);
    }

    /// Returns the number of keys whose operands will be processed later.
    pub(crate) fn scheduled_joins(&self) -> usize {
        self.backoffs.len()
    }

    /// Registers a stored state that the write path has not seen, or saw with outdated information.
    pub(crate) fn found_on_disk(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: &Target,
        state: &KeyState,
    ) {
        components.note_collectable(ctx.now, target, state);
        // The process that was going to join the operands may have exited.
        if matches!(state, KeyState::Lattice(fragments) if fragments.len() > 1) {
            self.backoffs.seen(ctx, target);
        }
    }

    /// Schedules a retry after a storage failure, which may have left unjoined operands on disk.
    pub(super) fn retry_operands_after_failure(&mut self, ctx: &mut StepContext, active: &ActiveKey) {
        let draft = &active.draft;
        if draft.destination == Destination::Object
            && draft.target.entry.settings.policy.kind() == Kind::Lattice
        {
            self.backoffs.failed(ctx, &active.name, "the disk failed".into(), false);
        }
    }

    /// Processes the keys whose backoff has ended.
    pub(crate) fn process_due_operands(&mut self, ctx: &mut StepContext, components: &mut impl Neighbours) {
        self.backoffs.woken();
        for _ in 0..WOKEN_MAX {
            let Some(name) = self.backoffs.take_due(ctx) else { return };
            match own_key(&components.cluster_view(), &name) {
                // Nothing is joined during a restore, and the entry would keep the key from being scheduled again.
                Some(target) if target.entry.settings.is_restoring() => self.backoffs.end(&name),
                Some(target) if !components.cluster_view().is_foreign(&target) => {
                    self.enqueue(ctx, components, target, Destination::Object, Job::ProcessOperands)
                }
                Some(_) | None => self.backoffs.end(&name),
            }
        }
        self.backoffs.wake(ctx, ctx.now.after(1));
    }
}

/// Returns the key with this name, if this node is one of its primaries.
fn own_key(cluster_view: &ClusterView, name: &Bytes) -> Option<Target> {
    let (keyspace, key) = storage_key::parse_object(name)?;
    let target = Target::new(cluster_view.metadata_service.by_id(keyspace)?, &key);
    cluster_view.primaries(&target).contains(&cluster_view.config.node).then_some(target)
}

fn value_of(fragments: &Fragments, claim: &DotSet) -> Option<Bytes> {
    fragments.iter().find(|fragment| fragment.claim == *claim).map(|fragment| fragment.value.clone())
}
