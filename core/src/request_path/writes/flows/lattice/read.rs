//! The reads before operations and deletes.
//!
//! An operation reads R primaries, or as many as it can reach, because this node may have missed writes. Removing an
//! element that its copy lacks would be acknowledged and have no effect. With a context, it also reads until the
//! replicas together cover that context, and fails as `Stale` if the reachable ones do not.

use super::{FlowContext, Read, Step};
use crate::base::mutant::mutant;
use crate::model::request::Problem;
use crate::model::version::KeyState;
use crate::request_path::admitted::PreReadResult;
use crate::request_path::writes::driver::Probe;
use crate::runtime::draft::Destination;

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
    let slot = (cx.write.target.entry.id, cx.write.target.token.slot());
    let is_own_copy_enough = cx.write.target.entry.settings.r <= 1
        && is_primary(cx)
        && cx.cluster_view.has_complete_data(slot, true);
    if is_own_copy_enough || mutant!(cx.ctx, OperationOnOwnCopy) { Step::Load } else { Step::ShareRead }
}

/// Returns the step after the read of an operation.
pub(super) fn finish(cx: &mut FlowContext, read: &PreReadResult) -> Result<Step, Problem> {
    let required =
        cx.cluster_view.requirement(&cx.write.target, Read::of_quorum(cx.write, cx.write.deadline).need);
    if read.complete_copies < required.needed {
        if requires_quorum(cx) {
            return Err(required.unmet(read.complete_copies));
        }
        cx.write.details.missed_read_quorum = true;
    }
    read.caught_up.clone()?;
    let unmerged = unmerged(cx, read);
    match Probe::after(read, cx.cluster_view, cx.write) {
        Some(probe) if !mutant!(cx.ctx, OperationStoredAlone) => Ok(Step::Probe(probe, unmerged)),
        _ => Ok(unmerged.map_or(Step::Load, Step::LoadWith)),
    }
}

/// Returns the read of a delete whose client has seen writes that `state` lacks. Only their request marks show whether
/// this node holds other attempts of them. The delete goes on whatever the read finds.
pub(super) fn before_delete(cx: &FlowContext, state: &KeyState) -> Option<Read> {
    let at_least = cx.write.seen();
    // A full disk still takes the delete, but not what the read would find.
    let is_full = cx.cluster_view.membership.full_disks.contains(&cx.ctx.config.node);
    if is_full || at_least.within(&state.seen()) {
        return None;
    }
    Some(Read { at_least, ..Read::best_effort(cx.ctx, cx.write, 1) })
}

/// Returns what a read has found, unless it has merged that into the local copy itself.
pub(super) fn unmerged(cx: &FlowContext, read: &PreReadResult) -> Option<Box<KeyState>> {
    // A read repairs only the copy of a primary, and only if it has succeeded.
    let is_repaired = is_primary(cx) && read.quorum.is_ok() && read.caught_up.is_ok();
    (!is_repaired && !read.state.is_empty()).then(|| Box::new(read.state.clone()))
}

fn is_primary(cx: &FlowContext) -> bool {
    cx.write.destination(cx.ctx.config.node) == Destination::Object
}

fn requires_quorum(cx: &FlowContext) -> bool {
    cx.write.apply_options().is_some_and(|options| options.require_read_quorum)
}
