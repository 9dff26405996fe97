//! Removes the data of dropped keyspaces from this node's disk.
//!
//! Once a keyspace can no longer be restored, the purge waits until nothing of it can be in flight. It then
//! checks for remaining records, removes the keys, leaves and scrub evidence by range, and checks again
//! later.
//!
//! `handoff` discards the hints of such keyspaces, and the storage engine reclaims the disk space.

use crate::base::id::{KeyspaceId, Millis, Ticket};
use crate::model::storage_key;
use crate::protocol::event::{Effect, ScanPage, StorageFailure};
use crate::runtime::step::{self, Component, PageSize, StepContext, Tasks, Timer};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// How often to check for keyspaces to purge.
const PERIOD_MS: u64 = 5_000;
/// How long to wait for operations that were in flight at the drop. Also the delay before checking again
/// after a removal.
const QUIET_MS: u64 = 15_000;
/// A purge normally needs one attempt. From this many on, it counts as stalled.
const STALLED_ATTEMPTS: u64 = 4;

/// The progress of purging dropped keyspaces.
#[derive(Default)]
pub(crate) struct Purge {
    /// Keyspaces that may still have data, and when each is checked next.
    due: BTreeMap<KeyspaceId, Millis>,
    /// How often each of those has been removed, or could not be checked.
    attempts: BTreeMap<KeyspaceId, u64>,
    /// Keyspaces of which nothing is left.
    done: BTreeSet<KeyspaceId>,
    in_progress: Option<KeyspaceId>,
    tasks: Tasks<Task>,
}

/// The purpose of a pending storage operation.
enum Task {
    /// Reads the first record of the span with this index.
    First(usize),
    Removal,
}

/// Returns the storage key ranges that hold a keyspace's records.
fn spans(keyspace: KeyspaceId) -> Vec<(Bytes, Bytes)> {
    let (from, to) = storage_key::objects(keyspace);
    vec![
        storage_key::leaves_of(keyspace),
        (storage_key::evidence(&from), storage_key::evidence(&to)),
        (from, to),
    ]
}

impl step::Task for Task {
    const COMPONENT: Component = Component::Purge;
}

impl Purge {
    /// Starts the periodic timer. Call this once.
    pub(crate) fn start(&mut self, ctx: &mut StepContext) {
        ctx.set_timer(ctx.now.after(PERIOD_MS), Timer::Purge);
    }

    /// Handles the periodic timer. `gone` lists the keyspaces to purge.
    pub(crate) fn on_timer(&mut self, ctx: &mut StepContext, gone: &[KeyspaceId]) {
        ctx.set_timer(ctx.now.after(PERIOD_MS), Timer::Purge);
        for keyspace in gone.iter().filter(|keyspace| !self.done.contains(keyspace)) {
            self.due.entry(*keyspace).or_insert(ctx.now.after(QUIET_MS));
        }
        // A keyspace that was restored in time is not purged.
        self.due.retain(|keyspace, _| gone.contains(keyspace));
        self.attempts.retain(|keyspace, _| self.due.contains_key(keyspace));
        self.begin(ctx);
    }

    /// Returns the number of keyspaces that several attempts have not purged.
    pub(crate) fn stalled(&self) -> u64 {
        self.attempts.values().filter(|attempts| **attempts >= STALLED_ATTEMPTS).count() as u64
    }

    fn begin(&mut self, ctx: &mut StepContext) {
        if self.in_progress.is_some() {
            return;
        }
        let due = self.due.iter().find(|(_, at)| **at <= ctx.now).map(|(keyspace, _)| *keyspace);
        self.in_progress = due;
        self.check_span(ctx, 0);
    }

    /// Checks one span for records. If the last span has none either, the keyspace is fully purged.
    fn check_span(&mut self, ctx: &mut StepContext, place: usize) {
        let Some(keyspace) = self.in_progress else { return };
        if let Some(span) = spans(keyspace).into_iter().nth(place) {
            return self.tasks.scan(ctx, Task::First(place), span, PageSize::heads(1, 1));
        }
        self.in_progress = None;
        self.due.remove(&keyspace);
        self.done.insert(keyspace);
        self.begin(ctx);
    }

    /// Handles the result of checking a span.
    pub(crate) fn on_scanned(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let (Some(Task::First(place)), Some(keyspace)) = (self.tasks.remove(ticket), self.in_progress) else {
            return;
        };
        match result {
            Ok(page) if page.entries.is_empty() && page.damaged.is_empty() => self.check_span(ctx, place + 1),
            Ok(_) => {
                let ticket = self.tasks.ticket(ctx, Task::Removal);
                ctx.effects.push(Effect::RemoveSpans { ticket, spans: spans(keyspace) });
            }
            Err(_) => self.schedule_recheck(ctx),
        }
    }

    /// Handles a removal that completed or failed.
    pub(crate) fn on_written(&mut self, ctx: &mut StepContext, ticket: Ticket, is_ok: bool) {
        let Some(Task::Removal) = self.tasks.remove(ticket) else { return };
        ctx.counters.keyspaces_purged += u64::from(is_ok);
        self.schedule_recheck(ctx);
    }

    /// Schedules another check, which finds anything that was written meanwhile.
    fn schedule_recheck(&mut self, ctx: &mut StepContext) {
        if let Some(keyspace) = self.in_progress.take() {
            self.due.insert(keyspace, ctx.now.after(QUIET_MS));
            *self.attempts.entry(keyspace).or_default() += 1;
        }
        self.begin(ctx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::step::Fixture;

    #[test]
    fn a_failing_purge_is_stalled_until_it_succeeds() {
        let (mut fixture, mut purge) = (Fixture::new(1, 1), Purge::default());
        let mut period = |fails: bool| {
            fixture.now = fixture.now.after(QUIET_MS);
            let mut effects = fixture.step(|ctx, _| purge.on_timer(ctx, &[KeyspaceId(7)]));
            while let [Effect::Scan { ticket, .. }] = effects[..] {
                let result = if fails { Err(StorageFailure::Overloaded) } else { Ok(ScanPage::default()) };
                effects = fixture.step(|ctx, _| purge.on_scanned(ctx, ticket, result));
            }
            purge.stalled()
        };
        assert_eq!([true; 5].map(&mut period), [0, 0, 0, 0, 1]);
        period(false);
        assert_eq!(period(false), 0);
    }
}
