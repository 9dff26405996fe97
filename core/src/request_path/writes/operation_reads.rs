//! The reads that precede operations without a context.
//!
//! The operations of a key share these reads. One that arrives during a read waits for the next, because it must see
//! every write that was acknowledged before it began. A busy key therefore costs one read at a time, and its operations
//! keep their order.

use super::{Change, Write, Writes};
use crate::base::id::OpId;
use crate::request_path::admitted::PreReadResult;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The operations that wait for a read, by storage key.
pub(super) type OperationReads = BTreeMap<Bytes, Waiting>;

#[derive(Default)]
pub(super) struct Waiting {
    /// The operations that the running read serves. It was started for the first.
    running: Vec<OpId>,
    next: Vec<OpId>,
}

impl Write {
    /// Returns whether this is an operation without a context, in a keyspace whose reads ask several replicas.
    pub(super) fn shares_read(&self) -> bool {
        matches!(self.change, Change::Op { .. })
            && self.context.as_ref().is_none_or(|context| context.seen.is_empty())
            && self.target.entry.settings.r > 1
    }
}

impl Writes {
    /// Lets an operation wait for the next read of its key.
    pub(super) fn await_shared_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        key: Bytes,
        op: OpId,
    ) {
        match self.operation_reads.get_mut(&key) {
            Some(waiting) => waiting.next.push(op),
            None => self.start_shared_read(ctx, cluster_view, key, vec![op]),
        }
    }

    fn start_shared_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        key: Bytes,
        mut running: Vec<OpId>,
    ) {
        running.retain(|op| self.writes.get(op).is_some());
        let Some((op, write)) = running.first().and_then(|op| Some((*op, self.writes.get(op)?))) else {
            return;
        };
        self.actions.push(write.read_before_operation(ctx, cluster_view, op));
        self.operation_reads.insert(key, Waiting { running, next: Vec::new() });
    }

    /// Continues the operations that the read of `op` serves. Returns `false` if that is not a shared read.
    pub(super) fn on_shared_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        pre_read: &PreReadResult,
    ) -> bool {
        let key = &pre_read.target.storage_key;
        if self.operation_reads.get(key).and_then(|waiting| waiting.running.first()) != Some(&op) {
            return false;
        }
        let Waiting { running, next } = self.operation_reads.remove(key).unwrap_or_default();
        for op in running {
            self.store_after_read(ctx, op, pre_read);
        }
        self.start_shared_read(ctx, cluster_view, key.clone(), next);
        true
    }
}
