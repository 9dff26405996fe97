//! Counts a replica's own keys in a range, from the slot counts in the leaves where those are known, and from
//! heads elsewhere.
//!
//! ```text
//!   whole slots with known counts      ─▶ those counts
//!   other slots, and parts of a slot   ─▶ range digests and the heads between them
//!                                         (whole slots are settled, as by a rescan)
//!   a part that is longer than a page  ─▶ the slot's counts − its other keys, if those are few
//! ```
//!
//! A request reads a bounded number of pages, and the reply says how far it got. `census` chooses which
//! replica counts which slots.
//!
//! An `lww` write to a small slot reads nothing and leaves its counts unknown, so a count rereads the slots that were
//! recently written in that way.

use super::range_digests::{PageNumber, Shares};
use super::upkeep::{PAGE_BYTES, PAGE_RECORDS, shares_of};
use super::{AntiEntropy, Task};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::leaf::{SlotCounts, Total};
use crate::model::request::Counts;
use crate::model::slot_range::{BRANCHES, LEAVES, RANGE_SLOTS_MAX};
use crate::model::storage_key;
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::protocol::message::Message;
use crate::protocol::message::census::{CountReply, CountRequest};
use crate::protocol::message::pages::Range;
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;

/// The maximum number of count requests that wait for the disk at once.
const IN_FLIGHT_MAX: usize = 64;
/// The maximum number of pages of heads that one request may read.
const PAGES_MAX: u32 = 16;
/// Slots with conflicts are read together if they are at most this far apart.
const CONFLICT_GAP_SLOTS: usize = 16;

/// A count request in progress.
pub(super) struct Counting {
    requester: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    /// The start of the range that remains to be counted.
    from: Bytes,
    to: Bytes,
    /// The counts of the keys before `from`.
    counts: Counts,
    pages_left: u32,
    /// The original start of the range, as long as a subtraction may still be tried.
    beginning: Option<Bytes>,
}

/// A scan of heads for a count request.
pub(super) struct Reading {
    /// The slots in order, each with the write count at the start of its rescan (if the whole slot is read)
    /// and its total so far.
    slots: Vec<(Slot, Option<u64>, Total)>,
    /// The end of the range being read.
    to: Bytes,
    /// Set during a subtraction, when the keys being read are those of the slot *outside* the requested
    /// range. Holds the ranges of such keys that are still to be read.
    others: Option<Vec<(Bytes, Bytes)>>,
}

impl Reading {
    fn add(&mut self, slot: Slot, found: Total) {
        self.slots.iter_mut().filter(|(of, ..)| *of == slot).for_each(|(.., total)| total.join(found));
    }
}

impl AntiEntropy {
    /// Returns the counts of a slot from this node's tree, or `None` if they are currently unknown.
    pub(crate) fn slot_counts(&self, keyspace: KeyspaceId, slot: Slot) -> Option<SlotCounts> {
        if !self.loaded {
            return None;
        }
        self.trees.get(&keyspace).map_or(Some(SlotCounts::default()), |tree| tree.counts(slot))
    }

    /// Returns the counts of a run of slots, or `None` if those of any slot are currently unknown.
    fn run_counts(&self, keyspace: KeyspaceId, (first, last): (Slot, Slot)) -> Option<Counts> {
        let mut counts = Counts::default();
        for slot in first.0..=last.0 {
            counts.join(Counts::from_slot_counts(self.slot_counts(keyspace, Slot(slot))?));
        }
        Some(counts)
    }

    /// Returns the first part of a forward range in which this node may hold conflicts, or `None` if its counts
    /// rule them out in all of it.
    pub(crate) fn next_conflicts(&self, ctx: &StepContext, range: &Range) -> Option<Range> {
        if !self.loaded {
            return (!mutant!(ctx, UnknownCountIsZero)).then(|| range.clone());
        }
        let keyspace = storage_key::keyspace_of(&range.from);
        let tree = self.trees.get(&keyspace)?;
        let (begin, end) = (storage_key::slot_at(&range.from).0, storage_key::last_slot_before(&range.to).0);
        let slots_of = |branch| {
            begin.max(u16::from_be_bytes([branch, 0]))..=end.min(u16::from_be_bytes([branch, u8::MAX]))
        };
        let may_have = |slot: &u16| {
            tree.counts(Slot(*slot)).map_or(!mutant!(ctx, UnknownCountIsZero), |counts| counts.conflicts != 0)
        };
        let first = tree.known_branches().flat_map(slots_of).find(may_have)?;
        let near = |slot: &u16| (*slot..=end).skip(1).take(CONFLICT_GAP_SLOTS).find(may_have);
        let last = std::iter::successors(Some(first), near).take(PAGE_RECORDS).last()?;
        let objects = |slot| storage_key::object_range(keyspace, Slot(slot));
        Some(Range {
            from: objects(first).0.max(range.from.clone()),
            to: objects(last).1.min(range.to.clone()),
            backwards: false,
        })
    }

    /// Handles a count request from another node or from this one.
    pub(crate) fn count(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        requester: NodeId,
        wanted: CountRequest,
    ) {
        let CountRequest { op, from, to, may_subtract, runs } = wanted;
        let (keyspace, is_rebuilding) =
            (storage_key::keyspace_of(&from), !place.has_complete_data(&from, &to));
        // A truncated bound would sort before its own slot.
        let from = storage_key::object_range(keyspace, storage_key::slot_at(&from)).0.max(from);
        let is_valid = place.metadata_service.by_id(keyspace).is_some()
            && from < to
            && to <= storage_key::objects(keyspace).1;
        if !is_valid || is_rebuilding || self.counting >= IN_FLIGHT_MAX {
            return ctx.send(requester, Message::Counted(ctx.plan, CountReply::Unable { op, is_rebuilding }));
        }
        if !runs.is_empty() {
            let counts = runs.into_iter().map(|run| self.run_counts(keyspace, run)).collect();
            return ctx.send(requester, Message::Counted(ctx.plan, CountReply::Runs { op, counts }));
        }
        let (counts, beginning) = (Counts::default(), may_subtract.then(|| from.clone()));
        let counting =
            Counting { requester, op, keyspace, from, to, counts, pages_left: PAGES_MAX, beginning };
        self.continue_count(ctx, counting);
    }

    /// Adds up the slots with known counts, then reads the next ones.
    fn continue_count(&mut self, ctx: &mut StepContext, mut counting: Counting) {
        if counting.from >= counting.to {
            return answer(ctx, counting);
        }
        let keyspace = counting.keyspace;
        let objects = |slot: usize| storage_key::object_range(keyspace, Slot(slot as u16));
        let mut first = usize::from(storage_key::slot_at(&counting.from).0);
        // The slots before this one end within the range.
        let end = match storage_key::keyspace_of(&counting.to) == keyspace
            && counting.to < storage_key::objects(keyspace).1
        {
            true => usize::from(storage_key::slot_at(&counting.to).0),
            false => BRANCHES * LEAVES,
        };
        let begins_whole = counting.from == objects(first).0;
        if begins_whole {
            let known = (first..end).map_while(|slot| self.slot_counts(keyspace, Slot(slot as u16)));
            let passed = known.map(|counts| counting.counts.join(Counts::from_slot_counts(counts))).count();
            if passed > 0 {
                first += passed;
                (counting.from, counting.beginning) = (objects(first - 1).1, None);
            }
        }
        if counting.from >= counting.to || counting.pages_left == 0 {
            return answer(ctx, counting);
        }
        let is_unknown = |slot: &usize| self.slot_counts(keyspace, Slot(*slot as u16)).is_none();
        let last = (first + 1..end).take(usize::from(RANGE_SLOTS_MAX) - 1).take_while(is_unknown).last();
        let last = last.unwrap_or(first);
        let begin = |number: usize| {
            let is_whole = self.loaded && number < end && (begins_whole || number > first);
            let (slot, tree) = (Slot(number as u16), self.trees.get(&keyspace).filter(|_| is_whole));
            (slot, tree.and_then(|tree| tree.begin_rescan(slot)), Total::default())
        };
        let to = objects(last).1.min(counting.to.clone());
        let reading = Reading { slots: (first..=last).map(begin).collect(), to, others: None };
        let from = counting.from.clone();
        self.read_to_count(ctx, counting, reading, from);
    }

    fn read_to_count(
        &mut self,
        ctx: &mut StepContext,
        mut counting: Counting,
        mut reading: Reading,
        from: Bytes,
    ) {
        let end = reading.to.clone();
        let (number, (from, to)) =
            self.range_digests.next_page((&from, &end), |slot, it| reading.add(slot, it.total));
        counting.pages_left -= 1;
        self.counting += 1;
        let task = Task::Count(Box::new((counting, reading)), (number, to.clone()));
        let page = PageSize::heads(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.page(ctx, task, Range { from, to, backwards: false }, page);
    }

    /// Handles a page of heads for a count.
    pub(super) fn count_scanned(
        &mut self,
        ctx: &mut StepContext,
        (mut counting, mut reading): (Counting, Reading),
        (number, to): (PageNumber, Bytes),
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.counting -= 1;
        let Some(page) = result.ok().filter(|page| page.damaged.is_empty()) else {
            self.range_digests.read(number, None);
            let unable = CountReply::Unable { op: counting.op, is_rebuilding: false };
            return ctx.send(counting.requester, Message::Counted(ctx.plan, unable));
        };
        let (keys, is_whole) = shares_of(ctx, page.entries);
        keys.iter().for_each(|(key, share)| reading.add(storage_key::slot_at(key), Total::from(*share)));
        if !is_whole {
            reading.slots.iter_mut().for_each(|(_, begun, _)| *begun = None);
        }
        let (is_in_large_slot, upto) = (page.next.is_some(), page.next.unwrap_or(to));
        self.range_digests
            .read(number, is_whole.then(|| Shares { keys, to: upto.clone(), is_in_large_slot }));
        let has_more = upto < reading.to;
        let others = counting.beginning.take().filter(|_| has_more);
        let others = others.and_then(|beginning| self.others_of_slot(&counting, beginning));
        if has_more && counting.pages_left > 0 && others.is_none() {
            return self.read_to_count(ctx, counting, reading, upto);
        }
        if reading.others.is_some() {
            // If there are too many other keys, reply with just the first page of the range.
            return if has_more { answer(ctx, counting) } else { self.subtract(ctx, counting, reading) };
        }
        for (slot, begun, total) in reading.slots {
            counting.counts.join(Counts::from_slot_counts(total.counts));
            if let Some(begun) =
                begun.filter(|_| storage_key::object_range(counting.keyspace, slot).1 <= upto)
            {
                self.settle_leaf(ctx, counting.keyspace, slot, begun, total);
            }
        }
        counting.from = upto;
        match others {
            Some(others) => self.subtract(ctx, counting, others),
            None => self.continue_count(ctx, counting),
        }
    }

    /// Returns what must be read for a subtraction, or `None` if the range spans several slots or the slot's
    /// counts are unknown.
    fn others_of_slot(&self, counting: &Counting, beginning: Bytes) -> Option<Reading> {
        let slot = storage_key::slot_at(&beginning);
        let (first, end) = storage_key::object_range(counting.keyspace, slot);
        self.slot_counts(counting.keyspace, slot).filter(|_| counting.to <= end)?;
        let mut others = vec![(first, beginning), (counting.to.clone(), end.clone())];
        others.retain(|(from, to)| from < to);
        Some(Reading { slots: vec![(slot, None, Total::default())], to: end, others: Some(others) })
    }

    /// Reads the next range of other keys. After the last one, subtracts them from the slot's counts and
    /// replies.
    fn subtract(&mut self, ctx: &mut StepContext, mut counting: Counting, mut reading: Reading) {
        match reading.others.as_mut().and_then(Vec::pop) {
            Some((from, to)) if counting.pages_left > 0 => {
                return self.read_to_count(ctx, counting, Reading { to, ..reading }, from);
            }
            Some(_) => {}
            None => {
                if let Some((slot, _, others)) = reading.slots.first()
                    && let Some(all) = self.slot_counts(counting.keyspace, *slot)
                {
                    counting.counts = Counts::from_slot_counts(all.without(others.counts));
                    counting.from = counting.to.clone();
                }
            }
        }
        answer(ctx, counting);
    }
}

fn answer(ctx: &mut StepContext, counting: Counting) {
    let Counting { requester, op, from, to, counts, .. } = counting;
    ctx.send(requester, Message::Counted(ctx.plan, CountReply::Upto { op, upto: from.min(to), counts }));
}
