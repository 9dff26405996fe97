//! Revisions, which identify the change that last wrote a catalog entry and serve for compare-and-set
//! updates.

use crate::base::id::NodeId;
use crate::model::version::Stamp;
use std::fmt;
use std::str::FromStr;

/// The change that last wrote an entry (R18). Its text form has four dot-separated fields, and operators pass
/// it back unmodified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revision {
    /// The metadata version that the change created.
    pub counter: u64,
    /// When the change was made, by the proposing node's clock. Informational only.
    pub stamp: Stamp,
    /// The node through which the change was made.
    pub node: NodeId,
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stamp { millis, logical } = self.stamp;
        write!(f, "{}.{millis}.{logical}.{:016x}", self.counter, self.node.0)
    }
}

/// The error for text that is not a valid revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid revision; pass the keyspace's revision exactly as it was reported")]
pub struct InvalidRevision;

impl FromStr for Revision {
    type Err = InvalidRevision;

    fn from_str(text: &str) -> Result<Revision, InvalidRevision> {
        let mut words = text.split('.');
        let mut word = || words.next().ok_or(InvalidRevision);
        let (counter, millis, logical, node) = (word()?, word()?, word()?, word()?);
        let revision = Revision {
            counter: counter.parse().map_err(|_| InvalidRevision)?,
            stamp: Stamp {
                millis: millis.parse().map_err(|_| InvalidRevision)?,
                logical: logical.parse().map_err(|_| InvalidRevision)?,
            },
            node: NodeId(u64::from_str_radix(node, 16).map_err(|_| InvalidRevision)?),
        };
        if revision.to_string() == text { Ok(revision) } else { Err(InvalidRevision) }
    }
}
