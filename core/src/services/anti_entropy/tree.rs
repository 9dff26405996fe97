//! The in-memory Merkle tree of a keyspace: 256 branches of 256 leaves, with one leaf per slot.
//!
//! ```text
//!   a write:   change ─▶ (record for its batch) ─▶ storage ─▶ done
//!   a rescan:  begin ─▶ the slot's keys are read ─▶ settle ─▶ (record) ─▶ storage ─▶ done
//! ```
//!
//! A *fresh* leaf is the sum over what the disk holds once all writes in flight are done. A leaf becomes
//! *stale* through a write whose previous state is unknown (an `lww` put in a small slot), or through a failed write.
//! A rescan *settles* the leaf, making it fresh again, only if no write to the leaf was in flight when it began
//! and none arrived since. Only then did it read exactly the keys that the leaf covers.
//!
//! A fresh leaf may lack its slot counts. That does not affect comparisons, and a rescan restores them.

use crate::base::ring::Slot;
use crate::model::leaf::{Change, LeafRecord, SlotCounts, Sum, Total};
use crate::model::slot_range::{BRANCHES, LEAVES};

/// A branch with up to this many leaves allocates no spare capacity.
const FEW_LEAVES: usize = 4;

/// One keyspace's tree.
pub(crate) struct Tree {
    branches: Vec<Option<Box<Branch>>>,
    /// The sum of all branches.
    sum: Sum,
    stale: usize,
}

/// The allocated leaves of a branch, their sum, and the number of stale ones. The other leaves have no keys
/// and use no memory, which matters because a small keyspace has a few leaves in nearly every branch.
#[derive(Default)]
struct Branch {
    /// A bit for each leaf, set for those in `leaves`.
    known: [u64; LEAVES / 64],
    /// The allocated leaves, in slot order.
    leaves: Vec<Leaf>,
    sum: Sum,
    stale: usize,
}

impl Branch {
    /// Returns whether the leaf of a slot is allocated, and its index in `leaves`.
    fn position(&self, slot: Slot) -> (bool, usize) {
        let (word, bit) = Branch::bit(slot);
        let before = self.known[..word].iter().map(|bits| bits.count_ones()).sum::<u32>();
        let at = before + (self.known[word] & (bit - 1)).count_ones();
        (self.known[word] & bit != 0, at as usize)
    }

    fn bit(slot: Slot) -> (usize, u64) {
        let leaf = usize::from(slot.0) % LEAVES;
        (leaf / 64, 1 << (leaf % 64))
    }
}

#[derive(Clone, Copy, Default)]
struct Leaf {
    sum: Sum,
    counts: SlotCounts,
    /// Whether the slot counts are unknown. The sum may still be known.
    counts_unknown: bool,
    /// The number of writes submitted so far.
    writes: u64,
    /// The number of submitted writes that have not completed.
    in_flight: u32,
    stale: bool,
    /// Whether the leaf is marked stale on disk, or will be before any write submitted from now on.
    marked: bool,
    /// How often a rescan has changed the leaf. It may wrap, because it is compared only across one read of a head.
    generation: u8,
}

/// The effect of one write on a leaf, held until the write completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeafWrite {
    pub(crate) slot: Slot,
    kind: WriteKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteKind {
    /// Adds to the sum and the slot counts.
    Adds(Total),
    /// Marks the leaf as stale on disk.
    Marks,
    /// Writes no leaf record, because the leaf is already marked stale on disk.
    Silent,
    /// Stores what a rescan found.
    Settles,
}

/// How a rescan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settled {
    /// The leaf was fresh and correct.
    AsKnown,
    /// The leaf was stale, or its slot counts differed from what was read.
    Fresh(LeafRecord, LeafWrite),
    /// The leaf was fresh but wrong. This indicates a bug, or a disk whose contents changed.
    Corrected(LeafRecord, LeafWrite),
    /// Writes arrived during the rescan.
    Disturbed,
}

impl Tree {
    pub(crate) fn new() -> Tree {
        Tree { branches: (0..BRANCHES).map(|_| None).collect(), sum: Sum::default(), stale: 0 }
    }

    fn leaf(&self, slot: Slot) -> Option<&Leaf> {
        let branch = self.branches[usize::from(branch_of(slot))].as_ref()?;
        let (is_known, at) = branch.position(slot);
        is_known.then(|| &branch.leaves[at])
    }

    /// Returns the leaf, allocating it if necessary, and the aggregates that [`Leaf::set`] keeps up to date.
    fn leaf_mut(&mut self, slot: Slot) -> (&mut Leaf, Aggregates<'_>) {
        let branch = self.branches[usize::from(branch_of(slot))].get_or_insert_default();
        let (is_known, at) = branch.position(slot);
        if !is_known {
            let (word, bit) = Branch::bit(slot);
            branch.known[word] |= bit;
            if branch.leaves.len() < FEW_LEAVES {
                branch.leaves.reserve_exact(1);
            }
            branch.leaves.insert(at, Leaf::default());
        }
        let Branch { leaves, sum, stale, .. } = &mut **branch;
        (&mut leaves[at], Aggregates([(sum, stale), (&mut self.sum, &mut self.stale)]))
    }

    /// Returns the sum over the keys of a slot, or `None` if its leaf is stale.
    pub(crate) fn sum(&self, slot: Slot) -> Option<Sum> {
        self.leaf(slot).map_or(Some(Sum::default()), |leaf| (!leaf.stale).then_some(leaf.sum))
    }

    /// Returns the counts of a slot, excluding writes in flight, or `None` if they are unknown.
    pub(crate) fn counts(&self, slot: Slot) -> Option<SlotCounts> {
        self.leaf(slot).map_or(Some(SlotCounts::NONE), |leaf| {
            (!leaf.stale && !leaf.counts_unknown).then_some(leaf.counts)
        })
    }

    /// Returns the generation of a fresh leaf. While it is the same, the leaf has not been stale.
    pub(crate) fn generation(&self, slot: Slot) -> Option<u8> {
        self.leaf(slot).filter(|leaf| !leaf.stale).map(|leaf| leaf.generation)
    }

    /// Returns an estimate of the number of keys in a slot, even if its leaf is stale.
    pub(crate) fn last_known_keys(&self, slot: Slot) -> u64 {
        self.leaf(slot).map_or(0, |leaf| u64::try_from(leaf.counts.keys).unwrap_or(0))
    }

    /// Returns the sum of all leaves of a branch, or `None` if one of them is stale.
    pub(crate) fn branch_sum(&self, branch: u8) -> Option<Sum> {
        let branch = self.branches[usize::from(branch)].as_ref();
        branch.map_or(Some(Sum::default()), |branch| (branch.stale == 0).then_some(branch.sum))
    }

    /// Returns the branches that are allocated.
    pub(crate) fn known_branches(&self) -> impl Iterator<Item = u8> + '_ {
        (0..=u8::MAX).zip(&self.branches).filter_map(|(number, branch)| branch.as_ref().map(|_| number))
    }

    /// Returns the number of stale leaves.
    pub(crate) fn stale(&self) -> usize {
        self.stale
    }

    /// Returns the sum of all leaves, or `None` if one of them is stale.
    pub(crate) fn whole_sum(&self) -> Option<Sum> {
        (self.stale == 0).then_some(self.sum)
    }

    /// Loads a leaf from its record at startup.
    pub(crate) fn load(&mut self, slot: Slot, record: LeafRecord) {
        let (leaf, whole) = self.leaf_mut(slot);
        if leaf.stale {
            // A write before loading has already made the leaf stale.
            leaf.writes = leaf.writes.max(record.to);
            return;
        }
        leaf.writes = record.to;
        leaf.marked = record.stale;
        (leaf.counts, leaf.counts_unknown) = (record.counts.unwrap_or_default(), record.counts.is_none());
        leaf.set(whole, record.sum, record.stale || record.from != 0);
    }

    /// Registers a submitted write to a key of `slot`. `change` is `None` if the key's previous state is
    /// unknown. Returns the leaf record to add to the write's batch as a merge.
    pub(crate) fn change(&mut self, slot: Slot, change: Option<Change>) -> (Option<LeafRecord>, LeafWrite) {
        let (leaf, whole) = self.leaf_mut(slot);
        let from = leaf.writes;
        leaf.writes += 1;
        leaf.in_flight += 1;
        if change.is_none() {
            leaf.set(whole, leaf.sum, true);
        }
        let to = leaf.writes;
        let (record, kind) = match change.filter(|_| !leaf.stale) {
            Some(Change { sum, counts }) => {
                leaf.counts_unknown |= counts.is_none();
                let adds = WriteKind::Adds(Total { sum, counts: counts.unwrap_or_default() });
                (Some(LeafRecord { from, to, sum, counts, stale: false }), adds)
            }
            None if leaf.marked => (None, WriteKind::Silent),
            None => (Some(LeafRecord { from, to, stale: true, ..LeafRecord::default() }), WriteKind::Marks),
        };
        (record, LeafWrite { slot, kind })
    }

    /// Applies the outcome of a completed write.
    pub(crate) fn done(&mut self, write: LeafWrite, is_ok: bool) {
        let (leaf, whole) = self.leaf_mut(write.slot);
        assert!(leaf.in_flight > 0, "a leaf write completes only once");
        leaf.in_flight -= 1;
        match (write.kind, is_ok) {
            (WriteKind::Adds(Total { sum, counts }), true) => {
                leaf.counts = leaf.counts.and(counts).normalized();
                let mut all = leaf.sum;
                all.join(sum);
                leaf.set(whole, all, leaf.stale);
            }
            (WriteKind::Marks, true) => leaf.marked = leaf.stale,
            (WriteKind::Silent, true) | (WriteKind::Settles, _) => {}
            // Later writes may have computed their changes from this one.
            (_, false) => {
                leaf.marked = false;
                leaf.set(whole, leaf.sum, true);
            }
        }
    }

    /// Completes a write without adding it to the sum. Only used by `Mutant::TreeForgetsAWrite`.
    pub(crate) fn forget(&mut self, write: LeafWrite) {
        let (leaf, _) = self.leaf_mut(write.slot);
        leaf.in_flight -= 1;
    }

    /// Returns whether the leaf has no keys, like a leaf without a record.
    pub(crate) fn is_blank(&self, slot: Slot) -> bool {
        let is_blank = |leaf: &Leaf| !leaf.stale && leaf.in_flight == 0 && leaf.sum == Sum::default();
        self.leaf(slot).is_none_or(is_blank)
    }

    /// Marks the leaf as stale.
    pub(crate) fn invalidate(&mut self, slot: Slot) {
        let (leaf, whole) = self.leaf_mut(slot);
        if !leaf.stale {
            leaf.marked = false;
            leaf.set(whole, leaf.sum, true);
        }
    }

    /// Returns the write count to pass to [`Tree::settle`], or `None` if a write is in flight and a rescan
    /// cannot begin.
    pub(crate) fn begin_rescan(&self, slot: Slot) -> Option<u64> {
        match self.leaf(slot) {
            None => Some(0),
            Some(leaf) => (leaf.in_flight == 0).then_some(leaf.writes),
        }
    }

    /// Ends a rescan that read all keys of the slot and found the total `found`.
    pub(crate) fn settle(&mut self, slot: Slot, begun: u64, found: Total) -> Settled {
        if found == Total::default() && self.leaf(slot).is_none() {
            return Settled::AsKnown;
        }
        let (leaf, whole) = self.leaf_mut(slot);
        if leaf.writes != begun || leaf.in_flight > 0 {
            return Settled::Disturbed;
        }
        let Total { sum, counts } = found;
        let was_wrong = !leaf.stale && leaf.sum != sum;
        if !leaf.stale && !was_wrong && !leaf.counts_unknown && leaf.counts == counts {
            return Settled::AsKnown;
        }
        (leaf.counts, leaf.counts_unknown) = (counts, false);
        leaf.marked = false;
        leaf.set(whole, sum, false);
        leaf.generation = leaf.generation.wrapping_add(1);
        leaf.in_flight += 1;
        // This record supersedes all earlier records of the leaf.
        let record = LeafRecord { from: 0, to: leaf.writes, sum, counts: Some(counts), stale: false };
        let write = LeafWrite { slot, kind: WriteKind::Settles };
        if was_wrong { Settled::Corrected(record, write) } else { Settled::Fresh(record, write) }
    }
}

/// The aggregates of a branch and of the tree: the sum of the leaves, and the number of stale ones.
struct Aggregates<'a>([(&'a mut Sum, &'a mut usize); 2]);

impl Leaf {
    /// Sets the leaf's sum and staleness, and updates the aggregates.
    fn set(&mut self, whole: Aggregates<'_>, sum: Sum, stale: bool) {
        for (all, stales) in whole.0 {
            all.join(sum.without(self.sum));
            *stales = *stales + usize::from(stale) - usize::from(self.stale);
        }
        (self.sum, self.stale) = (sum, stale);
    }
}

/// Returns the branch of a slot.
pub(crate) fn branch_of(slot: Slot) -> u8 {
    (slot.0 >> 8) as u8
}

/// Returns the slots of a branch.
pub(crate) fn slots_of(branch: u8) -> impl Iterator<Item = Slot> {
    (0..LEAVES as u16).map(move |leaf| Slot(u16::from(branch) << 8 | leaf))
}

#[cfg(test)]
#[path = "tree_test.rs"]
mod tree_test;
