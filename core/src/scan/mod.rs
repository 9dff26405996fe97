//! The keys of a keyspace or a partition, in order, a page at a time, with or without what they hold.
//!
//! ```text
//!   what is left of the range ─▶ slots ahead with the same primaries ─▶ records of R of them ─▶ joined, key by key ─▶ live ones ─┐
//!    ▲                                                                                                                         │
//!    └──────────────────────── the next slots, until the page is full ◀────────────────────────────────────────────────────────┘
//! ```
//!
//! One replica is asked for values, the others for heads alone. A key that R replicas hold alike, or whose values the first replica has all, is
//! found with its state; another one has to be got. A page says where the next one begins, and nothing is kept between two pages: a place is a
//! storage key, good after any restart and under any layout. Each key is found as a get with the same R would find it at that moment; a page is no
//! snapshot. What only stand-ins hold is not found. In: questions, records of replicas. Out: pages of states. Absent: what a reader is shown
//! (`coordinator::scan`).

mod fill;
mod join;

pub use crate::message::pages::{Pages, Range};

use crate::catalog::KeyspaceEntry;
use crate::event::{Rows, ScanPage, StorageFailure};
use crate::id::{Millis, NodeId, OpId, Ticket};
use crate::message::Message;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::quorum::Need;
use crate::request::{Counts, Problem, SCAN_BYTES_MAX, Show};
use crate::ring::{Primaries, Ring, Slot};
use crate::storage_key;
use crate::turn::{self, Owner, PageSize, Tasks, Timer, Turn};
use crate::version::KeyState;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Scans under way at one node, and questions of peers.
const UNDER_WAY_MAX: usize = 64;
/// Records that a replica tells at once, at most.
const RECORDS_MAX: usize = 1_024;
/// The heads of a page in bytes.
const HEADS_BYTES_MAX: usize = 128 << 10;
/// A page with values, in bytes.
const VALUES_BYTES_MAX: usize = SCAN_BYTES_MAX as usize + 1;
/// After so long another replica is asked, too.
const LATE_MS: u64 = 100;
/// When somebody who was sent away should come back.
const RETRY_AFTER_MS: u32 = 200;

/// What somebody wants to know.
pub(crate) struct Wanted {
    pub(crate) entry: Arc<KeyspaceEntry>,
    /// One that goes backwards lies in one slot.
    pub(crate) range: Range,
    /// So many keys.
    pub(crate) limit: usize,
    /// What of them.
    pub(crate) show: Show,
    /// Replicas that must answer for each key.
    pub(crate) need: Need,
    /// By this time it is judged what has expired.
    pub(crate) wall: Millis,
    /// When whoever asks loses patience.
    pub(crate) deadline: Millis,
}

/// Keys that hold something.
pub(crate) enum Found {
    /// By its storage key.
    Key(Bytes, Held),
    /// Objects of one live value each, alike at all R replicas.
    Values(Rows),
}

/// What a key holds.
pub(crate) enum Held {
    /// Nobody wants to know.
    Unsaid,
    /// This, at R replicas together.
    State(Box<KeyState>),
    /// No replica has sent all of it, or it does not decode: a get will tell.
    Apart,
}

/// What became of a question.
pub(crate) enum Ended {
    /// There may be more though the page is short, or empty.
    Page {
        found: Vec<Found>,
        /// Instead of them, where they were to be counted.
        counts: Counts,
        /// Storage keys in which the replicas that answered differ, a few at most.
        differing: Vec<Bytes>,
        /// What is left of the range; None: nothing.
        rest: Option<Range>,
    },
    Failed(Problem),
}

/// All that are under way, for askers of the type `W`.
pub(crate) struct Scans<W> {
    /// By the round that each is in.
    rounds: BTreeMap<OpId, Leg<W>>,
    /// Peers' questions that wait for the disk.
    serving: usize,
    tasks: Tasks<Task>,
    ended: Vec<(W, Ended)>,
}

/// What a page of records is for.
enum Task {
    Own(OpId),
    Peer { to: NodeId, op: OpId, end: Bytes },
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::Scans;
}

/// One question to the replicas of some slots.
struct Leg<W> {
    whose: W,
    wanted: Wanted,
    /// The part of the range that these slots hold.
    part: Range,
    found: Vec<Found>,
    found_keys: usize,
    found_bytes: usize,
    differing: Vec<Bytes>,
    counts: Counts,
    /// Records that each replica is asked for: as many as there is room for, and more where few of them were live.
    records_max: usize,
    /// How many of these slots' replicas must answer.
    needed: usize,
    answers: Vec<Answer>,
    unasked: Vec<NodeId>,
    /// Those that were asked and have not answered. Each answers once, however often a message arrives.
    waiting: Vec<NodeId>,
    refilling: u32,
    /// When it asks another replica, or ends.
    due: Millis,
    /// From then on a page ends as it is, if it has got anywhere.
    enough_at: Millis,
}

/// What one replica holds.
struct Answer {
    records: Rows,
    /// It was not looked further than that.
    upto: Bytes,
}

impl<W> Default for Scans<W> {
    fn default() -> Scans<W> {
        Scans { rounds: BTreeMap::new(), serving: 0, tasks: Tasks::default(), ended: Vec::new() }
    }
}

impl<W: Copy> Scans<W> {
    /// Answers that are ready, each for whoever asked.
    pub(crate) fn ended(&mut self) -> Vec<(W, Ended)> {
        std::mem::take(&mut self.ended)
    }

    /// How many are under way.
    pub(crate) fn len(&self) -> usize {
        self.rounds.len()
    }

    /// Somebody wants a page.
    pub(crate) fn begin(&mut self, turn: &mut Turn, place: &Placement, whose: W, wanted: Wanted) {
        if self.rounds.len() >= UNDER_WAY_MAX {
            let problem = Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS };
            return self.ended.push((whose, Ended::Failed(problem)));
        }
        if wanted.range.is_empty() {
            let (found, differing) = (Vec::new(), Vec::new());
            let nothing = Ended::Page { found, counts: Counts::default(), differing, rest: None };
            return self.ended.push((whose, nothing));
        }
        let enough_at = turn.now.after(wanted.deadline.since(turn.now) / 2);
        let round = Leg {
            whose,
            part: wanted.range.clone(),
            records_max: if wanted.show == Show::Counts {
                RECORDS_MAX
            } else {
                wanted.limit.min(RECORDS_MAX)
            },
            wanted,
            found: Vec::new(),
            found_keys: 0,
            found_bytes: 0,
            differing: Vec::new(),
            counts: Counts::default(),
            needed: 0,
            answers: Vec::new(),
            unasked: Vec::new(),
            waiting: Vec::new(),
            refilling: 0,
            due: turn.now,
            enough_at,
        };
        self.go_on(turn, place, round);
    }

    /// The plan is another: each scan asks anew for the slots that it has come to.
    pub(crate) fn replan(&mut self, turn: &mut Turn, place: &Placement) {
        for (op, round) in std::mem::take(&mut self.rounds) {
            turn.clear_timer(round.due, Timer::Scan(op));
            self.go_on(turn, place, round);
        }
    }

    /// Asks the replicas of the next slots.
    fn go_on(&mut self, turn: &mut Turn, place: &Placement, mut round: Leg<W>) {
        let (end, primaries) = ahead(place.ring, &round.wanted.entry, &round.wanted.range.from);
        let needed = round.wanted.need.among(&primaries) as usize;
        round.needed = needed;
        let mut replicas: Vec<NodeId> =
            primaries.iter().copied().filter(|node| place.is_reachable(*node)).collect();
        // Its own costs no message.
        replicas.sort_by_key(|node| *node != place.own);
        let reachable = replicas.len();
        if reachable < needed {
            return self.give_up(round, reachable as u32);
        }
        round.unasked = replicas.split_off(needed);
        round.part = round.wanted.range.clone();
        round.part.to = round.part.to.min(end);
        round.answers.clear();
        round.waiting.clear();
        round.refilling = 0;
        let op = turn.op();
        for (nth, replica) in replicas.into_iter().enumerate() {
            self.ask(turn, place, (op, replica), &mut round, nth == 0);
        }
        round.due = turn.now.after(LATE_MS).min(round.wanted.deadline);
        turn.set_timer(round.due, Timer::Scan(op));
        self.rounds.insert(op, round);
    }

    fn ask(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        (op, replica): (OpId, NodeId),
        round: &mut Leg<W>,
        gives_values: bool,
    ) {
        round.waiting.push(replica);
        let (range, records_max) = (round.part.clone(), round.records_max);
        let (with_values, bytes_max) = match round.wanted.show {
            Show::Values { bytes_max } if gives_values => {
                (true, (bytes_max as usize).saturating_sub(round.found_bytes) + 1)
            }
            _ => (false, HEADS_BYTES_MAX),
        };
        if replica == place.own {
            let page = page(records_max, bytes_max, with_values);
            return self.tasks.page(turn, Task::Own(op), range, page);
        }
        let (records_max, bytes_max) = (records_max as u32, bytes_max as u32);
        turn.send(
            replica,
            Message::Pages(turn.plan, Pages::Wanted { op, range, records_max, bytes_max, with_values }),
        );
    }

    /// Replicas are late, or somebody's patience is over.
    pub(crate) fn woken(&mut self, turn: &mut Turn, place: &Placement, op: OpId) {
        let Some(mut round) = self.rounds.remove(&op) else { return };
        if turn.now >= round.wanted.deadline {
            let answered = round.answers.len() as u32;
            return self.give_up(round, answered);
        }
        for replica in std::mem::take(&mut round.unasked) {
            if place.is_reachable(replica) {
                self.ask(turn, place, (op, replica), &mut round, true);
            }
        }
        round.due = round.wanted.deadline;
        turn.set_timer(round.due, Timer::Scan(op));
        self.rounds.insert(op, round);
    }

    /// A peer asks, or answers.
    pub(crate) fn message(&mut self, turn: &mut Turn, place: &Placement, from: NodeId, message: Pages) {
        match message {
            Pages::Wanted { op, range, records_max, bytes_max, with_values } => {
                let keyspace = storage_key::keyspace_of(&range.from);
                let (begin, end) = storage_key::objects(keyspace);
                let is_outside = keyspace.0 == 0 || range.from < begin || range.to > end;
                if is_outside || range.is_empty() || self.serving >= UNDER_WAY_MAX {
                    return turn.send(from, Message::Pages(turn.plan, Pages::Unable { op }));
                }
                self.serving += 1;
                let task = Task::Peer { to: from, op, end: range.end().clone() };
                let page = page(records_max as usize, bytes_max as usize, with_values);
                self.tasks.page(turn, task, range, page);
            }
            Pages::Held { op, records, upto, in_full } => {
                self.answered(turn, place, (op, from), Some(Answer { records, upto }), in_full);
            }
            Pages::Unable { op } => self.answered(turn, place, (op, from), None, true),
        }
    }

    /// A page of this node's own records has come.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let in_full = !place.members.is_refilling || turn.mutant(Mutant::ListsUnfilled);
        // Of what is damaged nobody knows whether it is there.
        let page = result.ok().filter(|page| page.damaged.is_empty());
        match self.tasks.remove(ticket) {
            Some(Task::Own(op)) => {
                let Some(end) = self.rounds.get(&op).map(|round| round.part.end().clone()) else { return };
                let answer = page.map(|page| Answer { records: page.rows, upto: page.next.unwrap_or(end) });
                self.answered(turn, place, (op, place.own), answer, in_full);
            }
            Some(Task::Peer { to, op, end }) => {
                self.serving -= 1;
                let reply = match page {
                    Some(ScanPage { rows: records, next, .. }) => {
                        Pages::Held { op, records, upto: next.unwrap_or(end), in_full }
                    }
                    None => Pages::Unable { op },
                };
                turn.send(to, Message::Pages(turn.plan, reply));
            }
            None => {}
        }
    }

    /// A replica has answered; None: it cannot say.
    fn answered(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        (op, by): (OpId, NodeId),
        answer: Option<Answer>,
        in_full: bool,
    ) {
        let waits = |round: &mut Leg<W>| round.waiting.iter().position(|replica| *replica == by);
        let Some(at) = self.rounds.get_mut(&op).and_then(waits) else { return };
        let Some(mut round) = self.rounds.remove(&op) else { return };
        round.waiting.swap_remove(at);
        round.refilling += u32::from(!in_full);
        round.unasked.retain(|replica| place.is_reachable(*replica));
        // One that is being refilled may lack what was acknowledged before (R17).
        match answer.filter(|_| in_full) {
            Some(answer) => round.answers.push(answer),
            None => match round.unasked.pop() {
                Some(replica) => self.ask(turn, place, (op, replica), &mut round, true),
                None if round.answers.len() + round.waiting.len() < round.needed => {
                    turn.clear_timer(round.due, Timer::Scan(op));
                    let answered = round.answers.len() as u32;
                    return self.give_up(round, answered);
                }
                None => {}
            },
        }
        if round.answers.len() < round.needed {
            self.rounds.insert(op, round);
            return;
        }
        turn.clear_timer(round.due, Timer::Scan(op));
        if round.takes_in(turn) {
            return self.ended.push((round.whose, round.into_page()));
        }
        self.go_on(turn, place, round);
    }

    /// Too few replicas can answer: what was found before is told first.
    fn give_up(&mut self, round: Leg<W>, reachable: u32) {
        let whose = round.whose;
        let ended = match round.found.is_empty() && round.counts.keys == 0 {
            false => round.into_page(),
            true => Ended::Failed(Problem::NotEnoughReplicas {
                needed: round.needed as u32,
                reachable,
                refilling: round.refilling,
            }),
        };
        self.ended.push((whose, ended));
    }
}

fn page(records: usize, bytes: usize, with_values: bool) -> PageSize {
    let (records, bytes) = (records.clamp(1, RECORDS_MAX), bytes.clamp(1, VALUES_BYTES_MAX));
    let size = if with_values { PageSize::records } else { PageSize::heads };
    size(records, bytes).in_rows()
}

/// Where the slots end that follow a place and whose keys the same nodes hold, and these nodes.
fn ahead(ring: &Ring, entry: &KeyspaceEntry, from: &Bytes) -> (Bytes, Primaries) {
    let (slot, n) = (storage_key::slot_at(from), entry.settings.n as usize);
    let primaries = ring.primaries(slot.first_token(), n).clone();
    let are_same = |others: &Primaries| {
        others.len() == primaries.len() && others.iter().all(|node| primaries.contains(node))
    };
    let last =
        ring.overlaps_between(slot, Slot(u16::MAX), n).take_while(|overlap| are_same(overlap.read)).last();
    let last = last.map_or(slot, |overlap| overlap.last);
    (storage_key::object_range(entry.id, last).1, primaries)
}

#[cfg(test)]
mod scan_test;
