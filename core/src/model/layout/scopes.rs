//! Which scopes a membership change leaves as they are.
//!
//! Until it ends, a change may leave a key's states in the scope of either placement. Both are therefore compared in
//! every phase and in either direction, even once only one of them is in use.

use super::Layout;
use super::moving::ENDED_MAX;
use crate::base::ring::Ring;
use crate::model::catalog::KeyspaceEntry;
use std::collections::BTreeSet;

/// The end of the stored summary of a change that another one has replaced. Nothing else in the metadata records
/// that, and tombstone GC depends on it, so this text must not change.
pub(super) const REPLACED: &str = "; replaced because members were lost";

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
        if self.may_follow_replaced_change() {
            return OtherScopes::Anywhere;
        }
        let mut altered = BTreeSet::new();
        for name in moving.copies.keys() {
            // A conflict log moves with its keyspace.
            altered.extend([name.clone(), KeyspaceEntry::log_name(name)]);
        }
        OtherScopes::Known { ring: self.ring_with(&moving.roles, ring), altered }
    }

    fn may_follow_replaced_change(&self) -> bool {
        match self.ended.iter().find(|record| record.refusal.is_none()) {
            Some(previous) => previous.summary.ends_with(REPLACED),
            // Queued changes that never began may have pushed the previous change out of the list.
            None => self.ended.len() >= ENDED_MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{Millis, NodeId};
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

    #[test]
    fn scopes_are_unknown_after_a_replaced_change() {
        let member = Member { name: "a".into(), ring: RingNode::new(NodeId::from_name("a"), "", 1.0, 4) };
        let founded = Layout::first(&[member], TokenFunction::Nested);
        let mut first = founded.edited(&weight(2.0), AT, |_| None).unwrap();
        first.enter(Phase::Settled, AT);
        assert!(is_known(&first));

        let mut second = first.replaced_by(&weight(3.0), AT, |_| None).unwrap();
        assert_eq!(second.ended[0].summary, "weight a=2; replaced because members were lost");
        for refused in 0..=ENDED_MAX {
            assert!(!is_known(&second), "after {refused} refused changes");
            second = second.with_queued(&weight(4.0), AT).unwrap();
            second.clear_queue(AT, "aborted");
        }

        let third = second.projected().edited(&weight(4.0), AT, |_| None).unwrap();
        assert!(is_known(&third));
    }
}
