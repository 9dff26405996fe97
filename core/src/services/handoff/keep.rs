//! Stores hints: states for unreachable nodes, and marker hints that refer to this node's own copies.
//!
//! These functions return write operations, which the caller submits under its own ticket. A hint is counted
//! before it is durable, and acknowledged only afterwards.

use super::Hints;
use super::hint_store::HintId;
use super::record::{self, Hint};
use crate::base::id::NodeId;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::protocol::event::{Record, WriteOp};
use crate::runtime::step::StepContext;

/// A hint whose write is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kept {
    target: NodeId,
    id: HintId,
}

impl Hints {
    /// Returns whether one more hint for `target` fits within the size limit. If not, counts it as dropped.
    fn fits(&mut self, ctx: &mut StepContext, target: NodeId, of: &Target, size_bytes: u64) -> bool {
        let hint_store = self.stores.entry(target).or_default();
        let fits =
            hint_store.has_capacity(HintId::of(&of.storage_key), size_bytes, ctx.config.hint_bytes_max);
        if !fits {
            hint_store.dropped += 1;
            ctx.counters.hints_dropped += 1;
        }
        fits
    }

    /// Returns those of `targets` that have capacity for a hint with this state.
    pub(crate) fn with_capacity_for(
        &mut self,
        ctx: &mut StepContext,
        of: &Target,
        targets: &[NodeId],
        record: &Record,
    ) -> Vec<NodeId> {
        let size_bytes = size_bytes(of, Some(record));
        targets.iter().copied().filter(|target| self.fits(ctx, *target, of, size_bytes)).collect()
    }

    /// Returns the operations that store a hint for each of `targets`, and the values to pass to
    /// [`Hints::stored`] when they complete.
    pub(crate) fn keep(
        &mut self,
        ctx: &mut StepContext,
        of: &Target,
        targets: &[NodeId],
        state: Option<&Record>,
    ) -> (Vec<WriteOp>, Vec<Kept>) {
        let id = HintId::of(&of.storage_key);
        let record = record::record(&Hint { since: ctx.now, state: state.cloned() });
        let size_bytes = size_bytes(of, state);
        for target in targets {
            ctx.counters.hints_stored += 1;
            self.stores.entry(*target).or_default().store(id, size_bytes, ctx.now);
        }
        if !targets.is_empty() {
            let at = ctx.now.after(ctx.config.hint_period_ms);
            self.wake(ctx.timers(), at);
        }
        let merge = |target: &NodeId| WriteOp::Merge {
            key: storage_key::hint(*target, &of.storage_key),
            record: record.clone(),
        };
        let stored = |target: &NodeId| Kept { target: *target, id };
        (targets.iter().map(merge).collect(), targets.iter().map(stored).collect())
    }

    /// Like [`Hints::keep`], for marker hints of a key for which this node is a primary.
    pub(crate) fn keep_markers(
        &mut self,
        ctx: &mut StepContext,
        of: &Target,
        targets: &[NodeId],
    ) -> (Vec<WriteOp>, Vec<Kept>) {
        let id = HintId::of(&of.storage_key);
        let mut wanted = Vec::new();
        for target in targets {
            if self.stores.entry(*target).or_default().wants_marker(id)
                && self.fits(ctx, *target, of, size_bytes(of, None))
            {
                wanted.push(*target);
            }
        }
        self.keep(ctx, of, &wanted, None)
    }

    /// Records that the write of a hint is durable or has failed.
    pub(crate) fn stored(&mut self, Kept { target, id }: Kept) {
        if let Some(hint_store) = self.stores.get_mut(&target) {
            hint_store.stored(id);
        }
    }
}

fn size_bytes(of: &Target, state: Option<&Record>) -> u64 {
    (of.storage_key.len() + state.map_or(0, |state| state.head.len() + state.body.len())) as u64
}
