//! The scrub: values are read, slowly, and held against their digests and against the other replicas' (R10).
//!
//! ```text
//!   due ─▶ a page of own records ─▶ bytes ≠ digest in the head: rot ──────────────────┐
//!              │      └▶ keys, causality and content of each ─▶ another primary       │ page
//!              │                equal causality, other content: a divergence          │ compare
//!              │                     the larger digest wins ─▶ the loser fetches ◀────┘ replace
//!              └▶ ranges that storage cannot read ─▶ written anew from all primaries ─▶ excised     refill
//! ```
//!
//! Anti-entropy compares causality, which says nothing of values: a plugin that answers twice in different ways, or a disk
//! that changes bytes, leaves replicas equal in its eyes. The scrub goes through all keys of a node, a page at
//! a time and at a bounded rate, then rests until the period is over. Where a pass stands is not kept over a restart.
//!
//! In: its own timer, pages, peers' answers, ranges that the shell's verifier found damaged. Out: questions, repairs,
//! notices, evidence. Absent: differences of causality, which are anti-entropy's.

mod compare;
#[cfg(test)]
mod door_test;
mod evidence;
mod page;
mod progress;
mod ranges;
mod refill;
mod replace;
#[cfg(test)]
mod scrub_test;

pub use crate::message::scrub::{Check, Found, KeyContent};
pub use evidence::{Evidence, Loss};

use crate::event::{Record, ScanPage, StorageFailure};
use crate::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::placement::Placement;
use crate::ring::Slot;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{self, Owner, Tasks, Timer, Turn};
use crate::version::KeyState;
use bytes::Bytes;
use progress::Refill;
use ranges::Ranges;
use replace::Replacement;
use std::collections::{BTreeMap, VecDeque};

/// The first pass begins so long after the start at latest.
const FIRST_PASS_MS: u64 = 60_000;
/// How long after something that did not work it is tried again, at latest.
const RETRY_MS: u64 = 30_000;
/// The same for a damaged range: its reads fail meanwhile, and a change of members waits.
const DAMAGE_RETRY_MS: u64 = 1_000;
/// Pages of peers that are read at a time; beyond, they are told that it cannot be done now.
const SERVED_MAX: usize = 8;

/// What the scrub is about, and what it has seen.
#[derive(Default)]
pub(crate) struct Scrub {
    pass: Option<Tour>,
    pass_started: Option<Millis>,
    timer: Option<Millis>,
    /// Single records that were asked for.
    wanted: BTreeMap<OpId, replace::Fetching>,
    /// What cannot be read, as far as it is known.
    damaged: Ranges,
    refill: Option<Refill>,
    /// What was written anew while the disk knew of no damage later than that of this number.
    written_anew: (u64, Ranges),
    /// Pages of ours that are being read for peers.
    serving: usize,
    /// Records of evidence on disk.
    evidence: usize,
    seen: Seen,
    /// The last damage that was known when this node took its actor on account of damage.
    renewed_at: Option<u64>,
    /// What it waits for from storage.
    tasks: Tasks<Task>,
    asks: Vec<Ask>,
    /// Other rooms may have been asked something for the refill: [`Scrub::go_on`] follows.
    is_waiting: bool,
}

/// What an answer of storage is for.
enum Task {
    /// Own records, to be held against their digests.
    Page(page::OwnPage),
    /// Own heads, which a peer's keys are held against.
    Compare(compare::Comparing),
    /// Own records for a peer.
    Fetch(replace::Serving),
    /// Evidence, to be counted.
    Evidence,
    /// The number of the last damage.
    Damage,
    /// One's own record, which a peer's is to replace.
    Own(OpId),
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::Scrub;
}

/// What this room wants of others.
pub(crate) enum Ask {
    /// A peer's state is to take the place of one's own: take out what was collected, then [`Scrub::replace`].
    Sift { replacement: Box<Replacement>, state: KeyState, record: Record },
    /// Put this in the place of what is stored, whose causality is equal; or else cannot be read at all.
    Replace { target: Target, state: KeyState, record: Record, is_equal: bool },
    /// So much was sent to a peer to repair what it lacked.
    Sent { peer: NodeId, keyspace: KeyspaceId, keys: u64, bytes: u64 },
    /// Merge a record into a range that is written anew, durably: [`Scrub::write_begun`], then [`Scrub::written`].
    Merge { target: Target, record: Record },
    /// Write this node's own records of a range anew, as above.
    RewriteOwn { from: Bytes, to: Bytes },
    /// Doubt leaves of these slots, as above; then [`Scrub::leaves_doubted`].
    DoubtLeaves { keyspace: KeyspaceId, first: Slot, last: Slot },
    /// A range is written anew: let the disk give it up. Dots of this node's actor may be lost with it: then it `renews` itself.
    Excise { from: Bytes, to: Bytes, seen: u64, renews: bool },
}

/// A walk over all keys of this node.
struct Tour {
    /// Not yet begun.
    keyspaces: VecDeque<KeyspaceId>,
    keyspace: KeyspaceId,
    cursor: Bytes,
    to: Bytes,
}

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    passes: u64,
    records: u64,
    bytes: u64,
    rot_found: u64,
    divergences: u64,
    repaired: u64,
    lost: u64,
    evidence_dropped: u64,
}

/// The scrub as an operator sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubView {
    /// Where the pass under way has come to; None between passes.
    pub slot: Option<(KeyspaceId, Slot)>,
    /// When it began, or the one before.
    pub pass_started_ms: Option<u64>,
    /// Whole passes since the start.
    pub passes: u64,
    /// Records read and checked.
    pub records: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Records whose bytes were not those that were written, and ranges that the disk could not give.
    pub rot_found: u64,
    /// Keys with equal causality and unequal content on two replicas.
    pub divergences: u64,
    /// Records and ranges that were repaired.
    pub repaired: u64,
    /// Of the ranges, those that another replica could not read as a whole either: keys may be lost.
    pub lost: u64,
    /// Ranges that wait for their repair, or for a replica that can help.
    pub damaged: usize,
    /// Diverging versions that are kept.
    pub evidence: usize,
    /// Those that were not, because there were too many.
    pub evidence_dropped: u64,
}

impl Scrub {
    /// What it asks of others since this was last called.
    pub(crate) fn asks(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.asks)
    }

    /// A page that this room had asked for has come, or why there is none.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Page(page)) => self.page_read(turn, place, page, result),
            Some(Task::Compare(comparing)) => self.compared(turn, place, comparing, result),
            Some(Task::Fetch(serving)) => self.fetch_read(turn, place, serving, result),
            Some(Task::Evidence) => self.evidence_counted(result),
            Some(Task::Damage) => self.damage_numbered(turn, place, result),
            Some(Task::Own(_)) | None => {}
        }
    }

    /// A record that this room had asked for has come, or why not.
    pub(crate) fn read(&mut self, ticket: Ticket, result: Result<Option<Record>, StorageFailure>) {
        if let Some(Task::Own(op)) = self.tasks.remove(ticket) {
            self.own_read(op, result);
        }
    }

    /// The scrub as an operator sees it.
    pub(crate) fn view(&self) -> ScrubView {
        let Seen { passes, records, bytes, rot_found, divergences, repaired, lost, evidence_dropped } =
            self.seen;
        let place = |pass: &Tour| (pass.keyspace, storage_key::slot_at(&pass.cursor));
        ScrubView {
            slot: self.pass.as_ref().map(place),
            pass_started_ms: self.pass_started.map(|at| at.0),
            passes,
            records,
            bytes,
            rot_found,
            divergences,
            repaired,
            lost,
            damaged: self.damaged.len() + usize::from(self.refill.is_some()),
            evidence: self.evidence,
            evidence_dropped,
        }
    }

    /// Begins the scrub's own time: call once.
    pub(crate) fn start(&mut self, turn: &mut Turn) {
        let first = turn.config.scrub_period_ms.min(FIRST_PASS_MS);
        let delay = turn.random() % first.max(1);
        self.wake_in(turn, delay);
        self.count_evidence(turn);
    }

    /// The scrub's next turn comes after `delay_ms`.
    fn wake_in(&mut self, turn: &mut Turn, delay_ms: u64) {
        let at = turn.now.after(delay_ms.max(1));
        if let Some(before) = self.timer.replace(at) {
            turn.clear_timer(before, Timer::Scrub);
        }
        turn.set_timer(at, Timer::Scrub);
    }

    /// The scrub's turn: a repair that waits goes first. This node's own records wait until it is known which leaves stand for keys.
    pub(crate) fn woken(&mut self, turn: &mut Turn, place: &Placement, leaves_are_known: bool) {
        self.timer = None;
        self.forget_wanted(turn.now);
        if !place.members.is_serving {
            let delay = self.look_ms(turn);
            return self.wake_in(turn, delay);
        }
        if !self.refill_due(turn, place, leaves_are_known) {
            self.walk_on(turn, place);
        }
    }

    /// Whether something is to follow what other rooms were asked to do.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Other rooms have done what they were asked for the refill. One that is over has set the next turn itself.
    pub(crate) fn go_on(&mut self, turn: &mut Turn) {
        self.is_waiting = false;
        self.await_refill(turn);
    }

    /// How often it looks whether something has to be done between passes.
    fn look_ms(&self, turn: &Turn) -> u64 {
        let most = if self.damaged.len() > 0 { DAMAGE_RETRY_MS } else { RETRY_MS };
        turn.config.scrub_period_ms.clamp(1, most)
    }

    /// The next page of the walk.
    fn walk_on(&mut self, turn: &mut Turn, place: &Placement) {
        if self.pass.is_none() && !self.begin_pass(turn, place) {
            return;
        }
        self.read_page(turn);
        // Should the page never come.
        self.wake_in(turn, RETRY_MS);
    }

    /// Whether a pass has begun; else the time for it has not come, or there is nothing to go through.
    fn begin_pass(&mut self, turn: &mut Turn, place: &Placement) -> bool {
        let period = turn.config.scrub_period_ms.max(1);
        let begins = self.pass_started.map_or(turn.now, |at| at.after(period));
        if turn.now < begins {
            let delay = (begins.0 - turn.now.0).min(self.look_ms(turn));
            self.wake_in(turn, delay);
            return false;
        }
        let ids = place.keyspaces.all().map(|keyspace| keyspace.id);
        let mut keyspaces: VecDeque<KeyspaceId> = ids.collect();
        self.pass_started = Some(turn.now);
        let Some(keyspace) = keyspaces.pop_front() else {
            self.wake_in(turn, period);
            return false;
        };
        let (cursor, to) = storage_key::objects(keyspace);
        self.pass = Some(Tour { keyspaces, keyspace, cursor, to });
        true
    }

    /// The pass goes on at `next`, or with the next keyspace, or is over.
    fn advance_pass(&mut self, next: Option<Bytes>) {
        let Some(pass) = self.pass.as_mut() else { return };
        if let Some(next) = next {
            pass.cursor = next;
            return;
        }
        match pass.keyspaces.pop_front() {
            Some(keyspace) => {
                pass.keyspace = keyspace;
                (pass.cursor, pass.to) = storage_key::objects(keyspace);
            }
            None => {
                self.pass = None;
                self.seen.passes += 1;
            }
        }
    }
}

/// How long reading so many bytes is to last.
fn pace_ms(turn: &Turn, bytes: usize) -> u64 {
    let rate = turn.config.scrub_bytes_per_s.max(1);
    (bytes as u64).saturating_mul(1_000) / rate
}
