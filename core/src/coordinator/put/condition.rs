//! Conditional writes: carried out only if the key is as the client had seen it, or has no value.
//!
//! ```text
//!   R replicas say what they hold ─▶ is it as the condition says? ── no ─▶ `Changed`, with nothing done
//!                                        │ yes
//!                                        ▼
//!              active key: is it still, with what came meanwhile? ── no ─▶ the same
//!                                        │ yes
//!                                        ▼
//!                                    the write
//! ```
//!
//! With R + W > N a condition knows of every write that was acknowledged before it was asked for. Of two writes at the same time that meet at
//! one coordinator one is refused. Two that meet at different ones may both be carried out, for replicas agree on nothing beforehand: then
//! they are siblings, and in `lww` keyspaces, where no active key stands between read and write, the later one stays. In: a write, what replicas
//! hold. Out: whether the write goes on. Absent: the read (`catch_up`).

use super::Writing;
use crate::coordinator::get::Reading;
use crate::event::Effects;
use crate::id::{Millis, OpId};
use crate::mutant::Mutant;
use crate::node::Node;
use crate::request::{Basis, Problem};
use crate::version::{Context, DotSet, KeyState, Version};

#[cfg(test)]
mod condition_test;

/// What must hold of a key for a write of it to be carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// Nothing is there that the write's context does not cover.
    Unchanged,
    /// No value is there.
    Absent,
}

impl Condition {
    /// Of a write that is based on this, if it has one.
    pub(super) fn of(basis: &Basis) -> Option<Condition> {
        match basis {
            Basis::Unchanged(_) => Some(Condition::Unchanged),
            Basis::Absent => Some(Condition::Absent),
            Basis::Context(_) | Basis::Blind | Basis::Unsaid => None,
        }
    }

    /// Whether it holds at `now` of what is there.
    pub(super) fn holds(self, now: Millis, context: &Context, state: &KeyState) -> bool {
        match (self, state) {
            (Condition::Absent, state) => !state.is_live(now),
            (Condition::Unchanged, KeyState::Causal(siblings)) => {
                siblings.iter().all(|(dot, _)| context.seen.contains(*dot))
            }
            (Condition::Unchanged, KeyState::Lww(register)) => {
                register.winner.as_ref().is_none_or(|(dot, version)| {
                    let seen = context.stamp.unwrap_or_default();
                    version.stamp < seen || version.stamp == seen && context.seen.contains(*dot)
                })
            }
            // A lattice overwrites nothing, and takes no conditions.
            (Condition::Unchanged, KeyState::Lattice(_)) => false,
        }
    }
}

impl Writing {
    /// Whether this version is what the write's first attempt stored.
    pub(super) fn has_stored(&self, version: &Version) -> bool {
        self.request_id.is_some()
            && version.request_id == self.request_id
            && self.change.as_ref().is_some_and(|change| change.is_of(version))
    }

    /// Whether its first attempt is known where its key is read.
    fn is_known_in(&self, found: &KeyState) -> bool {
        match found {
            KeyState::Causal(siblings) => self.request_id.is_some_and(|id| siblings.dot_of(id).is_some()),
            KeyState::Lww(register) => {
                register.winner.as_ref().is_some_and(|(_, version)| self.has_stored(version))
            }
            KeyState::Lattice(_) => false,
        }
    }
}

impl Node {
    /// Reads the key at R of its own replicas, for a write that has a condition.
    pub(super) fn look_for_condition(&mut self, now: Millis, op: OpId, effects: &mut Effects) {
        let Some(writing) = self.writing.get(&op) else { return };
        let needed = match self.mutant(Mutant::ConditionOfOwnCopy) {
            true => 1,
            false => writing.target.entry.settings.r,
        };
        let reachable = writing.primaries.iter().filter(|node| self.is_reachable(**node)).count() as u32;
        // Who stands in for the replicas does not know what they hold.
        if writing.primaries.contains(&self.config.node) && reachable >= needed {
            self.catch_up(now, op, DotSet::new(), (needed, false), effects);
        } else {
            self.write_failed(op, Problem::NotEnoughReplicas { needed, reachable, refilling: 0 }, effects);
        }
    }

    /// R replicas have said what they hold, or not enough of them have: whether a write may go on, if it has a condition.
    pub(in crate::coordinator) fn judge(&mut self, op: OpId, reading: &Reading) -> Result<(), Problem> {
        let Some(writing) = self.writing.get_mut(&op) else { return Ok(()) };
        let Some(condition) = writing.condition else { return Ok(()) };
        if !reading.tally.is_met() {
            return Err(Problem::NotEnoughReplicas {
                needed: reading.tally.acks().needed,
                reachable: reading.tally.count(),
                refilling: reading.refilling.len() as u32,
            });
        }
        let found = &reading.merged;
        // A retry of what was carried out is no other write: it has met its condition.
        if writing.is_known_in(found) {
            return Ok(());
        }
        let context = writing.context.get_or_insert_with(Context::default);
        // What the client had seen was deleted and forgotten, or is not here yet.
        let is_gone = condition == Condition::Unchanged && found.is_empty() && !context.is_of_nothing();
        if is_gone || !condition.holds(reading.viewed_at, context, found) {
            return Err(self.changed_since(&reading.target, found));
        }
        if condition == Condition::Absent {
            // It takes the place of the deletes that it found.
            *context = Context::of(&found.seen(), found);
        }
        Ok(())
    }

    /// The key is not as a condition says.
    pub(super) fn changed_since(&self, target: &crate::target::Target, found: &KeyState) -> Problem {
        let context = Context::of(&found.seen(), found);
        Problem::Changed { context: self.keyspaces.sealer().seal(target.entry.id, &target.key, &context) }
    }
}
