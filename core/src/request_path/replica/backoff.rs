//! Schedules keys for later validation and joining of their operands, with exponential backoff after
//! failures.
//!
//! The number of entries is bounded. An evicted key is processed when it is next read or written, or when the
//! tombstone GC scan reaches it.

use crate::base::id::Millis;
use crate::model::request::{Problem, UnresolvedCause};
use crate::model::target::Target;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The delay after the first failure. It doubles with each further one.
const BACKOFF_MS: u64 = 1_000;
const BACKOFF_MS_MAX: u64 = 30_000;
/// The delay after a join whose result is too large. Only a delete can make it smaller.
const TOO_LARGE_BACKOFF_MS: u64 = 600_000;
/// The delay after a read has seen operands, which gives the replicas time to join them anyway.
const SEEN_DELAY_MS: u64 = 200;
/// The maximum number of entries.
const ENTRIES_MAX: usize = 10_000;

/// The keys whose operands will be processed later.
#[derive(Default)]
pub(super) struct Backoffs {
    entries: BTreeMap<Bytes, Backoff>,
    /// The backoffs that have not ended, by end time. An ended one stays in `entries` to keep its failure
    /// count.
    order: BTreeSet<(Millis, Bytes)>,
    /// When the shared timer fires next.
    next: Option<Millis>,
}

struct Backoff {
    tried_at: Millis,
    until: Millis,
    failures: u32,
    reason: String,
}

impl Backoffs {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_backing_off(&self, now: Millis, storage_key: &Bytes) -> bool {
        self.entries.get(storage_key).is_some_and(|backoff| now < backoff.until)
    }

    /// Returns the last failure if a join for an operation should not be retried yet.
    pub(super) fn recent_failure(&self, now: Millis, storage_key: &Bytes) -> Option<Problem> {
        let backoff = self.entries.get(storage_key)?;
        if backoff.failures == 0 || backoff.until <= now {
            return None;
        }
        let is_final = backoff.until.since(backoff.tried_at) > BACKOFF_MS_MAX;
        (is_final || now < backoff.tried_at.after(BACKOFF_MS)).then(|| Problem::Unresolved {
            cause: if is_final { UnresolvedCause::Failed } else { UnresolvedCause::Pending },
            reason: format!("the operands of the key could not be joined: {}", backoff.reason),
        })
    }

    /// Records a failure and schedules a retry.
    pub(super) fn failed(
        &mut self,
        ctx: &mut StepContext,
        storage_key: &Bytes,
        reason: String,
        is_too_large: bool,
    ) {
        let now = ctx.now;
        let failures = self.entries.get(storage_key).map_or(0, |backoff| backoff.failures) + 1;
        let delay_ms = match is_too_large {
            true => TOO_LARGE_BACKOFF_MS,
            false => (BACKOFF_MS << failures.min(16).saturating_sub(1)).min(BACKOFF_MS_MAX),
        };
        let backoff = Backoff { tried_at: now, until: now.after(delay_ms), failures, reason };
        self.set(ctx, storage_key.clone(), backoff);
    }

    fn set(&mut self, ctx: &mut StepContext, storage_key: Bytes, backoff: Backoff) {
        self.end(&storage_key);
        if self.entries.len() >= ENTRIES_MAX
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.entries.remove(&oldest);
            ctx.counters.joins_overflowed += 1;
        }
        let until = backoff.until;
        self.order.insert((until, storage_key.clone()));
        self.entries.insert(storage_key, backoff);
        self.wake(ctx, until);
    }

    /// Clears a key's backoff, because nothing is left to do or its state has changed.
    pub(super) fn end(&mut self, storage_key: &Bytes) {
        if let Some(backoff) = self.entries.remove(storage_key) {
            self.order.remove(&(backoff.until, storage_key.clone()));
        }
    }

    /// Schedules a key that was seen with unjoined operands.
    pub(super) fn seen(&mut self, ctx: &mut StepContext, target: &Target) {
        let now = ctx.now;
        if self.entries.contains_key(&target.storage_key) {
            return;
        }
        if self.entries.len() >= ENTRIES_MAX {
            ctx.counters.joins_overflowed += 1;
        } else {
            let until = now.after(SEEN_DELAY_MS);
            let backoff = Backoff { tried_at: now, until, failures: 0, reason: "not attempted yet".into() };
            self.set(ctx, target.storage_key.clone(), backoff);
        }
    }

    pub(super) fn wake(&mut self, ctx: &mut StepContext, at: Millis) {
        match self.next {
            Some(next) if next <= at => return,
            Some(next) => ctx.clear_timer(next, Timer::Operands),
            None => {}
        }
        self.next = Some(at);
        ctx.set_timer(at, Timer::Operands);
    }

    /// Records that the timer has fired.
    pub(super) fn woken(&mut self) {
        self.next = None;
    }

    /// Returns the next key whose backoff has ended. If there is none, sets the timer for the earliest one.
    pub(super) fn take_due(&mut self, ctx: &mut StepContext) -> Option<Bytes> {
        let at = self.order.first()?.0;
        if at > ctx.now {
            self.wake(ctx, at);
            return None;
        }
        let (_, storage_key) = self.order.pop_first()?;
        debug_assert!(self.entries.contains_key(&storage_key), "every ordered key has an entry");
        // If the clock moved backwards, the backoff would become active again with no timer to end it.
        self.entries.get_mut(&storage_key).into_iter().for_each(|backoff| backoff.until = Millis(0));
        Some(storage_key)
    }
}
