//! A verification scan: reads the keys that this node must send, a page of heads at a time, and ensures that
//! their receivers have them.
//!
//! ```text
//!   barrier ─▶ page of heads ─▶ a batch for each receiver ─▶ all are stored ─▶ (a sweep removes the slots so far)
//!                 ▲ skips slots without receivers ┘ several pages at once
//! ```
//!
//! The barrier ensures that the first page sees every write that this node acknowledged under an earlier
//! plan. `batch` delivers the keys.

use super::batch::{Offered, TransferBatch};
use super::routes::{Purpose, Routes, keyspaces_from, share_before};
use super::unlogged::{SLOTS_AT_ONCE, Strays};
use super::{Task, TransferView, Transfers};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::{Arcs, SECTORS, Slot};
use crate::cluster::placement::Placement;
use crate::model::layout::{Move, Phase};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::protocol::message::transfer::KEYS_MAX;
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum size of a page of heads.
const PAGE_BYTES: usize = 128 << 10;
/// The maximum number of pages whose keys are in flight at once.
const PAGES_MAX: usize = 8;
/// An arc falls back to the `Copy` phase if its pass makes no progress for this many gossip periods (30 s).
const STALLED_PERIODS: u64 = 120;
/// A node whose disk is fuller than this removes an arc as soon as it has arrived. Other nodes keep it, which
/// makes an abort cheap.
const NEARLY_FULL_PERCENT: u64 = 70;

/// The state of one verification scan.
pub(super) struct Verification {
    pub(super) id: OpId,
    routes: Routes,
    /// Where the next page begins, or `None` after the last page.
    cursor: Option<Bytes>,
    reading: Reading,
    /// The number of unfinished batches of each page.
    pages: BTreeMap<OpId, usize>,
    /// What a sweep removes once no page is in flight.
    strays: Strays,
    pub(super) batches: BTreeMap<OpId, TransferBatch>,
    /// When a page was last read, or a receiver last stored states.
    pub(super) moved_at: Millis,
}

/// Whether the next page may be read.
#[derive(PartialEq)]
enum Reading {
    /// Storage is at the barrier, or is reading a page that ends before this storage key.
    InFlight(Bytes),
    Free,
    /// A page could not be read. It is retried in the next period.
    Backoff,
    /// A sweep has read as many slots as it removes at once.
    Full,
    /// Those slots are being removed.
    Removing,
}

impl Verification {
    pub(super) fn purpose(&self) -> Purpose {
        self.routes.purpose
    }

    pub(super) fn view(&self, now: Millis, place: &Placement) -> TransferView {
        let slots = self.routes.arcs.split(SECTORS).map(|arc| (arc.first(), arc.last()));
        let slots = slots.reduce(|(first, _), (_, last)| (first, last)).unwrap_or((Slot(0), Slot(0)));
        let held_up = self.batches.values().filter(|batch| batch.failures > 0);
        TransferView {
            progress: self.cursor.as_ref().map_or(1.0, |cursor| share_before(place, slots, cursor)),
            idle_ms: now.since(self.moved_at),
            waits_for: held_up.map(|batch| batch.to).collect::<BTreeSet<NodeId>>().into_iter().collect(),
            ..TransferView::default()
        }
    }

    /// Returns the next range that may have keys to send: from a slot with a route to the last such slot of
    /// its keyspace.
    fn next_range(&mut self, place: &Placement) -> Option<(Bytes, Bytes)> {
        let cursor = self.cursor.take()?;
        for (entry, slot) in keyspaces_from(place, &cursor) {
            let routes = self.routes.from(place, place.replica_map(&entry), slot);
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
    /// Drives the transfer once per gossip period. `is_quiet` returns whether no work is in flight on a key
    /// that this node no longer holds.
    pub(crate) fn period(&mut self, ctx: &mut StepContext, place: &Placement, is_quiet: impl Fn() -> bool) {
        let moving =
            place.metadata_service.layout().moving.as_ref().filter(|moving| moving.phase != Phase::Settled);
        // Abandon a scan with an unreachable receiver, since another arc may not need that node.
        let is_stuck = |verification: &mut Verification| {
            verification.batches.values().any(|batch| !place.is_reachable(batch.to))
        };
        self.verification.take_if(|verification| {
            moving.is_some() && verification.purpose() != Purpose::Pass && is_stuck(verification)
        });
        if let Some(verification) =
            self.verification.as_mut().filter(|verification| verification.reading == Reading::Backoff)
        {
            verification.reading = Reading::Free;
        }
        let is_stalled = |verification: &&Verification| {
            ctx.now.since(verification.moved_at) > STALLED_PERIODS * ctx.config.gossip_period_ms
        };
        if let Some(verification) = self
            .verification
            .as_ref()
            .filter(|verification| verification.purpose() == Purpose::Pass)
            .filter(is_stalled)
        {
            self.copying.mark_stalled(verification.routes.arcs);
        }
        self.advance(ctx, place);
        // A pass proves nothing under a plan that a crash could undo, or on a disk that may lack acknowledged
        // writes.
        let may_prove = place.members.is_serving && place.metadata_service.is_plan_durable();
        if let Some(Move { phase: Phase::Join, arc, .. }) = moving {
            self.has_passed |= mutant!(ctx, SwitchBeforePasses);
            if !self.has_passed && may_prove && !place.members.is_rebuilding {
                self.verification.take_if(|verification| verification.purpose() != Purpose::Pass);
                self.begin_verification(ctx, Routes::new(Purpose::Pass, (*arc).into()));
            }
        }
        self.poll_copy(ctx, place);
        let strays = match moving {
            Some(moving) if self.is_nearly_full() => moving.arrived(),
            None if !self.is_swept(ctx.plan) => Arcs::ALL,
            _ => Arcs::NONE,
        };
        let strays = strays.without(self.swept);
        if strays != Arcs::NONE
            && may_prove
            && self.verification.is_none()
            && self.unlogged.is_empty()
            && is_quiet()
        {
            self.begin_verification(ctx, Routes::new(Purpose::Sweep, strays));
        }
    }

    /// Returns whether a sweep has found keys that this node no longer holds, and waits for their primaries to store them.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.verification.as_ref().is_some_and(|it| it.purpose() == Purpose::Sweep && !it.batches.is_empty())
    }

    fn is_nearly_full(&self) -> bool {
        let (stored, available) = (u128::from(self.disk.stored_bytes), u128::from(self.disk.available_bytes));
        stored * 100 > (stored + available) * u128::from(NEARLY_FULL_PERCENT)
    }

    /// Starts a verification scan, unless one is already in progress.
    pub(super) fn begin_verification(&mut self, ctx: &mut StepContext, routes: Routes) {
        if self.verification.is_some() {
            return;
        }
        let (id, cursor) = (ctx.op(), storage_key::objects_all().0);
        self.verification = Some(Verification {
            id,
            routes,
            reading: Reading::InFlight(cursor.clone()),
            cursor: Some(cursor),
            pages: BTreeMap::new(),
            strays: Strays::default(),
            batches: BTreeMap::new(),
            moved_at: ctx.now,
        });
        self.after_barrier(ctx, Task::Begun(id));
    }

    /// Handles the completion of a verification scan's barrier or removal.
    pub(super) fn stored(&mut self, ctx: &mut StepContext, place: &Placement, id: OpId, is_ok: bool) {
        let Some(verification) = self.verification.as_mut().filter(|verification| verification.id == id)
        else {
            return;
        };
        verification.reading = Reading::Free;
        if is_ok { self.advance(ctx, place) } else { self.verification = None }
    }

    /// Advances the verification scan as far as it can go without waiting.
    pub(crate) fn advance(&mut self, ctx: &mut StepContext, place: &Placement) {
        if place.metadata_service.layout().moving.as_ref().is_some_and(|moving| moving.is_paused) {
            return;
        }
        self.advance_batches(ctx, place);
        let Some(verification) = &mut self.verification else { return };
        if !matches!(verification.reading, Reading::Free | Reading::Full)
            || verification.pages.len() >= PAGES_MAX
        {
            return;
        }
        if let Some((from, to)) =
            (verification.reading == Reading::Free).then(|| verification.next_range(place)).flatten()
        {
            verification.reading = Reading::InFlight(to.clone());
            return self.tasks.scan(
                ctx,
                Task::Heads(verification.id),
                (from, to),
                PageSize::heads(KEYS_MAX, PAGE_BYTES),
            );
        }
        if !verification.pages.is_empty() {
            return;
        }
        if !verification.strays.slots.is_empty() {
            let (id, strays) = (verification.id, std::mem::take(&mut verification.strays));
            verification.reading = Reading::Removing;
            return self.remove(ctx, id, strays);
        }
        match verification.routes.purpose {
            Purpose::Copy | Purpose::Rehearsal => self.copying.mark_copied(ctx, verification.routes.arcs),
            Purpose::Pass => self.has_passed = true,
            Purpose::Sweep => self.swept = self.swept.with(verification.routes.arcs),
        }
        self.verification = None;
    }

    pub(super) fn heads_read(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        id: OpId,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Some(verification) = self.verification.as_mut().filter(|verification| verification.id == id)
        else {
            return;
        };
        let Reading::InFlight(to) = std::mem::replace(&mut verification.reading, Reading::Backoff) else {
            return;
        };
        // An unreadable range may hold the last copy of a key. Wait until the scrub has repaired or discarded
        // it.
        let Some(page) = result.ok().filter(|page| page.damaged.is_empty()) else { return };
        (verification.reading, verification.cursor, verification.moved_at) =
            (Reading::Free, Some(page.next.unwrap_or(to)), ctx.now);
        let (mut offers, is_sweep) =
            (BTreeMap::<NodeId, Vec<Offered>>::new(), verification.purpose() == Purpose::Sweep);
        for (place_in_page, (storage_key, record)) in page.entries.into_iter().enumerate() {
            let entry = place.metadata_service.by_id(storage_key::keyspace_of(&storage_key));
            let Some(target) = entry.and_then(|entry| Target::at(entry, storage_key)) else { continue };
            let slot = target.token.slot();
            let Some(route) = verification
                .routes
                .from(place, place.replica_map(&target.entry), slot)
                .first()
                .filter(|route| route.first <= slot)
            else {
                continue;
            };
            let (keyspace, slots) = (target.entry.id, &verification.strays.slots);
            if slots.len() >= SLOTS_AT_ONCE && slots.last() != Some(&(keyspace, slot)) {
                (verification.reading, verification.cursor) = (Reading::Full, Some(target.storage_key));
                break;
            }
            let state = codec::outline(&record.head)
                .inspect_err(|malformed| {
                    ctx.corrupt_record(target.storage_key.clone(), malformed.to_string())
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
                verification.strays.add(keyspace, slot, route.first);
            }
        }
        if is_sweep && mutant!(ctx, DropBeforeProven) {
            offers.clear();
        }
        let page = ctx.op();
        verification.pages.insert(page, offers.len() + 1);
        verification
            .batches
            .extend(offers.into_iter().map(|(to, keys)| (ctx.op(), TransferBatch::new(to, page, keys))));
        self.on_batch_done(page);
        self.advance(ctx, place);
    }

    /// Records that one batch of a page is durable on its receiver.
    pub(super) fn on_batch_done(&mut self, page: OpId) {
        let Some(verification) = &mut self.verification else { return };
        let Some(batches_left) = verification.pages.get_mut(&page) else { return };
        *batches_left -= 1;
        if *batches_left == 0 {
            verification.pages.remove(&page);
        }
    }
}
