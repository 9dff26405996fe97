//! Sends the bulk data of a membership change: arc by arc, receiver by receiver, one chunk at a time.
//!
//! ```text
//!   the first arc whose receivers are all reachable ─▶ a chunk from the cursor ─▶ accepted ─▶ cursor stored ─▶ next chunk
//!                                                         └▶ fails repeatedly ─▶ the arc uses a verification scan
//! ```
//!
//! Correctness does not depend on chunks being complete: the pass in the `Join` phase sends whatever they
//! missed. An aborted change uses verification scans only, because its receivers already hold most keys. This
//! module decides what to send, and the server moves the bytes.
//!
//! A chunk is a sorted run, which the receiver ingests as a table. The normal write path would decode, compress,
//! log, flush and compact each key, and raise the p99 of puts about thirtyfold. Ingesting leaves the Merkle leaves
//! stale, so the pass reads every key's head, which is why the size of an arc is limited.

use super::progress::{Cursor, Progress};
use super::routes::{Purpose, Routes, keyspaces_from, share_before};
use super::{Task, TransferView, Transfers};
use crate::base::id::{Millis, NodeId, Ticket};
use crate::base::mutant::mutant;
use crate::base::ring::{Arcs, RingArc, SECTORS, Slot};
use crate::cluster::placement::Placement;
use crate::model::chunk::{CHUNK_BYTES_MAX, ChunkFailure, ChunkOrder, ChunkSent};
use crate::model::layout::Move;
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, Record};
use crate::protocol::message::Copied;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeSet;

/// The maximum number of a node's keys in one arc. The arc's pass reads their heads while writes need two
/// quorums.
const ARC_KEYS_MAX: u64 = 1 << 20;
/// The target duration of one chunk at its rate. The rate adapts to client load only between chunks.
const CHUNK_S: u64 = 4;
/// A chunk below this size counts as small.
const SMALL_BYTES: u64 = 1 << 20;
/// The maximum number of spans in a chunk.
const SPANS_MAX: usize = 4_096;
/// After this many consecutive failed chunks, an arc is sent over the regular peer connection.
const FAILURES_MAX: u32 = 4;

/// The state of copying this node's data to its new holders.
#[derive(Default)]
pub(super) struct Copying {
    /// The copy progress, or `None` until it has been read from disk.
    progress: Option<Progress>,
    /// Whether the progress is being read, or a chunk is in flight.
    is_waiting: bool,
    /// The arcs that use verification scans, because their chunks failed or their pass stalled.
    rehearsed: Arcs,
    /// The number of consecutive failed chunks.
    failures: u32,
    /// The number of consecutive small chunks. A chunk normally covers one keyspace, so that chunks are
    /// adjacent in the receiver's tables. That limit doubles with every four small chunks, so that thousands
    /// of small keyspaces need few chunks.
    small: u32,
    retry_at: Millis,
    /// The unreachable receivers that block an arc.
    waits_for: BTreeSet<NodeId>,
    last_error: Option<(NodeId, String)>,
    /// The transfer rate of the last chunk.
    bytes_per_s: u64,
    /// When copying began in this boot, and the fraction that was already copied then.
    began: (Millis, f64),
    moved_at: Millis,
}

/// A chunk in flight.
pub(super) struct Sending {
    /// The [`Progress::mark`] of the change that the chunk belongs to.
    mark: u64,
    arc: RingArc,
    to: NodeId,
    /// The exclusive end of the chunk's last span.
    end: Bytes,
    since: Millis,
}

impl Copying {
    /// Returns whether this node has copied its keys for every arc that has yet to move.
    pub(super) fn is_done(&self, moving: &Move) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.copied.cover(moving.waiting()))
    }

    /// Records that a verification scan has copied these arcs.
    pub(super) fn mark_copied(&mut self, ctx: &mut StepContext, arcs: Arcs) {
        let Some(progress) = &mut self.progress else { return };
        progress.copied = progress.copied.with(arcs);
        progress.cursors.retain(|arc, _| !progress.copied.cover(*arc));
        ctx.write(vec![progress.op()], Durability::None);
        (self.failures, self.last_error, self.moved_at) = (0, None, ctx.now);
    }

    /// Marks the arcs of a stalled pass as not copied. They then fall back to the `Copy` phase until a
    /// verification scan succeeds.
    pub(super) fn mark_stalled(&mut self, arcs: Arcs) {
        self.progress.iter_mut().for_each(|progress| progress.copied = progress.copied.without(arcs));
        self.rehearsed = self.rehearsed.with(arcs);
    }

    /// Returns the fraction of this node's data that is copied, from 0 to 1.
    fn share(&self, place: &Placement, moving: &Move) -> f64 {
        let Some(Progress { copied, cursors, .. }) = &self.progress else { return 0.0 };
        let left = moving.waiting().without(*copied);
        let begun = cursors.iter().map(|(arc, cursor)| {
            left.within(*arc).share() * share_before(place, (arc.first(), arc.last()), &cursor.from)
        });
        1.0 - left.share() + begun.sum::<f64>()
    }

    pub(super) fn view(&self, now: Millis, place: &Placement, moving: &Move) -> TransferView {
        let (progress, (began, before)) = (self.share(place, moving), self.began);
        let left_ms = now.since(began) as f64 * (1.0 - progress) / (progress - before);
        let is_moving = self.is_waiting && self.failures == 0 && self.bytes_per_s > 0;
        TransferView {
            progress,
            idle_ms: if self.progress.is_some() && !self.is_done(moving) {
                now.since(self.moved_at)
            } else {
                0
            },
            waits_for: self.waits_for.iter().copied().collect(),
            bytes_per_s: if is_moving { self.bytes_per_s } else { 0 },
            left_ms: (is_moving && progress > before).then_some(left_ms as u64),
            last_error: self.last_error.clone(),
            ..TransferView::default()
        }
    }
}

impl Transfers {
    /// Returns the copy progress to report to the voters, if it is known and some arc has yet to be switched.
    pub(crate) fn copied(&self, place: &Placement) -> Option<Copied> {
        place.metadata_service.layout().moving.as_ref().filter(|moving| moving.needs_copies())?;
        // No arc may move before the rebuild has copied the change logs, which needs the present replicas.
        if place.members.is_rebuilding {
            return Some(Copied { arcs: Arcs::NONE, arc_sectors: SECTORS });
        }
        let progress = self.copying.progress.as_ref().filter(|it| it.mark == Progress::mark(place))?;
        Some(Copied { arcs: progress.copied, arc_sectors: progress.arc_sectors })
    }

    /// Sends the next chunk or begins the next verification scan, unless one is in flight.
    pub(super) fn poll_copy(&mut self, ctx: &mut StepContext, place: &Placement) {
        let Some(moving) = place.metadata_service.layout().moving.as_ref() else { return };
        // The width of the arcs follows from the size of the disk.
        let is_filled = !place.members.is_rebuilding
            || place.members.rebuilt_ranges.as_ref().is_some_and(|it| it.is_filled);
        // The change must be durable first. A node that a crash takes back to before it could agree to
        // collect keys that it has sent.
        let may_give = place.members.is_serving && is_filled && place.metadata_service.is_placed_durably();
        if !may_give || moving.is_paused || !moving.needs_copies() || self.copying.is_waiting {
            return;
        }
        let Some(mut progress) = self.copying.progress.take() else {
            self.copying.is_waiting = true;
            let ticket = self.tasks.ticket(ctx, Task::Progress);
            return ctx.effects.push(Effect::Read { ticket, key: storage_key::copy_progress() });
        };
        let mark = Progress::mark(place);
        if progress.mark != mark {
            let arcs = (self.disk.stored_bytes.div_ceil(ctx.config.arc_bytes_max))
                .max(self.disk.keys.div_ceil(ARC_KEYS_MAX));
            progress =
                Progress::new(mark, SECTORS / arcs.clamp(1, SECTORS.into()).next_power_of_two() as u16);
            self.copying = Copying { began: (ctx.now, 0.0), moved_at: ctx.now, ..Copying::default() };
        }
        if ctx.now >= self.copying.retry_at {
            self.copy_next(ctx, place, moving, &mut progress);
        }
        self.copying.progress = Some(progress);
    }

    fn copy_next(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        moving: &Move,
        progress: &mut Progress,
    ) {
        self.copying.waits_for.clear();
        let left = moving.waiting().without(progress.copied);
        for arc in Arcs::ALL.split(progress.arc_sectors).filter(|arc| left.within(*arc) != Arcs::NONE) {
            let is_rehearsed = moving.record.is_aborted || self.copying.rehearsed.within(arc) != Arcs::NONE;
            let purpose = if is_rehearsed { Purpose::Rehearsal } else { Purpose::Copy };
            let mut routes = Routes::new(purpose, left.within(arc));
            let mut receivers = BTreeSet::new();
            for replica_map in place.metadata_service.replica_maps() {
                receivers.extend(
                    routes.from(place, replica_map, Slot(0)).iter().flat_map(|it| it.receivers.clone()),
                );
            }
            receivers.retain(|_| !mutant!(ctx, SwitchBeforePasses));
            if receivers.iter().any(|to| !place.is_reachable(*to)) {
                self.copying.waits_for.extend(receivers.into_iter().filter(|to| !place.is_reachable(*to)));
                continue;
            }
            if !routes.are_rebuilt(place) {
                continue;
            }
            if !receivers.is_empty() && is_rehearsed {
                return self.begin_verification(ctx, routes);
            }
            let cursor = progress.cursors.get(&arc);
            for to in receivers.into_iter().filter(|to| cursor.is_none_or(|cursor| *to >= cursor.to)) {
                let from = cursor
                    .filter(|it| it.to == to)
                    .map_or(storage_key::objects_all().0, |it| it.from.clone());
                let spans = spans(
                    place,
                    &mut routes,
                    to,
                    &from,
                    1 << (self.copying.small / 4).min(SPANS_MAX.ilog2()),
                );
                let Some((_, end)) = spans.last().cloned() else { continue };
                let sending = Sending { mark: progress.mark, arc, to, end, since: ctx.now };
                let ticket = self.tasks.ticket(ctx, Task::Chunk(sending));
                let (placed, bytes_per_s) = (
                    place.metadata_service.layout().placed,
                    ctx.background_rate(ctx.config.transfer_bytes_per_s),
                );
                let bytes_max = bytes_per_s.saturating_mul(CHUNK_S).min(CHUNK_BYTES_MAX);
                let order = Box::new(ChunkOrder { to, placed, spans, bytes_max, bytes_per_s });
                self.copying.is_waiting = true;
                return ctx.effects.push(Effect::Export { ticket, order });
            }
            progress.copied = progress.copied.with(routes.arcs);
            progress.cursors.remove(&arc);
            ctx.write(vec![progress.op()], Durability::None);
        }
    }

    /// Handles the copy progress that was read from disk. If it is unreadable, copying starts over.
    pub(crate) fn progress_read(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        ticket: Ticket,
        record: Option<Record>,
    ) {
        let Some(Task::Progress) = self.tasks.remove(ticket) else { return };
        let progress = Some(record.and_then(|record| Progress::decode(record).ok()).unwrap_or_default());
        self.copying = Copying { progress, moved_at: ctx.now, ..Copying::default() };
        let moving = place.metadata_service.layout().moving.as_ref();
        self.copying.began = (ctx.now, moving.map_or(0.0, |moving| self.copying.share(place, moving)));
        self.poll_copy(ctx, place);
    }

    /// Handles the outcome of sending a chunk.
    pub(crate) fn exported(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        ticket: Ticket,
        result: Result<ChunkSent, ChunkFailure>,
    ) {
        let Some(Task::Chunk(Sending { mark, arc, to, end, since })) = self.tasks.remove(ticket) else {
            return;
        };
        let copying = &mut self.copying;
        copying.is_waiting = false;
        let Some(progress) = copying.progress.as_mut().filter(|progress| progress.mark == mark) else {
            return;
        };
        match result {
            Ok(ChunkSent { keys, bytes, next }) => {
                ctx.counters.transfer_keys += keys;
                ctx.counters.transfer_bytes += bytes;
                progress.cursors.insert(arc, Cursor { to, from: next.unwrap_or(end) });
                copying.small = if bytes < SMALL_BYTES { copying.small.saturating_add(1) } else { 0 };
                if keys > 0 {
                    ctx.write(vec![progress.op()], Durability::None);
                    copying.bytes_per_s = bytes.saturating_mul(1_000) / ctx.now.since(since).max(1);
                }
                (copying.failures, copying.last_error, copying.moved_at) = (0, None, ctx.now);
                self.poll_copy(ctx, place);
            }
            Err(busy @ ChunkFailure::Busy) => copying.last_error = Some((to, busy.to_string())),
            Err(ChunkFailure::Failed(reason)) => {
                ctx.counters.chunks_failed += 1;
                copying.retry_at =
                    ctx.now.after(ctx.config.gossip_period_ms << copying.failures.min(FAILURES_MAX));
                (copying.failures, copying.last_error) = (copying.failures + 1, Some((to, reason)));
                if copying.failures >= FAILURES_MAX {
                    copying.rehearsed = copying.rehearsed.with(arc);
                }
            }
        }
    }
}

/// Returns the first spans for one receiver, starting at `from` and covering at most `keyspaces` keyspaces.
fn spans(
    place: &Placement,
    routes: &mut Routes,
    to: NodeId,
    from: &Bytes,
    mut keyspaces: usize,
) -> Vec<(Bytes, Bytes)> {
    let mut spans = Vec::new();
    for (entry, slot) in keyspaces_from(place, from) {
        let (routes, before) = (routes.from(place, place.replica_map(&entry), slot), spans.len());
        for route in routes.iter().filter(|route| route.receivers.contains(&to)) {
            let (first, end) = storage_key::slots(entry.id, route.first, route.last);
            spans.push((first.max(from.clone()), end));
            if spans.len() == SPANS_MAX {
                return spans;
            }
        }
        keyspaces -= usize::from(spans.len() > before);
        if keyspaces == 0 {
            break;
        }
    }
    spans
}
