//! A keyspace's tree in memory: 256 branches of 256 leaves, a leaf for each slot.
//!
//! ```text
//!   a write:   change ─▶ (record for its batch) ─▶ storage ─▶ done
//!   a rescan:  begin ─▶ the slot's keys are read ─▶ settle ─▶ (record) ─▶ storage ─▶ done
//! ```
//!
//! A fresh leaf is the sum over what the disk holds once all writes under way are done. A leaf turns
//! stale by a write whose old state nobody knows (a register's) or by one that failed. A rescan counts only if no write of the leaf
//! was under way when it began and none came meanwhile: then what it read is exactly what the leaf stands for.
//! A fresh leaf may lack its tally; that concerns nobody who compares, and a rescan brings the tally back.
//!
//! In: writes, outcomes, rescans. Out: records for the disk, sums. Absent: keys, tickets, peers.

use crate::leaf::{Change, LeafRecord, Sum, Tally, Total};
use crate::ring::Slot;
use crate::stretch::{BRANCHES, LEAVES};

/// Up to so many leaves a branch keeps no room to spare.
const FEW_LEAVES: usize = 4;

/// One keyspace's tree.
pub(crate) struct Tree {
    branches: Vec<Option<Box<Branch>>>,
    /// Of all branches.
    sum: Sum,
    stale: usize,
}

/// Leaves of which there is something to know, what they add up to, and how many of them are stale. The others stand for no
/// keys and take no room: a keyspace of a few keys has a few leaves in nearly every branch.
#[derive(Default)]
struct Branch {
    /// A bit for each leaf, set for those in `leaves`.
    known: [u64; LEAVES / 64],
    /// In their order.
    leaves: Vec<Leaf>,
    sum: Sum,
    stale: usize,
}

impl Branch {
    /// Whether the leaf of a slot is known, and how many are before it.
    fn place(&self, slot: Slot) -> (bool, usize) {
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
    tally: Tally,
    /// The tally is not known, though the sum may be.
    untallied: bool,
    /// Writes submitted so far.
    writes: u64,
    /// Of them, not yet done.
    under_way: u32,
    stale: bool,
    /// The disk knows that it is stale, or will before anything that is written from now on.
    marked: bool,
}

/// A write's part in a leaf, until storage is done with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeafWrite {
    pub(crate) slot: Slot,
    kind: WriteKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteKind {
    /// Adds to the sum and the tally.
    Adds(Total),
    /// Says that the leaf is stale.
    Marks,
    /// Of a leaf that the disk knows to be stale.
    Silent,
    /// Stores what a rescan found.
    Settles,
}

/// How a rescan ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settled {
    /// The leaf was fresh and right.
    AsKnown,
    /// It was stale, or its tally was not what was read.
    Fresh(LeafRecord, LeafWrite),
    /// It was fresh and wrong: a bug, or a disk that is not what it was.
    Corrected(LeafRecord, LeafWrite),
    /// Writes came meanwhile.
    Disturbed,
}

impl Tree {
    pub(crate) fn new() -> Tree {
        Tree { branches: (0..BRANCHES).map(|_| None).collect(), sum: Sum::default(), stale: 0 }
    }

    fn leaf(&self, slot: Slot) -> Option<&Leaf> {
        let branch = self.branches[usize::from(branch_of(slot))].as_ref()?;
        let (is_known, at) = branch.place(slot);
        is_known.then(|| &branch.leaves[at])
    }

    /// The leaf, and what its branch and the tree know of all of them, to be kept in step by [`Leaf::set`].
    fn leaf_mut(&mut self, slot: Slot) -> (&mut Leaf, Whole<'_>) {
        let branch = self.branches[usize::from(branch_of(slot))].get_or_insert_default();
        let (is_known, at) = branch.place(slot);
        if !is_known {
            let (word, bit) = Branch::bit(slot);
            branch.known[word] |= bit;
            if branch.leaves.len() < FEW_LEAVES {
                branch.leaves.reserve_exact(1);
            }
            branch.leaves.insert(at, Leaf::default());
        }
        let Branch { leaves, sum, stale, .. } = &mut **branch;
        (&mut leaves[at], Whole([(sum, stale), (&mut self.sum, &mut self.stale)]))
    }

    /// What a leaf stands for: all of its keys, once all writes are done. None: stale.
    pub(crate) fn sum(&self, slot: Slot) -> Option<Sum> {
        self.leaf(slot).map_or(Some(Sum::default()), |leaf| (!leaf.stale).then_some(leaf.sum))
    }

    /// What the keys of a leaf come to, without the writes under way. None: not known.
    pub(crate) fn tally(&self, slot: Slot) -> Option<Tally> {
        self.leaf(slot)
            .map_or(Some(Tally::NONE), |leaf| (!leaf.stale && !leaf.untallied).then_some(leaf.tally))
    }

    /// What all leaves of a branch stand for. None: one of them is stale.
    pub(crate) fn branch_sum(&self, branch: u8) -> Option<Sum> {
        let branch = self.branches[usize::from(branch)].as_ref();
        branch.map_or(Some(Sum::default()), |branch| (branch.stale == 0).then_some(branch.sum))
    }

    /// The branches that stand for anything.
    pub(crate) fn known_branches(&self) -> impl Iterator<Item = u8> + '_ {
        (0..=u8::MAX).zip(&self.branches).filter_map(|(number, branch)| branch.as_ref().map(|_| number))
    }

    /// How many leaves are stale.
    pub(crate) fn stale(&self) -> usize {
        self.stale
    }

    /// What all leaves stand for. None: one of them is stale.
    pub(crate) fn whole_sum(&self) -> Option<Sum> {
        (self.stale == 0).then_some(self.sum)
    }

    /// What the disk says at the start.
    pub(crate) fn load(&mut self, slot: Slot, record: LeafRecord) {
        let (leaf, whole) = self.leaf_mut(slot);
        if leaf.stale {
            // Written before it was loaded, and marked by that.
            leaf.writes = leaf.writes.max(record.to);
            return;
        }
        leaf.writes = record.to;
        leaf.marked = record.stale;
        (leaf.tally, leaf.untallied) = (record.tally.unwrap_or_default(), record.tally.is_none());
        leaf.set(whole, record.sum, record.stale || record.from != 0);
    }

    /// A write of a key of `slot` is submitted; `change` is None where its old state is not known.
    /// Answers the record that goes into the write's own batch, as a merge.
    pub(crate) fn change(&mut self, slot: Slot, change: Option<Change>) -> (Option<LeafRecord>, LeafWrite) {
        let (leaf, whole) = self.leaf_mut(slot);
        let from = leaf.writes;
        leaf.writes += 1;
        leaf.under_way += 1;
        if change.is_none() {
            leaf.set(whole, leaf.sum, true);
        }
        let to = leaf.writes;
        let (record, kind) = match change.filter(|_| !leaf.stale) {
            Some(Change { sum, tally }) => {
                leaf.untallied |= tally.is_none();
                let adds = WriteKind::Adds(Total { sum, tally: tally.unwrap_or_default() });
                (Some(LeafRecord { from, to, sum, tally, stale: false }), adds)
            }
            None if leaf.marked => (None, WriteKind::Silent),
            None => (Some(LeafRecord { from, to, stale: true, ..LeafRecord::default() }), WriteKind::Marks),
        };
        (record, LeafWrite { slot, kind })
    }

    /// Storage is done with a write.
    pub(crate) fn done(&mut self, write: LeafWrite, is_ok: bool) {
        let (leaf, whole) = self.leaf_mut(write.slot);
        assert!(leaf.under_way > 0, "a write of a leaf is done once");
        leaf.under_way -= 1;
        match (write.kind, is_ok) {
            (WriteKind::Adds(Total { sum, tally }), true) => {
                leaf.tally = leaf.tally.and(tally).tidied();
                let mut all = leaf.sum;
                all.join(sum);
                leaf.set(whole, all, leaf.stale);
            }
            (WriteKind::Marks, true) => leaf.marked = leaf.stale,
            (WriteKind::Silent, true) | (WriteKind::Settles, _) => {}
            // Later writes may have counted on this one.
            (_, false) => {
                leaf.marked = false;
                leaf.set(whole, leaf.sum, true);
            }
        }
    }

    /// The bug of a write that the sum lacks (see `Mutant::TreeForgetsAWrite`).
    pub(crate) fn forget(&mut self, write: LeafWrite) {
        let (leaf, _) = self.leaf_mut(write.slot);
        leaf.under_way -= 1;
    }

    /// Whether it stands for no keys, as a leaf without a record does.
    pub(crate) fn is_blank(&self, slot: Slot) -> bool {
        let is_blank = |leaf: &Leaf| !leaf.stale && leaf.under_way == 0 && leaf.sum == Sum::default();
        self.leaf(slot).is_none_or(is_blank)
    }

    /// The sum is not trusted any more.
    pub(crate) fn doubt(&mut self, slot: Slot) {
        let (leaf, whole) = self.leaf_mut(slot);
        if !leaf.stale {
            leaf.marked = false;
            leaf.set(whole, leaf.sum, true);
        }
    }

    /// A rescan may begin now; answers what [`Tree::settle`] wants to know of it.
    pub(crate) fn begin_rescan(&self, slot: Slot) -> Option<u64> {
        match self.leaf(slot) {
            None => Some(0),
            Some(leaf) => (leaf.under_way == 0).then_some(leaf.writes),
        }
    }

    /// All keys of the slot have been read.
    pub(crate) fn settle(&mut self, slot: Slot, begun: u64, found: Total) -> Settled {
        if found == Total::default() && self.leaf(slot).is_none() {
            return Settled::AsKnown;
        }
        let (leaf, whole) = self.leaf_mut(slot);
        if leaf.writes != begun || leaf.under_way > 0 {
            return Settled::Disturbed;
        }
        let Total { sum, tally } = found;
        let was_wrong = !leaf.stale && leaf.sum != sum;
        if !leaf.stale && !was_wrong && !leaf.untallied && leaf.tally == tally {
            return Settled::AsKnown;
        }
        (leaf.tally, leaf.untallied) = (tally, false);
        leaf.marked = false;
        leaf.set(whole, sum, false);
        leaf.under_way += 1;
        // It takes the place of all records before it: those say nothing that it does not.
        let record = LeafRecord { from: 0, to: leaf.writes, sum, tally: Some(tally), stale: false };
        let write = LeafWrite { slot, kind: WriteKind::Settles };
        if was_wrong { Settled::Corrected(record, write) } else { Settled::Fresh(record, write) }
    }
}

/// What a branch, and the tree, know of all of their leaves: the sum, and how many are stale.
struct Whole<'a>([(&'a mut Sum, &'a mut usize); 2]);

impl Leaf {
    /// Changes what it stands for, and what its branch and the tree know.
    fn set(&mut self, whole: Whole<'_>, sum: Sum, stale: bool) {
        for (all, stales) in whole.0 {
            all.join(sum.without(self.sum));
            *stales = *stales + usize::from(stale) - usize::from(self.stale);
        }
        (self.sum, self.stale) = (sum, stale);
    }
}

/// The branch of a slot.
pub(crate) fn branch_of(slot: Slot) -> u8 {
    (slot.0 >> 8) as u8
}

/// The slots of a branch.
pub(crate) fn slots_of(branch: u8) -> impl Iterator<Item = Slot> {
    (0..LEAVES as u16).map(move |leaf| Slot(u16::from(branch) << 8 | leaf))
}

#[cfg(test)]
#[path = "tree_test.rs"]
mod tree_test;
