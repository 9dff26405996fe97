//! A test case: everything that is needed to evaluate a law again.

use bytes::Bytes;

use crate::call::Sibling;

/// The input on which a law is evaluated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Case {
    /// The key that the calls are for.
    pub key: Bytes,
    /// The siblings. For a lattice, only their contents matter: they are the states. A history starts from
    /// the first one, or from no state.
    pub items: Vec<Sibling>,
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
