//! Which change wrote an entry last.
//!
//! In: the text that an operator gives back. Out: what a change compares before it sets. Absent: the order of changes (`layout`).

use crate::id::NodeId;
use crate::version::Stamp;
use std::fmt;
use std::str::FromStr;

/// The change that wrote an entry last (R18). As text: four words
/// with dots between them, which operators give back as they got them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revision {
    /// The version of the chain that the change made.
    pub counter: u64,
    /// When, by the clock of its node; for people.
    pub stamp: Stamp,
    /// Through which node.
    pub node: NodeId,
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stamp { millis, logical } = self.stamp;
        write!(f, "{}.{millis}.{logical}.{:016x}", self.counter, self.node.0)
    }
}

/// A text that no revision has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is no revision; say it as the keyspace's own was told")]
pub struct NoRevision;

impl FromStr for Revision {
    type Err = NoRevision;

    fn from_str(text: &str) -> Result<Revision, NoRevision> {
        let mut words = text.split('.');
        let mut word = || words.next().ok_or(NoRevision);
        let (counter, millis, logical, node) = (word()?, word()?, word()?, word()?);
        let revision = Revision {
            counter: counter.parse().map_err(|_| NoRevision)?,
            stamp: Stamp {
                millis: millis.parse().map_err(|_| NoRevision)?,
                logical: logical.parse().map_err(|_| NoRevision)?,
            },
            node: NodeId(u64::from_str_radix(node, 16).map_err(|_| NoRevision)?),
        };
        if revision.to_string() == text { Ok(revision) } else { Err(NoRevision) }
    }
}
