//! Stores what this node knows of the members. Only records that have changed are written, so that one
//! member's tick does not rewrite all.
//!
//! The timestamp bound has one record. Each member has its own, and a [`TickRecord`], which is all that a new tick
//! rewrites. A disk may instead have a single record of all members and the bound, which the first batch removes.
//!
//! Changes are found by comparison. A changed record is included in every batch until one that contains it
//! succeeds. Storage preserves the order of writes, so everything known so far is durable once any batch is
//! synced.

use super::tick_record::TickRecord;
use super::{Membership, Peer, Task};
use crate::base::id::{NodeId, Ticket};
use crate::base::wire::Malformed;
use crate::model::boot_info::{MEMBERS_MAX, MemberRecord, StoredMember};
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, Record, ScanPage, StorageFailure, WriteOp};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Records per page of the scan at startup.
const PAGE_RECORDS: usize = if cfg!(test) { 8 } else { 1024 };
const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of records that are read at startup, which is more than a node ever writes.
const RECORDS_MAX: usize = 4 * MEMBERS_MAX;

/// The intended contents of the member records, and how much of that is written.
#[derive(Default)]
pub(super) struct Records {
    /// The intended contents of each member's own record, to which its tick record applies.
    bases: BTreeMap<NodeId, StoredMember>,
    by_key: BTreeMap<Bytes, IntendedRecord>,
    /// The number of the last batch.
    batches: u64,
    /// The highest number of a batch that storage has accepted.
    last_written: u64,
}

/// The intended contents of one storage key.
struct IntendedRecord {
    /// The record, or `None` if the key should be absent.
    body: Option<Bytes>,
    /// The first batch with these contents.
    since: u64,
}

/// The results of the startup scan so far.
#[derive(Default)]
pub(super) struct ScanProgress {
    remembered: MemberRecord,
    keys: Vec<Bytes>,
}

impl ScanProgress {
    fn add(&mut self, key: &[u8], body: Bytes) -> Result<(), Malformed> {
        if let Some(node) = storage_key::member_of_tick(key) {
            let tick = TickRecord::decode(body)?;
            // A member's record sorts before its tick record.
            if let Some(member) = self.remembered.members.get_mut(&node) {
                tick.apply(&mut member.entry);
            }
        } else {
            // The single record of all members comes first. Writing per-member records removes it, so if
            // it exists, it is the newer one.
            self.remembered.fill_from(MemberRecord::decode(body)?);
        }
        Ok(())
    }
}

impl Records {
    /// Returns what a member's own record should hold: the same as before, if a tick record can supply the rest.
    fn base_for(&self, latest: &StoredMember) -> StoredMember {
        if let Some(base) = self.bases.get(&latest.entry.node) {
            let mut recalled = base.clone();
            TickRecord::new(&base.entry, &latest.entry).apply(&mut recalled.entry);
            if recalled == *latest {
                return base.clone();
            }
        }
        latest.clone()
    }

    fn set(&mut self, key: Bytes, body: Option<Bytes>) {
        if self.by_key.get(&key).is_none_or(|wanted| wanted.body != body) {
            self.by_key.insert(key, IntendedRecord { body, since: self.batches + 1 });
        }
    }

    /// Sets these records, and removes all others.
    fn replace_all(&mut self, bodies: BTreeMap<Bytes, Bytes>) {
        let others: Vec<Bytes> =
            self.by_key.keys().filter(|key| !bodies.contains_key(*key)).cloned().collect();
        others.into_iter().for_each(|key| self.set(key, None));
        bodies.into_iter().for_each(|(key, body)| self.set(key, Some(body)));
    }

    /// Returns the writes for everything that changed after a batch.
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
    /// Scans the member records from this storage key on.
    pub(super) fn scan_records(&mut self, ctx: &mut StepContext, from: Bytes, found: ScanProgress) {
        let page = PageSize::records(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(ctx, Task::Members(found), (from, storage_key::members_all().1), page);
    }

    /// Handles a page of member records. A damaged record loses only its own contents.
    pub(super) fn records_scanned(
        &mut self,
        ctx: &mut StepContext,
        mut found: ScanProgress,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let page = match result {
            Ok(page) => page,
            Err(StorageFailure::Corrupt(reason)) => {
                ctx.corrupt_record(storage_key::members(), reason);
                ScanPage::default()
            }
            Err(StorageFailure::Overloaded | StorageFailure::Failed(_)) => {
                return self.on_members_read_failed();
            }
        };
        for (from, _) in page.damaged {
            ctx.corrupt_record(from.max(storage_key::members()), "records of members cannot be read".into());
        }
        for (key, record) in page.entries {
            if let Err(malformed) = found.add(&key, record.body) {
                ctx.corrupt_record(key.clone(), malformed.to_string());
            }
            found.keys.push(key);
        }
        if let Some(next) = page.next.filter(|_| found.keys.len() < RECORDS_MAX) {
            return self.scan_records(ctx, next, found);
        }
        // The first batch relies on nothing: damage may have hidden the record of all members, or taken a record since it was read.
        found.keys.into_iter().chain([storage_key::members()]).for_each(|key| self.records.set(key, None));
        self.on_members_read(ctx, found.remembered);
    }

    /// Writes the changed records, which also stores `boots`. The ticket's completion must be passed to
    /// [`Membership::on_written`].
    pub(super) fn write_records(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        boots: Vec<(NodeId, u64)>,
        durability: Durability,
    ) {
        self.update_records();
        let mut ops = self.records.ops_after(self.records.last_written);
        if ops.is_empty() {
            // Earlier batches may wait for a sync.
            ops.push(WriteOp::Remove { key: storage_key::barrier() });
        }
        self.records.batches += 1;
        self.tasks.share(ticket, Task::StoreMembers { batch: self.records.batches, boots });
        ctx.effects.push(Effect::Write { ticket, ops, durability });
    }

    /// Syncs everything that is known of the members, for a component that depends on its durability.
    pub(crate) fn sync_members(&mut self, ctx: &mut StepContext, ticket: Ticket) {
        self.write_records(ctx, ticket, Vec::new(), Durability::Sync);
    }

    /// Handles a completed batch. A failed one is retried in the next period.
    pub(super) fn records_written(&mut self, batch: u64, is_ok: bool) {
        self.records_dirty |= !is_ok;
        if is_ok {
            let taken = self.records.last_written.max(batch);
            self.records.by_key.retain(|_, wanted| wanted.body.is_some() || wanted.since > taken);
            self.records.last_written = taken;
        }
    }

    /// Returns the batch that rewrites all records, for when the disk has lost some.
    pub(crate) fn all_records(&mut self) -> Vec<WriteOp> {
        self.update_records();
        self.records.ops_after(0)
    }

    /// Returns the write of the timestamp bound, to be included in a register's batch.
    pub(super) fn stamp_bound_op(&mut self) -> WriteOp {
        let (key, body) = self.record_with_stamp_bound();
        self.records.set(key.clone(), Some(body.clone()));
        op(key, Some(body))
    }

    fn record_with_stamp_bound(&self) -> (Bytes, Bytes) {
        let record = MemberRecord { members: BTreeMap::new(), stamped_ms: self.stamp_bound.until_ms };
        (storage_key::stamp_bound(), record.encode())
    }

    /// Sets the intended records to what is known now.
    fn update_records(&mut self) {
        let mut bases = BTreeMap::new();
        let mut bodies = BTreeMap::from([self.record_with_stamp_bound()]);
        for (node, latest) in self.stored_members() {
            let base = self.records.base_for(&latest);
            let tick = TickRecord::new(&base.entry, &latest.entry);
            bodies.insert(storage_key::member_tick(node), tick.encode());
            let alone = MemberRecord { members: [(node, base)].into(), stamped_ms: 0 };
            bodies.insert(storage_key::member(node), alone.encode());
            bases.extend(alone.members);
        }
        self.records.bases = bases;
        self.records.replace_all(bodies);
    }

    fn stored_members(&self) -> impl Iterator<Item = (NodeId, StoredMember)> {
        let known = |(node, peer): (&NodeId, &Peer)| {
            let (entry, down_ms, unfilled_ms) = (peer.entry.clone()?, peer.down_ms, peer.unfilled_ms);
            Some((*node, StoredMember { entry, down_ms, unfilled_ms }))
        };
        self.peers.iter().filter_map(known)
    }
}

#[cfg(test)]
#[path = "records_test.rs"]
mod records_test;
