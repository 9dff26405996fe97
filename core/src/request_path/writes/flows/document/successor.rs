//! Handles a put whose client read a document that has since been deleted, garbage collected and created again.
//!
//! The new document's lineage lacks the old writes, as if they had yet to arrive. But if the put were stored as a
//! sibling, a join would take it for a concurrent creation, and copy the whole old document into the new one.

use super::{FlowContext, Read, Write};
use crate::base::id::{Millis, NodeId};
use crate::model::quorum::{Count, Scope};
use crate::model::version::{Lineage, Shown, Siblings};
use crate::request_path::admitted::PreReadResult;

/// How long a connected node may take to send a write to another, including the difference between their clocks.
const SENDING_MS_MAX: u64 = 5_000;

/// Widens a read so that it looks for the client's writes on all nodes that can be reached.
pub(super) fn read_everywhere(cx: &FlowContext, read: Read) -> Read {
    let count = cx.cluster_view.requirement(&cx.write.target, read.need).needed;
    Read { need: Count::Exactly(count).within(Scope::Global), sloppy: true, ..read }
}

/// Returns whether the client's writes must have been collected, if this read has not found them.
///
/// A node that did not answer cannot have the only copies if it takes more nodes to acknowledge a write. A request may
/// lower that number, so the node must also have had time to send them.
pub(super) fn is_conclusive(cx: &FlowContext, read: &PreReadResult) -> bool {
    let silent = cx.silent_nodes(read);
    let of_writes = Count::of_writes(&cx.write.target.entry.settings).within(Scope::Local);
    let copies = cx.cluster_view.requirement(&cx.write.target, of_writes).needed as usize;
    let written_at = cx.write.context.as_ref().and_then(|context| context.written_at);
    let has_had_time = |node: &NodeId| {
        let membership = cx.cluster_view.membership;
        let heard_at = membership.last_message_at(*node, cx.ctx.now);
        membership.heard_for_ms(*node) >= SENDING_MS_MAX
            && written_at.is_some_and(|at| Millis(at.millis).after(SENDING_MS_MAX) < heard_at)
    };
    let primaries = cx.write.primaries.iter().filter(|node| read.replied.contains(node)).count();
    let rebuilding = primaries.saturating_sub(read.complete_copies as usize);
    read.quorum.is_ok()
        && (silent.is_empty() || (silent.len() + rebuilding < copies && silent.iter().all(has_had_time)))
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
        if let (Some((dot, _)), Some(context), Some(attempt)) = (successor, &mut self.context, self.attempt)
            && let Some(parent) = context.parent.as_mut().filter(|parent| parent.shown != Shown::Unknown)
        {
            parent.lineage = Lineage::after_merge(*dot, attempt.fingerprint);
            // The result lacks the old document, so it must not replace a copy that turns up after all.
            context.seen = context.seen.intersection(siblings.seen());
        }
    }
}
