//! Decides when the scrub's pass begins, where it continues, and how fast it reads.

use super::{RESUME_MS, RETRY_MS, Scrub, Task};
use crate::base::record::WriteOp;
use crate::cluster::placement::Placement;
use crate::model::pass::{Pass, PassRate};
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, Record};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// The scrub counts uncompressed bytes, so the size on disk may understate a pass. It therefore expects at
/// least this multiple of what it has read, which keeps it on time for data that is compressed up to tenfold.
const EXPECTED_PER_BYTE_READ: u64 = 2;

impl Scrub {
    /// Reads the progress that an earlier process stored.
    pub(super) fn load_pass(&mut self, ctx: &mut StepContext) {
        self.is_loading = true;
        let ticket = self.tasks.ticket(ctx, Task::Pass);
        ctx.effects.push(Effect::Read { ticket, key: storage_key::scrub_pass() });
    }

    pub(super) fn pass_loaded(&mut self, ctx: &mut StepContext, record: Option<Record>) {
        self.is_loading = false;
        self.pass = Pass::load(record, ctx.now);
        if self.pass.position.is_some() && self.timer.is_none_or(|at| at > ctx.now.after(RESUME_MS)) {
            self.wake_in(ctx, RESUME_MS);
        }
    }

    /// Reads the next page of the pass, starting a pass if one is due.
    pub(super) fn continue_pass(&mut self, ctx: &mut StepContext, place: &Placement) {
        if self.pass.position.is_none() && !self.begin_pass(ctx, place) {
            return;
        }
        match self.pass.position.as_ref().and_then(|at| next_range(place, at)) {
            Some(range) => {
                self.pass.position = Some(range.0.clone());
                self.read_page(ctx, range);
                // Retry in case the page never arrives.
                self.wake_in(ctx, RETRY_MS);
            }
            None => {
                // The remaining keyspaces were dropped.
                self.advance_pass(ctx, place, 0, &storage_key::end());
                self.wake_in(ctx, 0);
            }
        }
    }

    /// Starts a pass. Returns `false` if none is due yet, or there are no keyspaces.
    fn begin_pass(&mut self, ctx: &mut StepContext, place: &Placement) -> bool {
        let (period, poll_ms) = (ctx.config.scrub_period_ms.max(1), self.poll_interval_ms(ctx));
        if self.is_loading {
            self.wake_in(ctx, poll_ms);
            return false;
        }
        let wait_ms = self.pass.began.after(period).since(ctx.now);
        if self.pass.number > 0 && wait_ms > 0 {
            self.wake_in(ctx, wait_ms.min(poll_ms));
            return false;
        }
        self.pass.begin(ctx.now, storage_key::objects_all().0);
        self.has_missed_repair = false;
        if place.metadata_service.all().next().is_none() {
            self.pass.position = None;
            self.wake_in(ctx, period);
            return false;
        }
        true
    }

    /// Moves the pass on to `next`, or ends it if no keyspace is left.
    pub(super) fn advance_pass(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        bytes: u64,
        next: &Bytes,
    ) {
        self.pass.advance(bytes, next_range(place, next).map(|(from, _)| from));
        self.seen.passes += u64::from(self.pass.position.is_none());
        // Damage is known only in memory, so a restart must continue before it.
        if self.has_missed_repair
            || self.damaged.len() > 0
            || self.rebuild.is_some()
            || !self.fetches.is_empty()
        {
            // After the end, it begins a new pass instead. This one would count as overdue.
            if self.pass.position.is_none() && self.pass.is_saved() {
                ctx.write(vec![WriteOp::Remove { key: storage_key::scrub_pass() }], Durability::None);
            }
            return;
        }
        if let Some(op) = self.pass.save(storage_key::scrub_pass(), ctx.now) {
            ctx.write(vec![op], Durability::None);
        }
    }

    /// Returns how long reading this many bytes should take.
    pub(super) fn pace_ms(&self, ctx: &StepContext, bytes: u64) -> u64 {
        let pace =
            PassRate { period_ms: ctx.config.scrub_period_ms, bytes_per_s: ctx.config.scrub_bytes_per_s };
        let expected = self.pass.bytes.saturating_mul(EXPECTED_PER_BYTE_READ);
        pace.duration_ms(bytes, expected.max(self.stored_bytes))
    }
}

/// Returns the rest of the keyspace at a position, or else the next keyspace.
fn next_range(place: &Placement, at: &Bytes) -> Option<(Bytes, Bytes)> {
    let keyspaces = place.metadata_service.ids_from(storage_key::keyspace_of(at));
    let (first, end) = keyspaces.map(storage_key::objects).find(|(_, end)| at < end)?;
    Some((first.max(at.clone()), end))
}
