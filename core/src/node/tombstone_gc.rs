//! Connects tombstone garbage collection to the node and runs its follow-up actions.

use super::Node;
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::ring::RingToken;
use crate::cluster::placement::Placement;
use crate::protocol::event::{Effect, Effects};
use crate::protocol::message::Message;
use crate::request_path::atomic::Proposer;
use crate::request_path::replica::Replica;
use crate::request_path::writes::Writes;
use crate::runtime::step::StepContext;
use crate::services::tombstone_gc::{self, Action, CollectionView, GcView, TombstoneGc, TombstoneGcMessage};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Tells tombstone GC which keys have writes in flight.
struct WritesInFlight<'a>(&'a Replica, &'a Writes, &'a Proposer);

impl tombstone_gc::Writes for WritesInFlight<'_> {
    fn among(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        let keys = self.0.keys().chain(self.1.keys()).chain(self.2.keys());
        keys.filter(|object| objects.contains(*object)).cloned().collect()
    }

    fn any_within(&self, from: &Bytes, to: &Bytes) -> bool {
        self.0.is_busy_within(from, to)
    }

    fn own(&self) -> Vec<Bytes> {
        self.0.own_keys().cloned().collect()
    }
}

impl Node {
    /// Calls a tombstone GC handler, then runs the actions that it queued.
    pub(crate) fn enter_tombstone_gc<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut TombstoneGc, &mut StepContext, &GcView) -> T,
    ) -> T {
        let members = self.members_now();
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let writes = WritesInFlight(&self.replica, &self.writes, &self.proposer);
        let mut ctx = self.node_services.step_context(now, effects);
        let cluster_view = GcView {
            config: ctx.config,
            place: Placement { own: ctx.config.node, ring, metadata_service, copies, members },
            membership: &self.membership,
            identity: self.membership.identity(),
            hints: &self.hints,
            writes: &writes,
            is_settled: metadata_service.layout().moving.is_none() && self.transfers.is_swept(ctx.plan),
        };
        let result = handler(&mut self.tombstone_gc, &mut ctx, &cluster_view);
        self.run_tombstone_gc_actions(now, effects);
        result
    }

    fn run_tombstone_gc_actions(&mut self, now: Millis, effects: &mut Effects) {
        for action in self.tombstone_gc.take_actions() {
            match action {
                Action::Send(to, message) if to == self.node_services.config.node => {
                    self.tombstone_gc_message(now, to, message, effects);
                }
                Action::Send(to, message) => effects.push(Effect::Send {
                    to,
                    message: Message::TombstoneGc(self.node_services.plan, message),
                }),
                Action::SendEntries(to, members) => self.membership.send_entries(
                    &mut self.node_services.step_context(now, effects),
                    to,
                    &members,
                ),
                Action::Tick(behind) => {
                    let tick = self.enter_membership(now, effects, |component, ctx| component.bump_tick(ctx));
                    self.tombstone_gc.ticked(behind, tick);
                }
                Action::PersistMembers(ticket) => {
                    self.enter_membership(now, effects, |component, ctx| component.sync_members(ctx, ticket))
                }
                Action::RestartReads(objects) => {
                    self.enter_reads(now, effects, |component, ctx, cluster_view| {
                        component.restart_among(ctx, cluster_view, &objects)
                    });
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.restart_inspections(ctx, cluster_view, &objects)
                    });
                }
                Action::Close(target, round) => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.close(ctx, components, target, round)
                    })
                }
                Action::Checkpoint { target, actors, did } => {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.checkpoint(ctx, cluster_view, target, actors, did)
                    })
                }
                Action::RecordRemoval(written_at) => self.membership.record_removal(written_at),
                Action::RaiseBallotFloor(ballot) => self.membership.raise_ballot_floor(ballot),
                Action::GetAtomic(target) => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.get_for_collection(ctx, cluster_view, &target)
                    })
                }
                Action::Settle(target) => {
                    self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                        component.settle(ctx, cluster_view, target)
                    })
                }
                Action::Damaged(ranges) => self.on_damage(now, ranges, effects),
                Action::Found(target, state) => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.found_on_disk(ctx, components, &target, &state)
                    })
                }
                Action::Forget(actors) => self
                    .enter_membership(now, effects, |component, ctx| component.forget_actors(ctx, &actors)),
            }
        }
    }

    /// Handles a tombstone GC message from a member.
    pub(super) fn tombstone_gc_message(
        &mut self,
        now: Millis,
        from: NodeId,
        message: TombstoneGcMessage,
        effects: &mut Effects,
    ) {
        self.enter_tombstone_gc(now, effects, |tombstone_gc, ctx, cluster_view| {
            tombstone_gc.message(ctx, cluster_view, from, message)
        });
    }

    /// Runs the periodic work of tombstone GC.
    pub(super) fn collect_period(&mut self, now: Millis, effects: &mut Effects) {
        if self.enter_tombstone_gc(now, effects, TombstoneGc::period) {
            self.enter_tombstone_gc(now, effects, |tombstone_gc, _, _| tombstone_gc.close_again());
            self.enter_tombstone_gc(now, effects, TombstoneGc::own_period);
            self.enter_tombstone_gc(now, effects, TombstoneGc::poll_roll_call);
        }
    }

    #[cfg(test)]
    pub(crate) fn walk_all(&mut self) {
        self.enter_tombstone_gc(Millis(0), &mut Effects::new(), |tombstone_gc, _, cluster_view| {
            tombstone_gc.walk_all(cluster_view)
        });
    }

    #[cfg(test)]
    pub(crate) fn writes_in_flight(&self, objects: &BTreeSet<Bytes>) -> BTreeSet<Bytes> {
        tombstone_gc::Writes::among(&WritesInFlight(&self.replica, &self.writes, &self.proposer), objects)
    }

    /// Returns whether tombstone GC assumes that no node outside a key's present scope has a state of it.
    pub fn has_stable_scope(&self, keyspace: KeyspaceId, token: RingToken) -> bool {
        let Some(entry) = self.metadata_service.by_id(keyspace) else { return false };
        tombstone_gc::has_stable_scope(&self.node_services.config, &self.metadata_service, &entry, token)
    }

    /// Returns the status of tombstone GC.
    pub fn collection(&self, now: Millis) -> CollectionView {
        self.tombstone_gc.view(now, &self.node_services.config, &self.metadata_service)
    }
}
