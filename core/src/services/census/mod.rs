//! Approximate key counts of a keyspace or partition, from the counts that the write path maintains. One
//! replica answers for each range of slots.
//!
//! ```text
//!   the rest of the range ─▶ one primary, for the next slots it holds ─▶ its counts, and how far they reach ─┐
//!    ▲                                                                                                      │
//!    └──────────────────────── until the range ends, or half of the timeout has passed ◀────────────────────┘
//! ```
//!
//! The counts are approximate because that replica may be behind, and because expired keys count until they
//! are collected. Results are paged like those of a `scan`. `anti_entropy::counting` is the replica's side.
//! `batch` saves the requests for slots whose counts need no read.

mod batch;

use crate::base::id::{Millis, NodeId, OpId};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::catalog::KeyspaceEntry;
use crate::model::request::{Counts, Problem};
use crate::model::storage_key;
use crate::protocol::message::Message;
use crate::protocol::message::census::{CountReply, CountRequest};
use crate::runtime::step::{StepContext, Timer};
use crate::services::scan::{Ended, ScanRequest};
use batch::Batch;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The other replicas are also queried if the first has not replied after this long.
const LATE_MS: u64 = 200;

/// The counts in progress on this node. The limit on client load bounds their number.
#[derive(Default)]
pub(crate) struct Census {
    /// The counts by the id of their outstanding request.
    legs: BTreeMap<OpId, Leg>,
    ended: Vec<(OpId, Ended)>,
}

/// One page of a count, at its current range of slots.
struct Leg {
    page: OpId,
    wanted: ScanRequest,
    counts: Counts,
    batch: Batch,
    /// Whether part of the range has been counted.
    has_moved: bool,
    /// The replicas whose replies are outstanding, each with the end of its range.
    waiting: Vec<(NodeId, Bytes)>,
    /// The replicas not queried yet. The last one is next.
    unasked: Vec<NodeId>,
    rebuilding: u32,
    /// When to query the other replicas, or to time out.
    due: Millis,
    /// After this time, the page ends with what has been counted so far.
    enough_at: Millis,
}

impl Census {
    /// Takes the finished pages, each with its id.
    pub(crate) fn ended(&mut self) -> Vec<(OpId, Ended)> {
        std::mem::take(&mut self.ended)
    }

    /// Returns the number of counts in progress.
    pub(crate) fn len(&self) -> usize {
        self.legs.len()
    }

    /// Starts counting a page.
    pub(crate) fn begin(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        page: OpId,
        wanted: ScanRequest,
    ) {
        let leg = Leg {
            page,
            counts: Counts { is_approximate: true, ..Counts::default() },
            batch: Batch::default(),
            has_moved: false,
            waiting: Vec::new(),
            unasked: Vec::new(),
            rebuilding: 0,
            due: ctx.now,
            enough_at: ctx.now.after(wanted.deadline.since(ctx.now) / 2),
            wanted,
        };
        self.advance(ctx, place, leg);
    }

    /// Handles a plan change: each count repeats its request for its current slots.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext, place: &Placement) {
        for (op, mut leg) in std::mem::take(&mut self.legs) {
            leg.batch = Batch::default();
            ctx.clear_timer(leg.due, Timer::Census(op));
            self.advance(ctx, place, leg);
        }
    }

    /// Queries a replica of the next slots, or ends the page if it is done.
    fn advance(&mut self, ctx: &mut StepContext, place: &Placement, mut leg: Leg) {
        while let Some((upto, counts)) = leg.batch.take(&leg.wanted) {
            leg.add(upto, counts);
        }
        if leg.wanted.range.is_empty() || leg.has_moved && ctx.now >= leg.enough_at {
            return self.end(leg);
        }
        leg.batch.ask(ctx, place, &leg.wanted);
        leg.unasked = ranked(place, &leg.wanted.entry, storage_key::slot_at(&leg.wanted.range.from));
        leg.waiting.clear();
        leg.rebuilding = 0;
        let op = ctx.op();
        if !leg.ask_next(ctx, place, op) {
            return self.end(leg);
        }
        leg.due = ctx.now.after(LATE_MS).min(leg.wanted.deadline);
        ctx.set_timer(leg.due, Timer::Census(op));
        self.legs.insert(op, leg);
    }

    /// Handles a count's timer: ends the count at its deadline, or else queries the remaining replicas.
    pub(crate) fn woken(&mut self, ctx: &mut StepContext, place: &Placement, op: OpId) {
        let Some(mut leg) = self.legs.remove(&op) else { return };
        if ctx.now >= leg.wanted.deadline {
            return self.end(leg);
        }
        while leg.ask_next(ctx, place, op) {}
        leg.due = leg.wanted.deadline;
        ctx.set_timer(leg.due, Timer::Census(op));
        self.legs.insert(op, leg);
    }

    /// Handles a replica's reply. The first reply that makes progress is used.
    pub(crate) fn answered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        by: NodeId,
        answer: CountReply,
    ) {
        let op = match &answer {
            CountReply::Upto { op, .. } | CountReply::Unable { op, .. } => *op,
            CountReply::Runs { op, counts } => {
                for leg in self.legs.values_mut() {
                    leg.batch.receive(by, *op, counts);
                }
                return;
            }
        };
        let waits = |leg: &Leg| leg.waiting.iter().position(|(replica, _)| *replica == by);
        let Some(at) = self.legs.get(&op).and_then(waits) else { return };
        let Some(mut leg) = self.legs.remove(&op) else { return };
        let (_, end) = leg.waiting.swap_remove(at);
        match answer {
            CountReply::Upto { upto, counts, .. } if leg.is_ahead(&upto, &end) => {
                ctx.clear_timer(leg.due, Timer::Census(op));
                leg.add(upto, counts);
                return self.advance(ctx, place, leg);
            }
            CountReply::Upto { .. } | CountReply::Runs { .. } => {}
            CountReply::Unable { is_rebuilding, .. } => leg.rebuilding += u32::from(is_rebuilding),
        }
        if leg.ask_next(ctx, place, op) || !leg.waiting.is_empty() {
            self.legs.insert(op, leg);
            return;
        }
        ctx.clear_timer(leg.due, Timer::Census(op));
        self.end(leg);
    }

    /// Ends a page with what was counted, or with an error if it made no progress.
    fn end(&mut self, leg: Leg) {
        let rest = Some(leg.wanted.range).filter(|range| !range.is_empty());
        let ended = match leg.has_moved || rest.is_none() {
            true => Ended::Page { found: Vec::new(), counts: leg.counts, differing: Vec::new(), rest },
            false => Ended::Failed(Problem::NotEnoughReplicas {
                needed: 1,
                reachable: 0,
                rebuilding: leg.rebuilding,
            }),
        };
        self.ended.push((leg.page, ended));
    }
}

/// Returns the primaries of a slot. The last one is asked first.
fn ranked(place: &Placement, entry: &KeyspaceEntry, slot: Slot) -> Vec<NodeId> {
    let primaries = place.replica_map(entry).primaries(slot.first_token());
    let mut replicas = Vec::from_iter(primaries.iter().rev().copied());
    // Prefer this node, which needs no network message, and then its datacenter.
    replicas.sort_by_key(|node| (*node == place.own, !place.is_remote(*node)));
    replicas
}

/// Returns the last of the consecutive slots from `first` on that a primary of `first` holds.
fn last_held(place: &Placement, entry: &KeyspaceEntry, replica: NodeId, first: Slot) -> Slot {
    let ahead = place.replica_map(entry).overlaps_between(first, Slot(u16::MAX));
    ahead.take_while(|it| it.read.contains(&replica)).last().map_or(first, |it| it.last)
}

impl Leg {
    /// Adds the counts of the range up to a position.
    fn add(&mut self, upto: Bytes, counts: Counts) {
        self.counts.join(counts);
        self.wanted.range.advance_to(upto);
        self.has_moved = true;
    }

    /// Queries one more replica for all the consecutive slots that it holds. Returns `false` if none is left.
    fn ask_next(&mut self, ctx: &mut StepContext, place: &Placement, op: OpId) -> bool {
        self.unasked.retain(|replica| place.is_reachable(*replica));
        let Some(replica) = self.unasked.pop() else { return false };
        let ScanRequest { entry, range, .. } = &self.wanted;
        let last = last_held(place, entry, replica, storage_key::slot_at(&range.from));
        let to = storage_key::object_range(entry.id, last).1.min(range.to.clone());
        self.waiting.push((replica, to.clone()));
        let wanted = CountRequest {
            op,
            from: range.from.clone(),
            to,
            may_subtract: !self.has_moved,
            runs: Vec::new(),
        };
        ctx.send(replica, Message::Count(ctx.plan, wanted));
        true
    }

    /// Returns whether `upto` is valid progress for a replica that was asked to count up to `end`.
    fn is_ahead(&self, upto: &Bytes, end: &Bytes) -> bool {
        let is_within = upto < end && storage_key::keyspace_of(upto) == self.wanted.entry.id;
        *upto > self.wanted.range.from && (upto == end || is_within)
    }
}

#[cfg(test)]
mod census_test;
