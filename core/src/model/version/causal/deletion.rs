//! What a delete has removed from a key, by which the key's entries in the conflict log are removed too.

use crate::base::id::Dot;
use crate::model::version::{DotSet, Siblings, Stamp};

/// The effect of a delete on the versions of its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// Its own dot.
    pub dot: Dot,
    /// The writes that its client had seen.
    pub seen: DotSet,
    /// The versions that it replaced.
    pub replaced: Vec<Dot>,
    /// The highest timestamp of those.
    pub latest: Stamp,
}

impl Deletion {
    /// Returns the effect on `siblings` of a delete whose client has `seen` these writes, if it has any.
    pub(crate) fn of(siblings: &Siblings, dot: Dot, seen: &DotSet) -> Option<Deletion> {
        let replaced = || siblings.iter().filter(|entry| siblings.is_seen_in(seen, entry));
        Some(Deletion {
            latest: replaced().map(|(_, version)| version.stamp).max()?,
            replaced: replaced().map(|(dot, _)| *dot).collect(),
            seen: seen.clone(),
            dot,
        })
    }
}
