//! Lets the puts of one key merge one after another, so that each sees the result of the last.
//!
//! The queues hold only admitted requests, so admission control bounds them.

use super::{Pending, Step, Writes};
use crate::base::id::OpId;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The puts that are being merged or wait for that, by storage key.
#[derive(Default)]
pub(crate) struct Turns(BTreeMap<Bytes, Queue>);

#[derive(Default)]
struct Queue {
    /// The first has its turn.
    puts: VecDeque<OpId>,
    /// How many plugin calls have succeeded. It tells a busy key from a plugin that hangs.
    finished: u64,
}

impl Turns {
    pub(crate) fn is_idle(&self, storage_key: &Bytes) -> bool {
        !self.0.contains_key(storage_key)
    }

    /// Adds a put to its key's queue, unless it is first already. Returns whether it has its turn.
    pub(crate) fn enter(&mut self, storage_key: &Bytes, op: OpId) -> bool {
        let puts = &mut self.0.entry(storage_key.clone()).or_default().puts;
        if puts.front() != Some(&op) {
            puts.push_back(op);
        }
        puts.front() == Some(&op)
    }

    pub(super) fn finished(&self, storage_key: &Bytes) -> u64 {
        self.0.get(storage_key).map_or(0, |queue| queue.finished)
    }

    pub(crate) fn count_finished(&mut self, storage_key: &Bytes) {
        if let Some(queue) = self.0.get_mut(storage_key) {
            queue.finished += 1;
        }
    }

    /// Removes a put. If it had its turn, returns the next one.
    pub(super) fn leave(&mut self, storage_key: &Bytes, op: OpId) -> Option<OpId> {
        let puts = &mut self.0.get_mut(storage_key)?.puts;
        let position = puts.iter().position(|queued| *queued == op)?;
        puts.remove(position);
        let next = puts.front().copied();
        if next.is_none() {
            self.0.remove(storage_key);
        }
        next.filter(|_| position == 0)
    }
}

impl Writes {
    /// Starts the put that is next in its key's queue, after one that `has_called` the plugin or not.
    pub(super) fn pass_turn(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        next: OpId,
        has_called: bool,
    ) {
        let Some((_, waiting)) = self.writes.get_mut(&next).and_then(|it| it.preparing()) else { return };
        if !matches!(waiting.pending, Pending::Turn { .. }) {
            // It has timed out, and leaves the queue once it is stored.
            return;
        }
        if has_called {
            self.perform(ctx, cluster_view, next, Step::Load);
        } else {
            // Actions run recursively, so a long queue of puts that need no plugin would overflow the stack.
            waiting.wait_for(ctx, next, Pending::Key, Some(ctx.now));
        }
    }
}
