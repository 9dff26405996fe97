//! What this node still holds of keyspaces that are gone leaves its disk.
//!
//! ```text
//!   gone ─▶ a while, until nothing of it is on its way ─▶ is any record left? ─▶ keys, leaves and evidence are removed by spans ─▶ asked once more
//! ```
//!
//! Hints of such keyspaces go when it is their turn (`handoff`). In: which keyspaces are gone. Out: removals. Absent: when a keyspace is
//! gone (`catalog::dropped`); how the disk gets its space back, which is the engine's.

use crate::event::{Effect, ScanPage, StorageFailure};
use crate::id::{KeyspaceId, Millis, Ticket};
use crate::storage_key;
use crate::turn::{self, Owner, PageSize, Tasks, Timer, Turn};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// How often it is asked which keyspaces are gone.
const PERIOD_MS: u64 = 5_000;
/// What was under way when a keyspace was dropped is over by then; also how long after a removal it is looked for more.
const QUIET_MS: u64 = 15_000;

/// Which keyspaces are being removed.
#[derive(Default)]
pub(crate) struct Purge {
    /// Those of which something may be left, and when they are looked through.
    due: BTreeMap<KeyspaceId, Millis>,
    /// Nothing is left of these.
    done: BTreeSet<KeyspaceId>,
    under_way: Option<KeyspaceId>,
    tasks: Tasks<Task>,
}

/// What an answer of storage is for.
enum Task {
    /// The first record of the span at this place.
    First(usize),
    Removal,
}

/// Where the records of a keyspace are.
fn spans(keyspace: KeyspaceId) -> Vec<(Bytes, Bytes)> {
    let (from, to) = storage_key::objects(keyspace);
    vec![
        storage_key::leaves_of(keyspace),
        (storage_key::evidence(&from), storage_key::evidence(&to)),
        (from, to),
    ]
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
        self.under_way = due;
        self.look_at(turn, 0);
    }

    /// Asks for a record of one span. After the last span nothing is left of the keyspace.
    fn look_at(&mut self, turn: &mut Turn, place: usize) {
        let Some(keyspace) = self.under_way else { return };
        if let Some(span) = spans(keyspace).into_iter().nth(place) {
            return self.tasks.scan(turn, Task::First(place), span, PageSize::heads(1, 1));
        }
        self.under_way = None;
        self.due.remove(&keyspace);
        self.done.insert(keyspace);
        self.begin(turn);
    }

    /// A page has come.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let (Some(Task::First(place)), Some(keyspace)) = (self.tasks.remove(ticket), self.under_way) else {
            return;
        };
        match result {
            Ok(page) if page.entries.is_empty() && page.damaged.is_empty() => self.look_at(turn, place + 1),
            Ok(_) => {
                let ticket = self.tasks.ticket(turn, Task::Removal);
                turn.effects.push(Effect::RemoveSpans { ticket, spans: spans(keyspace) });
            }
            Err(_) => self.look_again(turn),
        }
    }

    /// The spans are removed, or not.
    pub(crate) fn written(&mut self, turn: &mut Turn, ticket: Ticket, is_ok: bool) {
        let Some(Task::Removal) = self.tasks.remove(ticket) else { return };
        turn.counters.keyspaces_purged += u64::from(is_ok);
        self.look_again(turn);
    }

    /// What was written meanwhile is found the next time.
    fn look_again(&mut self, turn: &mut Turn) {
        self.due.extend(self.under_way.take().map(|keyspace| (keyspace, turn.now.after(QUIET_MS))));
        self.begin(turn);
    }
}
