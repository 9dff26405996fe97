//! Tracks which operations a state contains, and their sum.
//!
//! An operation has a dot `(actor, counter)` and a span `(previous, counter]` from the host, and an id from
//! the client. Each actor's latest operations are kept individually; older ones are folded into one span:
//!
//! ```text
//!   actor A:   (0, 40] sum 71, ids 7/1-9 │ (40, 41] id +1 │ (80, 81] id +1 │ …
//! ```
//!
//! Only the actor that applies an operation folds, and only its own contiguous spans. A span therefore
//! contains everything that its actor did in that range, and of two nested spans a join can keep the larger.
//! An actor that has lost its earlier operations (a fallback replica after hint replay) continues with spans
//! that are disjoint from them, so neither absorbs the other.
//!
//! *Retries.* An operation whose id is in the state changes nothing. If a retry was applied on both sides of
//! a network partition, both attempts are kept but take effect once: see `sums.rs` for sums, and `duplicates.rs` for
//! sets and maps. `fold.rs` says how long ids are kept, and `docs/decisions/retries.md` gives the reasons.

use std::collections::BTreeMap;
use std::fmt::Debug;

use merganser_lattice::Attempt;
use merganser_plugin_sdk::{Operation, Rejection};

use crate::codec::Encoded;
use crate::deferred::Deferred;
use crate::fold::{Effects, Fold};
use crate::ids::{self, OpId};
use crate::packed::Packed;
use crate::spans::{self, Spans};
use crate::sums::{self, Cleared};
use crate::write_ids::WriteIds;

/// A bound that no actor's counter reaches. A state that exceeds it was not produced by operations.
pub(crate) const COUNTER_MAX: u64 = 1 << 53;

/// The sum of operations. Sets and maps, which keep no sum, use `()`.
pub trait Tally: Encoded + Clone + Default + Ord + Debug + From<Self::One> {
    /// The amount of a single operation, in compact form.
    type One: Encoded + Clone + Ord + Debug;
    /// How many operations with an id are kept unfolded per actor, within the retention period.
    const ONE_BY_ONE_MAX: usize;
    /// Adds `other` to this sum.
    fn add(&mut self, other: &Self);
}

impl Tally for () {
    type One = ();
    const ONE_BY_ONE_MAX: usize = 0;
    fn add(&mut self, (): &()) {}
}

/// The result of recording an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The operation is new: the caller must apply its effect.
    New,
    /// The operation is a retry: the caller must change nothing.
    Known,
}

/// The operations that a state contains, as spans of dots per actor.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct History<T: Tally> {
    pub(crate) actors: BTreeMap<u64, Spans<Said<T>>>,
    /// The spans that [`History::clear`] saw, which are subtracted.
    pub(crate) cleared: BTreeMap<u64, Spans<Cleared<T>>>,
    /// The removals from a set or map that wait for writes.
    pub(crate) deferred: Deferred,
}

/// The payload of a span. `Many` sorts after `One`, so that of two equal spans the folded one wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Said<T: Tally> {
    /// One operation, with its id and minute if it has an id.
    One(Option<(OpId, u64)>, T::One),
    /// One operation that was marked as a retry.
    Retry(Box<Retry<T>>),
    /// All of the actor's operations in the span, folded. Boxed to keep the common variant small.
    Many(Box<Folded<T>>),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Folded<T: Tally> {
    pub(crate) sum: T,
    /// The ids of operations that the sum includes.
    pub(crate) ids: Packed,
    /// The retries that the sum does not include yet, oldest first.
    pub(crate) retries: Vec<Retry<T>>,
    /// In a set or map: the dots of those `ids` whose writes were live at the time of the fold.
    pub(crate) writes: WriteIds,
}

/// An operation of which an earlier attempt may exist.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Retry<T: Tally> {
    pub(crate) counter: u64,
    pub(crate) id: OpId,
    pub(crate) minute: u64,
    pub(crate) worth: T::One,
}

impl<T: Tally> Folded<T> {
    pub(crate) fn new(sum: T, ids: Packed) -> Folded<T> {
        Folded { sum, ids, retries: Vec::new(), writes: WriteIds::default() }
    }
}

impl<T: Tally> Said<T> {
    /// Returns the id and minute of an unfolded operation.
    pub(crate) fn named(&self) -> Option<(OpId, u64)> {
        match self {
            Said::One(named, _) => *named,
            Said::Retry(retry) => Some((retry.id, retry.minute)),
            Said::Many(_) => None,
        }
    }

    pub(crate) fn retries(&self) -> &[Retry<T>] {
        match self {
            Said::One(..) => &[],
            Said::Retry(retry) => std::slice::from_ref(retry),
            Said::Many(folded) => &folded.retries,
        }
    }

    pub(crate) fn has_ids(&self) -> bool {
        self.minutes().next().is_some()
    }

    /// Returns the minutes of the operations whose ids are kept.
    pub(crate) fn minutes(&self) -> impl Iterator<Item = u64> {
        let folded = match self {
            Said::One(..) | Said::Retry(_) => None,
            Said::Many(folded) => {
                let retries = folded.retries.iter().map(|retry| retry.minute);
                Some(folded.ids.iter().map(|run| run.minute).chain(retries))
            }
        };
        self.named().map(|(_, minute)| minute).into_iter().chain(folded.into_iter().flatten())
    }

    fn check(&self, (after, upto): (u64, u64)) -> Result<(), Rejection> {
        let Said::Many(folded) = self else { return Ok(()) };
        let writes = folded.writes.decode()?.into_iter().map(|(counter, _)| counter);
        let mut counters = folded.retries.iter().map(|retry| retry.counter).chain(writes);
        if counters.any(|counter| counter <= after || upto < counter) {
            return Err(Rejection::malformed("an operation is outside its span"));
        }
        folded.ids.check()
    }
}

impl<T: Tally> History<T> {
    /// Returns whether the history contains the operation with this dot.
    pub fn contains(&self, (actor, counter): (u64, u64)) -> bool {
        self.actors.get(&actor).is_some_and(|spans| spans.contains(counter))
    }

    /// Records an operation with the amount `worth`, unless its id is already known.
    pub fn record(&mut self, operation: &Operation, worth: T::One) -> Result<Outcome, Rejection> {
        let attempt = Attempt::current();
        let outcome = self.insert(operation, attempt.as_ref().is_some_and(|it| it.is_retry), worth)?;
        if outcome == Outcome::New
            && let Some(fold) = self.due_fold(operation.dot.actor, attempt.as_ref())
        {
            self.fold_sum(&fold);
        }
        Ok(outcome)
    }

    /// Like [`History::record`], but folds nothing.
    pub(crate) fn insert(
        &mut self,
        operation: &Operation,
        is_retry: bool,
        worth: T::One,
    ) -> Result<Outcome, Rejection> {
        let id = OpId::of(&operation.op_id);
        if id.is_some_and(|id| self.knows(id) || self.knows_from_first_format(&operation.op_id)) {
            return Ok(Outcome::Known);
        }
        let (actor, counter) = operation.dot.order();
        if counter > COUNTER_MAX || operation.previous >= counter {
            return Err(Rejection::forbidden("operation has a dot that no actor issues"));
        }
        let minute = self.minute_of(operation);
        let spans = self.actors.entry(actor).or_default();
        if spans.upto() >= counter {
            return Err(Rejection::forbidden(
                "somebody put a state here that claims later operations of this node: delete the key, or restart the node",
            ));
        }
        // A span beyond `previous` can only come from a state that a client put. Do not absorb it.
        let after = operation.previous.max(spans.upto());
        let said = match id {
            Some(id) if is_retry => Said::Retry(Box::new(Retry { counter, id, minute, worth })),
            _ => Said::One(id.map(|id| (id, minute)), worth),
        };
        spans.insert(after, counter, said);
        Ok(Outcome::New)
    }

    /// Returns whether the history contains all the actor's dots in `(after, upto]`.
    pub(crate) fn covers(&self, actor: u64, after: u64, upto: u64) -> bool {
        self.actors.get(&actor).is_some_and(|spans| spans.covers(after, upto))
    }

    /// Returns the minute before which operations are old, measured by the operations of all actors.
    pub(crate) fn horizon(&self) -> u64 {
        ids::horizon(self.spans().flat_map(|(_, _, said)| said.minutes()))
    }

    pub(crate) fn minute_of(&self, operation: &Operation) -> u64 {
        ids::minute_of(operation.at.millis).max(self.newest_minute(operation.dot.actor))
    }

    /// Returns the latest minute seen. An actor's new operations must not look older, whatever its clock.
    fn newest_minute(&self, actor: u64) -> u64 {
        let own = self.actors.get(&actor).and_then(|spans| spans.iter().next_back());
        // An actor's minutes never decrease, so its last one is enough.
        let ones =
            self.actors.values().filter_map(|spans| spans.iter().rev().find_map(|(_, _, said)| said.named()));
        own.and_then(|(_, _, said)| said.minutes().max())
            .into_iter()
            .chain(ones.map(|(_, minute)| minute))
            .max()
            .unwrap_or(0)
    }

    fn knows(&self, id: OpId) -> bool {
        self.actors.values().any(|spans| {
            spans.iter().any(|(_, _, said)| match said {
                Said::One(named, _) => named.is_some_and(|(known, _)| known == id),
                Said::Retry(retry) => retry.id == id,
                Said::Many(folded) => folded.ids.contains(id) || folded.retries.iter().any(|it| it.id == id),
            })
        })
    }

    /// Iterates over the spans of all actors, in the order of their dots.
    pub(crate) fn spans(&self) -> impl Iterator<Item = (u64, (u64, u64), &Said<T>)> + Clone {
        spans::of_all(&self.actors)
    }

    /// Folds all operations of these actors, which never write again and on which all replicas agree.
    pub fn retire(&mut self, actors: &[u64]) {
        for fold in self.last_folds(actors) {
            self.fold_sum(&fold);
        }
        self.retire_cleared(actors);
    }

    fn fold_sum(&mut self, fold: &Fold) {
        self.fold(fold, &Effects { copies: sums::copies(self.spans()), ..Effects::default() });
    }

    /// Checks the invariants that decoding does not. Call it on states that a client puts.
    pub fn check(&self) -> Result<(), Rejection> {
        for (_, span, said) in self.spans() {
            said.check(span)?;
        }
        for (_, span, cleared) in spans::of_all(&self.cleared) {
            if let Cleared::Named(said) = cleared {
                said.check(span)?;
            }
        }
        Ok(())
    }

    /// Joins `other` into this history, which becomes their least upper bound.
    pub fn join(&mut self, other: &History<T>) {
        self.join_deferred(other);
        for (&actor, spans) in &other.actors {
            self.actors.entry(actor).or_default().join(spans);
        }
        for (&actor, spans) in &other.cleared {
            self.cleared.entry(actor).or_default().join(spans);
        }
    }
}

#[cfg(test)]
#[path = "history_test.rs"]
mod tests;
