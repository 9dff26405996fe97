//! What this node knows of the members, on its disk: a record a member, and only those that have changed are written (E68).
//!
//! ```text
//!   until the cluster is finalized   one record: all members, and the bound of stamps      the earlier release reads it
//!   from then on                     a record for each member, and one for the bound       the one record goes in their first batch
//! ```
//!
//! A change is found by comparing, not by being told. A record is part of every batch until storage has taken one that holds it.
//! Storage keeps the order of writes, so all that was known is durable once any batch is synced. In: pages at the start; what became of
//! batches. Out: batches. Absent: the bytes (`life`); when a batch is due (`period`, `entries`, the fence, the scrub).

use super::{Membership, Peer, Task};
use crate::event::{Durability, Effect, Record, ScanPage, StorageFailure, WriteOp};
use crate::id::{NodeId, Ticket};
use crate::life::{KeptMember, MEMBERS_MAX, Remembered};
use crate::storage_key;
use crate::turn::{PageSize, Turn};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Records of a page at the start.
const PAGE_RECORDS: usize = if cfg!(test) { 4 } else { 1024 };
const PAGE_BYTES: usize = 1 << 20;
/// Records that are read at the start: more than a node writes.
const RECORDS_MAX: usize = 2 * MEMBERS_MAX;

/// What the disk holds, or is to hold.
#[derive(Default)]
pub(super) struct Records {
    /// No node will go back to a release that reads one record of all members.
    pub(super) are_apart: bool,
    by_key: BTreeMap<Bytes, Wanted>,
    /// The number of the last batch.
    batches: u64,
    /// The highest number of a batch that storage has taken.
    taken: u64,
}

/// What one storage key is to hold.
struct Wanted {
    /// None: nothing.
    body: Option<Bytes>,
    /// The first batch that says so.
    since: u64,
}

/// What the pages have brought so far.
#[derive(Default)]
pub(super) struct Found {
    remembered: Remembered,
    keys: Vec<Bytes>,
}

impl Records {
    fn want(&mut self, key: Bytes, body: Option<Bytes>) {
        if self.by_key.get(&key).is_none_or(|wanted| wanted.body != body) {
            self.by_key.insert(key, Wanted { body, since: self.batches + 1 });
        }
    }

    /// The disk is to hold these records and no others.
    fn want_only(&mut self, bodies: BTreeMap<Bytes, Bytes>) {
        let others: Vec<Bytes> =
            self.by_key.keys().filter(|key| !bodies.contains_key(*key)).cloned().collect();
        others.into_iter().for_each(|key| self.want(key, None));
        bodies.into_iter().for_each(|(key, body)| self.want(key, Some(body)));
    }

    /// The writes of all that has changed after a batch.
    fn ops_after(&self, batch: u64) -> Vec<WriteOp> {
        let changed = self.by_key.iter().filter(|(_, wanted)| wanted.since > batch);
        changed.map(|(key, wanted)| op(key.clone(), wanted.body.clone())).collect()
    }
}

fn op(key: Bytes, body: Option<Bytes>) -> WriteOp {
    match body {
        Some(body) => WriteOp::Put { key, record: Record { head: Bytes::new(), body } },
        None => WriteOp::Remove { key },
    }
}

impl Membership {
    /// Asks for the records from this storage key on.
    pub(super) fn scan_records(&mut self, turn: &mut Turn, from: Bytes, found: Found) {
        let page = PageSize::records(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(turn, Task::Members(found), (from, storage_key::members_all().1), page);
    }

    /// Some records have come. A damaged record costs what it said, and no more.
    pub(super) fn records_scanned(
        &mut self,
        turn: &mut Turn,
        mut found: Found,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let page = match result {
            Ok(page) => page,
            Err(StorageFailure::Corrupt(reason)) => {
                turn.corrupt_record(storage_key::members(), reason);
                ScanPage::default()
            }
            Err(StorageFailure::Overloaded | StorageFailure::Failed(_)) => return self.members_unread(),
        };
        for (from, _) in page.damaged {
            turn.corrupt_record(from.max(storage_key::members()), "records of members cannot be read".into());
        }
        for (key, record) in page.entries {
            match Remembered::decode(record.body) {
                // The record of all members comes first. Each batch of the others removes it, so it is newer than they are.
                Ok(remembered) => found.remembered.fill_from(remembered),
                Err(malformed) => turn.corrupt_record(key.clone(), malformed.to_string()),
            }
            found.keys.push(key);
        }
        if let Some(next) = page.next.filter(|_| found.keys.len() < RECORDS_MAX) {
            return self.scan_records(turn, next, found);
        }
        // The first batch relies on nothing: damage may have hidden the record of all members, or taken a record since it was read.
        found.keys.into_iter().chain([storage_key::members()]).for_each(|key| self.records.want(key, None));
        self.members_read(turn, found.remembered);
    }

    /// Writes what has changed, under a ticket whose end [`Membership::written`] is told. `boots` are kept by that.
    pub(super) fn write_records(
        &mut self,
        turn: &mut Turn,
        ticket: Ticket,
        boots: Vec<(NodeId, u64)>,
        durability: Durability,
    ) {
        self.records.want_only(self.bodies());
        let mut ops = self.records.ops_after(self.records.taken);
        if ops.is_empty() {
            // Earlier batches may wait for a sync.
            ops.push(WriteOp::Remove { key: storage_key::barrier() });
        }
        self.records.batches += 1;
        self.tasks.share(ticket, Task::Kept { batch: self.records.batches, boots });
        turn.effects.push(Effect::Write { ticket, ops, durability });
    }

    /// Makes all that is known of the members durable, for a room that must be sure of it.
    pub(crate) fn keep_members(&mut self, turn: &mut Turn, ticket: Ticket) {
        self.write_records(turn, ticket, Vec::new(), Durability::Sync);
    }

    /// Storage is done with a batch. What it has refused is written again in the next period.
    pub(super) fn records_written(&mut self, batch: u64, is_ok: bool) {
        self.unkept |= !is_ok;
        if is_ok {
            let taken = self.records.taken.max(batch);
            self.records.by_key.retain(|_, wanted| wanted.body.is_some() || wanted.since > taken);
            self.records.taken = taken;
        }
    }

    /// The batch that writes all records anew, where the disk has lost some.
    pub(crate) fn all_records(&mut self) -> Vec<WriteOp> {
        self.records.want_only(self.bodies());
        self.records.ops_after(0)
    }

    /// The write that keeps the bound of stamps, for the batch of a register.
    pub(super) fn stamp_bound_op(&mut self) -> WriteOp {
        let (key, body) = self.record_with_stamp_bound();
        self.records.want(key.clone(), Some(body.clone()));
        op(key, Some(body))
    }

    fn record_with_stamp_bound(&self) -> (Bytes, Bytes) {
        let (key, members) = match self.records.are_apart {
            true => (storage_key::stamp_bound(), BTreeMap::new()),
            false => (storage_key::members(), self.kept_members().collect()),
        };
        (key, Remembered { members, stamped_ms: self.stamp_bound.until_ms }.encode())
    }

    /// What the disk is to hold now, by storage key.
    fn bodies(&self) -> BTreeMap<Bytes, Bytes> {
        let mut bodies = BTreeMap::from([self.record_with_stamp_bound()]);
        if self.records.are_apart {
            let alone = |member| Remembered { members: [member].into(), stamped_ms: 0 }.encode();
            bodies.extend(self.kept_members().map(|member| (storage_key::member(member.0), alone(member))));
        }
        bodies
    }

    fn kept_members(&self) -> impl Iterator<Item = (NodeId, KeptMember)> {
        let known = |(node, peer): (&NodeId, &Peer)| {
            let (entry, down_ms, unfilled_ms) = (peer.entry.clone()?, peer.down_ms, peer.unfilled_ms);
            Some((*node, KeptMember { entry, down_ms, unfilled_ms }))
        };
        self.peers.iter().filter_map(known)
    }
}

#[cfg(test)]
#[path = "records_test.rs"]
mod records_test;
