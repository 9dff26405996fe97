//! Finds the conflicts that this node owns but has not scheduled for write-back: those from before a resolver was
//! attached or the node restarted, those that overflowed the schedule, and those whose write-back failed.
//!
//! A sweep reads only the heads in slots that count a conflict. It is repeated soon while it finds fewer conflicts
//! each time, and ever more rarely otherwise, because a resolver may decline some conflicts for good.

use super::{WriteBacks, may_own};
use crate::base::id::{KeyspaceId, Millis, Ticket};
use crate::cluster::view;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::protocol::message::pages::Range;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::{Component, PageSize, StepContext, Timer};
use crate::services::anti_entropy::AntiEntropy;
use bytes::Bytes;

/// The shortest and the longest interval between two sweeps.
const INTERVAL_MS: (u64, u64) = (2_000, 600_000);
/// The pause after about a page of heads, which limits both reading and the rate of write-backs.
const PAUSE_MS: u64 = 20;
const PAGE_RECORDS: usize = 128;
const PAGE_BYTES: usize = 64 << 10;

#[derive(Default)]
pub(crate) struct Sweep {
    /// The storage key at which the sweep in progress continues.
    position: Option<Bytes>,
    /// The page that is being read, and the end of its range.
    reading: Option<(Ticket, Bytes)>,
    /// When the timer fires.
    due: Option<Millis>,
    /// The number of heads read since the last pause.
    read: usize,
    /// The number of conflicts that this sweep has found, and that the previous one found.
    found: (usize, usize),
    interval_ms: u64,
    /// Whether another sweep was requested during this one.
    is_requested: bool,
}

impl Sweep {
    /// Asks for a sweep soon.
    pub(crate) fn request(&mut self, ctx: &mut StepContext) {
        self.is_requested = true;
        if self.position.is_none() {
            self.interval_ms = INTERVAL_MS.0;
            self.wake_within(ctx, INTERVAL_MS.0);
        }
    }

    fn wake_within(&mut self, ctx: &mut StepContext, ms: u64) {
        let at = self.due.into_iter().fold(ctx.now.after(ms), Millis::min);
        self.due.replace(at).into_iter().for_each(|former| ctx.clear_timer(former, Timer::ConflictSweep));
        ctx.set_timer(at, Timer::ConflictSweep);
    }

    fn finish(&mut self, ctx: &mut StepContext) {
        let (found, before) = self.found;
        self.interval_ms = match found {
            _ if self.is_requested => INTERVAL_MS.0,
            0 => INTERVAL_MS.1,
            _ if found < before => INTERVAL_MS.0,
            _ => (2 * self.interval_ms).clamp(INTERVAL_MS.0, INTERVAL_MS.1),
        };
        (self.position, self.found) = (None, (0, found));
        self.wake_within(ctx, self.interval_ms);
    }
}

impl WriteBacks {
    /// Handles the sweep's timer: reads the next heads, or ends the sweep.
    pub(crate) fn continue_sweep(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        trees: &AntiEntropy,
    ) {
        let is_behind = self.due.earliest().is_some_and(|at| at < ctx.now)
            || self.due.len() >= 2 * ctx.config.write_back_keys_max;
        let sweep = &mut self.sweep;
        sweep.due = None;
        if !cluster_view.membership.is_serving() || !trees.is_loaded() {
            return sweep.wake_within(ctx, INTERVAL_MS.0);
        }
        if is_behind {
            return sweep.wake_within(ctx, PAUSE_MS);
        }
        sweep.is_requested &= sweep.position.is_some();
        let position = sweep.position.get_or_insert_with(|| storage_key::objects(KeyspaceId(1)).0).clone();
        let keyspaces = cluster_view.metadata_service;
        let next = keyspaces.ids_from(storage_key::keyspace_of(&position)).find_map(|id| {
            keyspaces.by_id(id)?.settings.effective_write_back_delay_ms()?;
            let (from, to) = storage_key::objects(id);
            let rest = Some(Range { from: from.max(position.clone()), to, backwards: false })
                .filter(|rest| !rest.is_empty())?;
            trees.next_conflicts(ctx, &rest)
        });
        let Some(Range { from, to, .. }) = next else { return sweep.finish(ctx) };
        let ticket = ctx.ticket(Component::Writes);
        sweep.reading = Some((ticket, to.clone()));
        ctx.effects.push(PageSize::heads(PAGE_RECORDS, PAGE_BYTES).of(ticket, (from, to)));
    }

    /// Schedules the overdue conflicts in a page of heads. An unreadable page is left to the next sweep.
    pub(crate) fn swept(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Some((_, end)) = self.sweep.reading.take_if(|(awaited, _)| *awaited == ticket) else { return };
        let ScanPage { entries, next, .. } = result.unwrap_or_default();
        self.sweep.position = Some(next.unwrap_or(end));
        self.sweep.read += entries.len().max(1);
        for (storage_key, record) in entries {
            let Some(at) = write_back_time(ctx, cluster_view, &storage_key, &record.head) else { continue };
            if self.due.get(&storage_key).is_some() || self.tripped.contains(&storage_key) {
                continue;
            }
            self.sweep.found.0 += 1;
            if (at <= ctx.now || self.due.len() < ctx.config.write_back_keys_max)
                && self.cooldowns.get(&storage_key).is_none_or(|until| until <= ctx.now)
            {
                let at = at.max(ctx.now);
                self.due.set(Bytes::copy_from_slice(&storage_key), at);
                self.wake(ctx.timers(), at);
            }
        }
        let pause_ms = if self.sweep.read >= PAGE_RECORDS { PAUSE_MS } else { 0 };
        self.sweep.read %= PAGE_RECORDS;
        self.sweep.wake_within(ctx, pause_ms);
    }
}

/// Returns when the key with this head is due for write-back, if it has a conflict that this node may own.
fn write_back_time(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    storage_key: &Bytes,
    head: &Bytes,
) -> Option<Millis> {
    let state = codec::sized(head).ok().filter(|state| view::distinct(ctx.now, state) > 1)?;
    let target = Target::at(
        cluster_view.metadata_service.by_id(storage_key::keyspace_of(storage_key))?,
        storage_key.clone(),
    )?;
    let delay_ms =
        target.write_back_delay_ms().filter(|_| may_own(cluster_view, cluster_view.primaries(&target)))?;
    Some(super::delay_end(ctx.now, state.stamp(), delay_ms))
}
