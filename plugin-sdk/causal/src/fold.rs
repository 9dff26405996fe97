//! Folds an actor's older operations into one span, and forgets their ids.
//!
//! An amount cannot be taken out of a sum again. So a retry keeps its own amount, also within a folded span, for as
//! long as an earlier attempt may arrive. At most one attempt of an operation is then in a sum.
//!
//! Time alone does not end that, because a network partition can last for any time. Ids and retries expire only when
//! the node says that the state includes all replicas, or when there are more than [`IDS_MAX`] or [`RETRIES_MAX`].

use std::cell::LazyCell;
use std::ops::Deref;

use merganser_lattice::Attempt;

use crate::duplicates::Duplicates;
use crate::history::{Folded, History, Retry, Said, Tally};
use crate::ids::{self, OpId, Run};
use crate::packed::Packed;
use crate::write_ids::WriteIds;

/// How many of the newest runs of ids are kept for an actor's folded operations.
pub const IDS_MAX: usize = 4096;
/// How many of the newest retries are kept apart from the sum of an actor's folded operations.
pub const RETRIES_MAX: usize = 1024;
/// How far unfolded operations may exceed their limit, so that folding happens in batches.
const SLACK: usize = 32;

/// The spans of one actor that are due to be folded.
pub(crate) struct Fold {
    actor: u64,
    /// The spans within each range `(after, upto]` become one.
    ranges: Vec<(u64, u64)>,
    /// The minute before which ids expire.
    horizon: u64,
}

impl Fold {
    fn includes(&self, actor: u64, (after, upto): (u64, u64)) -> bool {
        actor == self.actor && self.ranges.iter().any(|range| range.0 <= after && upto <= range.1)
    }
}

/// What a fold needs to know about the effects of operations. The default is right for operations without ids.
#[derive(Default)]
pub(crate) struct Effects {
    /// In a sum: the sorted dots that do not count, because another attempt does.
    pub(crate) copies: Vec<(u64, u64)>,
    /// In a set or map: the sorted dots of the live writes.
    pub(crate) live: Vec<(u64, u64)>,
    /// In a set or map: the operations that were applied more than once.
    pub(crate) duplicates: Duplicates,
}

impl Effects {
    fn is_copy(&self, dot: (u64, u64)) -> bool {
        self.copies.binary_search(&dot).is_ok()
    }

    fn is_live(&self, dot: (u64, u64)) -> bool {
        self.live.binary_search(&dot).is_ok()
    }
}

impl<T: Tally> History<T> {
    /// Returns the fold of the actor's operations that are too old or too many to keep individually, if one is due.
    pub(crate) fn due_fold(&self, actor: u64, attempt: Option<&Attempt>) -> Option<Fold> {
        let spans = self.actors.get(&actor)?;
        let horizon = || ids::horizon(spans.iter().flat_map(|(_, _, said)| said.minutes()));
        let expired_before = if attempt.is_some_and(|it| it.may_forget) { horizon() } else { 0 };
        let named = spans.iter().filter(|(_, _, said)| said.named().is_some()).count();
        let mut too_many = if named > T::ONE_BY_ONE_MAX + SLACK { named - T::ONE_BY_ONE_MAX } else { 0 };
        if expired_before == 0 && spans.len() - named + too_many < 2 {
            return None;
        }
        // Contiguous spans that are due form a group: its range, and its number of spans.
        let mut groups: Vec<((u64, u64), usize)> = Vec::new();
        let (mut is_open, mut follows_expired) = (false, false);
        for (after, upto, said) in spans.iter() {
            let has_expired = expired_before > 0 && said.minutes().any(|minute| minute < expired_before);
            let is_named = said.named().is_some();
            // A folded span can change only by growing, so it needs the next operation in order to forget ids.
            let is_due = !is_named || too_many > 0 || has_expired || follows_expired;
            too_many = too_many.saturating_sub(is_named.into());
            match groups.last_mut() {
                Some((range, count)) if is_due && is_open && range.1 == after => {
                    range.1 = upto;
                    *count += 1;
                }
                _ if is_due => groups.push(((after, upto), 1)),
                _ => {}
            }
            (is_open, follows_expired) = (is_due, has_expired && !is_named);
        }
        let ranges: Vec<_> =
            groups.into_iter().filter(|(_, count)| *count > 1).map(|(range, _)| range).collect();
        if ranges.is_empty() {
            return None;
        }
        // A node before release 0.1.4 never says when ids may go, so there they expire by age alone.
        Some(Fold { actor, ranges, horizon: if attempt.is_none() { horizon() } else { expired_before } })
    }

    /// Returns the folds of all operations of these actors, which never write again.
    pub(crate) fn last_folds(&self, actors: &[u64]) -> Vec<Fold> {
        let horizon = self.horizon();
        let mut folds = Vec::new();
        for (&actor, spans) in &self.actors {
            // No operation can ever fill the gaps between these spans.
            if spans.len() > 1 && actors.contains(&actor) {
                folds.push(Fold { actor, ranges: vec![(spans.after(), spans.upto())], horizon });
            }
        }
        folds
    }

    /// Returns whether a fold includes an operation whose id is known.
    pub(crate) fn has_ids_in(&self, fold: &Fold) -> bool {
        self.spans().any(|(actor, span, said)| fold.includes(actor, span) && said.has_ids())
    }

    /// Replaces the spans within each range of `fold` by one folded span.
    pub(crate) fn fold(&mut self, fold: &Fold, effects: &Effects) {
        // Computed only if an id would be dropped.
        let needed = LazyCell::new(|| self.ids_needed_after(fold));
        let mut larger = Vec::new();
        for &range in &fold.ranges {
            let mut parts = self.parts_of(fold.actor, range, effects);
            parts.expire_retries(fold, effects);
            larger.push((range, parts.finish(fold, effects, &needed)));
        }
        let spans = self.actors.entry(fold.actor).or_default();
        for ((after, upto), folded) in larger {
            spans.insert(after, upto, Said::Many(Box::new(folded)));
        }
    }

    /// Returns the sorted ids that a fold must keep, because they show that another attempt is a duplicate.
    fn ids_needed_after(&self, fold: &Fold) -> Vec<OpId> {
        let mut needed = Vec::new();
        for (actor, span, said) in self.spans() {
            needed.extend(said.retries().iter().map(|retry| retry.id));
            if let Said::One(Some((id, _)), _) = said
                && T::ONE_BY_ONE_MAX > 0
                && !fold.includes(actor, span)
            {
                needed.push(*id);
            }
        }
        needed.sort_unstable();
        needed
    }

    /// Collects the actor's operations within a range, without the copies.
    fn parts_of(&self, actor: u64, (begin, end): (u64, u64), effects: &Effects) -> Parts<T> {
        let mut parts = Parts::<T>::default();
        let Some(spans) = self.actors.get(&actor) else { return parts };
        for (after, upto, said) in spans.iter().filter(|(after, upto, _)| begin <= *after && *upto <= end) {
            match said {
                Said::One(None, worth) => parts.sum.add(&worth.clone().into()),
                Said::One(Some(_), _) if effects.is_copy((actor, upto)) => {
                    parts.sum.add(&self.worth_of_copy(actor, (after, upto)));
                }
                Said::One(Some(named), worth) => parts.add(upto, *named, worth.clone()),
                Said::Retry(_) => {}
                Said::Many(folded) => {
                    parts.sum.add(&folded.sum);
                    ids::append(&mut parts.ids, folded.ids.with_ages());
                    parts.writes.extend(folded.writes.decode().unwrap_or_default());
                }
            }
            let counted = said.retries().iter().filter(|retry| !effects.is_copy((actor, retry.counter)));
            parts.retries.extend(counted.cloned());
        }
        parts
    }
}

/// A [`Folded`] span while it is being built.
#[derive(Default)]
struct Parts<T: Tally> {
    sum: T,
    ids: Vec<Run>,
    retries: Vec<Retry<T>>,
    writes: Vec<(u64, OpId)>,
}

impl<T: Tally> Parts<T> {
    fn add(&mut self, counter: u64, (id, minute): (OpId, u64), worth: T::One) {
        self.sum.add(&worth.into());
        self.ids.push(Run { first: id, last: id.sequence, minute, age: 0 });
        self.writes.push((counter, id));
    }

    /// Turns the retries that are too old or too many into ordinary operations.
    fn expire_retries(&mut self, fold: &Fold, effects: &Effects) {
        let too_many = self.retries.len().saturating_sub(RETRIES_MAX);
        for (rank, retry) in std::mem::take(&mut self.retries).into_iter().enumerate() {
            // While two attempts are live, a replica or a client that knows only one can still remove it.
            let dot = (fold.actor, retry.counter);
            let is_needed = effects.is_live(dot) && effects.duplicates.contains(dot);
            if rank < too_many || (retry.minute < fold.horizon && !is_needed) {
                self.add(retry.counter, (retry.id, retry.minute), retry.worth);
            } else {
                self.retries.push(retry);
            }
        }
    }

    fn finish(self, fold: &Fold, effects: &Effects, needed: &impl Deref<Target = Vec<OpId>>) -> Folded<T> {
        let Parts { sum, ids, retries, mut writes } = self;
        let mut ids = ids::joined(ids);
        ids::retain(&mut ids, fold.horizon, needed, IDS_MAX);
        ids::close_generation(&mut ids);
        writes.retain(|&(counter, id)| effects.is_live((fold.actor, counter)) && ids::contains(&ids, id));
        writes.sort();
        Folded { sum, ids: Packed::of(&ids), retries, writes: WriteIds::of(&writes) }
    }
}
