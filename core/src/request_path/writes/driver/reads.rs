//! The reads that writes make of other replicas. Each flow says why it needs one.

use super::{Action, Input, Write, Writes};
use crate::base::id::{Millis, OpId};
use crate::model::quorum::{Count, Need, Scope};
use crate::model::request::Problem;
use crate::model::version::{Context, DotSet};
use crate::request_path::admitted::{Admitted, PreReadResult};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coverage::{Coverage, SessionWrites};
use crate::request_path::origin::Origin;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A read of a write's key.
pub(in crate::request_path::writes) struct Read {
    pub(crate) need: Need,
    pub(crate) sloppy: bool,
    pub(crate) deadline: Millis,
    /// Further replicas are read until the replies together cover these dots.
    pub(crate) at_least: DotSet,
}

impl Read {
    /// Returns a read of R primaries in this datacenter.
    pub(crate) fn of_quorum(write: &Write, deadline: Millis) -> Read {
        let need = Count::of_reads(&write.target.entry.settings).within(Scope::Local);
        Read { need, sloppy: false, deadline, at_least: DotSet::new() }
    }

    /// Returns a read of `count` replicas that ends early enough for the write to go on without a slow one.
    pub(crate) fn best_effort(ctx: &StepContext, write: &Write, count: u32) -> Read {
        let need = Count::Exactly(count.max(1)).within(write.read_scope());
        Read { need, sloppy: write.sloppy, deadline: write.early_deadline(ctx), at_least: DotSet::new() }
    }

    /// Returns a read of R primaries in this datacenter, or of as many as can be reached.
    pub(crate) fn of_reachable(ctx: &StepContext, cluster_view: &ClusterView, write: &Write) -> Read {
        let required = cluster_view.requirement(&write.target, Read::of_quorum(write, write.deadline).need);
        let count = required.needed.min(cluster_view.count_reachable(&required.primaries));
        Read { sloppy: false, ..Read::best_effort(ctx, write, count) }
    }

    /// Fails unless this node is a primary, and can reach enough others.
    pub(crate) fn check_possible(&self, cluster_view: &ClusterView, write: &Write) -> Result<(), Problem> {
        let required = cluster_view.requirement(&write.target, self.need);
        // A fallback replica does not know what the primaries hold.
        if !required.primaries.contains(&cluster_view.config.node) {
            return Err(required.unmet(cluster_view.count_reachable(&required.primaries)));
        }
        required.check(cluster_view.reachable(&required.primaries))
    }

    pub(super) fn into_action(self, cluster_view: &ClusterView, op: OpId, write: &Write) -> Action {
        let Read { need, sloppy, deadline, at_least } = self;
        let (target, required) = (write.target.clone(), cluster_view.requirement(&write.target, need));
        let admitted = Admitted { origin: Origin::Write, target, need, sloppy, deadline, required };
        let at_least = Context { seen: at_least, ..Context::default() };
        Action::PreRead {
            write: op,
            admitted,
            coverage: Coverage { at_least, session: write.session(cluster_view) },
        }
    }
}

impl Write {
    /// Returns the earlier writes of its client that a patch must follow.
    pub(crate) fn session(&self, cluster_view: &ClusterView) -> Option<Box<SessionWrites>> {
        let session = self.request.as_ref()?.session.as_ref()?;
        Some(SessionWrites::of(cluster_view, &self.target, session))
    }

    pub(crate) fn read_scope(&self) -> Scope {
        if self.need.scope == Scope::Local { Scope::Local } else { Scope::Global }
    }

    /// Returns the deadline of a step that the write can do without.
    pub(crate) fn early_deadline(&self, ctx: &StepContext) -> Millis {
        ctx.now.after(self.deadline.since(ctx.now) / 3)
    }
}

/// The writes that share the reads of their key, by storage key.
///
/// One that arrives during a read waits for the next, because it must see every write that was acknowledged before it
/// began. A busy key therefore costs one read at a time, and its writes keep their order.
#[derive(Default)]
pub(crate) struct SharedReads(BTreeMap<Bytes, Readers>);

#[derive(Default)]
struct Readers {
    /// The writes that the running read serves. It was started for the first.
    running: Vec<OpId>,
    next: Vec<OpId>,
}

impl SharedReads {
    /// Lets a write wait for the next read of its key. Returns whether it must start that read.
    pub(super) fn enter(&mut self, storage_key: &Bytes, op: OpId) -> bool {
        let readers = self.0.entry(storage_key.clone()).or_default();
        let is_first = readers.running.is_empty();
        if is_first {
            readers.running.push(op)
        } else {
            readers.next.push(op)
        }
        is_first
    }

    /// Removes the readers of a key, if the read of `op` was their shared one.
    fn finish(&mut self, storage_key: &Bytes, op: OpId) -> Option<Readers> {
        if self.0.get(storage_key)?.running.first() == Some(&op) { self.0.remove(storage_key) } else { None }
    }
}

impl Writes {
    /// Handles the result of a read that was started for the write `op`.
    pub(crate) fn on_pre_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        read: PreReadResult,
    ) {
        let storage_key = &read.target.storage_key;
        let Some(Readers { running, mut next }) = self.shared_reads.finish(storage_key, op) else {
            if let Some(batch) = self.batches.get_mut(storage_key).filter(|batch| batch.is_at(op)) {
                batch.learn(ctx, &read.state);
            }
            return self.advance(ctx, cluster_view, op, Input::Read(&read));
        };
        for op in running {
            self.advance(ctx, cluster_view, op, Input::Read(&read));
        }
        next.retain(|op| self.writes.get(op).is_some());
        if let Some(first) = next.first()
            && let Some(running) = self.writes.get(first)
        {
            let read = Read::of_reachable(ctx, cluster_view, &running.write);
            self.actions.push(read.into_action(cluster_view, *first, &running.write));
            self.shared_reads.0.insert(storage_key.clone(), Readers { running: next, next: Vec::new() });
        }
    }
}
