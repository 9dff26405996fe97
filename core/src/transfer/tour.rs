//! One walk over the keys that this node has to give, a page of heads at a time.
//!
//! ```text
//!   barrier ─▶ page of heads ─▶ a parcel for each receiver ─▶ all are taken ─▶ (a sweep removes the slots so far)
//!                 ▲ skips slots that go to nobody ┘ several pages at once
//! ```
//!
//! The barrier puts every write that this node has acknowledged under an earlier plan before the first page. In: the period, pages.
//! Out: parcels, removals, the end of the tour. Absent: how a parcel travels (`parcel`).

use super::parcel::{Offered, Parcel};
use super::routes::{Purpose, Routes, keyspaces_from, share_before};
use super::unlogged::{SLOTS_AT_ONCE, Strays};
use super::{Task, TransferView, Transfers};
use crate::event::{ScanPage, StorageFailure};
use crate::id::{Millis, NodeId, OpId};
use crate::layout::{Move, Phase};
use crate::message::transfer::KEYS_MAX;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::{Arcs, SECTORS, Slot};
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
/// An arc falls back whose pass has not got on for so many periods of gossip: 30 s.
const STALLED_PERIODS: u64 = 120;
/// A node that stores so much of what it has room for removes an arc as soon as the arc has arrived. Until then the way back is cheap.
const CROWDED_PERCENT: u64 = 70;

/// See the head of this file.
pub(super) struct Tour {
    pub(super) id: OpId,
    routes: Routes,
    /// Where the next page begins; None: there is none.
    cursor: Option<Bytes>,
    reading: Reading,
    /// Of keys that were read together, how many parcels are left.
    pages: BTreeMap<OpId, usize>,
    /// What a sweep removes once no page is left.
    strays: Strays,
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
    /// A sweep has read as many slots as it removes at once.
    Full,
    /// Those are being removed.
    Removing,
}

impl Tour {
    pub(super) fn purpose(&self) -> Purpose {
        self.routes.purpose
    }

    pub(super) fn view(&self, now: Millis, place: &Placement) -> TransferView {
        let slots = self.routes.arcs.cut(SECTORS).map(|arc| (arc.first(), arc.last()));
        let slots = slots.reduce(|(first, _), (_, last)| (first, last)).unwrap_or((Slot(0), Slot(0)));
        let held_up = self.parcels.values().filter(|parcel| parcel.failures > 0);
        TransferView {
            progress: self.cursor.as_ref().map_or(1.0, |cursor| share_before(place, slots, cursor)),
            idle_ms: now.since(self.moved_at),
            waits_for: held_up.map(|parcel| parcel.to).collect::<BTreeSet<NodeId>>().into_iter().collect(),
            ..TransferView::default()
        }
    }

    /// The next range in which there may be keys to give: from a slot with a route to the last such slot of its keyspace.
    fn next_range(&mut self, place: &Placement) -> Option<(Bytes, Bytes)> {
        let cursor = self.cursor.take()?;
        for (entry, slot) in keyspaces_from(place, &cursor) {
            let routes = self.routes.from(place, entry.settings.n as usize, slot);
            let (Some(first), Some(last)) = (routes.first(), routes.last()) else { continue };
            let (from, to) = storage_key::slots(entry.id, first.first, last.last);
            let from = from.max(cursor.clone());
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
        let moving = place.keyspaces.layout().moving.as_ref().filter(|moving| moving.phase != Phase::Settled);
        // Another arc may need nobody who is away.
        let is_stuck = |tour: &mut Tour| tour.parcels.values().any(|parcel| !place.is_reachable(parcel.to));
        self.tour.take_if(|tour| moving.is_some() && tour.purpose() != Purpose::Pass && is_stuck(tour));
        if let Some(tour) = self.tour.as_mut().filter(|tour| tour.reading == Reading::Rests) {
            tour.reading = Reading::Free;
        }
        let is_stalled =
            |tour: &&Tour| turn.now.since(tour.moved_at) > STALLED_PERIODS * turn.config.gossip_period_ms;
        if let Some(tour) =
            self.tour.as_ref().filter(|tour| tour.purpose() == Purpose::Pass).filter(is_stalled)
        {
            self.copying.take_back(tour.routes.arcs);
        }
        self.go_on(turn, place);
        // A plan that a crash may take back proves nothing, and neither does a disk that may lack what it acknowledged.
        let may_prove = place.members.is_serving && place.keyspaces.is_plan_durable();
        if let Some(Move { phase: Phase::Join, arc, .. }) = moving {
            self.has_passed |= turn.mutant(Mutant::SwitchBeforePasses) || turn.mutant(Mutant::PassBeforeJoin);
            if !self.has_passed && may_prove && !place.members.is_refilling {
                self.tour.take_if(|tour| tour.purpose() != Purpose::Pass);
                self.begin_tour(turn, Routes::new(Purpose::Pass, (*arc).into(), turn.config.planted()));
            }
        }
        self.copy_on(turn, place);
        let strays = match moving {
            Some(moving) if self.is_crowded() => moving.arrived(),
            None if !self.is_swept(turn.plan) => Arcs::ALL,
            _ => Arcs::NONE,
        };
        let strays = strays.without(self.swept);
        if strays != Arcs::NONE && may_prove && self.tour.is_none() && self.unlogged.is_empty() && is_quiet()
        {
            self.begin_tour(turn, Routes::new(Purpose::Sweep, strays, turn.config.planted()));
        }
    }

    fn is_crowded(&self) -> bool {
        let (stored, available) = (u128::from(self.disk.stored_bytes), u128::from(self.disk.available_bytes));
        stored * 100 > (stored + available) * u128::from(CROWDED_PERCENT)
    }

    /// Does nothing while another tour is under way.
    pub(super) fn begin_tour(&mut self, turn: &mut Turn, routes: Routes) {
        if self.tour.is_some() {
            return;
        }
        let (id, cursor) = (turn.op(), storage_key::objects_all().0);
        self.tour = Some(Tour {
            id,
            routes,
            reading: Reading::UnderWay(cursor.clone()),
            cursor: Some(cursor),
            pages: BTreeMap::new(),
            strays: Strays::default(),
            parcels: BTreeMap::new(),
            moved_at: turn.now,
        });
        self.after_barrier(turn, Task::Begun(id));
    }

    /// The barrier or a removal of a tour is durable, or has failed.
    pub(super) fn stored(&mut self, turn: &mut Turn, place: &Placement, id: OpId, is_ok: bool) {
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
        let Some(tour) = &mut self.tour else { return };
        if !matches!(tour.reading, Reading::Free | Reading::Full) || tour.pages.len() >= PAGES_MAX {
            return;
        }
        if let Some((from, to)) = (tour.reading == Reading::Free).then(|| tour.next_range(place)).flatten() {
            tour.reading = Reading::UnderWay(to.clone());
            return self.tasks.scan(
                turn,
                Task::Heads(tour.id),
                (from, to),
                PageSize::heads(KEYS_MAX, PAGE_BYTES),
            );
        }
        if !tour.pages.is_empty() {
            return;
        }
        if !tour.strays.slots.is_empty() {
            let (id, strays) = (tour.id, std::mem::take(&mut tour.strays));
            tour.reading = Reading::Removing;
            return self.remove(turn, id, strays);
        }
        match tour.routes.purpose {
            Purpose::Copy | Purpose::Rehearsal => self.copying.toured(turn, tour.routes.arcs),
            Purpose::Pass => self.has_passed = true,
            Purpose::Sweep => self.swept = self.swept.with(tour.routes.arcs),
        }
        self.tour = None;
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
        // What cannot be read may be the last copy of something. The scrub mends the range, or gives it up.
        let Some(page) = result.ok().filter(|page| page.damaged.is_empty()) else { return };
        (tour.reading, tour.cursor, tour.moved_at) = (Reading::Free, Some(page.next.unwrap_or(to)), turn.now);
        let (mut offers, is_sweep) =
            (BTreeMap::<NodeId, Vec<Offered>>::new(), tour.purpose() == Purpose::Sweep);
        for (place_in_page, (storage_key, record)) in page.entries.into_iter().enumerate() {
            let entry = place.keyspaces.by_id(storage_key::keyspace_of(&storage_key));
            let Some(target) = entry.and_then(|entry| Target::at(entry, storage_key)) else { continue };
            let slot = target.token.slot();
            let Some(route) =
                tour.routes.from(place, target.n(), slot).first().filter(|route| route.first <= slot)
            else {
                continue;
            };
            let (keyspace, slots) = (target.entry.id, &tour.strays.slots);
            if slots.len() >= SLOTS_AT_ONCE && slots.last() != Some(&(keyspace, slot)) {
                (tour.reading, tour.cursor) = (Reading::Full, Some(target.storage_key));
                break;
            }
            let state = codec::outline(&record.head)
                .inspect_err(|malformed| {
                    turn.corrupt_record(target.storage_key.clone(), malformed.to_string())
                })
                .ok();
            if let Some(state) = state.filter(|state| !state.is_empty()) {
                let offered = Offered {
                    storage_key: target.storage_key.clone(),
                    digest: state.digest(),
                    place_in_page,
                };
                route.receivers.iter().for_each(|to| offers.entry(*to).or_default().push(offered.clone()));
            }
            if is_sweep {
                tour.strays.add(keyspace, slot, route.first);
            }
        }
        if is_sweep && turn.mutant(Mutant::DropBeforeProven) {
            offers.clear();
        }
        let page = turn.op();
        tour.pages.insert(page, offers.len() + 1);
        tour.parcels.extend(offers.into_iter().map(|(to, keys)| (turn.op(), Parcel::new(to, page, keys))));
        self.parcel_ended(page);
        self.go_on(turn, place);
    }

    /// One parcel of a page is durable at its receiver.
    pub(super) fn parcel_ended(&mut self, page: OpId) {
        let Some(tour) = &mut self.tour else { return };
        let Some(parcels_left) = tour.pages.get_mut(&page) else { return };
        *parcels_left -= 1;
        if *parcels_left == 0 {
            tour.pages.remove(&page);
        }
    }
}
