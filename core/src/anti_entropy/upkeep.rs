//! The trees kept up to date: by every write, by a scan of all leaves at the start, by rescans of leaves
//! that are stale.
//!
//! In: writes of objects and what became of them, pages of scans. Out: the records of leaves that go with
//! the objects. Absent: what is compared with whom; see `exchange`.

use super::tree::{LeafWrite, Settled, Tree};
use super::twigs::{PageNumber, Shares};
use super::{AntiEntropy, Task};
use crate::catalog::Protocol;
use crate::config::Config;
use crate::event::{Durability, Effect, Notice, Record, ScanPage, StorageFailure, WriteOp};
use crate::id::{KeyspaceId, NodeId};
use crate::leaf::{Change, LeafRecord, Share, Sum, Total};
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::Slot;
use crate::storage_key;
use crate::stretch::Stretch;
use crate::target::Target;
use crate::turn::{PageSize, Timer, Turn};
use crate::version::codec;
use bytes::Bytes;

/// What a scan weighs beside the heads that it reads.
const SCAN_COST_BYTES: usize = 1 << 10;
/// Records of a page of leaves, or of heads for a rescan: some hundreds of microseconds of this node's time.
pub(super) const PAGE_RECORDS: usize = 512;
pub(super) const PAGE_BYTES: usize = 256 << 10;
/// Slots whose leaves are doubted at once.
const LEAVES_AT_ONCE: u16 = 256;
/// How often a rescan that writes disturbed begins anew at once.
const RESCANS_MAX: u32 = 3;
/// How long after a failed scan of the leaves it is tried again.
pub(super) const LOAD_RETRY_MS: u64 = 1_000;

/// A leaf's part in a batch, until storage is done with it.
#[derive(Clone, Debug)]
pub(crate) struct TreeWrite {
    keyspace: KeyspaceId,
    /// The storage key that the batch writes, if the batch writes more than the leaf.
    key: Option<Bytes>,
    write: LeafWrite,
}

/// The keys of some slots being read anew, in one scan.
pub(crate) struct Rescan {
    keyspace: KeyspaceId,
    /// In order; when each was begun, and what its keys add up to so far.
    slots: Vec<(Slot, u64, Total)>,
    tries: u32,
    to: Bytes,
}

impl AntiEntropy {
    /// A write of a key is about to be submitted, which takes it from `old` to `new`. Answers what goes into
    /// the same batch, and what [`AntiEntropy::written`] is told when storage is done with it.
    pub(crate) fn change(&mut self, target: &Target, old: Share, new: Share) -> (Option<WriteOp>, TreeWrite) {
        self.leaf_of_write(target, Some(Change::between(old, new)))
    }

    /// As [`AntiEntropy::change`], where nobody knows what the key was before: its leaf turns stale.
    pub(crate) fn change_unread(&mut self, target: &Target) -> (Option<WriteOp>, TreeWrite) {
        self.leaf_of_write(target, None)
    }

    fn leaf_of_write(&mut self, target: &Target, change: Option<Change>) -> (Option<WriteOp>, TreeWrite) {
        let (op, write) = self.leaf_of_slot(target.entry.id, target.token.slot(), change);
        (op, TreeWrite { key: Some(target.storage_key.clone()), ..write })
    }

    /// Any keys of these slots are about to change past the log. Answers what the disk must hold before, and what
    /// [`AntiEntropy::slots_changed`] is told afterwards.
    pub(crate) fn change_slots(&mut self, slots: &[(KeyspaceId, Slot)]) -> (Vec<WriteOp>, Vec<TreeWrite>) {
        let changed = slots.iter().map(|(keyspace, slot)| self.leaf_of_slot(*keyspace, *slot, None));
        let (ops, writes): (Vec<_>, _) = changed.unzip();
        (ops.into_iter().flatten().collect(), writes)
    }

    /// That change is over, or will not be. `are_marked`: the disk holds what it had to.
    pub(crate) fn slots_changed(
        &mut self,
        turn: &Turn,
        slots: &[(KeyspaceId, Slot)],
        writes: Vec<TreeWrite>,
        are_marked: bool,
    ) {
        for slots in slots.chunk_by(|one, next| one.0 == next.0) {
            self.twigs.forget(storage_key::slots(slots[0].0, slots[0].1, slots[slots.len() - 1].1));
        }
        writes.into_iter().for_each(|write| self.written(turn.config, write, are_marked));
    }

    /// These slots have no keys now, and nobody will compare them.
    pub(crate) fn slots_emptied(&mut self, turn: &mut Turn, slots: &[(KeyspaceId, Slot)]) {
        for (keyspace, slot) in slots.iter().copied() {
            let tree = self.trees.get(&keyspace).filter(|_| self.loaded);
            if let Some(begun) = tree.and_then(|tree| tree.begin_rescan(slot)) {
                self.settle_leaf(turn, keyspace, slot, begun, Total::default());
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
            tree.doubt(slot);
        }
        let (record, write) = tree.change(slot, change);
        (record.map(|leaf| self.merge_leaf(keyspace, slot, leaf)), TreeWrite { keyspace, key: None, write })
    }

    /// The leaf of a slot turns stale, on the disk, too, though no key of it is written. None: it was so, or stands for
    /// no keys.
    fn doubt_slot(&mut self, keyspace: KeyspaceId, slot: Slot) -> Option<(WriteOp, TreeWrite)> {
        let tree = self.trees.entry(keyspace).or_insert_with(Tree::new);
        if !self.loaded {
            tree.doubt(slot);
        } else if tree.is_blank(slot) {
            return None;
        }
        let (record, write) = tree.change(slot, None);
        let Some(leaf) = record else {
            tree.done(write, true);
            return None;
        };
        Some((self.merge_leaf(keyspace, slot, leaf), TreeWrite { keyspace, key: None, write }))
    }

    /// As [`AntiEntropy::doubt_slot`], for slots from the first to the last, some at a time: up to which it came, and what the disk
    /// must be told.
    pub(crate) fn doubt_some(
        &mut self,
        keyspace: KeyspaceId,
        first: Slot,
        last: Slot,
    ) -> (Slot, Vec<(WriteOp, TreeWrite)>) {
        self.twigs.forget(Stretch { first, last }.objects(keyspace));
        let mut first = first.0;
        loop {
            let upto = last.0.min(first.saturating_add(LEAVES_AT_ONCE - 1));
            let slots = (first..=upto).map(Slot);
            let doubted: Vec<_> = slots.filter_map(|slot| self.doubt_slot(keyspace, slot)).collect();
            if !doubted.is_empty() || upto >= last.0 {
                return (Slot(upto), doubted);
            }
            first = upto + 1;
        }
    }

    /// Whether it is known which leaves stand for keys.
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded
    }

    /// Storage is done with a batch.
    pub(crate) fn written(&mut self, config: &Config, write: TreeWrite, is_ok: bool) {
        let TreeWrite { keyspace, key, write } = write;
        if let Some(key) = key.filter(|_| !config.has(Mutant::TwigOutlivesWrite)) {
            self.twigs.written(&key);
        }
        let Some(tree) = self.trees.get_mut(&keyspace) else { return };
        match config.has(Mutant::TreeForgetsAWrite) && write.slot.0.is_multiple_of(3) {
            true => tree.forget(write),
            false => tree.done(write, is_ok),
        }
    }

    /// A keyspace is gone.
    pub(crate) fn forget(&mut self, keyspace: KeyspaceId) {
        self.trees.remove(&keyspace);
        self.roots.remove(&keyspace);
        self.proofs
            .extract_if((keyspace, NodeId(0))..=(keyspace, NodeId(u64::MAX)), |_, _| true)
            .for_each(drop);
        self.twigs.forget(storage_key::objects(keyspace));
    }

    /// What this node's tree says of a slot; None if it does not know at this moment.
    pub(crate) fn leaf(&self, keyspace: KeyspaceId, slot: Slot) -> Option<Sum> {
        if !self.loaded {
            return None;
        }
        self.trees.get(&keyspace).map_or(Some(Sum::default()), |tree| tree.sum(slot))
    }

    /// Leaves whose sum is not known.
    pub(crate) fn stale_leaves(&self) -> usize {
        self.trees.values().map(Tree::stale).sum()
    }

    /// Reads the leaves that the disk has.
    pub(crate) fn load(&mut self, turn: &mut Turn) {
        let (from, to) = storage_key::leaves();
        self.scan_leaves(turn, from, to);
    }

    fn scan_leaves(&mut self, turn: &mut Turn, from: Bytes, to: Bytes) {
        let page = PageSize::heads(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(turn, Task::Leaves { to: to.clone() }, (from, to), page);
    }

    /// Some leaves have come.
    pub(crate) fn leaves_scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        to: Bytes,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Ok(page) = result else {
            turn.set_timer(turn.now.after(LOAD_RETRY_MS), Timer::LoadLeaves);
            return;
        };
        for (key, record) in &page.entries {
            let Some((keyspace, slot)) = storage_key::parse_leaf(key) else { continue };
            let tree = self.trees.entry(keyspace).or_insert_with(Tree::new);
            match LeafRecord::decode(record) {
                Ok(leaf) => tree.load(slot, leaf),
                Err(malformed) => {
                    tree.doubt(slot);
                    turn.corrupt_record(key.clone(), malformed.to_string());
                }
            }
        }
        self.lost_leaves.extend(page.damaged);
        match page.next {
            Some(from) => self.scan_leaves(turn, from, to),
            None => self.doubt_lost_leaves(turn, place),
        }
    }

    /// Reads the keys of slots, which are in order, to know what their leaves stand for. Answers for which it
    /// has begun; under the others writes are under way.
    pub(super) fn rescan(
        &mut self,
        turn: &mut Turn,
        keyspace: KeyspaceId,
        slots: &[Slot],
        tries: u32,
    ) -> Vec<Slot> {
        let tree = self.trees.entry(keyspace).or_insert_with(Tree::new);
        let begun = |slot: &Slot| Some((*slot, tree.begin_rescan(*slot)?, Total::default()));
        let slots: Vec<_> = slots.iter().filter_map(begun).collect();
        let began = slots.iter().map(|(slot, ..)| *slot).collect();
        if let (Some((first, ..)), Some((last, ..))) = (slots.first(), slots.last()) {
            let (from, to) = Stretch { first: *first, last: *last }.objects(keyspace);
            self.rescan_from(turn, from, Rescan { keyspace, slots, tries, to });
        }
        began
    }

    fn rescan_from(&mut self, turn: &mut Turn, from: Bytes, mut rescan: Rescan) {
        let (number, (from, to)) = self.twigs.next_page((&from, &rescan.to), None, |slot, known| {
            rescan.slots.iter_mut().filter(|(of, ..)| *of == slot).for_each(|(.., sum)| sum.join(known));
        });
        let page = PageSize::heads(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(turn, Task::Leaf(rescan, (number, to.clone())), (from, to), page);
    }

    /// Some keys of slots have come.
    pub(crate) fn leaf_scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        mut rescan: Rescan,
        (number, to): (PageNumber, Bytes),
        result: Result<ScanPage, StorageFailure>,
    ) {
        let page = match result {
            Ok(page) if page.damaged.is_empty() => page,
            // The sum of what can be read stands for nothing.
            _ => {
                self.twigs.read(number, None);
                let slots: Vec<Slot> = rescan.slots.iter().map(|(slot, ..)| *slot).collect();
                return self.rescanned(turn, place, rescan.keyspace, &slots);
            }
        };
        let bytes: usize = page.entries.iter().map(|(key, record)| key.len() + record.head.len()).sum();
        self.scan_budget.spend(bytes + SCAN_COST_BYTES);
        let (keys, is_whole) = shares_of(turn, page.entries);
        for (storage_key, share) in &keys {
            let slot = storage_key::slot_at(storage_key);
            rescan.slots.iter_mut().filter(|(of, ..)| *of == slot).for_each(|(.., sum)| sum.add(*share));
        }
        let (is_cut, to) = (page.next.is_some(), page.next.unwrap_or(to));
        self.twigs.read(number, is_whole.then(|| Shares { keys, to: to.clone(), is_cut }));
        if to < rescan.to {
            return self.rescan_from(turn, to, rescan);
        }
        let Rescan { keyspace, slots, tries, .. } = rescan;
        let (mut done, mut disturbed) = (Vec::new(), Vec::new());
        for (slot, begun, sum) in slots {
            let settled = self.settle_leaf(turn, keyspace, slot, begun, sum);
            if settled || tries >= RESCANS_MAX { done.push(slot) } else { disturbed.push(slot) }
        }
        let again = self.rescan(turn, keyspace, &disturbed, tries + 1);
        done.extend(disturbed.into_iter().filter(|slot| !again.contains(slot)));
        self.rescanned(turn, place, keyspace, &done);
    }

    /// What the keys of a slot add up to; whether that counts.
    pub(super) fn settle_leaf(
        &mut self,
        turn: &mut Turn,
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
                turn.effects.push(Effect::Notice(Notice::LeafCorrected { keyspace, slot }));
                (record, write)
            }
        };
        turn.counters.leaves_rescanned += 1;
        let op = WriteOp::Put { key: storage_key::leaf(keyspace, slot), record: self.stored_as(record) };
        let ticket = self.tasks.ticket(turn, Task::Settled(TreeWrite { keyspace, key: None, write }));
        turn.effects.push(Effect::Write { ticket, ops: vec![op], durability: Durability::None });
        true
    }

    /// The cluster was finalized for this protocol.
    pub(crate) fn finalized_for(&mut self, protocol: Protocol) {
        self.stores_tallies = protocol >= Protocol::V4;
    }

    fn stored_as(&self, leaf: LeafRecord) -> Record {
        LeafRecord { tally: leaf.tally.filter(|_| self.stores_tallies), ..leaf }.record()
    }

    fn merge_leaf(&self, keyspace: KeyspaceId, slot: Slot, leaf: LeafRecord) -> WriteOp {
        WriteOp::Merge { key: storage_key::leaf(keyspace, slot), record: self.stored_as(leaf) }
    }
}

/// What each head of a page adds to its leaf, by storage key, and whether all of them could be read.
pub(super) fn shares_of(turn: &mut Turn, entries: Vec<(Bytes, Record)>) -> (Vec<(Bytes, Share)>, bool) {
    let (mut keys, mut is_whole) = (Vec::with_capacity(entries.len()), true);
    for (storage_key, record) in entries {
        let Some((_, key)) = storage_key::parse_object(&storage_key) else { continue };
        match codec::weighed(&record.head) {
            Ok((state, value_bytes)) => keys.push((storage_key, Share::of(&key, &state, value_bytes))),
            Err(malformed) => {
                is_whole = false;
                turn.corrupt_record(storage_key, malformed.to_string());
            }
        }
    }
    (keys, is_whole)
}
