//! Passes states from another datacenter on to the key's other replicas in this one.

use super::{Neighbours, Replica, Task};
use crate::base::id::{NodeId, OpId};
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::{Effect, Record, StorageFailure};
use crate::runtime::step::StepContext;

/// A state to pass on.
pub(super) struct Relayed {
    target: Target,
    record: Record,
    /// The write's coordinator, if it waits for each replica's acknowledgement.
    coordinator: Option<(NodeId, OpId)>,
}

impl Replica {
    /// Sends a state from another datacenter to the key's other replicas in this one, and keeps markers for those
    /// that are unreachable.
    ///
    /// A state that a GC round in progress covers must not be sent. An example is an `lww` write that has lost to a
    /// delete or to an expired value. The local copy supersedes it, and is read and sent instead.
    pub(crate) fn pass_on(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        record: Record,
        coordinator: Option<(NodeId, OpId)>,
    ) {
        let relayed = Relayed { target, record, coordinator };
        if !components.gc_markers().withholds(&relayed.target, &relayed.record) {
            return self.send_relayed(ctx, components, relayed);
        }
        let key = relayed.target.storage_key.clone();
        let ticket = self.tasks.ticket(ctx, Task::PassOn(Box::new(relayed)));
        ctx.effects.push(Effect::Read { ticket, key });
    }

    /// Continues [`Replica::pass_on`] with the local copy.
    pub(super) fn pass_on_stored(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        mut relayed: Relayed,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Relayed { target, record, .. } = &mut relayed;
        let stored = ctx.state_of(target.entry.settings.policy.kind(), &target.storage_key, result);
        if let (Ok(mut state), Ok(incoming)) = (stored, codec::state(record)) {
            // The round may have removed the copy meanwhile. What the replicas acknowledge must still cover the write.
            ctx.dots_reused(state.sync(&incoming), &target.storage_key);
            *record = codec::record(&state);
        }
        self.send_relayed(ctx, components, relayed);
    }

    fn send_relayed(&mut self, ctx: &mut StepContext, components: &mut impl Neighbours, relayed: Relayed) {
        let Relayed { target, record, coordinator } = relayed;
        if components.cluster_view().holds(ctx.config.node, &target) {
            let markers = components.pass_on(ctx, &target, &record, coordinator);
            self.mark(ctx, components, &target, &markers);
        }
    }
}
