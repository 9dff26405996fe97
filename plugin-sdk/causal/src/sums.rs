//! Adds up a history, with each operation counted once however many attempts it has.
//!
//! A reset keeps the spans that it saw, with their ids, and they are added up by the same rule. An operation is
//! therefore subtracted once, whichever of its attempts were seen, and by however many resets.

use merganser_lattice::Attempt;
use merganser_plugin_sdk::Rejection;

use crate::digests::Digests;
use crate::history::{History, Said, Tally};
use crate::ids::{self, Run};
use crate::spans;

/// Room for the unfolded operations of three actors. In Wasm capacity is free, but growing is not.
const UNFOLDED_USUAL: usize = 512;

/// A span as a reset saw it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cleared<T: Tally> {
    /// The sum of a span without ids. Releases before 0.1.4 kept all spans like this.
    Sum(T),
    /// A span with ids.
    Named(Said<T>),
}

impl<T: Tally> History<T> {
    /// Like [`History::clear`], but refuses if the history lacks writes that precede the current [`Attempt`]. They could
    /// not be cancelled later, because they may arrive in one sum with their successors. The node then looks for them.
    pub fn try_clear(&mut self) -> Result<(), Rejection> {
        for span in Attempt::current().unwrap_or_default().missing {
            if !self.covers(span.actor, span.after, span.upto) {
                return Err(Rejection::forbidden("this node lacks operations that the reset must subtract"));
            }
        }
        self.clear();
        Ok(())
    }

    /// Cancels all operations that the history contains. Later and concurrent operations still count.
    pub fn clear(&mut self) {
        for (actor, (after, upto), said) in spans::of_all(&self.actors) {
            let cleared = match said {
                Said::One(None, worth) => Cleared::Sum(worth.clone().into()),
                Said::Many(folded) if !said.has_ids() => Cleared::Sum(folded.sum.clone()),
                _ => Cleared::Named(said.clone()),
            };
            self.cleared.entry(actor).or_default().insert(after, upto, cleared);
        }
    }

    /// Returns the sum of all operations, counting duplicates once, and the cleared sum to subtract from it.
    pub fn totals(&self) -> (T, T) {
        let (mut off, mut named) = (T::default(), Vec::new());
        for (actor, span, cleared) in spans::of_all(&self.cleared) {
            match cleared {
                Cleared::Sum(sum) => off.add(sum),
                Cleared::Named(said) => named.push((actor, span, said)),
            }
        }
        off.add(&self.sum_of(named.iter().copied()));
        (self.sum_of(self.spans()), off)
    }

    fn sum_of<'a>(&'a self, spans: impl Iterator<Item = (u64, (u64, u64), &'a Said<T>)> + Clone) -> T {
        let copies = copies(spans.clone());
        let mut sum = T::default();
        let is_copy = |dot: (u64, u64)| !copies.is_empty() && copies.binary_search(&dot).is_ok();
        // A `for` loop over nested iterators takes more fuel.
        spans.for_each(|(actor, span, said)| match said {
            Said::One(Some(_), _) if is_copy((actor, span.1)) => sum.add(&self.worth_of_copy(actor, span)),
            Said::One(_, worth) => sum.add(&worth.clone().into()),
            Said::Many(_) | Said::Retry(_) => {
                if let Said::Many(folded) = said {
                    sum.add(&folded.sum);
                }
                for retry in said.retries().iter().filter(|retry| !is_copy((actor, retry.counter))) {
                    sum.add(&retry.worth.clone().into());
                }
            }
        });
        sum
    }

    /// A copy is worth nothing, unless a release before 0.1.4 cleared it without its id. The two amounts then cancel.
    pub(crate) fn worth_of_copy(&self, actor: u64, (after, upto): (u64, u64)) -> T {
        match self.cleared.get(&actor).and_then(|spans| spans.get(after, upto)) {
            Some(Cleared::Sum(sum)) => sum.clone(),
            Some(Cleared::Named(_)) | None => T::default(),
        }
    }

    /// Unites the cleared spans of each retired actor, unless they have ids. Those stay until the next reset.
    pub(crate) fn retire_cleared(&mut self, actors: &[u64]) {
        for actor in actors {
            let Some(spans) = self.cleared.get_mut(actor) else { continue };
            let (mut off, mut has_ids) = (T::default(), false);
            for (_, _, cleared) in spans.iter() {
                match cleared {
                    Cleared::Sum(sum) => off.add(sum),
                    Cleared::Named(_) => has_ids = true,
                }
            }
            if !has_ids {
                spans.insert(spans.after(), spans.upto(), Cleared::Sum(off));
            }
        }
    }
}

/// Returns the sorted dots of the operations that do not count, because another with the same id does: one that is in
/// a folded sum, or else the one with the lowest dot. Usually empty.
pub(crate) fn copies<'a, T: Tally + 'a>(
    spans: impl Iterator<Item = (u64, (u64, u64), &'a Said<T>)>,
) -> Vec<(u64, u64)> {
    let (mut ones, mut folded) = (Vec::with_capacity(UNFOLDED_USUAL), Vec::new());
    spans.for_each(|(actor, (_, upto), said)| match said {
        Said::One(Some((id, _)), _) => ones.push((*id, (actor, upto))),
        Said::One(None, _) => {}
        Said::Retry(retry) => ones.push((retry.id, (actor, upto))),
        Said::Many(many) => {
            folded.push(&many.ids);
            ones.extend(many.retries.iter().map(|retry| (retry.id, (actor, retry.counter))));
        }
    });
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
