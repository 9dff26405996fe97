//! A test case: everything that is needed to evaluate a law again.

use bytes::Bytes;

use crate::call::{Answer, Base, Sibling};

/// The input on which a law is evaluated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Case {
    /// The key that the calls are for.
    pub key: Bytes,
    /// The siblings. For a lattice, only their contents matter: they are the states. A history starts from
    /// the first one, or from no state.
    pub items: Vec<Sibling>,
    /// The common ancestor of all siblings, for a three-way merge.
    pub base: Option<Base>,
    /// The history of a replicated type, for L5.
    pub steps: Vec<Step>,
    /// The seed with which the generators are called, for L8.
    pub generator_seed: Option<Bytes>,
}

/// One step of a history. Each actor has its own replica of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// An actor applies an operation to its replica.
    Apply {
        /// The actor.
        actor: u64,
        /// The operation.
        operation: Bytes,
        /// Whether the client sends a context that covers the replica's writes.
        with_context: bool,
    },
    /// One actor's state is merged into another actor's.
    Sync {
        /// The sender.
        from: u64,
        /// The receiver.
        to: u64,
    },
}

impl Case {
    /// Returns the values of the items, without tombstones.
    pub(super) fn values(&self) -> Vec<Bytes> {
        self.items.iter().filter_map(|item| item.content.clone()).collect()
    }

    /// Returns the values of the items and of the base.
    pub(super) fn inputs(&self) -> Vec<Bytes> {
        let mut values = self.values();
        if let Some(Base::Value { value, .. }) = &self.base {
            values.push(value.clone());
        }
        values
    }

    /// Returns the base, the values and the operations, to be changed.
    pub(super) fn contents(&mut self) -> Vec<&mut Bytes> {
        let operations = self.steps.iter_mut().filter_map(|step| match step {
            Step::Apply { operation, .. } => Some(operation),
            Step::Sync { .. } => None,
        });
        let base = self.base.iter_mut().filter_map(|base| match base {
            Base::Value { value, .. } => Some(value),
            Base::None | Base::Lost => None,
        });
        base.chain(self.items.iter_mut().filter_map(|item| item.content.as_mut())).chain(operations).collect()
    }
}

/// Puts siblings in canonical form (R1): ordered by dot, with equal contents combined into one sibling that
/// has all their dots.
pub fn canonical(siblings: Vec<Sibling>) -> Vec<Sibling> {
    let mut distinct: Vec<Sibling> = Vec::new();
    for sibling in siblings {
        match distinct.iter_mut().find(|known| known.content == sibling.content) {
            Some(known) => {
                known.dots.extend(sibling.dots);
                (known.millis, known.logical) =
                    (known.millis, known.logical).max((sibling.millis, sibling.logical));
            }
            None => distinct.push(sibling),
        }
    }
    for sibling in &mut distinct {
        sibling.dots.sort_unstable();
        sibling.dots.dedup();
    }
    distinct.sort_by(|a, b| a.dots.cmp(&b.dots));
    distinct
}

/// Merges siblings two at a time as a node does, passing each result on as the left side. It stops at the
/// first pair that stays unresolved.
pub fn fold<E>(
    first: &Sibling,
    others: &[Sibling],
    mut merge: impl FnMut(&Sibling, &Sibling) -> Result<Answer, E>,
) -> Result<Answer, E> {
    let mut left = first.clone();
    for right in others {
        let answer = merge(&left, right)?;
        let Some(result) = folded(&left, right, &answer) else { return Ok(answer) };
        left = result;
    }
    Ok(left.content.map_or(Answer::Delete, |value| Answer::Keep { value, content_type: left.content_type }))
}

/// Returns the sibling that stands for `left` and `right` after this answer, unless they stay unresolved.
pub(super) fn folded(left: &Sibling, right: &Sibling, answer: &Answer) -> Option<Sibling> {
    let (content, content_type) = match answer {
        Answer::Keep { value, content_type } => {
            (Some(value.clone()), content_type.clone().or_else(|| agreed_type([left, right])))
        }
        Answer::Delete => (None, None),
        _ => return None,
    };
    let mut dots = [&left.dots[..], &right.dots].concat();
    dots.sort_unstable();
    let (millis, logical) = (left.millis, left.logical).max((right.millis, right.logical));
    Some(Sibling { dots, millis, logical, content, content_type })
}

/// Returns the content type on which all values agree.
pub(super) fn agreed_type<'a>(siblings: impl IntoIterator<Item = &'a Sibling>) -> Option<String> {
    let values = siblings.into_iter().filter(|sibling| sibling.content.is_some());
    let mut types = values.map(|sibling| &sibling.content_type);
    types.next().filter(|first| types.all(|other| other == *first)).cloned().flatten()
}
