//! The part of L9 that no single case can violate: that merges happen, and use their input.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::call::{Answer, Sibling};
use crate::laws::case::Case;
use crate::laws::checker::{Checker, Outcome, Stop, Violation};
use crate::laws::difference::describe;
use crate::laws::evaluate::result_of;
use crate::laws::report::Results;

/// With this many distinct values, a merge must give more than one result.
const VALUES_FOR_CONSTANT: usize = 8;
/// L9 is decided only after this many results.
const RESULTS_MIN: u32 = 20;
/// If the deadline left fewer results than this, a plugin that merged none may have been unlucky.
const RESULTS_CERTAIN: u32 = 100;

/// The results of L9's cases.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) results: Results,
    /// Up to two distinct results.
    distinct: BTreeSet<Bytes>,
    /// The first case that was not merged, and its result.
    unmerged: Option<(Case, Answer)>,
    /// The first case, extended by distinct values of later ones.
    various: Option<Case>,
}

impl Tally {
    pub(super) fn count(&mut self, checker: &Checker<'_>, case: Case, answer: Answer) {
        let various = self.various.get_or_insert_with(|| Case { items: Vec::new(), ..case.clone() });
        for item in &case.items {
            let (number, known) = (various.items.len(), &mut various.items);
            if number < VALUES_FOR_CONSTANT && known.iter().all(|known| known.content != item.content) {
                known.push(Sibling { dots: vec![(1 + number as u64, 1)], ..item.clone() });
            }
        }
        match &answer {
            Answer::Keep { .. } | Answer::Value(_) => {
                self.results.merged += 1;
                if self.distinct.len() < 2 {
                    self.distinct.extend(identity(checker, &answer).ok().flatten());
                }
                return;
            }
            Answer::Delete => self.results.deleted += 1,
            _ => self.results.unresolved += 1,
        }
        self.unmerged.get_or_insert((case, answer));
    }

    /// Returns a violation with a case that shows it, if there is one.
    pub(super) fn decide(
        &mut self,
        checker: &Checker<'_>,
        deadline_passed: bool,
    ) -> Option<(Case, Violation)> {
        let Results { merged, deleted, unresolved } = self.results;
        let total = merged + deleted + unresolved;
        let (case, violation) = if total < RESULTS_MIN {
            return None;
        } else if merged * 10 < total {
            let (case, answer) = self.unmerged.take()?;
            (case, Violation { is_warning: merged > 0, ..unmerged(&answer) })
        } else {
            let case = self.various.take().filter(|_| self.distinct.len() < 2)?;
            let Err(Stop::Violated(violation)) = checker.without_deadline(|| uses_input(checker, &case))
            else {
                return None;
            };
            (case, *violation)
        };
        Some((case, if deadline_passed && total < RESULTS_CERTAIN { violation.warning() } else { violation }))
    }
}

/// Evaluates a case from [`Tally::decide`] again.
pub(super) fn replay(checker: &Checker<'_>, case: &Case, answer: &Answer) -> Outcome {
    uses_input(checker, case)?;
    match answer {
        Answer::Delete | Answer::Unresolved(_) => Err(unmerged(answer).into()),
        _ => Ok(()),
    }
}

/// Requires the pairs of a case with many values to have more than one result.
fn uses_input(checker: &Checker<'_>, case: &Case) -> Outcome {
    if case.items.len() < VALUES_FOR_CONSTANT {
        return Ok(());
    }
    let (mut distinct, mut shown) = (BTreeSet::new(), String::new());
    for pair in case.items.as_chunks::<2>().0 {
        let answer = result_of(checker, &Case { items: pair.to_vec(), ..case.clone() })?;
        if let Some(identity) = identity(checker, &answer)? {
            distinct.insert(identity);
            shown = describe(&answer);
        }
    }
    if distinct.len() != 1 {
        return Ok(());
    }
    let reason = "all merges have the same result or fingerprint, such as those of these values in pairs";
    Err(Violation::new(reason, shown, "a result that depends on the input").into())
}

/// Returns what identifies a merged value or state, or `None` for any other answer.
fn identity(checker: &Checker<'_>, answer: &Answer) -> Outcome<Option<Bytes>> {
    match answer {
        Answer::Keep { value, .. } => Ok(Some(value.clone())),
        Answer::Value(state) => checker.identity(state).map(Some),
        _ => Ok(None),
    }
}

fn unmerged(answer: &Answer) -> Violation {
    Violation::new("concurrent values are not merged", describe(answer), "a value")
}
