//! Connects rebalancing data transfer to the node, runs its follow-up actions, and reports this node's
//! progress to the voters.

use super::Node;
use crate::base::id::{Millis, NodeId};
use crate::base::mutant::mutant;
use crate::cluster::placement::Placement;
use crate::model::chunk::{DiskUse, StagedChunk};
use crate::model::layout::Phase;
use crate::protocol::event::Effects;
use crate::request_path::replica::{Completion, Replica};
use crate::runtime::step::StepContext;
use crate::services::transfer::{Action, TransferView, Transfers};
use bytes::Bytes;
use std::collections::BTreeSet;

impl Node {
    /// Calls a transfer handler, then runs the actions that it queued.
    pub(super) fn enter_transfers<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Transfers, &mut StepContext, &Placement, &Replica) -> T,
    ) -> T {
        let members = self.members_now();
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place =
            Placement { own: self.node_services.config.node, ring, metadata_service, copies, members };
        let result = handler(
            &mut self.transfers,
            &mut self.node_services.step_context(now, effects),
            &place,
            &self.replica,
        );
        for action in self.transfers.take_actions() {
            match action {
                Action::Ingest { target, state, record, intake } => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.receive(
                            ctx,
                            components,
                            target,
                            state,
                            record,
                            vec![Completion::Transfer { intake }],
                        )
                    })
                }
                Action::InvalidateLeaves { id, slots, stamp } => {
                    let (mut ops, leaves) = self.anti_entropy.change_slots(&slots);
                    ops.extend(stamp.and_then(|stamp| self.membership.register_stamped(stamp)));
                    self.transfers.on_leaves_invalidated(
                        &mut self.node_services.step_context(now, effects),
                        id,
                        ops,
                        leaves,
                    );
                }
                Action::HoldBack(id, slots) => {
                    self.replica.hold_back(id, slots);
                    self.continue_import(now, effects);
                }
                Action::Release { id, slots, leaves, are_marked, is_emptied } => {
                    let ctx = &mut self.node_services.step_context(now, effects);
                    self.anti_entropy.slots_changed(ctx, &slots, leaves, are_marked);
                    if is_emptied {
                        self.anti_entropy.slots_emptied(ctx, &slots);
                    }
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.release(ctx, components, id)
                    });
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.reset_watches(ctx, cluster_view, &slots)
                    });
                }
                Action::Damaged(ranges) => self.on_damage(now, ranges, effects),
                Action::Removed(ranges) => {
                    self.enter_scrub(now, effects, |component, ctx, _| component.ranges_removed(ctx, &ranges))
                }
            }
        }
        result
    }

    /// Sets this node's disk usage. Membership changes and the scrub use the latest value.
    pub fn set_disk_usage(&mut self, disk: DiskUse) {
        self.transfers.disk = disk;
        self.scrub.stored_bytes = disk.stored_bytes;
    }

    /// Sets the members whose disks are full, among this node and its linked peers. A put that needs one of
    /// them is refused at once, instead of timing out.
    pub fn set_full_disks(&mut self, nodes: BTreeSet<NodeId>) {
        self.membership.full_disks = nodes;
    }

    /// Handles a staged chunk. It is accepted only from a peer whose data messages would be.
    pub(super) fn chunk_staged(&mut self, now: Millis, chunk: StagedChunk, effects: &mut Effects) {
        let counts = self.membership.may_send_data(chunk.from)
            && !self.metadata_service.is_forked_from(chunk.from)
            && self.enter_change_logs(now, effects, |logs, ctx, view| logs.note_supplier(ctx, view, &chunk));
        self.enter_transfers(now, effects, |component, ctx, place, _| {
            component.chunk_staged(ctx, place, chunk, counts)
        });
    }

    pub(super) fn continue_import(&mut self, now: Millis, effects: &mut Effects) {
        self.enter_transfers(now, effects, |component, ctx, place, replica| {
            component.poll_imports(ctx, place, |import| replica.is_quiescent(import))
        });
    }

    /// Advances or reports this node's part of a membership change. Runs once per gossip period.
    pub(super) fn transfer_period(&mut self, now: Millis, effects: &mut Effects) {
        let (layout, own) = (self.metadata_service.layout(), self.node_services.config.node);
        let (is_moving, is_leaving) = (layout.moving.is_some(), layout.is_leaving(own));
        let is_copy = layout.phase() == Some(Phase::Copy);
        // A leaving node may be invited again before its process has exited.
        if !is_leaving && layout.has(own) {
            self.membership.drain.stay();
        }
        if !is_moving && self.transfers.is_swept(layout.plan) {
            return;
        }
        if is_leaving && self.membership.drain.leave() {
            self.hints.hand_over(now, &mut self.node_services.timers);
        }
        self.seek_strays(now, effects);
        let (is_done, copied) = self.enter_transfers(now, effects, |component, ctx, place, replica| {
            component.period(ctx, place, || replica.own_keys().all(|storage_key| place.holds(storage_key)));
            (component.is_done(place), component.copied(place))
        });
        if let Some(copied) = copied {
            self.metadata_service.report_copied(
                &mut self.node_services.step_context(now, effects),
                &self.membership,
                copied,
            );
        }
        if is_moving
            && !is_copy
            && is_done
            && self.change_logs.has_copied(self.log_view())
            && (!is_leaving || self.is_ready_to_leave())
            && self.announce_tick(now, effects)
        {
            self.metadata_service
                .report(&mut self.node_services.step_context(now, effects), &self.membership);
        }
    }

    /// Announces a tick that follows this phase's changes to the disk, so that members reject an older image
    /// of it. Returns false while that tick is not durable.
    ///
    /// In Settled the tick follows all removals. This is needed because no tombstone GC round raises the tick
    /// of a node that has left a key's scope. In Join it follows all imports.
    fn announce_tick(&mut self, now: Millis, effects: &mut Effects) -> bool {
        let layout = self.metadata_service.layout();
        let has_imported =
            layout.phase() == Some(Phase::Join) && self.node_services.counters.chunks_imported > 0;
        if layout.phase() != Some(Phase::Settled) && !has_imported {
            return true;
        }
        let (ctx, membership) = (&mut self.node_services.step_context(now, effects), &mut self.membership);
        let tick = *self.transfers.phase_tick.get_or_insert_with(|| membership.bump_tick(ctx));
        let is_durable = membership.identity().durable().tick >= tick;
        let voters = layout.voters.iter().filter(|voter| is_durable && membership.is_linked(**voter));
        voters.for_each(|voter| membership.send_own_entry(ctx, *voter));
        is_durable
    }

    /// In Settled, checks whether this node still holds anything for a key whose scope it has left.
    fn seek_strays(&mut self, now: Millis, effects: &mut Effects) {
        if self.metadata_service.layout().phase() != Some(Phase::Settled) {
            return;
        }
        let written: Vec<Bytes> = self.replica.keys().chain(self.writes.keys()).cloned().collect();
        let config = &self.node_services.config;
        let ignores_hints = mutant!(config, HintOutlivesScope);
        let keeps_hints = self.hints.keeps_any() && !ignores_hints;
        self.enter_transfers(now, effects, |component, ctx, place, _| {
            if written.iter().all(|storage_key| place.is_in_scope(storage_key)) {
                component.seek_stray_hints(ctx, place, keeps_hints);
            }
        });
    }

    /// Returns whether this node holds nothing that another node may need: no hints and no requests.
    fn is_ready_to_leave(&self) -> bool {
        !self.hints.keeps_any() && self.in_flight() == 0 && self.replica.in_flight() == 0
    }

    /// Returns this node's progress in the current membership change.
    pub fn transfer(&self, now: Millis) -> TransferView {
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place = Placement {
            own: self.node_services.config.node,
            ring,
            metadata_service,
            copies,
            members: self.members_now(),
        };
        let (view, counters) = (self.transfers.view(now, &place), &self.node_services.counters);
        let is_done = view.is_done
            && self.change_logs.has_copied(self.log_view())
            && (!metadata_service.layout().is_leaving(place.own) || self.is_ready_to_leave());
        TransferView {
            is_done,
            keys_sent: counters.transfer_keys,
            bytes_sent: counters.transfer_bytes,
            ..view
        }
    }
}
