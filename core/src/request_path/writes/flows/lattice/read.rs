//! The reads before operations and deletes.
//!
//! An operation reads R primaries, because this node may have missed writes. Removing an element that its copy lacks
//! would be acknowledged and have no effect. If fewer answer, `unread` decides whether it goes on. With a context, it
//! reads until the replicas together cover that context, and fails as `Stale` if the reachable ones do not.
//!
//! An operation with a query needs a complete primary. Fallback replicas hold only hints, so their answer would leave
//! out the key's value.

use super::{FlowContext, Lattice, Read, Step, UnreadWrites};
use crate::model::catalog::DeleteSemantics;
use crate::model::request::Problem;
use crate::model::version::KeyState;
use crate::request_path::admitted::PreReadResult;
use crate::request_path::writes::driver::Probe;

/// Returns the first step of an operation.
pub(super) fn start(cx: &FlowContext) -> Step {
    let at_least = cx.write.seen();
    if !at_least.is_empty() {
        // A fallback replica may hold what the client saw, but must not take the place of a required primary.
        let sloppy = cx.write.sloppy && !requires_quorum(cx);
        return Step::Read(Read {
            at_least,
            sloppy,
            ..Read::of_reachable(cx.ctx, cx.cluster_view, cx.write)
        });
    }
    if cx.is_own_copy_enough() { Step::Load } else { Step::ShareRead }
}

impl Lattice {
    /// Returns the step after the read of an operation.
    pub(super) fn finish_read(
        &mut self,
        cx: &mut FlowContext,
        read: &PreReadResult,
    ) -> Result<Step, Problem> {
        let required =
            cx.cluster_view.requirement(&cx.write.target, Read::of_quorum(cx.write, cx.write.deadline).need);
        if read.complete_copies < required.needed {
            let refusal = required.unmet(read.complete_copies);
            let answers_from_nothing = read.complete_copies == 0 && cx.write.unanswered_query().is_some();
            if answers_from_nothing || requires_quorum(cx) {
                return Err(refusal);
            }
            cx.write.details.missed_read_quorum = true;
            // A context names all the writes that the operation must see.
            if cx.write.context.is_none() {
                self.unread = Some(Box::new(UnreadWrites::new(refusal)));
            }
        }
        read.caught_up.clone()?;
        let unmerged = cx.unmerged(read);
        match Probe::after(read, cx.cluster_view, cx.write) {
            Some(probe) => Ok(Step::Probe(probe, unmerged)),
            None => Ok(unmerged.map_or(Step::Load, Step::LoadWith)),
        }
    }
}

/// Returns the read of a delete, which goes on however few replicas answer.
///
/// Unless deletes win, it needs R primaries, because a write that this node has missed would keep the whole value. It
/// also needs the writes that its client has seen and `state` lacks. Only their request marks show whether this node
/// holds other attempts of them.
pub(super) fn before_delete(cx: &FlowContext, state: &KeyState) -> Option<Read> {
    let at_least = cx.write.seen();
    let delete_wins = cx.write.target.entry.settings.delete_semantics == DeleteSemantics::DeleteWins;
    if cx.is_disk_full() || (at_least.within(&state.seen()) && (delete_wins || cx.is_own_copy_enough())) {
        return None;
    }
    Some(Read { at_least, sloppy: cx.write.sloppy, ..Read::of_reachable(cx.ctx, cx.cluster_view, cx.write) })
}

fn requires_quorum(cx: &FlowContext) -> bool {
    cx.write.apply_options().is_some_and(|options| options.require_read_quorum)
}
