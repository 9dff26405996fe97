//! The limits that the manual states, each of which excuses what a checker would otherwise report.
//!
//! A checker first finds the violation. Only then does it ask whether the event that a limit names has happened to
//! this very write or read, so the counts say how many results each limit has excused.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// A documented limit. P1 to P9 are sections of `docs/concepts/limitations.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// P4: a resolution was stored while the delete was on its way.
    ResolutionRacedDelete,
    /// documents.md, "Resent edits": an edit was stored again, and not as a first attempt that a retry replaces.
    EditResent,
    /// documents.md, "When readers get siblings": a client could not send the base of its put.
    BaseNotSent,
    /// documents.md, "When readers get siblings": two clients resolved the same siblings without a condition.
    ResolvedTwice,
}

thread_local! {
    /// The counts of the run on this thread. They are kept here because checkers only read the history.
    static USES: RefCell<BTreeMap<Exemption, u64>> = const { RefCell::new(BTreeMap::new()) };
}

impl Exemption {
    /// Returns `has_happened`, and counts a use of this exemption if it is true.
    #[must_use]
    pub fn applies_if(self, has_happened: bool) -> bool {
        if has_happened {
            USES.with_borrow_mut(|uses| *uses.entry(self).or_default() += 1);
        }
        has_happened
    }

    /// Returns how often this thread has used each exemption since the last call.
    pub fn take_uses() -> BTreeMap<Exemption, u64> {
        USES.take()
    }
}
