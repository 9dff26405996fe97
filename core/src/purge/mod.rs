//! What this node still holds of keyspaces that are gone leaves its disk, a page at a time.
//!
//! ```text
//!   gone ─▶ a while, until nothing of it is on its way ─▶ keys of a page ─▶ removed ─▶ the next ─▶ leaves ─▶ evidence ─▶ looked through once more
//! ```
//!
//! Hints of such keyspaces go when it is their turn (`handoff`). In: which keyspaces are gone. Out: removals, at a bounded rate, less while clients are
//! at work. Absent: when a keyspace is gone (`catalog::dropped`); how the disk gets its space back, which is the engine's.

use crate::event::{Durability, Effect, ScanPage, StorageFailure, WriteOp};
use crate::id::{KeyspaceId, Millis, Ticket};
use crate::storage_key;
use crate::turn::{self, Owner, PageSize, Tasks, Timer, Turn};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// How often it is asked which keyspaces are gone.
const PERIOD_MS: u64 = 5_000;
/// What was under way when a keyspace was dropped is over by then; also how long after removals it is looked for more.
const QUIET_MS: u64 = 15_000;
/// Keys removed at once,
const PAGE_KEYS: usize = 512;
/// and what their heads may take.
const PAGE_BYTES: usize = 1 << 20;
/// Keys removed in a second where no clients are at work.
const KEYS_PER_S: u64 = 50_000;

/// Which keyspaces are being removed.
#[derive(Default)]
pub(crate) struct Purge {
    /// Those of which something may be left, and when they are looked through.
    due: BTreeMap<KeyspaceId, Millis>,
    /// Nothing is left of these.
    done: BTreeSet<KeyspaceId>,
    under_way: Option<Sweep>,
    tasks: Tasks<Task>,
}

/// A keyspace that is looked through.
struct Sweep {
    keyspace: KeyspaceId,
    /// Ranges that are still to be looked through, the next one last.
    ranges: Vec<(Bytes, Bytes)>,
    has_removed: bool,
}

/// What an answer of storage is for.
enum Task {
    Page,
    /// Of a page; then the rest of the range.
    Removal,
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::Purge;
}

impl Purge {
    /// Begins its work: call once.
    pub(crate) fn start(&mut self, turn: &mut Turn) {
        turn.set_timer(turn.now.after(PERIOD_MS), Timer::Purge);
    }

    /// It is time to look again: `gone` keyspaces are to leave nothing.
    pub(crate) fn woken(&mut self, turn: &mut Turn, gone: &[KeyspaceId]) {
        turn.set_timer(turn.now.after(PERIOD_MS), Timer::Purge);
        for keyspace in gone.iter().filter(|keyspace| !self.done.contains(keyspace)) {
            self.due.entry(*keyspace).or_insert(turn.now.after(QUIET_MS));
        }
        // One that was restored in time stays.
        self.due.retain(|keyspace, _| gone.contains(keyspace));
        self.begin(turn);
    }

    fn begin(&mut self, turn: &mut Turn) {
        if self.under_way.is_some() {
            return;
        }
        let due = self.due.iter().find(|(_, at)| **at <= turn.now).map(|(keyspace, _)| *keyspace);
        let Some(keyspace) = due else { return };
        let (from, to) = storage_key::objects(keyspace);
        let evidence = (storage_key::evidence(&from), storage_key::evidence(&to));
        let ranges = vec![evidence, storage_key::leaves_of(keyspace), (from, to)];
        self.under_way = Some(Sweep { keyspace, ranges, has_removed: false });
        self.read(turn);
    }

    fn read(&mut self, turn: &mut Turn) {
        let Some(pass) = &self.under_way else { return };
        match pass.ranges.last().cloned() {
            Some(range) => {
                self.tasks.scan(turn, Task::Page, range, PageSize::heads(PAGE_KEYS, PAGE_BYTES));
            }
            None => self.end(turn),
        }
    }

    /// A page has come.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let (Some(Task::Page), Some(pass)) = (self.tasks.remove(ticket), &mut self.under_way) else { return };
        let Ok(page) = result else { return self.try_later(turn) };
        let (to, next) = (pass.ranges.pop().map(|(_, to)| to), page.next);
        pass.ranges.extend(next.zip(to));
        if page.entries.is_empty() {
            return self.read(turn);
        }
        pass.has_removed = true;
        turn.counters.keys_purged += page.entries.len() as u64;
        let ops = page.entries.into_iter().map(|(key, _)| WriteOp::Remove { key }).collect();
        let ticket = self.tasks.ticket(turn, Task::Removal);
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Interval });
    }

    /// Keys are removed, or not.
    pub(crate) fn written(&mut self, turn: &mut Turn, ticket: Ticket, is_ok: bool) {
        let Some(Task::Removal) = self.tasks.remove(ticket) else { return };
        match is_ok {
            true => {
                let pause_ms = PAGE_KEYS as u64 * 1_000 / turn.unhurried(KEYS_PER_S).max(1_000);
                turn.set_timer(turn.now.after(pause_ms), Timer::PurgePage);
            }
            false => self.try_later(turn),
        }
    }

    /// The rate allows another page.
    pub(crate) fn go_on(&mut self, turn: &mut Turn) {
        self.read(turn);
    }

    fn try_later(&mut self, turn: &mut Turn) {
        if let Some(pass) = self.under_way.take() {
            self.due.insert(pass.keyspace, turn.now.after(QUIET_MS));
        }
    }

    /// A keyspace was looked through. What was written meanwhile is found the next time.
    fn end(&mut self, turn: &mut Turn) {
        let Some(Sweep { keyspace, has_removed, .. }) = self.under_way.take() else { return };
        match has_removed {
            true => drop(self.due.insert(keyspace, turn.now.after(QUIET_MS))),
            false => {
                self.due.remove(&keyspace);
                self.done.insert(keyspace);
            }
        }
        self.begin(turn);
    }
}
