//! Which scopes a membership change leaves as they are.
//!
//! Until it ends, a change may leave a key's states in the scope of either placement. Both are therefore compared in
//! every phase and in either direction, even once only one of them is in use.

use super::moving::ENDED_MAX;
use super::{Layout, Move};
use crate::base::ring::Ring;
use crate::model::catalog::KeyspaceEntry;
use std::collections::BTreeSet;

/// Where the states of keys may be, besides their scopes in the layout's ring.
pub(crate) enum OtherScopes {
    /// Nowhere, because no change is in progress.
    Nowhere,
    /// In their scopes in `ring`, except in the `altered` keyspaces, whose replication factor changes.
    Known { ring: Ring, altered: BTreeSet<String> },
    /// On any member, because the metadata no longer has the placements of a replaced change.
    Anywhere,
}

impl Layout {
    /// Returns the other scopes, reusing parts of this layout's `ring`.
    pub(crate) fn other_scopes(&self, ring: &Ring) -> OtherScopes {
        let Some(moving) = &self.moving else { return OtherScopes::Nowhere };
        if self.may_follow_replaced_change(moving) {
            return OtherScopes::Anywhere;
        }
        let mut altered = BTreeSet::new();
        for name in moving.copies.keys() {
            // A conflict log moves with its keyspace.
            altered.extend([name.clone(), KeyspaceEntry::log_name(name)]);
        }
        OtherScopes::Known { ring: self.ring_with(&moving.roles, ring), altered }
    }

    /// Returns whether `moving` may have come from [`Layout::replaced_by`]. That ends one change and begins the next
    /// with the same timestamp, and needs a lost disk, which stays listed at least until the new change ends. If
    /// another change matches by coincidence, collection merely pauses.
    fn may_follow_replaced_change(&self, moving: &Move) -> bool {
        match self.ended.iter().find(|record| record.refusal.is_none()) {
            Some(previous) => previous.since == moving.record.began && !self.lost.is_empty(),
            // Queued changes that never began may have pushed the previous change out of the list.
            None => self.ended.len() >= ENDED_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{DiskId, Millis, NodeId};
    use crate::base::ring::{RingNode, TokenFunction};
    use crate::model::config::Member;
    use crate::model::layout::{Edit, Phase};

    const AT: Millis = Millis(0);

    fn weight(weight: f64) -> [Edit; 1] {
        [Edit::Weight("a".into(), weight)]
    }

    fn is_known(layout: &Layout) -> bool {
        matches!(layout.other_scopes(&layout.ring()), OtherScopes::Known { .. })
    }

    fn settled() -> Layout {
        let member = |name: &str| Member {
            name: name.into(),
            ring: RingNode::new(NodeId::from_name(name), "", 1.0, 4),
        };
        let founded = Layout::first(&["a", "b", "c"].map(member), TokenFunction::Nested);
        let mut layout = founded.edited(&weight(2.0), AT, |_| None).unwrap();
        layout.enter(Phase::Settled, AT);
        layout
    }

    #[test]
    fn scopes_are_unknown_after_a_replaced_change() {
        let (mut first, lost) = (settled(), NodeId::from_name("c"));
        first.lose(lost, DiskId(1));
        assert!(is_known(&first));

        let mut second = first.replaced_by(&[Edit::Leave("c".into())], Millis(1), |_| None).unwrap();
        // Neither the text, a new disk nor a later phase matters.
        second.ended[0].summary.clear();
        second.admit(lost, DiskId(2));
        second.abort(Millis(2));
        for refused in 0..=ENDED_MAX {
            assert!(!is_known(&second), "after {refused} refused changes");
            second = second.with_queued(&weight(4.0), AT).unwrap();
            second.clear_queue(AT, "aborted");
        }

        second.advance(Millis(3), |_| Vec::new());
        assert!(is_known(&second.edited(&weight(4.0), Millis(4), |_| None).unwrap()));
    }

    #[test]
    fn equal_times_mean_nothing_without_a_loss() {
        let mut first = settled();
        first.advance(AT, |_| Vec::new());
        assert!(is_known(&first.edited(&weight(3.0), AT, |_| None).unwrap()));
    }
}
