//! Hinted handoff: what is kept for a node that cannot be reached, and brought home when it can be.
//!
//! ```text
//!   a primary is down or silent ─▶ its stand-in, the next node of the walk, keeps the whole raw
//!                                  state for it as a hint, durable before it counts     keep
//!   no stand-in is left         ─▶ the coordinator, a primary itself, keeps a marker
//!   no primary is reachable     ─▶ a stand-in coordinates; its copy is its hints        gather
//!   the primary is back         ─▶ hints go home, and are removed once they are durable there   home
//! ```
//!
//! A hint is never the last word about a key and never older news that wins: it arrives as any
//! replicated state does and is synced (riak_kv#847). In: states of coordinators, time, answers of
//! storage and targets. Out: durable hints, and their way home. Absent: who stands in when; that is
//! the coordinator's.

mod gather;
mod home;
mod keep;
mod record;
mod shelf;

pub(crate) use gather::{Recipient, stand_in_key};
pub(crate) use keep::Kept;
pub(crate) use record::fold;
pub use record::{Hint, hint, record};

use crate::budget::Budget;
use crate::event::{Record, ScanPage, StorageFailure};
use crate::id::{Millis, NodeId, OpId, Ticket};
use crate::placement::Placement;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{self, Owner, PageSize, Tasks, Turn};
use crate::version::KeyState;
use bytes::Bytes;
use gather::Gather;
use home::{Delivery, Leaving, PassOf};
use shelf::{HintId, Shelves};
use std::collections::BTreeMap;

/// Heads of a page while hints are counted at the start.
const COUNT_RECORDS_MAX: usize = 4_096;
const COUNT_BYTES_MAX: usize = 4 << 20;

/// All that a node knows of the hints it keeps.
#[derive(Default)]
pub(crate) struct Hints {
    shelves: Shelves,
    /// Those from before the start are counted.
    counted: bool,
    is_counting: bool,
    /// Of those that are being counted some cannot be read.
    is_damaged: bool,
    passes: BTreeMap<NodeId, Delivery>,
    passes_begun: u64,
    /// When a target is next looked at.
    rests: BTreeMap<NodeId, Millis>,
    leaving: BTreeMap<OpId, Leaving>,
    budget: Budget,
    wake_at: Option<Millis>,
    gathers: BTreeMap<OpId, Gather>,
    /// Hints that their target cannot take in with what it holds, and until when they are not sent again.
    too_large: BTreeMap<(NodeId, HintId), Millis>,
    /// What it waits for from storage.
    tasks: Tasks<Task>,
    asks: Vec<Ask>,
}

/// What an answer of storage is for.
enum Task {
    /// Hints from before the start.
    Count,
    /// Hints for a target that is back.
    Page(PassOf),
    /// One target's hint of a key, of those gathered.
    Part(OpId),
    /// What a marker stands for.
    Own(OpId, Box<Target>),
    /// Hints that went home.
    Removed(NodeId, Vec<HintId>),
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::Hints;
}

/// What this room wants of others.
#[expect(clippy::large_enum_variant, reason = "nearly all asks are of the large one")]
pub(crate) enum Ask {
    /// Tell whoever wanted to know what this node keeps of a key as hints.
    Gathered(Recipient, Result<KeyState, String>),
    /// These ranges cannot be read.
    Damaged(Vec<(Bytes, Bytes)>),
    /// Tell this member the catalog: it lacks a keyspace.
    TellHead(NodeId),
    /// All hints for this member were given away, or could not be.
    LookedThrough(NodeId),
}

/// The hints kept for one node, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HintView {
    /// For whom.
    pub target: NodeId,
    /// Keys.
    pub count: u64,
    /// About what they take, on disk and in memory.
    pub bytes: u64,
    /// Age of the oldest, to the minute.
    pub oldest_ms: Option<u64>,
    /// What becomes of them.
    pub state: HintState,
    /// Hints that there was no room for since the start; repair takes over.
    pub dropped: u64,
}

/// What becomes of hints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HintState {
    /// For the target to come back.
    Waiting,
    /// They are on their way.
    GoingHome,
}

impl Hints {
    /// The hints that this node keeps, by target.
    pub(crate) fn views(&self, now: Millis, is_reachable: impl Fn(NodeId) -> bool) -> Vec<HintView> {
        let view = |(target, shelf): (&NodeId, &shelf::Shelf)| HintView {
            target: *target,
            count: shelf.count(),
            bytes: shelf.bytes(),
            oldest_ms: shelf.oldest().map(|oldest| now.since(oldest)),
            state: match self.passes.contains_key(target) && is_reachable(*target) {
                true => HintState::GoingHome,
                false => HintState::Waiting,
            },
            dropped: shelf.dropped,
        };
        let told = |shelf: &shelf::Shelf| !shelf.is_empty() || shelf.dropped > 0;
        self.shelves.iter().filter(|(_, shelf)| told(shelf)).map(view).collect()
    }

    /// Hints kept for all nodes together.
    pub(crate) fn totals(&self) -> (u64, u64) {
        let shelves = self.shelves.values();
        shelves.fold((0, 0), |(count, bytes), shelf| (count + shelf.count(), bytes + shelf.bytes()))
    }

    /// Whether this node may hold a hint of an object, for whomever. Never false while one is on disk
    /// or on its way there; true for all until those from before the start are counted.
    pub(crate) fn holds(&self, object: &Bytes) -> bool {
        let id = HintId::of(object);
        !self.counted || self.shelves.values().any(|shelf| shelf.holds(id))
    }

    /// Whether it may be keeping any hint at all.
    pub(crate) fn keeps_any(&self) -> bool {
        !self.counted || self.shelves.values().any(|shelf| !shelf.is_empty())
    }

    /// What it asks of others since this was last called.
    pub(crate) fn asks(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.asks)
    }

    /// A record that this room had asked for has come, or why not.
    pub(crate) fn read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Part(gather)) => self.part_read(turn, gather, result),
            Some(Task::Own(op, of)) => self.marker_read(turn, place, op, &of, result),
            Some(Task::Removed(..) | Task::Count | Task::Page(_)) | None => {}
        }
    }

    /// A page that this room had asked for has come, or why there is none.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Count) => self.count_page(turn, result),
            Some(Task::Page(pass)) => self.page_read(turn, place, pass, result),
            Some(Task::Removed(..) | Task::Part(_) | Task::Own(..)) | None => {}
        }
    }

    /// A write of this room's own is done.
    pub(crate) fn written(&mut self, turn: &mut Turn, ticket: Ticket, is_ok: bool) {
        if let Some(Task::Removed(target, ids)) = self.tasks.remove(ticket) {
            self.removed(turn, target, &ids, is_ok);
        }
    }

    /// Counts what is kept from before the start; then hints may go home.
    pub(crate) fn count(&mut self, turn: &mut Turn, from: Option<Bytes>) {
        let (first, to) = storage_key::hints_all();
        self.is_damaged &= from.is_some();
        let from = from.unwrap_or(first);
        self.is_counting = true;
        let page = PageSize::heads(COUNT_RECORDS_MAX, COUNT_BYTES_MAX);
        self.tasks.scan(turn, Task::Count, (from, to), page);
    }

    /// A page of heads has come.
    fn count_page(&mut self, turn: &mut Turn, result: Result<ScanPage, StorageFailure>) {
        self.is_counting = false;
        let Ok(page) = result else {
            let at = turn.now.after(turn.config.hint_period_ms);
            return self.wake(turn.timers(), at);
        };
        for (storage_key, Record { head, .. }) in page.entries {
            let Some((target, object)) = storage_key::parse_hint(&storage_key) else { continue };
            // What does not decode is counted too: it is dropped, and said so, on its way home.
            let (size_bytes, since) =
                record::facts(&head).map_or((0, turn.now), |facts| (facts.size_bytes, facts.since));
            let shelf = self.shelves.entry(target).or_default();
            shelf.count_in(HintId::of(&object), size_bytes + object.len() as u64, since);
        }
        // Hints that are newer than the damage may be hidden by it: once it is given up, all are counted again.
        self.is_damaged |= !page.damaged.is_empty();
        self.asks.push(Ask::Damaged(page.damaged.clone()));
        report_damaged(turn, page.damaged);
        match page.next {
            Some(next) => self.count(turn, Some(next)),
            None => {
                self.counted = !self.is_damaged;
                let at = if self.counted { turn.now } else { turn.now.after(turn.config.hint_period_ms) };
                self.wake(turn.timers(), at);
            }
        }
    }
}

/// Hints in a damaged range are gone; repair finds what they were for.
pub(crate) fn report_damaged(turn: &mut Turn, damaged: Vec<(Bytes, Bytes)>) {
    for (from, to) in damaged {
        turn.corrupt_record(from, format!("hints up to {} cannot be read", to.escape_ascii()));
    }
}

#[cfg(test)]
mod door_test;
#[cfg(test)]
pub(crate) mod handoff_test;
