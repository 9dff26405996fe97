//! Tracks whether this node is drained, by an operator or because it is leaving, and how far it has handed
//! off its hints.
//!
//! [`crate::base::maintenance`] describes what a drain does.

use crate::base::id::NodeId;
use std::collections::BTreeSet;

/// The drain state of this node.
#[derive(Default)]
pub(crate) struct Drain {
    /// While the node is drained, the members whose hints have all been processed since.
    processed: Option<BTreeSet<NodeId>>,
    /// Whether the drain is only due to the node's leaving, and so ends if it stays.
    is_for_leave: bool,
}

impl Drain {
    /// Starts a drain on an operator's order, which persists even if the node stops leaving. Returns whether
    /// it began now.
    pub(crate) fn order(&mut self) -> bool {
        self.is_for_leave = false;
        let begins = !self.is_on();
        self.processed.get_or_insert_default();
        begins
    }

    /// Starts a drain because the node is leaving the cluster. Returns whether it began now.
    pub(crate) fn leave(&mut self) -> bool {
        let begins = !self.is_on();
        if begins {
            *self = Drain { processed: Some(BTreeSet::new()), is_for_leave: true };
        }
        begins
    }

    /// Ends a drain that was only due to leaving.
    pub(crate) fn stay(&mut self) {
        if self.is_for_leave {
            self.end();
        }
    }

    pub(crate) fn end(&mut self) {
        *self = Drain::default();
    }

    pub(crate) fn is_on(&self) -> bool {
        self.processed.is_some()
    }

    /// Records that each hint for `target` has been handed off or found no taker.
    pub(crate) fn mark_processed(&mut self, target: NodeId) {
        if let Some(looked) = &mut self.processed {
            looked.insert(target);
        }
    }

    pub(crate) fn is_processed(&self, target: NodeId) -> bool {
        self.processed.as_ref().is_some_and(|looked| looked.contains(&target))
    }
}
