//! The laws of a three-way merge.
//!
//! The siblings of a case are edits of its base. `unresolved` is a lawful answer to any one call; L9 requires
//! that it is not the only one.

mod spelling;

use bytes::Bytes;

use crate::call::{Answer, Base, Sibling};
use crate::laws::advice;
use crate::laws::case::{Case, fold, folded};
use crate::laws::checker::{Checker, Outcome, Stop, Violation, same};
use crate::laws::law::Law;
use crate::laws::resolver::is_storable;
use spelling::{have_same_elements, is_same, is_truncated};

pub(super) fn evaluate(checker: &Checker<'_>, law: Law, case: &Case) -> Outcome {
    let (Some(base), [earlier @ .., last]) = (&case.base, &case.items[..]) else {
        return Err(Stop::Inapplicable);
    };
    let merger = Merger { checker, base };
    match law {
        Law::Idempotent => return merger.keeps_equal_sides(last),
        Law::OneSided => return merger.keeps_the_only_edit(last),
        _ => {}
    }
    // The other laws concern the last call that a node would make for these siblings.
    let (mut left, others) = earlier.split_first().map(|(a, b)| (a.clone(), b)).ok_or(Stop::Inapplicable)?;
    let mut right = last;
    for next in others {
        let Some(result) = folded(&left, next, &merger.merge_to_valid(&left, next)?) else {
            right = next;
            break;
        };
        left = result;
    }
    match law {
        Law::Deterministic => {
            let [first, second] = [merger.merge(&left, right)?, merger.merge(&left, right)?];
            same("two calls with the same input", &first, &second)
        }
        Law::Order => merger.ignores_sides(&left, right),
        Law::Settling => merger.absorbs(&left, right),
        Law::Canonical => merger.merge_to_valid(&left, right).map(drop),
        _ => merger.merge(&left, right).map(drop),
    }
}

/// Merges all siblings of a case as a node does.
pub(super) fn result_of(checker: &Checker<'_>, case: &Case) -> Outcome<Answer> {
    let (Some(base), [first, others @ ..]) = (&case.base, &case.items[..]) else {
        return Err(Stop::Inapplicable);
    };
    let merger = Merger { checker, base };
    match others {
        [] => Err(Stop::Inapplicable),
        [second] => merger.merge(first, second),
        _ => fold(first, others, |left, right| merger.merge_to_valid(left, right)),
    }
}

/// Returns a sibling of another actor with this value, which is later or earlier than `other`.
fn beside(other: &Sibling, value: &Bytes, is_later: bool) -> Sibling {
    let actor = other.dots.first().map_or(0, |dot| dot.0) ^ 0x80;
    let millis = if is_later { other.millis.saturating_add(1) } else { other.millis.saturating_sub(1) };
    Sibling { dots: vec![(actor, 1)], millis, content: Some(value.clone()), ..other.clone() }
}

/// Makes calls with one base.
struct Merger<'a> {
    checker: &'a Checker<'a>,
    base: &'a Base,
}

impl Merger<'_> {
    fn merge(&self, left: &Sibling, right: &Sibling) -> Outcome<Answer> {
        self.checker.three_way(self.base, left, right)
    }

    /// Like [`Merger::merge`], and requires a result that a node could store (L6).
    fn merge_to_valid(&self, left: &Sibling, right: &Sibling) -> Outcome<Answer> {
        let answer = self.merge(left, right)?;
        if let Answer::Keep { value, content_type } = &answer {
            is_storable(self.checker, value, content_type.as_deref())?;
        }
        Ok(answer)
    }

    /// L2: `merge(b, x, x) = x`.
    fn keeps_equal_sides(&self, side: &Sibling) -> Outcome {
        let value = side.content.as_ref().ok_or(Stop::Inapplicable)?;
        self.must_keep("merge(b, x, x) and x", self.merge(side, &beside(side, value, true))?, value)
    }

    /// L10: `merge(b, b, x) = x`, on either side and whichever is later.
    fn keeps_the_only_edit(&self, edited: &Sibling) -> Outcome {
        let (Base::Value { value: ancestor, content_type }, Some(value)) = (self.base, &edited.content)
        else {
            return Err(Stop::Inapplicable);
        };
        let unchanged =
            |is_later| Sibling { content_type: content_type.clone(), ..beside(edited, ancestor, is_later) };
        self.must_keep("merge(b, b, x) and x", self.merge(&unchanged(true), edited)?, value)?;
        self.must_keep("merge(b, x, b) and x", self.merge(edited, &unchanged(false))?, value)
    }

    /// L1: swapping the sides changes nothing.
    fn ignores_sides(&self, left: &Sibling, right: &Sibling) -> Outcome {
        let reason = "merge(b, x, y) and merge(b, y, x)";
        let (answer, swapped) = (self.merge(left, right)?, self.merge(right, left)?);
        self.must_agree(reason, &answer, &swapped)?;
        let stored_type = |answer| folded(left, right, answer).map(|result| result.content_type);
        if stored_type(&answer) != stored_type(&swapped) {
            return Err(Violation::between(reason, &answer, &swapped).warning().into());
        }
        Ok(())
    }

    /// L4: a retried write gets a new dot, so a stored result can meet one of its inputs again.
    fn absorbs(&self, left: &Sibling, right: &Sibling) -> Outcome {
        let answer = self.merge_to_valid(left, right)?;
        let Some(result) = folded(left, right, &answer) else { return Ok(()) };
        let stored = Sibling { dots: vec![(100, 1)], millis: result.millis.saturating_add(1), ..result };
        match self.merge(&stored, right)? {
            Answer::Unresolved(_) => Ok(()),
            Answer::Keep { value, .. }
                if stored.content.as_ref().is_some_and(|old| self.differ_only_in_derived(old, &value)) =>
            {
                Ok(())
            }
            again => self.must_agree("merged with the last sibling again, and before", &again, &answer),
        }
    }

    fn differ_only_in_derived(&self, one: &Bytes, other: &Bytes) -> bool {
        let edits = &self.checker.edits;
        !edits.is_empty() && is_same(&edits.without_derived(one), &edits.without_derived(other))
    }

    /// Requires two answers to mean the same, apart from their content types.
    fn must_agree(&self, reason: &'static str, one: &Answer, other: &Answer) -> Outcome {
        let violation = || Violation::between(reason, one, other);
        match (one, other) {
            (Answer::Keep { value: one, .. }, Answer::Keep { value: other, .. }) => {
                match self.compare(one, other)? {
                    Likeness::Same => Ok(()),
                    Likeness::Rearranged => Err(violation().warning().into()),
                    Likeness::Different => Err(violation().into()),
                }
            }
            (Answer::Delete, Answer::Delete) | (Answer::Unresolved(_), Answer::Unresolved(_)) => Ok(()),
            _ => Err(violation().into()),
        }
    }

    /// Requires an answer to keep `value`, or another spelling of it.
    fn must_keep(&self, reason: &'static str, answer: Answer, value: &Bytes) -> Outcome {
        let expected = Answer::Keep { value: value.clone(), content_type: None };
        let violation = |reason| Violation::between(reason, &answer, &expected);
        let result = match &answer {
            Answer::Keep { value: result, .. } => result,
            // A plugin may delete a key whose value has become empty.
            Answer::Delete if self.plain(Some(value), value, value)? == Answer::Delete => {
                return Err(violation("`merge` deletes a value that nobody changed").warning().into());
            }
            Answer::Delete => return Err(violation(reason).into()),
            _ => return Ok(()),
        };
        if self.differ_only_in_derived(result, value) {
            return Ok(());
        }
        match self.compare(result, value)? {
            Likeness::Same => return Ok(()),
            Likeness::Rearranged => return Err(violation(reason).warning().into()),
            Likeness::Different => {}
        }
        // The checker invents values, and `validate` may accept one that `merge` normalizes whatever the
        // base is: an unknown field, or a quantity of zero. The plugin may also be dropping data.
        let is_normalization = !self.checker.originals.borrow().contains(value)
            && !is_truncated(value, result)
            && self.rewrite(value)?.iter().any(|normal| is_same(normal, result));
        Err(match is_normalization {
            true => violation("`merge` rewrites a value that `validate` accepts")
                .warning()
                .advise(advice::rewritten())
                .into(),
            false => violation(reason).into(),
        })
    }

    /// Finds out whether two values are spellings of one. Outside JSON only the plugin knows whether order,
    /// repetition and spacing matter, so it is asked to replace each value by the other.
    fn compare(&self, one: &Bytes, other: &Bytes) -> Outcome<Likeness> {
        if is_same(one, other) {
            return Ok(Likeness::Same);
        }
        if !have_same_elements(one, other) {
            return Ok(Likeness::Different);
        }
        self.checker.require_valid(one)?;
        self.checker.require_valid(other)?;
        Ok(match (self.replace(one, other)?, self.replace(other, one)?) {
            (Some(there), Some(back)) if is_same(&there, &back) => Likeness::Same,
            (Some(there), Some(back)) if is_same(&there, other) && is_same(&back, one) => Likeness::Different,
            _ => Likeness::Rearranged,
        })
    }

    /// Returns what the plugin makes of `value` when nothing has changed. It is asked in several ways,
    /// because it may return an input unparsed when two of them are equal.
    fn rewrite(&self, value: &Bytes) -> Outcome<Vec<Bytes>> {
        let mut answers = vec![self.plain(Some(value), value, value)?, self.plain(None, value, value)?];
        let [left, right] = [&b" "[..], b"  "].map(|space| Bytes::from([&value[..], space].concat()));
        if self.checker.validate(&left)? == Answer::Valid && self.checker.validate(&right)? == Answer::Valid {
            answers.push(self.plain(Some(value), &left, &right)?);
        }
        Ok(answers.into_iter().filter_map(kept).collect())
    }

    /// Returns `merge(old, old, new)`, if that is a value.
    fn replace(&self, old: &Bytes, new: &Bytes) -> Outcome<Option<Bytes>> {
        self.plain(Some(old), old, new).map(kept)
    }

    /// Merges values without content types, of which `right` is the later one.
    fn plain(&self, base: Option<&Bytes>, left: &Bytes, right: &Bytes) -> Outcome<Answer> {
        let base = base.map_or(Base::None, |value| Base::Value { value: value.clone(), content_type: None });
        let content = Some(left.clone());
        let left = Sibling { dots: vec![(1, 1)], millis: 1_000, logical: 0, content, content_type: None };
        self.checker.three_way(&base, &left, &beside(&left, right, true))
    }
}

/// How two values with different bytes relate.
enum Likeness {
    /// They are equal as JSON, or the plugin gives both one spelling.
    Same,
    /// They have the same elements, and the plugin does not treat their arrangement as an edit.
    Rearranged,
    Different,
}

fn kept(answer: Answer) -> Option<Bytes> {
    match answer {
        Answer::Keep { value, .. } => Some(value),
        _ => None,
    }
}
