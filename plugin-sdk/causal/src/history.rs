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
//! a network partition, both copies are kept but only one counts: the lowest dot, unless one was already
//! folded into a sum. Ids are kept for [`RETENTION_MS`](crate::RETENTION_MS), up to [`IDS_MAX`] runs: see
//! [`ids::horizon`]. For the limits of this guarantee, see `docs/decisions/operations-once.md`.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt::Debug;

use merganser_plugin_sdk::{Operation, Rejection};

use crate::codec::Encoded;
use crate::digests::Digests;
use crate::ids::{self, OpId, Run, minute_of};
use crate::packed::Packed;
use crate::spans::Spans;

/// How many of the newest runs of ids are kept for an actor's folded operations.
pub const IDS_MAX: usize = 4096;
/// How far unfolded operations may exceed their limit, so that folding happens in batches.
const SLACK: usize = 32;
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
    /// The spans that [`History::clear`] saw, with their sums at that time, which are subtracted.
    pub(crate) cleared: BTreeMap<u64, Spans<T>>,
}

/// The payload of a span. `Many` sorts after `One`, so that of two equal spans the folded one wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Said<T: Tally> {
    /// One operation, with its id and minute if it has an id.
    One(Option<(OpId, u64)>, T::One),
    /// All of the actor's operations in the span, folded. Boxed to keep the common variant small.
    Many(Box<Folded<T>>),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Folded<T> {
    pub(crate) sum: T,
    /// The ids of operations that the sum includes.
    pub(crate) ids: Packed,
}

impl<T: Tally> Said<T> {
    /// Returns the id and minute of an unfolded operation.
    fn named(&self) -> Option<(OpId, u64)> {
        match self {
            Said::One(named, _) => *named,
            Said::Many(_) => None,
        }
    }

    /// Returns the minutes of the operations whose ids are kept.
    fn minutes(&self) -> impl Iterator<Item = u64> {
        let folded = match self {
            Said::One(..) => None,
            Said::Many(folded) => Some(folded.ids.iter().map(|run| run.minute)),
        };
        self.named().map(|(_, minute)| minute).into_iter().chain(folded.into_iter().flatten())
    }
}

impl<T: Tally> History<T> {
    /// Returns whether the history contains the operation with this dot.
    pub fn contains(&self, (actor, counter): (u64, u64)) -> bool {
        self.actors.get(&actor).is_some_and(|spans| spans.contains(counter))
    }

    /// Records an operation with the amount `worth`, unless its id is already known.
    pub fn record(&mut self, operation: &Operation, worth: T::One) -> Result<Outcome, Rejection> {
        let id = OpId::of(&operation.op_id);
        if id.is_some_and(|id| self.knows(id) || self.knows_from_first_format(&operation.op_id)) {
            return Ok(Outcome::Known);
        }
        let (actor, counter) = operation.dot.order();
        if counter > COUNTER_MAX || operation.previous >= counter {
            return Err(Rejection::forbidden("operation has a dot that no actor issues"));
        }
        let newest = self.newest_minute(actor);
        let spans = self.actors.entry(actor).or_default();
        if spans.upto() >= counter {
            return Err(Rejection::forbidden(
                "somebody put a state here that claims later operations of this node: delete the key, or restart the node",
            ));
        }
        // A span beyond `previous` can only come from a state that a client put. Do not absorb it.
        let after = operation.previous.max(spans.upto());
        let minute = minute_of(operation.at.millis).max(newest);
        spans.insert(after, counter, Said::One(id.map(|id| (id, minute)), worth));
        self.fold(actor);
        Ok(Outcome::New)
    }

    /// Returns the latest minute seen. An actor's new operations must not look older, whatever its clock.
    fn newest_minute(&self, actor: u64) -> u64 {
        let own = self.actors.get(&actor).and_then(|spans| spans.iter().next_back());
        let ones = self.actors.values().flat_map(Spans::iter).filter_map(|(_, _, said)| said.named());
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
                Said::Many(folded) => folded.ids.contains(id),
            })
        })
    }

    /// Returns the sorted dots of unfolded operations that do not count, because an operation with the same
    /// id does: the one with the lowest dot, or a folded one. Usually empty.
    fn copies(&self) -> Vec<(u64, u64)> {
        let mut ones = Vec::with_capacity(self.actors.values().map(Spans::len).sum());
        let mut folded = Vec::new();
        for (&actor, spans) in &self.actors {
            for (_, upto, said) in spans.iter() {
                match said {
                    Said::One(Some((id, _)), _) => ones.push((*id, (actor, upto))),
                    Said::One(None, _) => {}
                    Said::Many(many) => folded.push(&many.ids),
                }
            }
        }
        // Sort and search only if the digests show that a duplicate is possible.
        let mut sessions = Digests::for_up_to(ones.len());
        let (mut last, mut is_again) = (None, false);
        for (id, _) in &ones {
            is_again |= last == Some(id.session) || sessions.insert(id.session);
            last = Some(id.session);
        }
        let mut ids = Digests::for_up_to(if is_again { ones.len() } else { 0 });
        let is_twice =
            is_again && ones.iter().any(|(id, _)| ids.insert(id.session.rotate_left(32) ^ id.sequence));
        let mut copies = Vec::new();
        for ids in folded {
            if ids.sessions().any(|session| sessions.contains(session)) {
                let runs: Vec<Run> = ids.iter().collect();
                copies.extend(ones.iter().filter(|(id, _)| ids::contains(&runs, *id)).map(|(_, dot)| *dot));
            }
        }
        if is_twice {
            // The sort is stable, so among equal ids the lowest dot stays first.
            ones.sort_by_key(|(id, _)| *id);
            copies.extend(ones.windows(2).filter(|two| two[0].0 == two[1].0).map(|two| two[1].1));
        }
        copies.sort_unstable();
        copies
    }

    /// Folds the actor's operations that are too old or too many to keep individually.
    fn fold(&mut self, of: u64) {
        let Some(spans) = self.actors.get(&of) else { return };
        let ones = spans.iter().filter_map(|(_, _, said)| said.named()).map(|(_, minute)| minute);
        let (named, horizon) = (ones.clone().count(), ids::horizon(ones.clone()));
        let expired = ones.take_while(|_| horizon > 0).filter(|minute| *minute < horizon).count();
        let due = spans.len() - named + expired;
        let too_many = match named > T::ONE_BY_ONE_MAX + SLACK {
            true => named - T::ONE_BY_ONE_MAX,
            false => 0,
        };
        if due + too_many < 2 {
            return;
        }
        let mut ranked = 0;
        let mut is_due = |said: &Said<T>| match said {
            Said::One(None, _) | Said::Many(..) => true,
            Said::One(Some((_, minute)), _) => {
                ranked += 1;
                ranked <= too_many || *minute < horizon
            }
        };
        // Contiguous spans that are due form a group: its range, and its number of spans.
        let mut groups: Vec<((u64, u64), usize)> = Vec::new();
        let mut is_open = false;
        for (after, upto, said) in spans.iter() {
            let is_due = is_due(said);
            match groups.last_mut() {
                Some((group, count)) if is_due && is_open && group.1 == after => {
                    group.1 = upto;
                    *count += 1;
                }
                _ if is_due => groups.push(((after, upto), 1)),
                _ => {}
            }
            is_open = is_due;
        }
        let groups: Vec<_> =
            groups.into_iter().filter(|(_, count)| *count > 1).map(|(group, _)| group).collect();
        if !groups.is_empty() {
            let horizon = ids::horizon(spans.iter().flat_map(|(_, _, said)| said.minutes()));
            self.fold_groups(of, horizon, &groups);
        }
    }

    /// Replaces the spans within each group by one folded span.
    fn fold_groups(&mut self, of: u64, horizon: u64, groups: &[(u64, u64)]) {
        let copies = self.copies();
        let Some(spans) = self.actors.get(&of) else { return };
        let within = |after: u64, upto: u64| groups.iter().any(|group| group.0 <= after && upto <= group.1);
        // The ids of copies that stay unfolded must be kept too. Computed only if an id would be dropped.
        let left = LazyCell::new(|| {
            let mut left: Vec<OpId> = Vec::new();
            for (&actor, spans) in self.actors.iter().filter(|_| T::ONE_BY_ONE_MAX > 0) {
                left.extend(spans.iter().filter_map(|(after, upto, said)| match said {
                    Said::One(Some((id, _)), _) if actor != of || !within(after, upto) => Some(*id),
                    _ => None,
                }));
            }
            left.sort_unstable();
            left
        });
        let mut larger = Vec::new();
        for &(begin, end) in groups {
            let (mut sum, mut ids) = (T::default(), Vec::new());
            for (after, upto, said) in spans.iter().filter(|(after, upto, _)| begin <= *after && *upto <= end)
            {
                match said {
                    Said::One(None, worth) => sum.add(&worth.clone().into()),
                    Said::One(Some((id, minute)), worth) if copies.binary_search(&(of, upto)).is_err() => {
                        sum.add(&worth.clone().into());
                        ids.push(Run { first: *id, last: id.sequence, minute: *minute, age: 0 });
                    }
                    Said::One(Some(_), _) => {
                        self.cleared_of(of, after, upto).into_iter().for_each(|off| sum.add(off));
                    }
                    Said::Many(folded) => {
                        sum.add(&folded.sum);
                        ids::append(&mut ids, folded.ids.with_ages());
                    }
                }
            }
            let mut ids = ids::joined(ids);
            ids::retain(&mut ids, horizon, &left, IDS_MAX);
            ids::close_generation(&mut ids);
            larger.push((begin, end, Said::Many(Box::new(Folded { sum, ids: Packed::of(&ids) }))));
        }
        let spans = self.actors.entry(of).or_default();
        larger.into_iter().for_each(|(after, upto, said)| spans.insert(after, upto, said));
    }

    /// Folds all operations of these actors, which never write again and on which all replicas agree.
    pub fn retire(&mut self, actors: &[u64]) {
        let horizon =
            ids::horizon(self.actors.values().flat_map(Spans::iter).flat_map(|(_, _, said)| said.minutes()));
        for of in actors {
            let Some(spans) = self.actors.get(of) else { continue };
            let after = spans.iter().next().map_or(0, |(after, _, _)| after);
            // No operation can ever fill the gaps between these spans.
            if spans.len() > 1 {
                self.fold_groups(*of, horizon, &[(after, spans.upto())]);
            }
            if let Some(spans) = self.cleared.get_mut(of) {
                let after = spans.iter().next().map_or(0, |(after, _, _)| after);
                let upto = spans.upto();
                let mut off = T::default();
                spans.iter().for_each(|(_, _, sum)| off.add(sum));
                spans.insert(after, upto, off);
            }
        }
    }

    /// Calls `of_each` with every span of every actor, and the amount that it contributes.
    fn worth(&self, mut of_each: impl FnMut(u64, (u64, u64), T)) {
        let copies = self.copies();
        for (&actor, spans) in &self.actors {
            for (after, upto, said) in spans.iter() {
                let worth = match said {
                    Said::One(Some(_), _) if copies.binary_search(&(actor, upto)).is_ok() => {
                        self.cleared_of(actor, after, upto).cloned().unwrap_or_default()
                    }
                    Said::One(_, worth) => worth.clone().into(),
                    Said::Many(folded) => folded.sum.clone(),
                };
                of_each(actor, (after, upto), worth);
            }
        }
    }

    /// Returns the amount cleared for exactly this span. A duplicate contributes just that, so the two cancel.
    fn cleared_of(&self, actor: u64, after: u64, upto: u64) -> Option<&T> {
        self.cleared.get(&actor)?.get(after, upto)
    }

    /// Cancels all operations that the history contains. Later and concurrent operations still count.
    pub fn clear(&mut self) {
        let mut all = Vec::new();
        self.worth(|actor, span, sum| all.push((actor, span, sum)));
        for (actor, (after, upto), sum) in all {
            self.cleared.entry(actor).or_default().insert(after, upto, sum);
        }
    }

    /// Returns the sum of all operations, counting duplicates once, and the cleared sum to subtract from it.
    pub fn totals(&self) -> (T, T) {
        let (mut total, mut off) = (T::default(), T::default());
        self.worth(|_, _, worth| total.add(&worth));
        self.cleared.values().flat_map(Spans::iter).for_each(|(_, _, sum)| off.add(sum));
        (total, off)
    }

    /// Checks the invariants that decoding does not. Call it on states that a client puts.
    pub fn check(&self) -> Result<(), Rejection> {
        for spans in self.actors.values() {
            for (_, _, said) in spans.iter() {
                if let Said::Many(folded) = said {
                    folded.ids.check()?;
                }
            }
        }
        Ok(())
    }

    /// Joins `other` into this history, which becomes their least upper bound.
    pub fn join(&mut self, other: &History<T>) {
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
