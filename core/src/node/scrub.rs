//! Opens the door of the scrub, and carries out what that asks of other rooms.
//!
//! A range that the disk cannot read may hold this node's own records. Who it is, the catalog, the modules and what it knows of
//! the members are in memory, and written anew. Leaves follow from the keys, and turn stale. Hints and evidence are lost: repair
//! between primaries finds what hints were for, and an operator is told. No replica holds any of it, so nobody is asked.
//!
//! In: events for the scrub. Out: what it sees of the cluster, and its asks to whom they concern. Absent: what is damaged, and when it
//! is repaired; a damaged record that is met at the start, when nothing of it is in memory: the shell refuses to start.

use super::Node;
use crate::anti_entropy::TreeWrite;
use crate::event::{Durability, Effect, Effects, WriteOp};
use crate::handoff::report_damaged;
use crate::id::Millis;
use crate::leaf::LeafRecord;
use crate::placement::Placement;
use crate::scrub::{Ask, Scrub, ScrubView};
use crate::storage_key;
use crate::turn::Turn;
use bytes::Bytes;

/// Own records written at once.
const OPS_MAX: usize = 1024;

impl Node {
    /// The scrub as an operator sees it.
    pub fn scrub(&self) -> ScrubView {
        self.scrub.view()
    }

    /// Lets the scrub do something, then carries out what it asks.
    pub(crate) fn enter_scrub(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Scrub, &mut Turn, &Placement),
    ) {
        let members = self.members_now();
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place = Placement { own: self.desk.config.node, ring, keyspaces, copies, members };
        visit(&mut self.scrub, &mut self.desk.turn(now, effects), &place);
        self.do_for_scrub(now, effects);
    }

    fn do_for_scrub(&mut self, now: Millis, effects: &mut Effects) {
        for ask in self.scrub.asks() {
            match ask {
                Ask::Sift { replacement, state, record } => {
                    if let Some((state, record)) = self.fence.graves.sift(&replacement.target, state, record)
                    {
                        self.enter_scrub(now, effects, |scrub, turn, _| {
                            scrub.replace(turn, *replacement, state, record);
                        });
                    }
                }
                Ask::Replace { target, state, record, is_equal } => {
                    self.enter_replica(now, effects, |room, turn, rooms| {
                        room.replace(turn, rooms, target, state, record, is_equal)
                    });
                }
                Ask::Sent { peer, keyspace, keys, bytes } => {
                    self.anti_entropy.count_sent(&mut self.desk.counters, peer, keyspace, keys, bytes);
                }
                Ask::Merge { target, record } => {
                    let Some(record) = self.fence.graves.sift_record(&target, record) else { continue };
                    self.fence.graves.touch(&target.storage_key);
                    let (leaf_op, leaf) = self.anti_entropy.change_unread(&target);
                    let merge = WriteOp::Merge { key: target.storage_key, record };
                    self.refill_write(now, Some(leaf), [merge].into_iter().chain(leaf_op).collect(), effects);
                }
                Ask::RewriteOwn { from, to } => self.rewrite_own(now, from, to, effects),
                Ask::DoubtLeaves { keyspace, first, last } => {
                    let (upto, leaves) = self.anti_entropy.doubt_some(keyspace, first, last);
                    let some = !leaves.is_empty();
                    for (op, leaf) in leaves {
                        self.refill_write(now, Some(leaf), vec![op], effects);
                    }
                    self.enter_scrub(now, effects, |scrub, turn, place| {
                        scrub.leaves_doubted(turn, place, upto, some);
                    });
                }
                Ask::Excise { from, to, seen, renews } => {
                    if renews {
                        self.enter_membership(now, effects, |room, turn| room.renew(turn));
                    }
                    if storage_key::keyspace_of(&from).0 != 0 {
                        self.fence.walk_repaired(&from, &to);
                    }
                    effects.push(Effect::Excise { from, to, seen });
                }
            }
        }
        if self.scrub.is_waiting() {
            self.enter_scrub(now, effects, |scrub, turn, _| scrub.go_on(turn));
        }
    }

    /// Writes something of a range that is written anew, and perhaps a leaf with it.
    fn refill_write(
        &mut self,
        now: Millis,
        leaf: Option<TreeWrite>,
        ops: Vec<WriteOp>,
        effects: &mut Effects,
    ) {
        let ticket = self.scrub.write_begun(&mut self.desk.turn(now, effects));
        if let Some(leaf) = leaf {
            self.anti_entropy.is_written_under(ticket, leaf);
        }
        effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// Writes what there is of a range of own records.
    fn rewrite_own(&mut self, now: Millis, from: Bytes, to: Bytes, effects: &mut Effects) {
        let stale = LeafRecord { stale: true, ..LeafRecord::default() }.record();
        let leaves = self.anti_entropy.doubt_leaves(&from, &to);
        let leaves = leaves.into_iter().map(|key| WriteOp::Put { key, record: stale.clone() });
        if from <= storage_key::journal() && storage_key::document() < to {
            let ops = self.keyspaces.ledger_ops();
            self.refill_write(now, None, ops, effects);
        }
        let (first, end) = storage_key::members_all();
        // Before it has read what it knew of the members, a node would write that it knows nothing.
        if from < end && first < to && self.membership.has_read() {
            let ops = self.membership.all_records();
            self.refill_write(now, None, ops, effects);
        }
        let held = [self.membership.identity().now().op(false)];
        let held = held.into_iter().chain(self.keyspaces.module_ops());
        let lost = |op: &WriteOp| matches!(op, WriteOp::Put { key, .. } if from <= *key && *key < to);
        let puts: Vec<WriteOp> = leaves.chain(held.filter(lost)).collect();
        let (first, end) = storage_key::hints_all();
        let (first, end) = (first.max(from), end.min(to));
        if first < end {
            let mut turn = self.desk.turn(now, effects);
            report_damaged(&mut turn, vec![(first, end)]);
        }
        for puts in puts.chunks(OPS_MAX) {
            self.refill_write(now, None, puts.to_vec(), effects);
        }
    }

    /// Storage has found ranges that it cannot read.
    pub(crate) fn damage_told(&mut self, now: Millis, ranges: Vec<(Bytes, Bytes)>, effects: &mut Effects) {
        self.enter_scrub(now, effects, |scrub, turn, place| scrub.damage_told(turn, place, ranges));
    }
}
