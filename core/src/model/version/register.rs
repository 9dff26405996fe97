//! The state of a key in an `lww` keyspace: the version with the highest (timestamp, dot) (R15).
//!
//! There are no siblings, so an acknowledged write can be overwritten by one that never saw it.

use super::{Consensus, DotSet, Stamp, Version};
use crate::base::id::Dot;
use std::sync::Arc;

/// The state of an `lww` key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Register {
    /// The winning version, or `None` if the key was never written.
    pub winner: Option<(Dot, Version)>,
    /// The Paxos state of the key's checked writes.
    pub consensus: Option<Arc<Consensus>>,
}

impl Register {
    /// Creates a register from a single write.
    pub fn of(dot: Dot, version: Version) -> Register {
        Register { winner: Some((dot, version)), consensus: None }
    }

    /// Returns the (timestamp, dot) pair by which versions are ordered.
    pub fn order(&self) -> Option<(Stamp, Dot)> {
        self.winner.as_ref().map(|(dot, version)| (version.stamp, *dot))
    }

    /// Merges `other` by keeping the higher version.
    pub fn sync(&mut self, other: &Register) {
        Consensus::sync(&mut self.consensus, &other.consensus);
        if other.order() > self.order() {
            self.winner.clone_from(&other.winner);
        } else if other.order() == self.order()
            && let (Some((_, mine)), Some((_, theirs))) = (&mut self.winner, &other.winner)
        {
            mine.take_bytes(theirs);
        }
    }

    /// Returns whether the register holds this write or a higher one.
    pub fn covers(&self, dot: Dot, stamp: Stamp) -> bool {
        self.order() >= Some((stamp, dot))
    }

    /// Returns the set of the winner's dot.
    pub fn seen(&self) -> DotSet {
        self.winner.as_ref().map(|(dot, _)| DotSet::single(*dot, 0)).unwrap_or_default()
    }

    /// Returns the winner's timestamp.
    pub fn stamp(&self) -> Stamp {
        self.winner.as_ref().map(|(_, version)| version.stamp).unwrap_or_default()
    }

    /// Returns whether no version was ever written.
    pub fn is_empty(&self) -> bool {
        self.winner.is_none()
    }
}
