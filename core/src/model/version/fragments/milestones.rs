//! Tells how busy a lattice key has been since a given time.
//!
//! A replicated type remembers only so many ids of each actor's operations, and cannot tell a retry beyond them from a
//! new operation. So some of an actor's writes are numbered and timed, and a few of those outlast its latest writes.

use super::{Fragments, StoredAttempt};
use crate::base::id::{ActorId, Millis};

/// How many of each actor's latest operations a replicated type must recognize by their ids.
pub const RECOGNIZED_MIN: u64 = 4_096;
/// One in this many writes of an actor is a milestone, so its latest writes always include one.
const WRITES_BETWEEN: usize = 32;
/// How many milestones lie within the operations that are recognized.
const REACH: u64 = RECOGNIZED_MIN / WRITES_BETWEEN as u64 - 1;
/// One in this many milestones is kept for as long as it is within reach.
const LASTING_ONE_IN: u64 = 32;

/// A numbered write of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Milestone {
    /// How many milestones of the actor precede it.
    pub number: u64,
    /// The write's timestamp.
    pub at: Millis,
}

impl Milestone {
    /// Returns whether the milestone is still needed when its actor has reached `newest`.
    pub(super) fn lasts_until(self, newest: Milestone) -> bool {
        self.number.is_multiple_of(LASTING_ONE_IN)
            && newest.number.checked_sub(self.number).is_some_and(|behind| behind < REACH)
    }
}

/// Returns the latest milestone among one actor's attempts.
pub(super) fn newest(of_actor: &[StoredAttempt]) -> Option<Milestone> {
    of_actor.iter().rev().find_map(|attempt| attempt.milestone)
}

impl Fragments {
    /// Returns the milestone of the actor's next write, if one is due.
    pub(crate) fn next_milestone(&self, actor: ActorId, at: Millis) -> Option<Milestone> {
        let own = || self.attempts.iter().rev().filter(|attempt| attempt.dot.actor == actor);
        own().take_while(|attempt| attempt.milestone.is_none()).nth(WRITES_BETWEEN - 2)?;
        let number =
            own().find_map(|attempt| attempt.milestone).map_or(0, |last| last.number.saturating_add(1));
        Some(Milestone { number, at })
    }

    /// Returns the actors that may have applied more operations since this time than a replicated type recognizes.
    pub(crate) fn too_busy_since(&self, since: Millis) -> impl Iterator<Item = ActorId> {
        let of_actors = self.attempts.chunk_by(|one, other| one.dot.actor == other.dot.actor);
        of_actors.filter_map(move |listed| {
            let newest = newest(listed).filter(|newest| newest.number >= REACH - 1)?;
            let mut milestones = listed.iter().filter_map(|attempt| attempt.milestone);
            let reaches_back =
                milestones.any(|it| it.at < since && newest.number.abs_diff(it.number) < REACH);
            (!reaches_back).then_some(listed[0].dot.actor)
        })
    }
}
