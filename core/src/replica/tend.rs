//! When the operands of a lattice's key are validated and joined: off the path of writes, one call at a time.
//!
//! ```text
//!   put ─▶ operand ─▶ join, for a moment ─┬─ answered ─▶ one write of one fragment
//!                                         └─ not yet ──▶ one write of operands; the join is written when it comes
//!   fails ─▶ rest ─▶ again, less and less often; at once for an operation, or a delete
//! ```
//!
//! In: active keys that hold operands, answers that did not come, reads that saw operands. Out: an active key's next call of the
//! plugin. Absent: what an answer makes of the state (`join`), how long a key rests (`rests`). See `docs/decisions/lattices.md`.

use super::active::{About, ActiveKey, Call, Grace};
use super::join::set_aside;
use super::sorting::Step;
use super::{Job, Neighbours, Replica, Task};
use crate::draft::{Attempt, Draft, Home};
use crate::event::Effect;
use crate::id::OpId;
use crate::mutant::Mutant;
use crate::plugin::{PluginAnswer, PluginCall};
use crate::plugin_calls::key_info;
use crate::request::Problem;
use crate::sight::Sight;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{Timer, Turn};
use crate::version::{Counts, DotSet, Fragments, KeyState, Kind};
use bytes::Bytes;

/// A write waits so long for the join of what it brings, where the last one came in time: mostly the plugin answers
/// within a millisecond, and one fragment is written instead of operands now and their join later.
const JOIN_GRACE_MS: u64 = 5;
/// After so long without an answer there is none.
const ANSWER_MS_MAX: u64 = 15_000;
/// Keys woken in one turn.
const WOKEN_MAX: usize = 32;

impl Replica {
    /// Calls the plugin about a key, if the plugin is free and there is a reason. Operations come first.
    pub(super) fn call_next(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours, active: &mut ActiveKey) {
        if active.call.is_some() || fragments_of(&active.draft).is_none() {
            return;
        }
        let mut is_awaited = false;
        while let Some(op) = active.operations.pop_front() {
            match rooms.attempt(turn, &mut active.draft, op) {
                Attempt::Over => {}
                Attempt::NoDot => {
                    active.operations.push_front(op);
                    rooms.membership().hold(active.name.clone());
                    break;
                }
                Attempt::JoinFirst => match self.rests.why_no_join(turn.now, &active.name) {
                    Some(reason) => {
                        let reason = format!("the operands of the key could not be joined: {reason}");
                        rooms.refuse(turn, op, Problem::Unresolved { reason });
                    }
                    None => {
                        active.operations.push_front(op);
                        is_awaited = true;
                        break;
                    }
                },
                Attempt::Call(applying, call) => {
                    return self.call(turn, active, About::Apply(applying), *call);
                }
            }
        }
        if !is_awaited && self.rests.is_resting(turn.now, &active.name) {
            return;
        }
        if let Some((about, call)) = self.next_of_operands(turn, active) {
            self.call(turn, active, about, call);
        } else if !self.rests.is_resting(turn.now, &active.name) {
            self.rests.end(&active.name);
        }
    }

    /// What is to be validated or joined.
    fn next_of_operands(&mut self, turn: &mut Turn, active: &mut ActiveKey) -> Option<(About, PluginCall)> {
        let epoch = active.draft.target.entry.epoch;
        let asides_stop = turn.mutant(Mutant::AsideStopsOthers);
        let fragments = fragments_of(&active.draft)?;
        let about = match active.sorting.as_mut().map(|sorting| sorting.next(fragments)) {
            Some(Step::Validate(claim)) => About::Validate(claim),
            Some(Step::Join(claims)) => About::Join(claims),
            Some(Step::Aside(aside)) => {
                active.sorting = None;
                let mut any = false;
                for (claim, reason) in aside {
                    any |= set_aside(turn, &mut active.draft, &claim, epoch, &reason);
                }
                if !any && fragments_of(&active.draft).is_some_and(|fragments| fragments.valid().count() > 1)
                {
                    // A join of all failed, and no operand is to blame: the join is tried again later.
                    self.rests.failed(turn, &active.name, "the join fails now and then".into(), false);
                    return None;
                }
                return self.next_of_operands(turn, active);
            }
            None => {
                let valid: Vec<DotSet> = fragments.valid().map(|fragment| fragment.claim.clone()).collect();
                let mut unvalidated = fragments
                    .unjoined()
                    .filter(|fragment| fragment.standing.counts(epoch) == Counts::Unvalidated);
                match (valid.len(), unvalidated.next()) {
                    (2.., _) if !(asides_stop && fragments.unjoined().next().is_some()) => About::Join(valid),
                    (_, Some(fragment)) => About::Validate(fragment.claim.clone()),
                    _ => return None,
                }
            }
        };
        let key = key_info(&active.draft.target);
        let call = match &about {
            About::Validate(claim) => {
                let value = value_of(fragments, claim)?;
                PluginCall::Validate { key, value }
            }
            About::Join(claims) => {
                let states = claims.iter().filter_map(|claim| value_of(fragments, claim)).collect();
                PluginCall::Merge { key, states }
            }
            About::Apply(_) => return None,
        };
        Some((about, call))
    }

    fn call(&mut self, turn: &mut Turn, active: &mut ActiveKey, about: About, call: PluginCall) {
        assert!(active.call.is_none(), "a key has one call of its plugin at a time");
        let id = turn.op();
        let is_join = matches!(about, About::Join(_));
        turn.counters.joins += u64::from(is_join);
        let waits_on = turn.mutant(Mutant::PutWaitsForJoin);
        let may_wait = waits_on || active.grace == Grace::Offered;
        if is_join && active.draft.is_dirty() && active.sorting.is_none() && may_wait {
            active.grace = Grace::Running;
        }
        let until = match &about {
            About::Apply(applying) => applying.deadline,
            _ if active.grace == Grace::Running && !waits_on => turn.now.after(JOIN_GRACE_MS),
            _ => turn.now.after(ANSWER_MS_MAX),
        };
        let entry = &active.draft.target.entry;
        active.call = Some(Call { id, about, epoch: entry.epoch, until });
        turn.set_timer(until, Timer::Plugin(id));
        self.calls.insert(id, active.name.clone());
        if let Some(plugin) = entry.settings.policy.plugin() {
            let ticket = self.tasks.ticket(turn, Task::Call { name: active.name.clone(), id });
            turn.effects.push(Effect::Plugin { ticket, plugin: plugin.hash, call });
        }
    }

    /// An active key's call is answered, or given up.
    pub(super) fn end_call(&mut self, turn: &mut Turn, active: &mut ActiveKey) -> Option<Call> {
        let call = active.call.take()?;
        turn.clear_timer(call.until, Timer::Plugin(call.id));
        let name = self.calls.remove(&call.id);
        debug_assert_eq!(name.as_ref(), Some(&active.name), "a call under way is listed under its key");
        if active.grace == Grace::Running {
            active.grace = Grace::Offered;
        }
        Some(call)
    }

    /// A call was not answered within its grace, or not at all.
    pub(crate) fn plugin_timed_out(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours, id: OpId) {
        let Some(name) = self.calls.get(&id).cloned() else { return };
        match self.active.get_mut(&name).map(|active| (&mut active.call, &mut active.grace)) {
            Some((Some(call), grace @ Grace::Running)) if call.id == id => {
                (*grace, call.until) = (Grace::Spent, turn.now.after(ANSWER_MS_MAX));
                turn.set_timer(call.until, Timer::Plugin(id));
                self.work(turn, rooms, &name);
            }
            Some((Some(call), _)) if call.id == id => {
                self.answered(turn, rooms, &name, id, PluginAnswer::Failed("no answer in time".into()));
            }
            _ => drop(self.calls.remove(&id)),
        }
    }

    /// A read saw operands that are not joined.
    pub(crate) fn tend_later(&mut self, turn: &mut Turn, target: &Target) {
        self.rests.seen(turn, target);
    }

    /// A key is on the disk, and the write path did not see the key, or not with what is known now.
    pub(crate) fn met_on_disk(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: &Target,
        state: &KeyState,
    ) {
        rooms.note_collectable(turn.now, target, state);
        // The process that was to join the operands may have ended.
        if matches!(state, KeyState::Lattice(fragments) if fragments.len() > 1) {
            self.rests.seen(turn, target);
        }
    }

    /// The disk has failed a write or a read of an active key. The disk may hold operands that nobody joins.
    pub(super) fn tend_after_failure(&mut self, turn: &mut Turn, active: &ActiveKey) {
        let draft = &active.draft;
        if draft.home == Home::Object && draft.target.entry.settings.policy.kind() == Kind::Lattice {
            self.rests.failed(turn, &active.name, "the disk failed".into(), false);
        }
    }

    /// Keys have rested long enough.
    pub(crate) fn tend_due(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours) {
        self.rests.woken();
        for _ in 0..WOKEN_MAX {
            let Some(name) = self.rests.take_due(turn) else { return };
            match own_key(&rooms.sight(), &name) {
                Some(target) if !rooms.sight().is_foreign(&target) => {
                    self.enqueue(turn, rooms, target, Home::Object, Job::Tend)
                }
                Some(_) | None => self.rests.end(&name),
            }
        }
        self.rests.wake(turn, turn.now.after(1));
    }
}

/// The key of this name, if this node is one of its primaries.
fn own_key(sight: &Sight, name: &Bytes) -> Option<Target> {
    let (keyspace, key) = storage_key::parse_object(name)?;
    let target = Target::new(sight.keyspaces.by_id(keyspace)?, &key);
    sight.primaries(&target).contains(&sight.config.node).then_some(target)
}

fn fragments_of(draft: &Draft) -> Option<&Fragments> {
    match draft.state() {
        Some(KeyState::Lattice(fragments)) => Some(fragments),
        _ => None,
    }
}

fn value_of(fragments: &Fragments, claim: &DotSet) -> Option<Bytes> {
    fragments.iter().find(|fragment| fragment.claim == *claim).map(|fragment| fragment.value.clone())
}
