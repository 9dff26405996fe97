//! Handles a put whose client read a document that has since been deleted, garbage collected and created again.
//!
//! The new document's lineage lacks the old writes, as if they had yet to arrive. If all nodes answer that
//! they lack them too, the put is merged at once. Otherwise it waits as a sibling (see `model::version::original`).

use super::{FlowContext, Read, Write};
use crate::model::quorum::{Count, Scope};
use crate::model::version::{Lineage, Parent, Past, Shown, Siblings};

/// Widens a read so that it looks for the client's writes on all nodes that can be reached.
pub(super) fn read_everywhere(cx: &FlowContext, read: Read) -> Read {
    let count = cx.cluster_view.requirement(&cx.write.target, read.need).needed;
    Read { need: Count::Exactly(count).within(Scope::Global), sloppy: true, ..read }
}

impl Write {
    /// Returns whether the client has read writes that these versions lack, and shares no content with them.
    pub(super) fn is_unrelated_to(&self, siblings: &Siblings) -> bool {
        let (Some(context), Some(parent)) = (&self.context, self.parent()) else { return false };
        let (mut read, current) = (parent.lineage.dots.clone(), Lineage::of_siblings(siblings));
        if parent.lineage.era.is_some() {
            read.join(&context.required());
        }
        if read.within(&current.dots) || parent.lineage.within(&current) {
            return false;
        }
        if current.era.is_some() && current.era != parent.lineage.era {
            return false;
        }
        siblings.values().all(|(dot, version)| {
            let past = Past::of(*dot, version);
            // A version has no edit ids of the writes that its coordinator lacked.
            let mut unreceived = version.unreceived().cloned().unwrap_or_default();
            for delete in past.ancestors().iter().filter(|kept| !kept.has_value) {
                unreceived = unreceived.minus(&delete.lineage.dots);
            }
            let shares_unreceived = !unreceived.intersection(&read).intersection(&current.dots).is_empty();
            // A shared era is shared content, unless a delete followed it.
            (current.era.is_none() || past.deleted().is_some())
                && !past.may_contain(&read)
                && !shares_unreceived
        })
    }

    /// Continues as if the client's value had been merged into the new document. Only the put's own change is then
    /// applied to that, whether now or by a later replay.
    pub(super) fn follow_successor(&mut self, siblings: &Siblings) {
        let successor = siblings.visible().find(|(_, version)| version.content.value().is_some());
        if let (Some((dot, _)), Some(context), Some(attempt)) = (successor, &mut self.context, self.attempt)
            && let Some(parent) = context.parent.as_mut().filter(|parent| parent.shown != Shown::Unknown)
        {
            **parent = Parent::new(Lineage::after_merge(*dot, attempt.fingerprint), parent.shown);
            // The result lacks the old document, so it must not replace a copy that turns up after all.
            context.seen = context.seen.intersection(siblings.seen());
        }
    }
}
