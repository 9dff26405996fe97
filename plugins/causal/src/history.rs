//! Which operations a state contains, and what they add up to.
//!
//! An operation has a dot `(actor, counter)` and a span `(previous, counter]` from the host, and an id from the client. For
//! each actor the latest operations are kept one by one, older ones are folded:
//!
//! ```text
//!   actor A:   (0, 40] sum 71, ids 7/1-9 │ (40, 41] id +1 │ (80, 81] id +1 │ …
//! ```
//!
//! Only the actor that applies an operation folds, only its own spans, and only those that follow one another without a
//! gap; so a span contains everything that its actor did in it, and a join can keep the larger of two of which one lies
//! within the other. An actor that has forgotten its earlier operations (a stand-in whose hints went home) goes on with
//! spans that lie apart from them, and nothing swallows anything.
//!
//! *Retries.* An operation whose id is in the state changes nothing. If a retry was applied on both sides of a partition, both
//! copies are kept and counted once: the lowest dot, unless one was folded as counted. Ids are kept for
//! [`RETENTION_MS`](crate::RETENTION_MS), and up to [`IDS_MAX`] runs of them: see [`ids::horizon`]. What cannot hold is said
//! in `docs/decisions/operations-once.md`.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt::Debug;

use merganser_plugin_sdk::{Operation, Rejection};

use crate::codec::Encoded;
use crate::digests::Digests;
use crate::ids::{self, OpId, Run, minute_of};
use crate::packed::Packed;
use crate::spans::Spans;

/// Runs of ids kept of an actor's folded operations.
pub const IDS_MAX: usize = 4096;
/// More than are kept one by one are let grow before they are folded, so that not each operation folds one.
const SLACK: usize = 32;
/// Counters that no actor reaches; a state that claims more was not made by operations.
pub(crate) const COUNTER_MAX: u64 = 1 << 53;

/// What operations add up to. Sets and maps, which keep no sum, use `()`.
pub trait Tally: Encoded + Clone + Default + Ord + Debug + From<Self::One> {
    /// What one operation is worth, in little room.
    type One: Encoded + Clone + Ord + Debug;
    /// Operations with an id that are kept one by one for each actor while they are younger than the retention.
    const ONE_BY_ONE_MAX: usize;
    /// The sum of both.
    fn add(&mut self, other: &Self);
}

impl Tally for () {
    type One = ();
    const ONE_BY_ONE_MAX: usize = 0;
    fn add(&mut self, (): &()) {}
}

/// What recording an operation came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It is new: its effect is to be added.
    New,
    /// It was known: nothing may change.
    Known,
}

/// See the head of this file.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct History<T: Tally> {
    pub(crate) actors: BTreeMap<u64, Spans<Said<T>>>,
    /// What was taken off: spans as somebody saw them, with what they were worth then.
    pub(crate) cleared: BTreeMap<u64, Spans<T>>,
}

/// What is said of a span. A folded one comes after a single one in order: of two equal spans it says more.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Said<T: Tally> {
    /// One operation, with its id and minute if it has an id.
    One(Option<(OpId, u64)>, T::One),
    /// Everything that the actor did in it. In a box, so that the many single ones are small.
    Many(Box<Folded<T>>),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Folded<T> {
    pub(crate) sum: T,
    /// Of operations that the sum counts.
    pub(crate) ids: Packed,
}

impl<T: Tally> Said<T> {
    /// The id and the minute of one that is kept by itself.
    fn named(&self) -> Option<(OpId, u64)> {
        match self {
            Said::One(named, _) => *named,
            Said::Many(_) => None,
        }
    }

    /// In which something was done whose id is kept.
    fn minutes(&self) -> impl Iterator<Item = u64> {
        let folded = match self {
            Said::One(..) => None,
            Said::Many(folded) => Some(folded.ids.iter().map(|run| run.minute)),
        };
        self.named().map(|(_, minute)| minute).into_iter().chain(folded.into_iter().flatten())
    }
}

impl<T: Tally> History<T> {
    /// Whether the operation with this dot is in it.
    pub fn contains(&self, (actor, counter): (u64, u64)) -> bool {
        self.actors.get(&actor).is_some_and(|spans| spans.contains(counter))
    }

    /// Adds an operation that is worth so much, unless it is known.
    pub fn record(&mut self, operation: &Operation, worth: T::One) -> Result<Outcome, Rejection> {
        let id = OpId::of(&operation.op_id);
        if id.is_some_and(|id| self.knows(id)) {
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
        // Beyond what the host knows of lies only what came with a state that a client put; it must not be swallowed.
        let after = operation.previous.max(spans.upto());
        let minute = minute_of(operation.at.millis).max(newest);
        spans.insert(after, counter, Said::One(id.map(|id| (id, minute)), worth));
        self.fold(actor);
        Ok(Outcome::New)
    }

    /// Nothing that this actor does may look older than what it has seen, whatever its clock says.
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

    /// Operations kept one by one that do not count, because one with the same id does: the lowest, or a folded one. In
    /// order, and mostly none.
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
        // What sorts and searches is done only where there may be one.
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
            // Stable: of those with the same id the lowest dot stays first.
            ones.sort_by_key(|(id, _)| *id);
            copies.extend(ones.windows(2).filter(|two| two[0].0 == two[1].0).map(|two| two[1].1));
        }
        copies.sort_unstable();
        copies
    }

    /// Folds what its actor did long ago, or more than is kept one by one.
    fn fold(&mut self, of: u64) {
        let Some(spans) = self.actors.get(&of) else { return };
        let ones = spans.iter().filter_map(|(_, _, said)| said.named()).map(|(_, minute)| minute);
        let (named, horizon) = (ones.clone().count(), ids::horizon(ones.clone()));
        let due = spans.len() - named + ones.filter(|minute| *minute < horizon).count();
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
        // What is due and follows one another is a group; its span, and how many are in it.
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

    /// Makes one span of all that lie within each of these.
    fn fold_groups(&mut self, of: u64, horizon: u64, groups: &[(u64, u64)]) {
        let copies = self.copies();
        let Some(spans) = self.actors.get(&of) else { return };
        let within = |after: u64, upto: u64| groups.iter().any(|group| group.0 <= after && upto <= group.1);
        // Copies that stay one by one: their ids must be known for as long. Asked only of what would go.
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
                        ids.push(Run { first: *id, last: id.sequence, minute: *minute });
                    }
                    Said::One(Some(_), _) => {
                        self.cleared_of(of, after, upto).into_iter().for_each(|off| sum.add(off));
                    }
                    Said::Many(folded) => {
                        sum.add(&folded.sum);
                        ids.extend(folded.ids.iter());
                    }
                }
            }
            let mut ids = ids::joined(ids);
            ids::retain(&mut ids, horizon, &left, IDS_MAX);
            larger.push((begin, end, Said::Many(Box::new(Folded { sum, ids: Packed::of(&ids) }))));
        }
        let spans = self.actors.entry(of).or_default();
        larger.into_iter().for_each(|(after, upto, said)| spans.insert(after, upto, said));
    }

    /// Folds all that these actors did. They never write again, and all replicas hold the same of them.
    pub fn retire(&mut self, actors: &[u64]) {
        let horizon =
            ids::horizon(self.actors.values().flat_map(Spans::iter).flat_map(|(_, _, said)| said.minutes()));
        for of in actors {
            let Some(spans) = self.actors.get(of) else { continue };
            let after = spans.iter().next().map_or(0, |(after, _, _)| after);
            // Nothing will ever lie in the gaps between them.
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

    /// Each span of each actor with what it counts for.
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

    /// What was taken off for exactly this span. A copy that counts no more is worth just that, so that both come to nothing.
    fn cleared_of(&self, actor: u64, after: u64, upto: u64) -> Option<&T> {
        self.cleared.get(&actor)?.get(after, upto)
    }

    /// All that counts now counts no more. What comes later, or was done elsewhere meanwhile, does.
    pub fn clear(&mut self) {
        let mut all = Vec::new();
        self.worth(|actor, span, sum| all.push((actor, span, sum)));
        for (actor, (after, upto), sum) in all {
            self.cleared.entry(actor).or_default().insert(after, upto, sum);
        }
    }

    /// What all operations add up to, copies counted once; and what is to be taken off it.
    pub fn totals(&self) -> (T, T) {
        let (mut total, mut off) = (T::default(), T::default());
        self.worth(|_, _, worth| total.add(&worth));
        self.cleared.values().flat_map(Spans::iter).for_each(|(_, _, sum)| off.add(sum));
        (total, off)
    }

    /// Whether it is what operations make, as far as reading it did not tell: to be asked of what a client puts.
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

    /// Becomes the least upper bound of both.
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
