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
//! they are siblings, and a reply says so (`race`); in `lww` keyspaces the later one stays. In: a write, what replicas
//! hold. Out: whether the write goes on. Absent: the read (`look`).

use super::Write;
use crate::admitted::Looked;
use crate::id::Millis;
use crate::request::{Basis, Problem};
use crate::sight::Sight;
use crate::version::{Context, KeyState, Version};

#[cfg(test)]
mod condition_test;

/// What must hold of a key for a write of it to be carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// Nothing is there that the write's context does not cover.
    Unchanged,
    /// No value is there.
    Absent,
}

impl Condition {
    /// The condition that a basis states, if any.
    pub(super) fn of(basis: &Basis) -> Option<Condition> {
        match basis {
            Basis::Unchanged(_) => Some(Condition::Unchanged),
            Basis::Absent => Some(Condition::Absent),
            Basis::Context(_) | Basis::Blind | Basis::Unsaid => None,
        }
    }

    /// Whether the condition holds at `now` of what is there.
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

impl Write {
    /// Whether this version is what the write's first attempt stored.
    pub(super) fn has_stored(&self, version: &Version) -> bool {
        version.request.is_some() && version.request == self.mark()
    }

    /// R replicas have said what they hold, or not enough of them have. Answers whether the write may go on.
    pub(super) fn judge_condition(&mut self, sight: &Sight, looked: &Looked) -> Result<(), Problem> {
        let Some(condition) = self.condition else { return Ok(()) };
        looked.quorum.clone()?;
        let found = &looked.state;
        // A retry of what was carried out is no other write: it has met its condition.
        if self.is_known_in(found) {
            return Ok(());
        }
        let context = self.context.get_or_insert_with(Context::default);
        // What the client had seen was deleted and forgotten, or is not here yet.
        let is_gone = condition == Condition::Unchanged && found.is_empty() && !context.is_of_nothing();
        if is_gone || !condition.holds(looked.viewed_at, context, found) {
            return Err(Problem::Changed { context: sight.token_of_all(&looked.target, found) });
        }
        if condition == Condition::Absent {
            // The write takes the place of the deletes that it found.
            *context = Context::of(&found.seen(), found);
        }
        Ok(())
    }

    /// Whether a state knows of the write's first attempt.
    fn is_known_in(&self, found: &KeyState) -> bool {
        match found {
            KeyState::Causal(siblings) => self.request_id.is_some_and(|id| siblings.of_request(id).is_some()),
            KeyState::Lww(register) => {
                register.winner.as_ref().is_some_and(|(_, version)| self.has_stored(version))
            }
            KeyState::Lattice(_) => false,
        }
    }
}
