//! Finds the writes of a set or map that an abandoned attempt would bring back.
//!
//! Both sides of a network partition can apply one addition, under two dots. A removal on one side takes only one of
//! them. So under each name, all attempts of an operation are hidden once one of them is removed or replaced.
//!
//! This needs one attempt that is marked as a retry. Unmarked attempts replace the writes that they see, so two
//! additions whose attempts cross could hide each other, although nobody removed the name.

use std::collections::{BTreeMap, BTreeSet};

use crate::dot_map::{Payload, Writes};
use crate::history::{Folded, History, Said};
use crate::ids::OpId;

/// The dots of an operation's attempts. `None` is a folded attempt that has no live write.
type Attempts = Vec<Option<(u64, u64)>>;

/// The retried operations that a history contains more than once. Usually there are none.
#[derive(Default)]
pub(crate) struct Duplicates {
    attempts: BTreeMap<OpId, Attempts>,
    ids: BTreeMap<(u64, u64), OpId>,
}

impl Duplicates {
    pub(crate) fn of(history: &History<()>) -> Duplicates {
        let mut attempts: BTreeMap<OpId, Attempts> = BTreeMap::new();
        for (actor, _, said) in history.spans() {
            for retry in said.retries() {
                attempts.entry(retry.id).or_default().push(Some((actor, retry.counter)));
            }
        }
        if attempts.is_empty() {
            return Duplicates::default();
        }
        for (actor, (_, upto), said) in history.spans() {
            match said {
                Said::One(Some((id, _)), ()) => {
                    if let Some(dots) = attempts.get_mut(id) {
                        dots.push(Some((actor, upto)));
                    }
                }
                Said::Many(folded) => add_folded(&mut attempts, actor, folded),
                Said::One(None, ()) | Said::Retry(_) => {}
            }
        }
        attempts.retain(|_, dots| dots.len() > 1);
        let mut ids = BTreeMap::new();
        for (&id, dots) in &attempts {
            ids.extend(dots.iter().flatten().map(|&dot| (dot, id)));
        }
        Duplicates { attempts, ids }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Returns whether the operation with this dot has another attempt.
    pub(crate) fn contains(&self, dot: (u64, u64)) -> bool {
        self.ids.contains_key(&dot)
    }

    /// Returns the duplicates among one name's writes that must not win, because a retry has outranked one of their
    /// attempts. If every operation is outranked, as when two have seen each other, all may win.
    pub(crate) fn outranked<'a>(&self, writes: &Writes<impl Payload<'a>>) -> Vec<(u64, u64)> {
        let is_outranked = |dot: &(u64, u64)| writes.get(dot).is_some_and(Payload::is_outranked);
        let (mut outranked, mut has_winner) = (Vec::new(), false);
        for dot in writes.keys() {
            if self.ids.get(dot).is_some_and(|id| self.attempts[id].iter().flatten().any(is_outranked)) {
                outranked.push(*dot);
            } else {
                has_winner |= !is_outranked(dot);
            }
        }
        if has_winner { outranked } else { Vec::new() }
    }

    /// Returns whether the operation with this dot has an attempt that is not among the sorted dots `live`.
    pub(crate) fn has_lost_attempt(&self, dot: (u64, u64), live: &[(u64, u64)]) -> bool {
        let is_lost =
            |attempt: &Option<(u64, u64)>| attempt.is_none_or(|dot| live.binary_search(&dot).is_err());
        self.ids.get(&dot).is_some_and(|id| self.attempts[id].iter().any(is_lost))
    }
}

/// Returns whether the retry with this id may replace the writes with these dots. Two operations that replaced each
/// other's marked attempts would both be hidden, so only the one with the greater id may do so.
pub(crate) fn may_replace(history: &History<()>, id: &[u8], dots: &BTreeSet<(u64, u64)>) -> bool {
    let id = OpId::of(id);
    for (actor, _, said) in history.spans() {
        for retry in said.retries() {
            if Some(retry.id) > id && dots.contains(&(actor, retry.counter)) {
                return false;
            }
        }
    }
    true
}

/// Adds the unmarked attempts that a folded span has of these operations.
fn add_folded(attempts: &mut BTreeMap<OpId, Attempts>, actor: u64, folded: &Folded<()>) {
    if !attempts.keys().any(|id| folded.ids.has_session(id.session)) {
        return;
    }
    let mut found: BTreeMap<OpId, Attempts> = BTreeMap::new();
    for run in folded.ids.iter() {
        found.extend(attempts.range(run.first..=run.end()).map(|(&id, _)| (id, Vec::new())));
    }
    if found.is_empty() {
        return;
    }
    for (counter, id) in folded.writes.decode().unwrap_or_default() {
        if let Some(dots) = found.get_mut(&id) {
            dots.push(Some((actor, counter)));
        }
    }
    for (id, mut dots) in found {
        if dots.is_empty() {
            dots.push(None);
        }
        attempts.entry(id).or_default().extend(dots);
    }
}
