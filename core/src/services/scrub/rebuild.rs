//! Rebuilds unreadable ranges of the disk from the other primaries, then has storage discard the damaged
//! data.
//!
//! ```text
//!   damage known ─▶ its number ─▶ a page from one primary ─▶ from each other one, what differs ─▶ durable merges
//!                                 ▲                                                                 │
//!                                 └────────────────────────── the next page ◀───────────────────────┘
//!   the end of the range ─▶ leaves marked stale, durably ─▶ a new actor, if dots may be lost ─▶ Excise
//! ```
//!
//! A record on which replicas agree is sent once: the other peers are told the causality of what has arrived.
//! An interrupted rebuild resumes where it stopped.
//!
//! Every other primary must send all that it has. Otherwise a write that the lost copy had acknowledged could
//! be missing from a later quorum that includes this node. Until then, reads of the range fail. A discarded
//! range keeps hiding older data on this disk, so merges are sufficient, and they cannot overwrite concurrent
//! writes.
//!
//! Another primary may have lost part of the same range. It sends what it can read. Waiting for it would gain
//! nothing, since it can only recover what the others hold, and they are asked too. So two damaged replicas
//! never wait for each other: the range is discarded, and the operator is notified that keys may be lost.
//!
//! The damaged block may have held dots of this node that survive only in a hint somewhere. The span of the
//! actor's next dot would claim them, so the node switches to a new actor.
//!
//! The node's own records have no other replica, and are rewritten from memory. If they are damaged at startup, the
//! node refuses to start.

use super::evidence::Loss;
use super::progress::{Rebuild, Section};
use super::ranges::Ranges;
use super::replace::fetch_range;
use super::{Action, DAMAGE_RETRY_MS, RETRY_MS, Scrub, Task};
use crate::base::budget::KEY_COST_BYTES;
use crate::base::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::{Effect, Notice, Record, ScanPage, StorageFailure};
use crate::protocol::message::scrub::Found;
use crate::runtime::step::{Component, PageSize, StepContext};
use bytes::Bytes;
use std::collections::BTreeSet;

/// How long to wait for a key that is being written.
const BUSY_KEY_MS: u64 = 50;

impl Scrub {
    /// Handles a report of damaged ranges, and schedules their rebuild.
    pub(crate) fn on_damage_reported(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        ranges: Vec<(Bytes, Bytes)>,
    ) {
        if self.damage_found(place, ranges) {
            self.wake_in(ctx, 0);
        }
    }

    /// Queues unreadable ranges. Returns whether any of them is new.
    pub(super) fn damage_found(&mut self, place: &Placement, ranges: Vec<(Bytes, Bytes)>) -> bool {
        let parts = parts(place);
        let mut found = 0;
        for (from, to) in ranges {
            for (first, end) in &parts {
                let range = (from.clone().max(first.clone()), to.clone().min(end.clone()));
                let rebuild = self.rebuild.as_ref();
                let in_flight =
                    rebuild.is_some_and(|rebuild| rebuild.from <= range.0 && range.1 <= rebuild.to);
                found += u64::from(!in_flight && self.damaged.add(range, Millis(0), None));
            }
        }
        self.seen.rot_found += found;
        found > 0
    }

    /// Continues the current rebuild, or starts one that is due. Returns whether a rebuild is in progress.
    pub(super) fn rebuild_due(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        leaves_are_known: bool,
    ) -> bool {
        let timeout = 4 * ctx.config.timeout_ms;
        if let Some(rebuild) = &mut self.rebuild {
            if rebuild.writes > 0 {
                // Storage always completes a write, so do not time out.
                rebuild.until = ctx.now.after(timeout);
            }
            // A rebuild that only waits for the rate limit cannot time out.
            if !rebuild.is_ready() && ctx.now >= rebuild.until {
                self.postpone_rebuild(ctx);
            } else if rebuild.is_ready() && rebuild.ready_at <= ctx.now {
                rebuild.until = ctx.now.after(timeout);
                self.rebuild_next(ctx, place);
                self.is_waiting = true;
                return true;
            } else {
                self.await_rebuild(ctx);
                return true;
            }
        }
        // Internal records include the leaves, and which of those have keys is known only once they are
        // loaded.
        let is_able = |from: &Bytes| leaves_are_known || storage_key::keyspace_of(from).0 != 0;
        let Some((range, begun)) = self.damaged.take_due(ctx.now, is_able) else {
            return false;
        };
        let keyspace = storage_key::keyspace_of(&range.0);
        let sections = sections(place, keyspace, &range);
        let is_able = |section: &Section| {
            !section.peers.is_empty() && section.peers.iter().all(|peer| place.is_reachable(*peer))
        };
        if !sections.iter().all(is_able) {
            let at = ctx.now.after(DAMAGE_RETRY_MS);
            self.damaged.add(range, at, begun);
            return false;
        }
        let until = ctx.now.after(timeout);
        let rebuild = match begun.filter(|begun| begun.sections == sections) {
            Some(begun) => Rebuild { until, ..begun },
            None => {
                let page = PageSize::heads(1, 1);
                self.tasks.scan(ctx, Task::Damage, range.clone(), page);
                Rebuild::new(keyspace, range, sections, until)
            }
        };
        self.rebuild = Some(rebuild);
        self.await_rebuild(ctx);
        true
    }

    /// Sets the timer for the rebuild's next step or timeout.
    pub(super) fn await_rebuild(&mut self, ctx: &mut StepContext) {
        let Some(rebuild) = &self.rebuild else { return };
        let at = if rebuild.is_ready() { rebuild.ready_at } else { rebuild.until };
        self.wake_in(ctx, at.0.saturating_sub(ctx.now.0));
    }

    /// Handles the number of the latest damage. Everything written from now on is newer than that damage.
    pub(crate) fn damage_numbered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Some(rebuild) = self.rebuild.as_mut().filter(|rebuild| rebuild.seen.is_none()) else {
            return;
        };
        match result {
            Ok(page) => {
                rebuild.seen = Some(page.damage_seen);
                self.rebuild_next(ctx, place);
                self.is_waiting = true;
            }
            Err(_) => self.postpone_rebuild(ctx),
        }
    }

    /// Requests the next page, or finishes the rebuild.
    fn rebuild_next(&mut self, ctx: &mut StepContext, place: &Placement) {
        let Some(rebuild) = &self.rebuild else { return };
        if rebuild.failed {
            return self.postpone_rebuild(ctx);
        }
        let (keyspace, from, to) = (rebuild.keyspace, rebuild.cursor.clone(), rebuild.to.clone());
        let kind = place.metadata_service.by_id(keyspace).map(|entry| entry.settings.policy.kind());
        if kind.is_some_and(|kind| place.metadata_service.runs_paxos(kind)) {
            if self.fenced_at < rebuild.seen {
                self.fenced_at = rebuild.seen;
                self.actions.push(Action::Fence);
                return self.postpone_rebuild(ctx);
            }
            if !place.metadata_service.is_fenced() {
                return self.postpone_rebuild(ctx);
            }
        }
        if keyspace.0 == 0 && from < to {
            if let Some(rebuild) = &mut self.rebuild {
                rebuild.cursor = to.clone();
            }
            return self.actions.push(Action::RewriteOwn { from, to });
        }
        let Some(peer) = rebuild.current_peer() else { return self.invalidate_leaves(ctx, place) };
        let op = ctx.op();
        if let Some(rebuild) = &mut self.rebuild {
            rebuild.op = Some(op);
            let (from, to, known) = rebuild.next_request();
            fetch_range(ctx, peer, op, keyspace, (from, to), known);
        }
    }

    /// Handles a peer's page of the range.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(super) fn on_rebuild_page(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        from: NodeId,
        op: OpId,
        records: Vec<(Bytes, Record)>,
        next: Option<Bytes>,
        found: Found,
    ) {
        let Some(rebuild) = &mut self.rebuild else { return };
        if rebuild.op != Some(op) || rebuild.current_peer() != Some(from) {
            return;
        }
        rebuild.op = None;
        let goes_on = next.as_ref().is_none_or(|next| *next > rebuild.cursor);
        match found {
            Found::Whole if goes_on => {}
            Found::Gaps if goes_on => drop(rebuild.gaps.insert(from)),
            _ => return self.postpone_rebuild(ctx),
        }
        if let Some(next) = next {
            rebuild.upto = next.min(rebuild.upto.clone());
        }
        let (keyspace, range) = (rebuild.keyspace, (rebuild.cursor.clone(), rebuild.to.clone()));
        let weight = |(key, record): &(Bytes, Record)| {
            (KEY_COST_BYTES + key.len() + record.head.len() + record.body.len()) as u64
        };
        let weight_bytes: u64 = records.iter().map(weight).sum();
        let Some(entry) = place.metadata_service.by_id(keyspace) else { return self.postpone_rebuild(ctx) };
        for (storage_key, record) in records {
            let inside = range.0 <= storage_key && storage_key < range.1;
            let Some((_, key)) = storage_key::parse_object(&storage_key).filter(|_| inside) else { continue };
            let target = Target::new(entry.clone(), &key);
            let is_ours = place.replica_map(&entry).holds(place.own, target.token);
            let kind = codec::kind(&record.head);
            if target.storage_key != storage_key || !is_ours || kind != Ok(entry.settings.policy.kind()) {
                continue;
            }
            let Ok(causal) = codec::outline(&record.head).map(|state| state.digest()) else { continue };
            let Some(rebuild) = &mut self.rebuild else { return };
            if place.copies.is_busy(&storage_key) {
                // The work on this key uses a state that was read earlier, and would miss a merge beneath it.
                rebuild.upto = storage_key.min(rebuild.upto.clone());
                continue;
            }
            rebuild.taken.insert(storage_key, causal);
            self.actions.push(Action::Merge { target, record });
        }
        let pace_ms = weight_bytes.saturating_mul(1_000) / ctx.repair_rate().max(1);
        if let Some(rebuild) = &mut self.rebuild {
            let is_held_up = rebuild.upto <= rebuild.cursor;
            rebuild.ready_at = ctx.now.after(if is_held_up { pace_ms.max(BUSY_KEY_MS) } else { pace_ms });
            rebuild.on_peer_replied();
        }
        self.is_waiting = true;
    }

    /// Durably marks the range's leaves as stale, in batches, before the damaged data is discarded. A leaf
    /// that still counted a lost version would make this replica look equal to one that holds it.
    fn invalidate_leaves(&mut self, ctx: &mut StepContext, place: &Placement) {
        let Some(rebuild) = &self.rebuild else { return };
        let keyspace = rebuild.keyspace;
        if keyspace.0 == 0 || rebuild.cursor >= rebuild.to {
            return self.end_rebuild(ctx, place);
        }
        let (first, last) =
            (storage_key::slot_at(&rebuild.cursor), storage_key::last_slot_before(&rebuild.to));
        self.actions.push(Action::InvalidateLeaves { keyspace, first, last });
    }

    /// Continues after the leaves up to the slot `upto` were marked as stale. If `some` is set, a write is in
    /// flight and the remaining slots follow it.
    pub(crate) fn on_leaves_invalidated(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        upto: Slot,
        some: bool,
    ) {
        let Some(rebuild) = &mut self.rebuild else { return };
        rebuild.cursor = match upto < storage_key::last_slot_before(&rebuild.to) {
            true => storage_key::object_range(rebuild.keyspace, upto).1,
            false => rebuild.to.clone(),
        };
        if !some {
            self.end_rebuild(ctx, place);
        }
    }

    /// Registers a write for the rebuild, and returns its ticket.
    pub(crate) fn write_begun(&mut self, ctx: &mut StepContext) -> Ticket {
        if let Some(rebuild) = &mut self.rebuild {
            rebuild.writes += 1;
        }
        ctx.ticket(Component::Scrub)
    }

    /// Handles the completion of a write for the rebuild.
    pub(crate) fn written(&mut self, ctx: &mut StepContext, is_ok: bool) {
        let Some(rebuild) = &mut self.rebuild else { return };
        rebuild.writes = rebuild.writes.saturating_sub(1);
        rebuild.failed |= !is_ok;
        if rebuild.is_ready() {
            self.await_rebuild(ctx);
        }
    }

    fn end_rebuild(&mut self, ctx: &mut StepContext, place: &Placement) {
        if let Some(Rebuild { keyspace, from, to, seen: Some(seen), gaps, .. }) = self.rebuild.take() {
            let is_first = self.is_first_repair((from.clone(), to.clone()), seen);
            if is_first && !gaps.is_empty() {
                let peers = gaps.into_iter().collect();
                self.range_lost(ctx, place, Loss { at: ctx.now, from: from.clone(), to: to.clone(), peers });
            }
            self.seen.repaired += 1;
            self.damaged.forget(&(from.clone(), to.clone()));
            ctx.forget_corrupt(&from, &to);
            // A table that was damaged before this actor's first dot holds none of its dots.
            let renews = keyspace.0 != 0 && self.renewed_at.is_none_or(|at| at < seen);
            if renews {
                self.renewed_at = Some(seen);
            }
            self.actions.push(Action::Excise { from, to, seen, renews });
        }
        self.wake_in(ctx, 0);
    }

    /// Records a rebuilt range, and returns whether this is its first rebuild since the latest damage. A read
    /// from before a range was discarded may still report it afterwards. It is then rebuilt again, but
    /// nothing that a peer lacks by then is lost, because it is on this disk.
    fn is_first_repair(&mut self, range: (Bytes, Bytes), seen: u64) -> bool {
        if self.rewritten.0 != seen {
            self.rewritten = (seen, Ranges::default());
        }
        let is_first = !self.rewritten.1.covers(&range);
        self.rewritten.1.add(range, Millis(0), None);
        is_first
    }

    /// Records and reports a range whose keys may be lost.
    fn range_lost(&mut self, ctx: &mut StepContext, place: &Placement, loss: Loss) {
        let keyspace = place.metadata_service.by_id(storage_key::keyspace_of(&loss.from));
        let keyspace = keyspace.map_or(String::new(), |entry| entry.name.clone());
        self.keep_evidence(ctx, &loss.from, loss.record());
        self.seen.lost += 1;
        self.actions.push(Action::KeysLost(storage_key::keyspace_of(&loss.from)));
        let Loss { from, to, peers, .. } = loss;
        ctx.effects.push(Effect::Notice(Notice::RangeLost { keyspace, from, to, peers }));
    }

    /// Handles a plan change by restarting the current rebuild, whose primaries may have changed.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext) {
        if let Some(rebuild) = &mut self.rebuild {
            // Writes in flight are awaited first.
            rebuild.failed = true;
            self.await_rebuild(ctx);
        }
    }

    /// Forgets the damage in ranges that were removed from the disk. Rebuilding them could report keys as
    /// lost that a peer cannot read.
    pub(crate) fn ranges_removed(&mut self, ctx: &mut StepContext, ranges: &[(Bytes, Bytes)]) {
        ranges.iter().for_each(|range| self.damaged.forget(range));
        if let Some(rebuild) = &mut self.rebuild
            && ranges.iter().any(|(from, to)| *from <= rebuild.from && rebuild.to <= *to)
        {
            (rebuild.failed, rebuild.is_removed) = (true, true);
            self.await_rebuild(ctx);
        }
    }

    /// Stops the current rebuild and queues it to be retried later.
    fn postpone_rebuild(&mut self, ctx: &mut StepContext) {
        if let Some(rebuild) = self.rebuild.take().filter(|rebuild| !rebuild.is_removed) {
            // Back off after a failure, or a disk that rejects writes would be sent the same pages again and
            // again.
            let delay_ms =
                if rebuild.failed { ctx.config.scrub_period_ms.clamp(1, RETRY_MS) } else { DAMAGE_RETRY_MS };
            let at = ctx.now.after(delay_ms);
            let range = (rebuild.from.clone(), rebuild.to.clone());
            // Keep the progress, unless a write failed.
            let begun =
                (rebuild.seen.is_some() && !rebuild.failed).then_some(Rebuild { op: None, ..rebuild });
            self.damaged.add(range, at, begun);
        }
        self.wake_in(ctx, 1);
    }
}

/// Splits the whole storage key space into internal records, the objects of each keyspace, and the empty gaps
/// between them.
fn parts(place: &Placement) -> Vec<(Bytes, Bytes)> {
    let known: BTreeSet<KeyspaceId> = place.metadata_service.all().map(|entry| entry.id).collect();
    let mut parts = vec![storage_key::system_all()];
    let mut upto = storage_key::system_all().1;
    for (from, to) in known.into_iter().map(storage_key::objects) {
        parts.push((upto, from.clone()));
        upto = to.clone();
        parts.push((from, to));
    }
    parts.push((upto, storage_key::end()));
    parts
}

/// Returns the parts of a range for which this node is a primary, each with its other primaries.
fn sections(place: &Placement, keyspace: KeyspaceId, range: &(Bytes, Bytes)) -> Vec<Section> {
    let Some(entry) = place.metadata_service.by_id(keyspace) else { return Vec::new() };
    let own = place.own;
    let mut sections: Vec<Section> = Vec::new();
    for territory in place.replica_map(&entry).replicas() {
        let from = range.0.clone().max(storage_key::object_range(keyspace, territory.first).0);
        let to = range.1.clone().min(storage_key::object_range(keyspace, territory.last).1);
        if from >= to || !territory.primaries.contains(&own) {
            continue;
        }
        let mut peers: Vec<NodeId> =
            territory.primaries.iter().copied().filter(|peer| *peer != own).collect();
        peers.sort();
        match sections.last_mut() {
            Some(section) if section.to == from && section.peers == peers => section.to = to,
            _ => sections.push(Section { from, to, peers }),
        }
    }
    sections
}
