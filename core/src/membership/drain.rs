//! Whether an operator has drained this node, and how far the node has given its hints away.
//!
//! In: orders; members whose hints were looked through. Out: answers. Absent: what a drain means ([`crate::maintenance`]).

use crate::id::NodeId;
use std::collections::BTreeSet;

/// Of a node that is drained: the members whose hints were all looked through since.
#[derive(Default)]
pub(crate) struct Drain(Option<BTreeSet<NodeId>>);

impl Drain {
    pub(crate) fn begin(&mut self) {
        self.0 = Some(BTreeSet::new());
    }

    pub(crate) fn end(&mut self) {
        self.0 = None;
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// All hints for `target` were given away, or could not be.
    pub(crate) fn looked_through(&mut self, target: NodeId) {
        if let Some(looked) = &mut self.0 {
            looked.insert(target);
        }
    }

    pub(crate) fn has_looked_through(&self, target: NodeId) -> bool {
        self.0.as_ref().is_some_and(|looked| looked.contains(&target))
    }
}
