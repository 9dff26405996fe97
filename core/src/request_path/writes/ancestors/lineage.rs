//! Decides where a new version's lineage starts, and when it begins an era.

use crate::base::id::{Dot, Millis};
use crate::cluster::membership::Membership;
use crate::model::version::{Lineage, Parent, Past, Pin, SKEW_MS_MAX, Shown, Siblings, Version};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::{Change, Write};
use crate::runtime::draft::Issued;
use crate::runtime::step::StepContext;

/// After this many writes in a row, a coordinator counts as the only one.
const SOLE_WRITES: usize = 16;

impl Write {
    /// Returns the parent of a write whose client has read nothing. An empty lineage cannot be compared with a hashed
    /// era. Beside a document that has one, a put therefore counts as an edit of nothing that follows that document.
    pub(super) fn parent_of_creation(&self, siblings: &Siblings, wall: Millis) -> Parent {
        if self.target.entry.settings.merge_at_write && matches!(self.change, Change::Put { .. }) {
            for (dot, version) in siblings.visible().filter(|(_, version)| !version.is_expired(wall)) {
                if version.lists_requests() && Lineage::of_version(*dot, version).hashed_era().is_some() {
                    return Parent::new(Lineage::after_merge(*dot, 0), Shown::Nothing);
                }
            }
        }
        Parent::new(Lineage::default(), Shown::Unknown)
    }

    /// Returns whether this write replaces a document's long lineage by a hash. That also ends its earlier values, which
    /// only a sole coordinator can do without: a node that takes over pins the value from which it continues.
    pub(super) fn begins_era(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        siblings: &Siblings,
        read: &Lineage,
        issued: Issued,
    ) -> bool {
        // A primary that was cut off just after its own write would go on without a pin.
        let is_recent =
            |pin: Pin| self.all_heard_at(ctx, cluster_view.membership) < pin.at.after(SKEW_MS_MAX);
        let is_own = |(dot, version): &(Dot, Version)| {
            self.seen().contains(*dot)
                && version.defers_era()
                && Lineage::of_version(*dot, version) == *read
                && dot.actor == issued.dot.actor
                && version.requests().take(SOLE_WRITES).all(|write| write.dot.actor == dot.actor)
                && !Past::of(*dot, version).ancestors().iter().any(|kept| kept.pin.is_some_and(is_recent))
        };
        read.is_long()
            && !self.is_retry()
            && siblings.len() == 1
            && siblings.iter().all(is_own)
            && self.is_connected(ctx, cluster_view)
    }
}

/// Returns where the span starts by which a write extends its client's lineage. It must cover no other write of the key.
///
/// The state may lack dots that this node issued before the key was garbage collected, and an old context can
/// bring an earlier one back. The span therefore starts at the previous dot only if no collection can have
/// followed that dot. A node knows that only of its own actor.
pub(super) fn span_start(membership: &Membership, pasts: &[Past], issued: Issued) -> u64 {
    let previous = Dot { counter: issued.previous, ..issued.dot };
    let is_exact = (issued.dot.actor == membership.actor()
        && issued.previous >= membership.collected_counter())
        || pasts.iter().flat_map(Past::ancestors).any(|ancestor| ancestor.dot == Some(previous))
        || pasts.iter().flat_map(|past| past.edits.iter()).any(|edit| edit.dot == previous);
    if is_exact { issued.previous } else { issued.dot.counter - 1 }
}
