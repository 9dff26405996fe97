//! The node's status.

use crate::base::id::Millis;
use crate::model::boot::Incarnation;
use crate::model::hot_keys::HotKeyView;
use crate::node::Node;

/// A snapshot of the node's status.
#[derive(Clone, Debug)]
pub struct Status {
    /// This node's current incarnation.
    pub incarnation: Incarnation,
    /// The number of requests that this node is coordinating or forwarding.
    pub in_flight: usize,
    /// Each metric's name, help text and value.
    pub metrics: Vec<(&'static str, &'static str, f64)>,
}

impl Node {
    /// Returns the number of requests that this node is coordinating or forwarding.
    pub(crate) fn in_flight(&self) -> usize {
        self.writes.in_flight()
            + self.reads.in_flight()
            + self.proposer.in_flight()
            + self.coordinator.in_flight()
            + self.scans.len()
            + self.census.len()
    }

    /// Returns the most requested keys on this node, hottest first.
    pub fn hot_keys(&self, now: Millis) -> Vec<HotKeyView> {
        self.coordinator.hot_keys(now)
    }

    /// Returns a snapshot of the node's status.
    pub fn status(&self, now: Millis) -> Status {
        Status {
            incarnation: self.membership.identity().now().incarnation,
            in_flight: self.in_flight(),
            metrics: self.metrics(now),
        }
    }
}
