//! One walk over the keys that this node has to give, a page of heads at a time.
//!
//! ```text
//!   barrier ─▶ page of heads ─▶ a parcel for each receiver ─▶ all are taken ─▶ (a sweep removes the page's keys)
//!                 ▲ skips slots that go to nobody ┘ several pages at once
//! ```
//!
//! The barrier puts every write that this node has acknowledged under an earlier plan before the first page. In: the period, pages.
//! Out: parcels, removals, the end of the tour. Absent: how a parcel travels (`parcel`).

use super::parcel::{Offered, Parcel};
use super::routes::{Purpose, Routes};
use super::{Ask, Task, TransferView, Transfers};
use crate::anti_entropy::TreeWrite;
use crate::event::{Durability, Effect, ScanPage, StorageFailure, WriteOp};
use crate::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::layout::Phase;
use crate::leaf::Share;
use crate::message::transfer::KEYS_MAX;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::{SLOT_BITS, Slot};
use crate::storage_key;
use crate::target::Target;
use crate::turn::{PageSize, Turn};
use crate::version::codec;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The heads of a page in bytes.
const PAGE_BYTES: usize = 128 << 10;
/// Pages whose keys are on their way at once.
const PAGES_MAX: usize = 8;

/// See the head of this file.
pub(super) struct Tour {
    id: OpId,
    routes: Routes,
    /// Where the next page begins; None: there is none.
    cursor: Option<Bytes>,
    reading: Reading,
    pages: BTreeMap<OpId, Page>,
    pub(super) parcels: BTreeMap<OpId, Parcel>,
    /// When a page was last read, or states were last taken.
    pub(super) moved_at: Millis,
}

/// Whether the next page may be asked for.
#[derive(PartialEq)]
enum Reading {
    /// Storage is at the barrier, or reads a page that ends before this storage key.
    UnderWay(Bytes),
    Free,
    /// A page could not be read. It is tried again in the next period.
    Rests,
}

/// Keys that were read together.
struct Page {
    parcels_left: usize,
    /// What a sweep removes once no parcel is left.
    strays: Vec<(Target, Share)>,
}

impl Tour {
    pub(super) fn view(&self, now: Millis, place: &Placement) -> TransferView {
        let looked_through = |cursor: &Bytes| {
            let all = place.keyspaces.ids_from(KeyspaceId(0)).count().max(1);
            let left = place.keyspaces.ids_from(storage_key::keyspace_of(cursor)).count();
            let slots = f64::from(storage_key::slot_at(cursor).0) / f64::from(1u32 << SLOT_BITS);
            (all.saturating_sub(left) as f64 + slots) / all as f64
        };
        let held_up = self.parcels.values().filter(|parcel| parcel.failures > 0);
        TransferView {
            progress: self.cursor.as_ref().map_or(1.0, looked_through).min(1.0),
            idle_ms: now.since(self.moved_at),
            waits_for: held_up.map(|parcel| parcel.to).collect::<BTreeSet<NodeId>>().into_iter().collect(),
            ..TransferView::default()
        }
    }

    /// The next range in which there may be keys to give: from a slot with a route to the end of its keyspace.
    fn next_range(&mut self, place: &Placement) -> Option<(Bytes, Bytes)> {
        let cursor = self.cursor.take()?;
        let at = storage_key::keyspace_of(&cursor);
        for entry in place.keyspaces.ids_from(at).filter_map(|id| place.keyspaces.by_id(id)) {
            let slot = if entry.id == at { storage_key::slot_at(&cursor) } else { Slot(0) };
            let Some(route) = self.routes.from(place, entry.settings.n as usize, slot) else { continue };
            let from = storage_key::object_range(entry.id, route.first).0.max(cursor.clone());
            let to = storage_key::objects(entry.id).1;
            if from < to {
                self.cursor = Some(from.clone());
                return Some((from, to));
            }
        }
        None
    }
}

impl Transfers {
    /// Once in each period of gossip. `is_quiet`: no work is under way on a key that this node holds no more.
    pub(crate) fn period(&mut self, turn: &mut Turn, place: &Placement, is_quiet: impl Fn() -> bool) {
        if let Some(tour) = self.tour.as_mut().filter(|tour| tour.reading == Reading::Rests) {
            tour.reading = Reading::Free;
        }
        if self.tour.is_some() {
            return self.go_on(turn, place);
        }
        // A plan that a crash may take back proves nothing, and neither does a disk that may lack what it acknowledged.
        if self.is_done(place) || !place.members.is_serving || !place.keyspaces.is_plan_durable() {
            return;
        }
        let purpose = match place.keyspaces.layout().phase() {
            Some(Phase::Copy | Phase::Join) if turn.mutant(Mutant::SwitchBeforePasses) => {
                return self.has_toured = true;
            }
            Some(Phase::Join) if turn.mutant(Mutant::PassBeforeJoin) => return self.has_toured = true,
            Some(Phase::Copy | Phase::Join) if !place.members.is_refilling => Purpose::Hand,
            Some(Phase::Settled) | None if !self.is_swept(turn.plan) && is_quiet() => Purpose::Sweep,
            _ => return,
        };
        let (id, cursor) = (turn.op(), storage_key::objects_all().0);
        self.tour = Some(Tour {
            id,
            routes: Routes::new(purpose, turn.config.planted()),
            reading: Reading::UnderWay(cursor.clone()),
            cursor: Some(cursor),
            pages: BTreeMap::new(),
            parcels: BTreeMap::new(),
            moved_at: turn.now,
        });
        self.after_barrier(turn, Task::Begun(id));
    }

    pub(super) fn begun(&mut self, turn: &mut Turn, place: &Placement, id: OpId, is_ok: bool) {
        let Some(tour) = self.tour.as_mut().filter(|tour| tour.id == id) else { return };
        tour.reading = Reading::Free;
        if is_ok { self.go_on(turn, place) } else { self.tour = None }
    }

    /// Does whatever can be done for the tour now.
    pub(crate) fn go_on(&mut self, turn: &mut Turn, place: &Placement) {
        if place.keyspaces.layout().moving.as_ref().is_some_and(|moving| moving.is_paused) {
            return;
        }
        self.move_parcels(turn, place);
        let Some(tour) = self.tour.as_mut().filter(|tour| tour.reading == Reading::Free) else { return };
        if tour.pages.len() >= PAGES_MAX {
            return;
        }
        if let Some((from, to)) = tour.next_range(place) {
            tour.reading = Reading::UnderWay(to.clone());
            self.tasks.scan(turn, Task::Heads(tour.id), (from, to), PageSize::heads(KEYS_MAX, PAGE_BYTES));
        } else if tour.pages.is_empty() && self.removals.is_none() && self.asks.is_empty() {
            match tour.routes.purpose {
                Purpose::Hand => self.has_toured = true,
                Purpose::Sweep => self.is_swept = true,
            }
            self.tour = None;
        }
    }

    pub(super) fn heads_read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        id: OpId,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Some(tour) = self.tour.as_mut().filter(|tour| tour.id == id) else { return };
        let Reading::UnderWay(to) = std::mem::replace(&mut tour.reading, Reading::Rests) else { return };
        // What cannot be read may be the last copy of something. The scrub mends the range, or gives it up; Copy proves nothing anyway.
        let is_copy = place.keyspaces.layout().phase() == Some(Phase::Copy);
        let Some(page) = result.ok().filter(|page| page.damaged.is_empty() || is_copy) else { return };
        (tour.reading, tour.cursor, tour.moved_at) = (Reading::Free, Some(page.next.unwrap_or(to)), turn.now);
        let (mut offers, mut strays) = (BTreeMap::<NodeId, Vec<Offered>>::new(), Vec::new());
        for (place_in_page, (storage_key, record)) in page.entries.into_iter().enumerate() {
            let entry = place.keyspaces.by_id(storage_key::keyspace_of(&storage_key));
            let Some(target) = entry.and_then(|entry| Target::at(entry, storage_key)) else { continue };
            let slot = target.token.slot();
            let Some(route) = tour.routes.from(place, target.n(), slot).filter(|route| route.first <= slot)
            else {
                continue;
            };
            let state = codec::weighed(&record.head)
                .inspect_err(|malformed| {
                    turn.corrupt_record(target.storage_key.clone(), malformed.to_string())
                })
                .ok();
            if let Some((state, _)) = state.as_ref().filter(|(state, _)| !state.is_empty()) {
                let offered = Offered {
                    storage_key: target.storage_key.clone(),
                    digest: state.digest(),
                    place_in_page,
                };
                route.receivers.iter().for_each(|to| offers.entry(*to).or_default().push(offered.clone()));
            }
            if tour.routes.purpose == Purpose::Sweep {
                let share = state.map_or(Share::NONE, |(state, bytes)| Share::of(&target.key, &state, bytes));
                strays.push((target, share));
            }
        }
        if tour.routes.purpose == Purpose::Sweep && turn.mutant(Mutant::DropBeforeProven) {
            offers.clear();
        }
        let page = turn.op();
        tour.pages.insert(page, Page { parcels_left: offers.len() + 1, strays });
        tour.parcels.extend(offers.into_iter().map(|(to, keys)| (turn.op(), Parcel::new(to, page, keys))));
        self.parcel_ended(page);
        self.go_on(turn, place);
    }

    /// One parcel of a page is durable at its receiver.
    pub(super) fn parcel_ended(&mut self, page: OpId) {
        let Some(tour) = &mut self.tour else { return };
        let Some(Page { parcels_left, .. }) = tour.pages.get_mut(&page) else { return };
        *parcels_left -= 1;
        if *parcels_left == 0
            && let Some(Page { strays, .. }) = tour.pages.remove(&page)
            && !strays.is_empty()
        {
            self.asks.push(Ask::Remove { tour: tour.id, keys: strays });
        }
    }

    /// Removes keys, durably: a key that came back after a crash could bring back what was collected since.
    pub(crate) fn remove(&mut self, turn: &mut Turn, tour: OpId, ops: Vec<WriteOp>, leaves: Vec<TreeWrite>) {
        turn.counters.keys_swept += leaves.len() as u64;
        self.removals = Some((self.removals.map_or(0, |(count, _)| count) + 1, turn.plan));
        let ticket = self.tasks.ticket(turn, Task::Removed(tour, leaves));
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    pub(super) fn removed(&mut self, turn: &mut Turn, place: &Placement, id: OpId, is_ok: bool) {
        self.removals = self.removals.and_then(|(count, plan)| (count > 1).then_some((count - 1, plan)));
        self.tour.take_if(|tour| tour.id == id && !is_ok);
        self.go_on(turn, place);
    }
}
