//! Handles a put whose client read a document that has since been deleted, garbage collected and created again.
//!
//! The new document's lineage lacks the old writes, as if they had yet to arrive. But if the put were stored as a
//! sibling, a join would take it for a concurrent creation, and copy the whole old document into the new one.

use super::{FlowContext, Read, Write};
use crate::base::id::NodeId;
use crate::model::quorum::{Count, Scope};
use crate::model::version::{Lineage, Shown, Siblings};

/// Returns the nodes that may hold a state of the key: its primaries and fallback replicas.
pub(super) fn scope(cx: &FlowContext) -> Vec<NodeId> {
    let (replica_map, token) = (cx.cluster_view.replica_map(&cx.write.target), cx.write.target.token);
    let mut nodes = replica_map.fallbacks(token).to_vec();
    nodes.retain(|node| replica_map.is_fallback(*node, token));
    nodes.extend(cx.write.primaries.iter());
    nodes
}

/// Widens a read so that it shows whether the client's writes are left on any node, if all can be reached.
pub(super) fn read_everywhere(cx: &FlowContext, read: Read) -> Read {
    if !scope(cx).iter().all(|node| cx.cluster_view.is_reachable(*node)) {
        return read;
    }
    let count = cx.cluster_view.requirement(&cx.write.target, read.need).needed;
    Read { need: Count::Exactly(count).within(Scope::Global), sloppy: true, ..read }
}

impl Write {
    /// Returns whether the client has read writes, and these versions descend from none of them.
    pub(super) fn is_unrelated_to(&self, siblings: &Siblings) -> bool {
        let (Some(context), Some(parent)) = (&self.context, self.parent()) else { return false };
        let (mut read, current) = (parent.lineage.dots.clone(), Lineage::of_siblings(siblings));
        if parent.lineage.era.is_some() {
            read.join(&context.required());
        }
        !read.is_empty() && current.era.is_none() && read.minus(&current.dots) == read
    }

    /// Continues as if the client's value had been merged into the new document. Only the put's own change is then
    /// applied to that, whether now or by a later replay.
    pub(super) fn follow_successor(&mut self, siblings: &Siblings) {
        let successor = siblings.visible().find(|(_, version)| version.content.value().is_some());
        let parent = self.context.as_mut().and_then(|context| context.parent.as_mut());
        if let (Some((dot, _)), Some(parent), Some(attempt)) = (successor, parent, self.attempt)
            && parent.shown != Shown::Unknown
        {
            parent.lineage = Lineage::after_merge(*dot, attempt.fingerprint);
        }
    }
}
