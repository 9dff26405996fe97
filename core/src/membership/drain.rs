//! Whether an operator or its own leave has drained this node, and how far the node has given its hints away.
//!
//! In: orders; members whose hints were looked through. Out: answers. Absent: what a drain means ([`crate::maintenance`]).

use crate::id::NodeId;
use std::collections::BTreeSet;

/// See the head of this file.
#[derive(Default)]
pub(crate) struct Drain {
    /// Of a node that is drained: the members whose hints were all looked through since.
    looked: Option<BTreeSet<NodeId>>,
    /// No operator has asked for the drain: it lasts no longer than the node's leave.
    is_for_leave: bool,
}

impl Drain {
    /// An operator asks for a drain, which outlasts a leave. Whether the drain begins now.
    pub(crate) fn order(&mut self) -> bool {
        self.is_for_leave = false;
        let begins = !self.is_on();
        self.looked.get_or_insert_default();
        begins
    }

    /// The node leaves the cluster. Whether a drain begins now.
    pub(crate) fn leave(&mut self) -> bool {
        let begins = !self.is_on();
        if begins {
            *self = Drain { looked: Some(BTreeSet::new()), is_for_leave: true };
        }
        begins
    }

    /// The node is a member that does not leave.
    pub(crate) fn stay(&mut self) {
        if self.is_for_leave {
            self.end();
        }
    }

    pub(crate) fn end(&mut self) {
        *self = Drain::default();
    }

    pub(crate) fn is_on(&self) -> bool {
        self.looked.is_some()
    }

    /// All hints for `target` were given away, or could not be.
    pub(crate) fn looked_through(&mut self, target: NodeId) {
        if let Some(looked) = &mut self.looked {
            looked.insert(target);
        }
    }

    pub(crate) fn has_looked_through(&self, target: NodeId) -> bool {
        self.looked.as_ref().is_some_and(|looked| looked.contains(&target))
    }
}
