//! The counts that the write path has kept, of a keyspace or a partition: one replica's word for each stretch of slots.
//!
//! ```text
//!   what is left of the range ─▶ one primary, and the slots ahead that it holds ─▶ its counts, and how far they go ─┐
//!    ▲                                                                                                             │
//!    └──────────────────────── until the range ends, or half of the time is over ◀─────────────────────────────────┘
//! ```
//!
//! The counts are approximate: that replica may be behind, and what has expired counts until it is collected. Pages are those of a
//! `scan`. In: questions, answers of replicas. Out: pages of counts. Absent: how a replica counts (`anti_entropy::counting`).

use crate::id::{Millis, NodeId, OpId};
use crate::message::Message;
use crate::message::census::{CountWanted, Counted};
use crate::placement::Placement;
use crate::request::{Counts, Problem};
use crate::ring::Slot;
use crate::scan::{Ended, Wanted};
use crate::storage_key;
use crate::turn::{Timer, Turn};
use bytes::Bytes;
use std::collections::BTreeMap;

/// After so long the other replicas are asked, too.
const LATE_MS: u64 = 200;

/// All counts that are under way at this node. The load that clients may bring bounds how many.
#[derive(Default)]
pub(crate) struct Census {
    /// By the question that each waits for.
    legs: BTreeMap<OpId, Leg>,
    ended: Vec<(OpId, Ended)>,
}

/// One page, at one stretch of slots.
struct Leg {
    page: OpId,
    wanted: Wanted,
    counts: Counts,
    /// Some of the range has been counted.
    has_moved: bool,
    /// Those that were asked and have not answered, and where the range of each ends.
    waiting: Vec<(NodeId, Bytes)>,
    /// The last one is asked next.
    unasked: Vec<NodeId>,
    refilling: u32,
    /// When it asks the others, or ends.
    due: Millis,
    /// From then on the page ends as it is.
    enough_at: Millis,
}

impl Census {
    /// Pages that are ready, each by its number.
    pub(crate) fn ended(&mut self) -> Vec<(OpId, Ended)> {
        std::mem::take(&mut self.ended)
    }

    /// How many are under way.
    pub(crate) fn len(&self) -> usize {
        self.legs.len()
    }

    /// Somebody wants a page.
    pub(crate) fn begin(&mut self, turn: &mut Turn, place: &Placement, page: OpId, wanted: Wanted) {
        let leg = Leg {
            page,
            counts: Counts { is_approximate: true, ..Counts::default() },
            has_moved: false,
            waiting: Vec::new(),
            unasked: Vec::new(),
            refilling: 0,
            due: turn.now,
            enough_at: turn.now.after(wanted.deadline.since(turn.now) / 2),
            wanted,
        };
        self.go_on(turn, place, leg);
    }

    /// The plan is another: each count asks anew for the slots that it has come to.
    pub(crate) fn replan(&mut self, turn: &mut Turn, place: &Placement) {
        for (op, leg) in std::mem::take(&mut self.legs) {
            turn.clear_timer(leg.due, Timer::Census(op));
            self.go_on(turn, place, leg);
        }
    }

    /// Asks a replica of the next slots, unless the page is done.
    fn go_on(&mut self, turn: &mut Turn, place: &Placement, mut leg: Leg) {
        if leg.wanted.range.is_empty() || leg.has_moved && turn.now >= leg.enough_at {
            return self.end(leg);
        }
        let slot = storage_key::slot_at(&leg.wanted.range.from);
        let primaries = place.ring.primaries(slot.first_token(), leg.wanted.entry.settings.n as usize);
        leg.unasked = primaries.iter().rev().copied().collect();
        // Its own costs no message.
        leg.unasked.sort_by_key(|node| *node == place.own);
        leg.waiting.clear();
        leg.refilling = 0;
        let op = turn.op();
        if !leg.ask_next(turn, place, op) {
            return self.end(leg);
        }
        leg.due = turn.now.after(LATE_MS).min(leg.wanted.deadline);
        turn.set_timer(leg.due, Timer::Census(op));
        self.legs.insert(op, leg);
    }

    /// A replica is late, or somebody's patience is over.
    pub(crate) fn woken(&mut self, turn: &mut Turn, place: &Placement, op: OpId) {
        let Some(mut leg) = self.legs.remove(&op) else { return };
        if turn.now >= leg.wanted.deadline {
            return self.end(leg);
        }
        while leg.ask_next(turn, place, op) {}
        leg.due = leg.wanted.deadline;
        turn.set_timer(leg.due, Timer::Census(op));
        self.legs.insert(op, leg);
    }

    /// A replica has answered. The first answer that gets anywhere counts.
    pub(crate) fn answered(&mut self, turn: &mut Turn, place: &Placement, by: NodeId, answer: Counted) {
        let (Counted::Upto { op, .. } | Counted::Unable { op, .. }) = answer;
        let waits = |leg: &Leg| leg.waiting.iter().position(|(replica, _)| *replica == by);
        let Some(at) = self.legs.get(&op).and_then(waits) else { return };
        let Some(mut leg) = self.legs.remove(&op) else { return };
        let (_, end) = leg.waiting.swap_remove(at);
        match answer {
            Counted::Upto { upto, counts, .. } if leg.is_ahead(&upto, &end) => {
                turn.clear_timer(leg.due, Timer::Census(op));
                leg.counts.join(counts);
                leg.wanted.range.go_to(upto);
                leg.has_moved = true;
                return self.go_on(turn, place, leg);
            }
            Counted::Upto { .. } => {}
            Counted::Unable { is_refilling, .. } => leg.refilling += u32::from(is_refilling),
        }
        if leg.ask_next(turn, place, op) || !leg.waiting.is_empty() {
            self.legs.insert(op, leg);
            return;
        }
        turn.clear_timer(leg.due, Timer::Census(op));
        self.end(leg);
    }

    /// What was counted is told first; a page that got nowhere says why.
    fn end(&mut self, leg: Leg) {
        let rest = Some(leg.wanted.range).filter(|range| !range.is_empty());
        let ended = match leg.has_moved || rest.is_none() {
            true => Ended::Page { found: Vec::new(), counts: leg.counts, differing: Vec::new(), rest },
            false => Ended::Failed(Problem::NotEnoughReplicas {
                needed: 1,
                reachable: 0,
                refilling: leg.refilling,
            }),
        };
        self.ended.push((leg.page, ended));
    }
}

impl Leg {
    /// Asks one more replica, for all slots ahead that it holds; whether there was one.
    fn ask_next(&mut self, turn: &mut Turn, place: &Placement, op: OpId) -> bool {
        self.unasked.retain(|replica| place.is_reachable(*replica));
        let Some(replica) = self.unasked.pop() else { return false };
        let Wanted { entry, range, .. } = &self.wanted;
        let slot = storage_key::slot_at(&range.from);
        let ahead = place.ring.overlaps_between(slot, Slot(u16::MAX), entry.settings.n as usize);
        let last = ahead.take_while(|it| it.read.contains(&replica)).last();
        let to = storage_key::object_range(entry.id, last.map_or(slot, |it| it.last)).1.min(range.to.clone());
        self.waiting.push((replica, to.clone()));
        let wanted = CountWanted { op, from: range.from.clone(), to, may_subtract: !self.has_moved };
        turn.send(replica, Message::Count(turn.plan, wanted));
        true
    }

    /// Whether a replica that was asked as far as `end` can have come to this place.
    fn is_ahead(&self, upto: &Bytes, end: &Bytes) -> bool {
        let is_within = upto < end && storage_key::keyspace_of(upto) == self.wanted.entry.id;
        *upto > self.wanted.range.from && (upto == end || is_within)
    }
}

#[cfg(test)]
mod census_test;
