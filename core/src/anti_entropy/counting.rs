//! A replica counts its own keys of a range: by the tallies of leaves, and by heads where a leaf does not know.
//!
//! ```text
//!   whole slots whose leaves know       ─▶ their tallies
//!   other slots, and parts of a slot    ─▶ twigs, and the heads between them ─▶ whole slots are settled, as by a rescan
//!   a part that is longer than a page   ─▶ its slot's tally − the other keys of the slot, if those are few
//! ```
//!
//! A question costs a bounded number of pages, and its answer says how far it came. In: questions, pages. Out: answers, leaves that
//! know again. Absent: which replica is asked for which slots (`census`).

use super::twigs::{PageNumber, Shares};
use super::upkeep::{PAGE_BYTES, PAGE_RECORDS, shares_of};
use super::{AntiEntropy, Task};
use crate::event::{ScanPage, StorageFailure};
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::leaf::{Tally, Total};
use crate::message::Message;
use crate::message::census::{CountWanted, Counted};
use crate::message::pages::Range;
use crate::placement::Placement;
use crate::request::Counts;
use crate::ring::Slot;
use crate::storage_key;
use crate::stretch::{BRANCHES, LEAVES, STRETCH_SLOTS_MAX};
use crate::turn::{PageSize, Turn};
use bytes::Bytes;

/// Questions that may wait for the disk at once.
const UNDER_WAY_MAX: usize = 64;
/// Pages of heads that one question may cost.
const PAGES_MAX: u32 = 16;

/// A question that is being answered.
pub(super) struct Counting {
    asker: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    /// What is left of the range.
    from: Bytes,
    to: Bytes,
    /// Of what lies before `from`.
    counts: Counts,
    pages_left: u32,
    /// Where the range began, for as long as a subtraction may be tried.
    beginning: Option<Bytes>,
}

/// Heads that are being read for a question.
pub(super) struct Reading {
    /// In order: when each was begun, if all of the slot is read, and what its keys come to so far.
    slots: Vec<(Slot, Option<u64>, Total)>,
    /// Where the range ends that is being read.
    to: Bytes,
    /// Some: the keys are those of the slot that are *not* wanted, and these ranges of them follow.
    others: Option<Vec<(Bytes, Bytes)>>,
}

impl Reading {
    fn add(&mut self, slot: Slot, found: Total) {
        self.slots.iter_mut().filter(|(of, ..)| *of == slot).for_each(|(.., total)| total.join(found));
    }
}

impl AntiEntropy {
    /// What this node's tree has counted in a slot; None if it does not know at this moment.
    pub(crate) fn tally(&self, keyspace: KeyspaceId, slot: Slot) -> Option<Tally> {
        if !self.loaded {
            return None;
        }
        self.trees.get(&keyspace).map_or(Some(Tally::default()), |tree| tree.tally(slot))
    }

    /// A node, perhaps this one, wants to know.
    pub(crate) fn count(&mut self, turn: &mut Turn, place: &Placement, asker: NodeId, wanted: CountWanted) {
        let CountWanted { op, from, to, may_subtract } = wanted;
        let (keyspace, is_refilling) = (storage_key::keyspace_of(&from), place.members.is_refilling);
        // A bound that was cut short would lie before its own slot.
        let from = storage_key::object_range(keyspace, storage_key::slot_at(&from)).0.max(from);
        let is_sound =
            place.keyspaces.by_id(keyspace).is_some() && from < to && to <= storage_key::objects(keyspace).1;
        if !is_sound || is_refilling || self.counting >= UNDER_WAY_MAX {
            return turn.send(asker, Message::Counted(turn.plan, Counted::Unable { op, is_refilling }));
        }
        let (counts, beginning) = (Counts::default(), may_subtract.then(|| from.clone()));
        let counting = Counting { asker, op, keyspace, from, to, counts, pages_left: PAGES_MAX, beginning };
        self.count_on(turn, counting);
    }

    /// Passes the slots whose leaves know, and reads the next ones.
    fn count_on(&mut self, turn: &mut Turn, mut counting: Counting) {
        if counting.from >= counting.to {
            return answer(turn, counting);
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
            let known = (first..end).map_while(|slot| self.tally(keyspace, Slot(slot as u16)));
            let passed = known.map(|tally| counting.counts.join(Counts::of_tally(tally))).count();
            if passed > 0 {
                first += passed;
                (counting.from, counting.beginning) = (objects(first - 1).1, None);
            }
        }
        if counting.from >= counting.to || counting.pages_left == 0 {
            return answer(turn, counting);
        }
        let is_unknown = |slot: &usize| self.tally(keyspace, Slot(*slot as u16)).is_none();
        let last = (first + 1..end).take(usize::from(STRETCH_SLOTS_MAX) - 1).take_while(is_unknown).last();
        let last = last.unwrap_or(first);
        let begin = |number: usize| {
            let is_whole = self.loaded && number < end && (begins_whole || number > first);
            let (slot, tree) = (Slot(number as u16), self.trees.get(&keyspace).filter(|_| is_whole));
            (slot, tree.and_then(|tree| tree.begin_rescan(slot)), Total::default())
        };
        let to = objects(last).1.min(counting.to.clone());
        let reading = Reading { slots: (first..=last).map(begin).collect(), to, others: None };
        let from = counting.from.clone();
        self.read_to_count(turn, counting, reading, from);
    }

    fn read_to_count(&mut self, turn: &mut Turn, mut counting: Counting, mut reading: Reading, from: Bytes) {
        let end = reading.to.clone();
        let (number, (from, to)) =
            self.twigs.next_page((&from, &end), None, |slot, it| reading.add(slot, it));
        counting.pages_left -= 1;
        self.counting += 1;
        let task = Task::Count(Box::new((counting, reading)), (number, to.clone()));
        let page = PageSize::heads(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.page(turn, task, Range { from, to, backwards: false }, page);
    }

    /// Some heads have come.
    pub(super) fn count_scanned(
        &mut self,
        turn: &mut Turn,
        (mut counting, mut reading): (Counting, Reading),
        (number, to): (PageNumber, Bytes),
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.counting -= 1;
        let Some(page) = result.ok().filter(|page| page.damaged.is_empty()) else {
            self.twigs.read(number, None);
            let unable = Counted::Unable { op: counting.op, is_refilling: false };
            return turn.send(counting.asker, Message::Counted(turn.plan, unable));
        };
        let (keys, is_whole) = shares_of(turn, page.entries);
        keys.iter().for_each(|(key, share)| reading.add(storage_key::slot_at(key), Total::from(*share)));
        if !is_whole {
            reading.slots.iter_mut().for_each(|(_, begun, _)| *begun = None);
        }
        let (is_cut, upto) = (page.next.is_some(), page.next.unwrap_or(to));
        self.twigs.read(number, is_whole.then(|| Shares { keys, to: upto.clone(), is_cut }));
        let has_more = upto < reading.to;
        let others = counting.beginning.take().filter(|_| has_more);
        let others = others.and_then(|beginning| self.others_of_slot(&counting, beginning));
        if has_more && counting.pages_left > 0 && others.is_none() {
            return self.read_to_count(turn, counting, reading, upto);
        }
        if reading.others.is_some() {
            // Where the other keys are too many, the first page of the range is the answer.
            return if has_more { answer(turn, counting) } else { self.subtract(turn, counting, reading) };
        }
        for (slot, begun, total) in reading.slots {
            counting.counts.join(Counts::of_tally(total.tally));
            if let Some(begun) =
                begun.filter(|_| storage_key::object_range(counting.keyspace, slot).1 <= upto)
            {
                self.settle_leaf(turn, counting.keyspace, slot, begun, total);
            }
        }
        counting.from = upto;
        match others {
            Some(others) => self.subtract(turn, counting, others),
            None => self.count_on(turn, counting),
        }
    }

    /// What is to be read for a subtraction; None: the range is not within one slot, or that slot's leaf does not know.
    fn others_of_slot(&self, counting: &Counting, beginning: Bytes) -> Option<Reading> {
        let slot = storage_key::slot_at(&beginning);
        let (first, end) = storage_key::object_range(counting.keyspace, slot);
        self.tally(counting.keyspace, slot).filter(|_| counting.to <= end)?;
        let mut others = vec![(first, beginning), (counting.to.clone(), end.clone())];
        others.retain(|(from, to)| from < to);
        Some(Reading { slots: vec![(slot, None, Total::default())], to: end, others: Some(others) })
    }

    /// Reads the next range of other keys; after the last one the whole range is known.
    fn subtract(&mut self, turn: &mut Turn, mut counting: Counting, mut reading: Reading) {
        match reading.others.as_mut().and_then(Vec::pop) {
            Some((from, to)) if counting.pages_left > 0 => {
                return self.read_to_count(turn, counting, Reading { to, ..reading }, from);
            }
            Some(_) => {}
            None => {
                if let Some((slot, _, others)) = reading.slots.first()
                    && let Some(all) = self.tally(counting.keyspace, *slot)
                {
                    counting.counts = Counts::of_tally(all.without(others.tally));
                    counting.from = counting.to.clone();
                }
            }
        }
        answer(turn, counting);
    }
}

fn answer(turn: &mut Turn, counting: Counting) {
    let Counting { asker, op, from, to, counts, .. } = counting;
    turn.send(asker, Message::Counted(turn.plan, Counted::Upto { op, upto: from.min(to), counts }));
}
