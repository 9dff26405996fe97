//! Keeps a conditional put from resolving siblings that only wait for writes, as during a network partition.
//!
//! A client's merge of such siblings has no base, so it brings back what one of them has removed. It also could not be
//! joined with the missing writes. Left alone, the siblings are joined exactly once those arrive.

use super::{Document, FlowContext, Read, successor};
use crate::cluster::conflict::Conflict;
use crate::model::request::Problem;
use crate::model::three_way;
use crate::model::version::KeyState;

impl Document {
    /// Fails as `Stale` if the put has a condition, and its key waits for writes that may still arrive. Returns a read if
    /// only the other nodes can tell whether those were lost.
    pub(super) fn check_waiting_siblings(
        &mut self,
        cx: &FlowContext,
        state: &KeyState,
    ) -> Result<Option<Read>, Problem> {
        if cx.write.condition.is_none() {
            return Ok(None);
        }
        let (live, target) = (state.live_at(cx.wall()), &cx.write.target);
        let conflict = Conflict::of(&target.entry, target.key.clone(), &live);
        let is_waiting =
            conflict.is_some_and(|it| it.siblings().len() > 1 && three_way::is_postponed(&it.bases));
        let (true, KeyState::Causal(siblings)) = (is_waiting, &*live) else { return Ok(None) };

        if cx.write.is_connected(cx.ctx, cx.cluster_view) {
            // A network partition may have just begun, and after one, heartbeats arrive long before the data.
            let at_least = three_way::awaited_merges(siblings);
            if at_least.is_empty() || self.has_searched {
                return Ok(None);
            }
            if !std::mem::replace(&mut self.has_read_for_siblings, true) {
                let read = Read { at_least, ..Read::of_quorum(cx.write, cx.write.early_deadline(cx.ctx)) };
                return Ok(Some(successor::read_everywhere(cx, read)));
            }
        }
        Err(Problem::Stale { missing: Vec::new() })
    }
}
