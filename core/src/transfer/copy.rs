//! The bytes of a change leave this node: arc by arc, receiver by receiver, a chunk at a time (E38, E40, E42).
//!
//! ```text
//!   the first arc whose receivers can all be reached ─▶ a chunk from the cursor ─▶ taken ─▶ the cursor is stored ─▶ the next chunk
//!                                                            └▶ fails again and again ─▶ this arc goes by a tour
//! ```
//!
//! A chunk may lack anything: the pass of Join is the proof. An aborted change goes by tours, since its receivers hold most keys already.
//! In: the period, what became of chunks. Out: chunks to send, which arcs are copied. Absent: the bytes, which are the shell's.

use super::progress::{Cursor, Progress};
use super::routes::{Purpose, Routes, keyspaces_from, share_before};
use super::{Task, TransferView, Transfers};
use crate::chunk::{CHUNK_BYTES_MAX, ChunkFailure, ChunkOrder, ChunkSent};
use crate::event::{Durability, Effect, Record};
use crate::id::{Millis, NodeId, Ticket};
use crate::layout::Move;
use crate::message::Copied;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::{Arcs, RingArc, SECTORS, Slot};
use crate::storage_key;
use crate::turn::Turn;
use bytes::Bytes;
use std::collections::BTreeSet;

/// An arc holds so many of a node's keys at most: its pass reads their heads while writes need two quorums.
const ARC_KEYS_MAX: u64 = 1 << 20;
/// A chunk takes about so long at its pace, and the pace follows the clients only between two chunks.
const CHUNK_S: u64 = 4;
/// A chunk of fewer bytes is small.
const SMALL_BYTES: u64 = 1 << 20;
/// Spans of a chunk.
const SPANS_MAX: usize = 4_096;
/// After so many failed chunks in a row an arc goes over the link.
const FAILURES_MAX: u32 = 4;

/// See the head of this file.
#[derive(Default)]
pub(super) struct Copying {
    /// None: the disk has not told yet.
    progress: Option<Progress>,
    /// The progress is being read, or a chunk is on its way.
    is_waiting: bool,
    /// Here chunks have failed, or a pass has stood still: these go by tours.
    rehearsed: Arcs,
    /// Of chunks, in a row.
    failures: u32,
    /// Small chunks in a row. A chunk has one keyspace, so that chunks follow one another in the receiver's tables; each four small
    /// ones double that, so that thousands of small keyspaces take few chunks.
    small: u32,
    rests_until: Millis,
    /// Who cannot be reached, and so holds an arc up.
    waits_for: BTreeSet<NodeId>,
    last_error: Option<(NodeId, String)>,
    /// Of the last chunk.
    bytes_per_s: u64,
    /// When this boot has begun to copy, and how much was copied by then.
    began: (Millis, f64),
    moved_at: Millis,
}

/// A chunk on its way.
pub(super) struct Sending {
    /// Of the progress that the chunk adds to.
    mark: u64,
    arc: RingArc,
    to: NodeId,
    /// Behind its last span.
    end: Bytes,
    since: Millis,
}

impl Copying {
    /// Whether no arc that is still to move waits for this node's keys.
    pub(super) fn is_done(&self, moving: &Move) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.copied.cover(moving.waiting()))
    }

    /// A tour has copied these.
    pub(super) fn toured(&mut self, turn: &mut Turn, arcs: Arcs) {
        let Some(progress) = &mut self.progress else { return };
        progress.copied = progress.copied.with(arcs);
        progress.cursors.retain(|arc, _| !progress.copied.cover(*arc));
        turn.write(vec![progress.op()], Durability::None);
        (self.failures, self.last_error, self.moved_at) = (0, None, turn.now);
    }

    /// The pass over these stands still. They count as not copied, so their arc falls back (E33), until a tour has got through.
    pub(super) fn take_back(&mut self, arcs: Arcs) {
        self.progress.iter_mut().for_each(|progress| progress.copied = progress.copied.without(arcs));
        self.rehearsed = self.rehearsed.with(arcs);
    }

    /// How much of what this node has to give is given, 0 to 1.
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
    /// What the voters are to hear, while this node knows it and some arc is yet to be switched.
    pub(crate) fn copied(&self, place: &Placement) -> Option<Copied> {
        place.keyspaces.layout().moving.as_ref().filter(|moving| moving.needs_copies())?;
        if place.members.is_refilling {
            return Some(Copied { arcs: Arcs::NONE, arc_sectors: SECTORS });
        }
        let progress = self.copying.progress.as_ref().filter(|it| it.mark == Progress::mark(place))?;
        Some(Copied { arcs: progress.copied, arc_sectors: progress.arc_sectors })
    }

    /// Sends the next chunk, or begins the next tour, if there is one and nothing is under way.
    pub(super) fn copy_on(&mut self, turn: &mut Turn, place: &Placement) {
        let Some(moving) = place.keyspaces.layout().moving.as_ref() else { return };
        // A node that a crash takes back to before the change may agree to collect what it has sent.
        let may_give =
            place.members.is_serving && !place.members.is_refilling && place.keyspaces.is_placed_durably();
        if !may_give || moving.is_paused || !moving.needs_copies() || self.copying.is_waiting {
            return;
        }
        let Some(mut progress) = self.copying.progress.take() else {
            self.copying.is_waiting = true;
            let ticket = self.tasks.ticket(turn, Task::Progress);
            return turn.effects.push(Effect::Read { ticket, key: storage_key::copy_progress() });
        };
        let mark = Progress::mark(place);
        if progress.mark != mark {
            let arcs = (self.disk.stored_bytes.div_ceil(turn.config.arc_bytes_max))
                .max(self.disk.keys.div_ceil(ARC_KEYS_MAX));
            progress =
                Progress::new(mark, SECTORS / arcs.clamp(1, SECTORS.into()).next_power_of_two() as u16);
            self.copying = Copying { began: (turn.now, 0.0), moved_at: turn.now, ..Copying::default() };
        }
        if turn.now >= self.copying.rests_until {
            self.copy_next(turn, place, moving, &mut progress);
        }
        self.copying.progress = Some(progress);
    }

    fn copy_next(&mut self, turn: &mut Turn, place: &Placement, moving: &Move, progress: &mut Progress) {
        self.copying.waits_for.clear();
        let left = moving.waiting().without(progress.copied);
        for arc in Arcs::ALL.cut(progress.arc_sectors).filter(|arc| left.within(*arc) != Arcs::NONE) {
            let is_rehearsed = moving.record.is_aborted || self.copying.rehearsed.within(arc) != Arcs::NONE;
            let purpose = if is_rehearsed { Purpose::Rehearsal } else { Purpose::Copy };
            let mut routes = Routes::new(purpose, left.within(arc), turn.config.planted());
            let mut receivers = BTreeSet::new();
            for copies in place.keyspaces.copies().iter().copied() {
                receivers
                    .extend(routes.from(place, copies, Slot(0)).iter().flat_map(|it| it.receivers.clone()));
            }
            receivers.retain(|_| !turn.mutant(Mutant::SwitchBeforePasses));
            if receivers.iter().any(|to| !place.is_reachable(*to)) {
                self.copying.waits_for.extend(receivers.into_iter().filter(|to| !place.is_reachable(*to)));
                continue;
            }
            if !receivers.is_empty() && is_rehearsed {
                return self.begin_tour(turn, routes);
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
                let sending = Sending { mark: progress.mark, arc, to, end, since: turn.now };
                let ticket = self.tasks.ticket(turn, Task::Chunk(sending));
                let (placed, bytes_per_s) =
                    (place.keyspaces.layout().placed, turn.unhurried(turn.config.transfer_bytes_per_s));
                let bytes_max = bytes_per_s.saturating_mul(CHUNK_S).min(CHUNK_BYTES_MAX);
                let order = Box::new(ChunkOrder { to, placed, spans, bytes_max, bytes_per_s });
                self.copying.is_waiting = true;
                return turn.effects.push(Effect::Export { ticket, order });
            }
            progress.copied = progress.copied.with(routes.arcs);
            progress.cursors.remove(&arc);
            turn.write(vec![progress.op()], Durability::None);
        }
    }

    /// The disk has told how far an earlier boot came. What cannot be read is copied again.
    pub(crate) fn progress_read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        ticket: Ticket,
        record: Option<Record>,
    ) {
        let Some(Task::Progress) = self.tasks.remove(ticket) else { return };
        let progress = Some(record.and_then(|record| Progress::decode(record).ok()).unwrap_or_default());
        self.copying = Copying { progress, moved_at: turn.now, ..Copying::default() };
        let moving = place.keyspaces.layout().moving.as_ref();
        self.copying.began = (turn.now, moving.map_or(0.0, |moving| self.copying.share(place, moving)));
        self.copy_on(turn, place);
    }

    /// The shell is done with a chunk.
    pub(crate) fn exported(
        &mut self,
        turn: &mut Turn,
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
                turn.counters.transfer_keys += keys;
                turn.counters.transfer_bytes += bytes;
                progress.cursors.insert(arc, Cursor { to, from: next.unwrap_or(end) });
                copying.small = if bytes < SMALL_BYTES { copying.small.saturating_add(1) } else { 0 };
                if keys > 0 {
                    turn.write(vec![progress.op()], Durability::None);
                    copying.bytes_per_s = bytes.saturating_mul(1_000) / turn.now.since(since).max(1);
                }
                (copying.failures, copying.last_error, copying.moved_at) = (0, None, turn.now);
                self.copy_on(turn, place);
            }
            Err(busy @ ChunkFailure::Busy) => copying.last_error = Some((to, busy.to_string())),
            Err(ChunkFailure::Failed(reason)) => {
                turn.counters.chunks_failed += 1;
                copying.rests_until =
                    turn.now.after(turn.config.gossip_period_ms << copying.failures.min(FAILURES_MAX));
                (copying.failures, copying.last_error) = (copying.failures + 1, Some((to, reason)));
                if copying.failures >= FAILURES_MAX {
                    copying.rehearsed = copying.rehearsed.with(arc);
                }
            }
        }
    }
}

/// The first spans from a storage key on that go to one receiver, of so many keyspaces at most.
fn spans(
    place: &Placement,
    routes: &mut Routes,
    to: NodeId,
    from: &Bytes,
    mut keyspaces: usize,
) -> Vec<(Bytes, Bytes)> {
    let mut spans = Vec::new();
    for (entry, slot) in keyspaces_from(place, from) {
        let (routes, before) = (routes.from(place, entry.settings.n as usize, slot), spans.len());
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
