//! The replica's role as a fallback: stores states as hints for a key's unreachable primaries.
//!
//! A hint is acknowledged once it is durable. `handoff` manages the stored hints and replays them.

use super::{Batch, Completion, Job, Neighbours, PeerState, Replica};
use crate::base::id::{NodeId, OpId};
use crate::model::target::Target;
use crate::model::version::{KeyState, Register, codec};
use crate::protocol::message::{Message, Refusal};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::Destination;
use crate::runtime::step::StepContext;

impl Replica {
    /// Handles a coordinator's request to store a hint for `primary`.
    pub(crate) fn on_hint(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        sent: PeerState,
        op: OpId,
        primary: NodeId,
    ) {
        let from = sent.from;
        if let Err(refusal) = self.store_hint(ctx, components, sent, op, primary) {
            ctx.send(from, Message::Replicated { plan: ctx.plan, op, result: Err(refusal) });
        }
    }

    fn store_hint(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        sent: PeerState,
        op: OpId,
        primary: NodeId,
    ) -> Result<(), Refusal> {
        let (of, state) = sent.decode(components.cluster_view().metadata_service)?;
        if !is_fallback_for(&components.cluster_view(), &of, primary) {
            return Err(Refusal::NotFallback);
        }
        let Some((state, record)) = components.gc_markers().filter_hint(&of, state, sent.record) else {
            if !components.gc_markers().is_collected(&of) {
                // The state may still be needed, but this node has promised the GC round not to store it.
                return Err(Refusal::Collecting);
            }
            // Nothing needs to be stored: every primary had the state durably and has collected it.
            ctx.send(sent.from, Message::Replicated { plan: ctx.plan, op, result: Ok(()) });
            return Ok(());
        };
        let (ops, kept) = components.keep_hints(ctx, &of, &[primary], &record).ok_or(Refusal::HintsFull)?;
        match &state {
            KeyState::Lww(Register { winner: Some((dot, _)), .. }) => {
                components.membership().observe_dot(ctx, *dot)
            }
            KeyState::Lww(_) => {}
            _ => components.membership().observe_all(ctx, &state.seen()),
        }
        let mut batch = Batch::of_hints(kept);
        batch.completions.push(Completion::Peer { to: sent.from, op });
        self.send_to_disk(ctx, batch, ops, of.entry.settings.durability);
        Ok(())
    }

    /// Merges what other replicas hold into the draft of a coordinating fallback replica.
    pub(crate) fn learn(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        destination: Destination,
        state: KeyState,
    ) {
        if destination != Destination::Object {
            // The write must build on the whole state, even if the marker covers all of it.
            components.gc_markers().withdraw_proposed(&target.storage_key);
        }
        let record = codec::record(&state);
        if let Some((state, record)) = components.gc_markers().filter(&target, state, record) {
            let job = Job::Sync { state, record: Some(record), completions: Vec::new() };
            self.enqueue(ctx, components, target, destination, job);
        }
    }

    /// Stores markers for these primaries in a separate batch, or with a write that waits for its head.
    pub(crate) fn mark(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        of: &Target,
        primaries: &[NodeId],
    ) {
        // A marker that is stored ahead of its write could be replayed with the older state, and then dropped.
        if let Some(read) = self.head_reads.get_mut(&of.storage_key) {
            return read.add_markers(primaries);
        }
        let (ops, kept) = components.keep_markers(ctx, of, primaries);
        if !ops.is_empty() {
            self.send_to_disk(ctx, Batch::of_hints(kept), ops, of.entry.settings.durability);
        }
    }
}

/// Returns whether `primary` is a primary of the key and this node is one of its fallback replicas.
fn is_fallback_for(cluster_view: &ClusterView, of: &Target, primary: NodeId) -> bool {
    cluster_view.holds(primary, of)
        && cluster_view.replica_map(of).is_fallback(cluster_view.config.node, of.token)
}
