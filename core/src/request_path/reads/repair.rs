//! Read repair: sends the joined raw state to the primaries that replied with less (R6).
//!
//! The read continues without waiting for their acknowledgements, unless it is for the change feed (see `durable`).

use super::{Action, Read, Reads};
use crate::base::id::{NodeId, OpId};
use crate::base::limits::RECORD_BYTES_MAX;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::{Effect, Notice, Record};
use crate::protocol::message::Message;
use crate::request_path::admitted::Goal;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

impl Reads {
    /// Repairs the local copy first if it lags, then the other primaries.
    pub(super) fn repair(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(read) = self.reads.get(&op) else { return };
        let mut lagging: Vec<NodeId> = match read.merged.is_empty() {
            true => Vec::new(),
            false => read.quorum.lagging(read.merged.digest()).collect(),
        };
        // The operation that waits for this read sends its whole result to the others anyway.
        if matches!((&read.goal, &read.merged), (Goal::PreRead { .. }, KeyState::Lattice(_))) {
            lagging.retain(|node| *node == ctx.config.node);
        }
        if lagging.is_empty() {
            return self.conclude(ctx, cluster_view, op);
        }
        // Even if none is left, a read of the change feed must check that a majority has its result.
        lagging.retain(|node| !read.leaves_to_rebuild(ctx.config.node, *node));
        let record = codec::record(&read.merged);
        let size_bytes = record.head.len() + record.body.len();
        if size_bytes > RECORD_BYTES_MAX {
            // The state is too large to store. The replicas stay as they are until a client replaces some of
            // the siblings.
            ctx.key_too_large(&read.target, size_bytes);
            return self.conclude(ctx, cluster_view, op);
        }
        if self.await_repairs(ctx, cluster_view, op, &record) {
            return;
        }
        if lagging.first() != Some(&ctx.config.node) {
            return self.repair_others(ctx, cluster_view, op, &record, &lagging);
        }
        note_repair(ctx, lagging.remove(0));
        let Some(read) = self.reads.get(&op) else { return };
        let (target, state) = (read.target.clone(), read.merged.clone());
        self.actions.push(Action::Repair { op, target, state, record, others: lagging });
    }

    /// Sends the joined state to the lagging peers, and continues the read.
    pub(crate) fn repair_others(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        record: &Record,
        others: &[NodeId],
    ) {
        let Some(read) = self.reads.get(&op) else { return };
        debug_assert!(!others.contains(&ctx.config.node), "the local copy is repaired first, and once");
        // A read may outlast a membership change. Tombstone GC does not consult a node that has left the
        // key's scope, so such a node must not send states.
        let is_in_scope =
            cluster_view.replica_map(&read.target).is_in_scope(ctx.config.node, read.target.token);
        for &to in others.iter().filter(|_| is_in_scope) {
            note_repair(ctx, to);
            let (keyspace, key, record) = (read.target.entry.id, read.target.key.clone(), record.clone());
            ctx.send(to, Message::Replicate { plan: ctx.plan, op: None, keyspace, key, record });
        }
        self.conclude(ctx, cluster_view, op);
    }
}

impl Read {
    /// Returns whether a replica should get the key from its rebuild, which logs nothing. It would log a repair, and
    /// the change feed would deliver an unchanged key again.
    fn leaves_to_rebuild(&self, own: NodeId, replica: NodeId) -> bool {
        // A write is applied to the local copy, which must include what its read has found.
        if replica == own && matches!(self.goal, Goal::PreRead { .. } | Goal::WriteBack) {
            return false;
        }
        // An outdated copy is still repaired, because a sloppy read could return it.
        self.target.entry.settings.is_logged()
            && self.quorum.is_rebuilding(replica)
            && self.quorum.digest_of(replica) == Some(KeyState::empty(self.merged.kind()).digest())
    }
}

fn note_repair(ctx: &mut StepContext, replica: NodeId) {
    ctx.counters.read_repairs += 1;
    ctx.effects.push(Effect::Notice(Notice::ReadRepair { replica }));
}
