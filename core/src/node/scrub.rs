//! Connects the scrub to the node, runs its follow-up actions, and rewrites damaged system records.
//!
//! An unreadable range may contain this node's system records, which no replica holds. The identity, catalog,
//! plugin modules and member records are rewritten from memory. Merkle leaves are marked stale and recomputed
//! from the keys, and change logs are trimmed past the damage. Hints and divergence evidence are lost, and the loss is reported; anti-entropy between the
//! primaries repairs what the hints held. If such a record is found damaged at startup, before it is in
//! memory, the server refuses to start.

use super::Node;
use crate::base::id::Millis;
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::leaf::LeafRecord;
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, Effects, WriteOp};
use crate::runtime::step::StepContext;
use crate::services::anti_entropy::TreeWrite;
use crate::services::handoff::report_damaged;
use crate::services::scrub::{Action, Scrub, ScrubView};
use bytes::Bytes;

/// The maximum number of system records in one write.
const OPS_MAX: usize = 1024;

impl Node {
    /// Returns the status of the scrub.
    pub fn scrub(&self) -> ScrubView {
        self.scrub.view(self.node_services.config.scrub_period_ms)
    }

    /// Calls a scrub handler, then runs the actions that it queued.
    pub(crate) fn enter_scrub(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Scrub, &mut StepContext, &Placement),
    ) {
        let members = self.members_now();
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place =
            Placement { own: self.node_services.config.node, ring, metadata_service, copies, members };
        handler(&mut self.scrub, &mut self.node_services.step_context(now, effects), &place);
        self.run_scrub_actions(now, effects);
    }

    fn run_scrub_actions(&mut self, now: Millis, effects: &mut Effects) {
        for action in self.scrub.take_actions() {
            match action {
                Action::Filter { replacement, state, record } => {
                    if let Some((state, record)) =
                        self.tombstone_gc.gc_markers.filter(&replacement.target, state, record)
                    {
                        self.enter_scrub(now, effects, |scrub, ctx, _| {
                            scrub.replace(ctx, *replacement, state, record);
                        });
                    }
                }
                Action::Replace { target, state, record, is_equal } => {
                    self.enter_replica(now, effects, |component, ctx, components| {
                        component.replace(ctx, components, target, state, record, is_equal)
                    });
                }
                Action::Sent { peer, keyspace, keys, bytes } => {
                    self.anti_entropy.count_sent(
                        &mut self.node_services.counters,
                        peer,
                        keyspace,
                        keys,
                        bytes,
                    );
                }
                Action::Merge { target, record } => {
                    let Some(record) = self.tombstone_gc.gc_markers.filter_record(&target, record) else {
                        continue;
                    };
                    self.tombstone_gc.gc_markers.touch(&target.storage_key);
                    let (leaf_op, leaf) = self.anti_entropy.change_unread(&target);
                    let ctx = &mut self.node_services.step_context(now, effects);
                    let ticket = self.scrub.write_begun(ctx);
                    self.anti_entropy.track_shared_write(ticket, leaf);
                    let mut ops = vec![WriteOp::Merge { key: target.storage_key.clone(), record }];
                    ops.extend(leaf_op);
                    if self.change_logs.has_feed(target.entry.id) {
                        ops.extend(self.change_logs.log_change(
                            ctx,
                            ticket,
                            &target,
                            None,
                            self.membership.wall_time(now),
                        ));
                    }
                    effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
                }
                Action::KeysLost(keyspace) => {
                    self.enter_change_logs(now, effects, |logs, ctx, _| logs.append_gap(ctx, keyspace))
                }
                Action::Fence => self.metadata_service.request_fence(),
                Action::RewriteOwn { from, to } => self.rewrite_system_records(now, from, to, effects),
                Action::InvalidateLeaves { keyspace, first, last } => {
                    let (upto, leaves) = self.anti_entropy.invalidate_slots(keyspace, first, last);
                    let some = !leaves.is_empty();
                    for (op, leaf) in leaves {
                        self.rebuild_write(now, Some(leaf), vec![op], effects);
                    }
                    self.enter_scrub(now, effects, |scrub, ctx, place| {
                        scrub.on_leaves_invalidated(ctx, place, upto, some);
                    });
                }
                Action::Excise { from, to, seen, renews } => {
                    if renews {
                        self.enter_membership(now, effects, |component, ctx| component.renew(ctx));
                    }
                    effects.push(Effect::Excise { from: from.clone(), to: to.clone(), seen });
                    if storage_key::keyspace_of(&from).0 != 0 {
                        self.objects_rebuilt(now, &from, &to, effects);
                    }
                }
            }
        }
        if self.scrub.is_waiting() {
            self.enter_scrub(now, effects, |scrub, ctx, _| scrub.resume(ctx));
        }
    }

    /// Notifies the components that follow the replica's writes, because a rebuild bypasses the replica.
    fn objects_rebuilt(&mut self, now: Millis, from: &Bytes, to: &Bytes, effects: &mut Effects) {
        self.tombstone_gc.walk_repaired(from, to);
        let (first, last) = (storage_key::slot_at(from), storage_key::last_slot_before(to));
        let slots =
            Vec::from_iter((first.0..=last.0).map(|slot| (storage_key::keyspace_of(from), Slot(slot))));
        self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
            component.reset_watches(ctx, cluster_view, &slots)
        });
    }

    /// Submits a write that rebuilds part of a damaged range, optionally with its Merkle leaf.
    fn rebuild_write(
        &mut self,
        now: Millis,
        leaf: Option<TreeWrite>,
        ops: Vec<WriteOp>,
        effects: &mut Effects,
    ) {
        let ticket = self.scrub.write_begun(&mut self.node_services.step_context(now, effects));
        if let Some(leaf) = leaf {
            self.anti_entropy.track_shared_write(ticket, leaf);
        }
        effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// Rewrites the system records in a damaged range from memory.
    fn rewrite_system_records(&mut self, now: Millis, from: Bytes, to: Bytes, effects: &mut Effects) {
        let stale = LeafRecord { stale: true, ..LeafRecord::default() }.record();
        let leaves = self.anti_entropy.invalidate_leaves(&from, &to);
        let leaves = leaves.into_iter().map(|key| WriteOp::Put { key, record: stale.clone() });
        if from <= storage_key::journal() && storage_key::metadata() < to {
            let ops = self.metadata_service.ledger_ops();
            self.rebuild_write(now, None, ops, effects);
        }
        let (first, end) = storage_key::members_all();
        // Until the member records have been read, rewriting them would store an empty set.
        if from < end && first < to && self.membership.has_read_records() {
            let ops = self.membership.all_records();
            self.rebuild_write(now, None, ops, effects);
        }
        let held = [self.membership.identity().now().op(false)];
        let held = held.into_iter().chain(self.metadata_service.module_ops());
        let lost = |op: &WriteOp| matches!(op, WriteOp::Put { key, .. } if from <= *key && *key < to);
        let mut puts: Vec<WriteOp> = leaves.chain(held.filter(lost)).collect();
        puts.extend(self.enter_change_logs(now, effects, |logs, ctx, _| logs.trim_damaged(ctx, &from, &to)));
        let (first, end) = storage_key::hints_all();
        let (first, end) = (first.max(from), end.min(to));
        if first < end {
            let mut ctx = self.node_services.step_context(now, effects);
            report_damaged(&mut ctx, vec![(first, end)]);
        }
        for puts in puts.chunks(OPS_MAX) {
            self.rebuild_write(now, None, puts.to_vec(), effects);
        }
    }

    /// Handles a report of unreadable ranges.
    pub(crate) fn on_damage(&mut self, now: Millis, ranges: Vec<(Bytes, Bytes)>, effects: &mut Effects) {
        self.enter_scrub(now, effects, |scrub, ctx, place| scrub.on_damage_reported(ctx, place, ranges));
    }
}
