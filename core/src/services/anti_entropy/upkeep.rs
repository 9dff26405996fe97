//! Keeps the Merkle trees up to date: on every write, by loading all leaves at startup, and by rescanning
//! stale leaves.
//!
//! The write path calls [`AntiEntropy::change`] to get a leaf record, writes it in the same batch as the key,
//! and reports the outcome to [`AntiEntropy::written`]. Leaves and keys on disk therefore change atomically.

use super::range_digests::{PageNumber, Shares};
use super::tree::{LeafWrite, Settled, Tree};
use super::{AntiEntropy, Task};
use crate::base::id::{KeyspaceId, NodeId};
use crate::base::mutant::mutant;
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::config::Config;
use crate::model::leaf::{Change, LeafRecord, Share, Sum, Total};
use crate::model::slot_range::SlotRange;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::{Durability, Effect, Notice, Record, ScanPage, StorageFailure, WriteOp};
use crate::runtime::step::{PageSize, StepContext, Timer};
use bytes::Bytes;

/// The budget charged for a scan, in addition to the heads that it reads.
pub(super) const SCAN_COST_BYTES: usize = 1 << 10;
/// The number of records in a page of leaves, or of heads for a rescan. Processing a page takes a few hundred
/// microseconds.
pub(super) const PAGE_RECORDS: usize = 512;
pub(super) const PAGE_BYTES: usize = 256 << 10;
/// The number of slots whose leaves are invalidated in one batch.
const LEAVES_AT_ONCE: u16 = 256;
/// How many times a rescan that writes disturbed is retried immediately.
const RESCANS_MAX: u32 = 3;
/// The delay before a failed load of the leaves is retried.
pub(super) const LOAD_RETRY_MS: u64 = 1_000;

/// The effect of a batch on a leaf, held until the batch completes.
#[derive(Clone, Debug)]
pub(crate) struct TreeWrite {
    keyspace: KeyspaceId,
    /// The storage key that the batch writes, if the batch writes more than the leaf.
    key: Option<Bytes>,
    write: LeafWrite,
}

/// A rescan of the keys of several slots in one scan.
pub(crate) struct Rescan {
    keyspace: KeyspaceId,
    /// The slots in order, each with its write count when the rescan began and the total of its keys so far.
    slots: Vec<(Slot, u64, Total)>,
    tries: u32,
    to: Bytes,
}

impl AntiEntropy {
    /// Registers a write that changes a key's share from `old` to `new`, before it is submitted. Returns the
    /// leaf operation to add to the same batch, and the value to pass to [`AntiEntropy::written`] when the
    /// batch completes.
    pub(crate) fn change(&mut self, target: &Target, old: Share, new: Share) -> (Option<WriteOp>, TreeWrite) {
        self.leaf_of_write(target, Some(Change::between(old, new)))
    }

    /// Like [`AntiEntropy::change`], for a write whose previous state is unknown. The leaf becomes stale.
    pub(crate) fn change_unread(&mut self, target: &Target) -> (Option<WriteOp>, TreeWrite) {
        self.leaf_of_write(target, None)
    }

    /// Returns the generation of a key's leaf, if the leaf is fresh and its slot is too large to rescan after writes.
    pub(crate) fn large_leaf_generation(&self, config: &Config, target: &Target) -> Option<u8> {
        let tree = self.trees.get(&target.entry.id).filter(|_| self.loaded)?;
        let slot = target.token.slot();
        tree.generation(slot).filter(|_| tree.last_known_keys(slot) > config.large_slot_keys)
    }

    fn leaf_of_write(&mut self, target: &Target, change: Option<Change>) -> (Option<WriteOp>, TreeWrite) {
        let (op, write) = self.leaf_of_slot(target.entry.id, target.token.slot(), change);
        (op, TreeWrite { key: Some(target.storage_key.clone()), ..write })
    }

    /// Prepares for keys of these slots to change without going through the log. Returns the operations that
    /// must be on disk beforehand, and the values to pass to [`AntiEntropy::slots_changed`] afterwards.
    pub(crate) fn change_slots(&mut self, slots: &[(KeyspaceId, Slot)]) -> (Vec<WriteOp>, Vec<TreeWrite>) {
        let changed = slots.iter().map(|(keyspace, slot)| self.leaf_of_slot(*keyspace, *slot, None));
        let (ops, writes): (Vec<_>, _) = changed.unzip();
        (ops.into_iter().flatten().collect(), writes)
    }

    /// Completes or cancels a change announced by [`AntiEntropy::change_slots`]. `are_marked` is whether its
    /// operations reached the disk.
    pub(crate) fn slots_changed(
        &mut self,
        ctx: &StepContext,
        slots: &[(KeyspaceId, Slot)],
        writes: Vec<TreeWrite>,
        are_marked: bool,
    ) {
        for slots in slots.chunk_by(|one, next| one.0 == next.0) {
            self.range_digests.forget(storage_key::slots(slots[0].0, slots[0].1, slots[slots.len() - 1].1));
        }
        writes.into_iter().for_each(|write| self.written(ctx.config, write, are_marked));
    }

    /// Resets the leaves of slots that were emptied and will no longer be compared.
    pub(crate) fn slots_emptied(&mut self, ctx: &mut StepContext, slots: &[(KeyspaceId, Slot)]) {
        for (keyspace, slot) in slots.iter().copied() {
            let tree = self.trees.get(&keyspace).filter(|_| self.loaded);
            if let Some(begun) = tree.and_then(|tree| tree.begin_rescan(slot)) {
                self.settle_leaf(ctx, keyspace, slot, begun, Total::default());
            }
        }
    }

    fn leaf_of_slot(
        &mut self,
        keyspace: KeyspaceId,
        slot: Slot,
        change: Option<Change>,
    ) -> (Option<WriteOp>, TreeWrite) {
        let tree = self.trees.entry(keyspace).or_insert_with(Tree::new);
        if !self.loaded {
            tree.invalidate(slot);
        }
        let (record, write) = tree.change(slot, change);
        (record.map(|leaf| merge_leaf(keyspace, slot, leaf)), TreeWrite { keyspace, key: None, write })
    }

    /// Marks the leaf of a slot as stale, on disk too, although none of its keys is written. Returns `None`
    /// if it is already marked or has no keys.
    fn invalidate_slot(&mut self, keyspace: KeyspaceId, slot: Slot) -> Option<(WriteOp, TreeWrite)> {
        let tree = self.trees.entry(keyspace).or_insert_with(Tree::new);
        if !self.loaded {
            tree.invalidate(slot);
        } else if tree.is_blank(slot) {
            return None;
        }
        let (record, write) = tree.change(slot, None);
        let Some(leaf) = record else {
            tree.done(write, true);
            return None;
        };
        Some((merge_leaf(keyspace, slot, leaf), TreeWrite { keyspace, key: None, write }))
    }

    /// Like [`AntiEntropy::invalidate_slot`], for one batch of the slots from `first` to `last`. Returns the
    /// last slot handled and the operations to write.
    pub(crate) fn invalidate_slots(
        &mut self,
        keyspace: KeyspaceId,
        first: Slot,
        last: Slot,
    ) -> (Slot, Vec<(WriteOp, TreeWrite)>) {
        self.range_digests.forget(SlotRange { first, last }.objects(keyspace));
        let mut first = first.0;
        loop {
            let upto = last.0.min(first.saturating_add(LEAVES_AT_ONCE - 1));
            let slots = (first..=upto).map(Slot);
            let doubted: Vec<_> = slots.filter_map(|slot| self.invalidate_slot(keyspace, slot)).collect();
            if !doubted.is_empty() || upto >= last.0 {
                return (Slot(upto), doubted);
            }
            first = upto + 1;
        }
    }

    /// Returns whether the leaves have been loaded.
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded
    }

    /// Applies the outcome of a completed batch to its leaf.
    pub(crate) fn written(&mut self, config: &Config, write: TreeWrite, is_ok: bool) {
        let TreeWrite { keyspace, key, write } = write;
        if let Some(key) = key {
            self.range_digests.written(&key);
        }
        let Some(tree) = self.trees.get_mut(&keyspace) else { return };
        match mutant!(config, TreeForgetsAWrite) && write.slot.0.is_multiple_of(3) {
            false => tree.done(write, is_ok),
            true => tree.forget(write),
        }
    }

    /// Drops all state of a keyspace that no longer exists.
    pub(crate) fn forget(&mut self, keyspace: KeyspaceId) {
        self.trees.remove(&keyspace);
        self.roots.remove(&keyspace);
        self.proofs
            .extract_if((keyspace, NodeId(0))..=(keyspace, NodeId(u64::MAX)), |_, _| true)
            .for_each(drop);
        self.range_digests.forget(storage_key::objects(keyspace));
    }

    /// Returns the sum of a slot's leaf, or `None` if it is currently unknown.
    pub(crate) fn leaf(&self, keyspace: KeyspaceId, slot: Slot) -> Option<Sum> {
        if !self.loaded {
            return None;
        }
        self.trees.get(&keyspace).map_or(Some(Sum::default()), |tree| tree.sum(slot))
    }

    /// Returns the number of stale leaves.
    pub(crate) fn stale_leaves(&self) -> usize {
        self.trees.values().map(Tree::stale).sum()
    }

    /// Starts loading the leaves from disk.
    pub(crate) fn load(&mut self, ctx: &mut StepContext) {
        let (from, to) = storage_key::leaves();
        self.scan_leaves(ctx, from, to);
    }

    fn scan_leaves(&mut self, ctx: &mut StepContext, from: Bytes, to: Bytes) {
        let page = PageSize::heads(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(ctx, Task::Leaves { to: to.clone() }, (from, to), page);
    }

    /// Loads a page of leaf records.
    pub(crate) fn leaves_scanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        to: Bytes,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Ok(page) = result else {
            ctx.set_timer(ctx.now.after(LOAD_RETRY_MS), Timer::LoadLeaves);
            return;
        };
        for (key, record) in &page.entries {
            let Some((keyspace, slot)) = storage_key::parse_leaf(key) else { continue };
            let tree = self.trees.entry(keyspace).or_insert_with(Tree::new);
            match LeafRecord::decode(record) {
                Ok(leaf) => tree.load(slot, leaf),
                Err(malformed) => {
                    tree.invalidate(slot);
                    ctx.corrupt_record(key.clone(), malformed.to_string());
                }
            }
        }
        self.lost_leaves.extend(page.damaged);
        match page.next {
            Some(from) => self.scan_leaves(ctx, from, to),
            None => self.invalidate_lost_leaves(ctx, place),
        }
    }

    /// Starts reading the keys of `slots`, which must be sorted, to recompute their leaves. Returns the slots
    /// whose rescan began; the others have writes in flight.
    pub(super) fn rescan(
        &mut self,
        ctx: &mut StepContext,
        keyspace: KeyspaceId,
        slots: &[Slot],
        tries: u32,
    ) -> Vec<Slot> {
        let tree = self.trees.entry(keyspace).or_insert_with(Tree::new);
        let begun = |slot: &Slot| Some((*slot, tree.begin_rescan(*slot)?, Total::default()));
        let slots: Vec<_> = slots.iter().filter_map(begun).collect();
        let began = slots.iter().map(|(slot, ..)| *slot).collect();
        if let (Some((first, ..)), Some((last, ..))) = (slots.first(), slots.last()) {
            let (from, to) = SlotRange { first: *first, last: *last }.objects(keyspace);
            self.rescan_from(ctx, from, Rescan { keyspace, slots, tries, to });
        }
        began
    }

    fn rescan_from(&mut self, ctx: &mut StepContext, from: Bytes, mut rescan: Rescan) {
        let (number, (from, to)) = self.range_digests.next_page((&from, &rescan.to), |slot, known| {
            rescan
                .slots
                .iter_mut()
                .filter(|(of, ..)| *of == slot)
                .for_each(|(.., sum)| sum.join(known.total));
        });
        let page = PageSize::heads(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(ctx, Task::Leaf(rescan, (number, to.clone())), (from, to), page);
    }

    /// Handles a page of heads for a rescan.
    pub(crate) fn leaf_scanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        mut rescan: Rescan,
        (number, to): (PageNumber, Bytes),
        result: Result<ScanPage, StorageFailure>,
    ) {
        let page = match result {
            Ok(page) if page.damaged.is_empty() => page,
            // A sum over only the readable keys would be meaningless.
            _ => {
                self.range_digests.read(number, None);
                let slots: Vec<Slot> = rescan.slots.iter().map(|(slot, ..)| *slot).collect();
                return self.rescanned(ctx, place, rescan.keyspace, &slots);
            }
        };
        self.scan_budget.spend(head_bytes(&page) + SCAN_COST_BYTES);
        let (keys, is_whole) = shares_of(ctx, page.entries);
        for (storage_key, share) in &keys {
            let slot = storage_key::slot_at(storage_key);
            rescan.slots.iter_mut().filter(|(of, ..)| *of == slot).for_each(|(.., sum)| sum.add(*share));
        }
        let (is_in_large_slot, to) = (page.next.is_some(), page.next.unwrap_or(to));
        self.range_digests.read(number, is_whole.then(|| Shares { keys, to: to.clone(), is_in_large_slot }));
        if to < rescan.to {
            return self.rescan_from(ctx, to, rescan);
        }
        let Rescan { keyspace, slots, tries, .. } = rescan;
        let (mut done, mut disturbed) = (Vec::new(), Vec::new());
        for (slot, begun, sum) in slots {
            let settled = self.settle_leaf(ctx, keyspace, slot, begun, sum);
            if settled || tries >= RESCANS_MAX { done.push(slot) } else { disturbed.push(slot) }
        }
        let again = self.rescan(ctx, keyspace, &disturbed, tries + 1);
        done.extend(disturbed.into_iter().filter(|slot| !again.contains(slot)));
        self.rescanned(ctx, place, keyspace, &done);
    }

    /// Settles a leaf with the total of its slot's keys. Returns `false` if the result was discarded.
    pub(super) fn settle_leaf(
        &mut self,
        ctx: &mut StepContext,
        keyspace: KeyspaceId,
        slot: Slot,
        begun: u64,
        sum: Total,
    ) -> bool {
        let Some(tree) = self.trees.get_mut(&keyspace) else { return false };
        let (record, write) = match tree.settle(slot, begun, sum) {
            Settled::AsKnown => return true,
            Settled::Disturbed => return false,
            Settled::Fresh(record, write) => (record, write),
            Settled::Corrected(record, write) => {
                ctx.effects.push(Effect::Notice(Notice::LeafCorrected { keyspace, slot }));
                (record, write)
            }
        };
        ctx.counters.leaves_rescanned += 1;
        let op = WriteOp::Put { key: storage_key::leaf(keyspace, slot), record: record.record() };
        let ticket = self.tasks.ticket(ctx, Task::Settled(TreeWrite { keyspace, key: None, write }));
        ctx.effects.push(Effect::Write { ticket, ops: vec![op], durability: Durability::None });
        true
    }
}

fn merge_leaf(keyspace: KeyspaceId, slot: Slot, leaf: LeafRecord) -> WriteOp {
    WriteOp::Merge { key: storage_key::leaf(keyspace, slot), record: leaf.record() }
}

/// Returns the size of the keys and heads of a page.
pub(super) fn head_bytes(page: &ScanPage) -> usize {
    page.entries.iter().map(|(key, record)| key.len() + record.head.len()).sum()
}

/// Returns what each head of a page adds to its leaf, by storage key, and whether all heads could be decoded.
pub(super) fn shares_of(ctx: &mut StepContext, entries: Vec<(Bytes, Record)>) -> (Vec<(Bytes, Share)>, bool) {
    let (mut keys, mut is_whole) = (Vec::with_capacity(entries.len()), true);
    for (storage_key, record) in entries {
        let Some((_, key)) = storage_key::parse_object(&storage_key) else { continue };
        match codec::outline_with_size(&record.head) {
            Ok((state, value_bytes)) => keys.push((storage_key, Share::of(&key, &state, value_bytes))),
            Err(malformed) => {
                is_whole = false;
                ctx.corrupt_record(storage_key, malformed.to_string());
            }
        }
    }
    (keys, is_whole)
}
