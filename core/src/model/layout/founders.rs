//! Balances the founders of a new cluster.
//!
//! The first layout has no trims, because every empty disk must derive it from the configuration, in any release.
//! They are added by the first change to the catalog, before which there is no key that would have to move.
//!
//! This counts as a membership change: from then on the metadata alone defines the members, and nodes no longer
//! compare their configured lists.

use super::Layout;
use crate::base::ring::{self, PlanVersion, RingNode, TokenFunction};

/// Founders with more ring tokens than this are left to an operator's change. The search builds the ring several
/// times, and runs on the event loop.
const RING_TOKENS_MAX: f64 = 65_536.0;

impl Layout {
    /// Returns this layout with even shares under a new plan, or `None` if it stays as it is. The cluster must never
    /// have had a keyspace.
    pub(crate) fn with_balanced_founders(&self, plan: PlanVersion) -> Option<Layout> {
        if self.plan != PlanVersion::FIRST || self.tokens != TokenFunction::Nested {
            return None;
        }
        let mut roles: Vec<RingNode> = self.members.iter().map(|member| member.ring.clone()).collect();
        let ring_tokens: f64 = roles.iter().map(|role| role.weight * f64::from(role.vnodes)).sum();
        if ring_tokens > RING_TOKENS_MAX {
            return None;
        }
        ring::balance(&mut roles);
        // `placed` stays, because no member gains or gives up a key.
        let mut balanced = Layout { plan, ..self.clone() };
        for member in &mut balanced.members {
            member.ring.trim = roles.iter().find(|role| role.id == member.ring.id)?.trim;
        }
        (balanced.members != self.members).then_some(balanced)
    }
}
