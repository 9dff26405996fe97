//! Scans: lists the keys of a keyspace or partition in order, a page at a time, with or without their values.
//!
//! ```text
//!   the rest of the range ─▶ next slots with the same primaries ─▶ records from R of them ─▶ joined by key ─▶ live keys ─┐
//!    ▲                                                                                                                  │
//!    └──────────────────────────────── the next slots, until the page is full ◀─────────────────────────────────────────┘
//! ```
//!
//! One replica is asked for values, and the others only for heads. A key is returned with its state if R
//! replicas agree on it, or if the first replica has all its values. Any other key needs a separate get,
//! as does an atomic key whose state may not be chosen. `skip` passes over stretches of tombstones, and
//! `read_ahead` saves the rounds of slots that hold few keys. `serve` is the replica's side.
//!
//! No state is kept between pages. A page says where the next one begins, as a storage key that stays valid
//! across restarts and layout changes. Each key is found as a get with the same R would find it at that time,
//! so a page is not a snapshot. Data that only fallback replicas hold is not found. `coordinator::scan` turns
//! pages into client replies.

mod fill;
mod join;
mod read_ahead;
mod serve;
mod serve_ahead;
mod skip;

pub use crate::protocol::message::pages::{Pages, Range, Skip, Stretch};
pub(crate) use join::Copies;

use crate::base::id::{Millis, NodeId, OpId, Ticket};
use crate::base::ring::{Overlap, Primaries, Slot};
use crate::cluster::placement::Placement;
use crate::model::catalog::KeyspaceEntry;
use crate::model::quorum::{Count, Need, Requirement, Scope};
use crate::model::request::{Counts, KeyExport, OpenConflict, Problem, Show};
use crate::model::storage_key;
use crate::model::version::{Digest, KeyState};
use crate::protocol::event::{Rows, ScanPage, StorageFailure};
use crate::protocol::message::Message;
use crate::runtime::step::{self, Component, StepContext, Tasks, Timer};
use crate::services::anti_entropy::AntiEntropy;
use bytes::Bytes;
use read_ahead::ReadAhead;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of gets that one page may start.
pub(crate) const GETS_MAX: usize = 64;
/// The maximum number of scans in progress on one node, and separately of peers' scan requests.
const IN_FLIGHT_MAX: usize = 64;
/// The maximum number of records in one reply of a replica.
const RECORDS_MAX: usize = 1_024;
/// The maximum size of a page of heads.
const HEADS_BYTES_MAX: usize = 128 << 10;
/// The maximum number of runs that were read ahead and are joined in one step. An ordinary round follows, so
/// that other work gets its turn.
const BUFFERED_RUNS_MAX: usize = 4_096;
/// The other replicas are also queried if replies are still missing after this long.
const LATE_MS: u64 = 100;
/// The retry delay suggested to a client whose scan is rejected for overload.
const RETRY_AFTER_MS: u32 = 200;

/// A request for one page of a scan.
pub(crate) struct ScanRequest {
    pub(crate) entry: Arc<KeyspaceEntry>,
    /// The range to scan. A backward range lies within one slot.
    pub(crate) range: Range,
    /// The maximum number of keys.
    pub(crate) limit: usize,
    /// What to return for each key.
    pub(crate) show: Show,
    /// How many replicas must reply for each key.
    pub(crate) need: Need,
    /// Whether this node's copy must be read, even if it does not count toward `need`. It must be a primary.
    pub(crate) needs_own_copy: bool,
    /// Whether each key on which replicas differ needs a get, even if their join has no value.
    pub(crate) gets_differing: bool,
    /// The wall-clock time against which expiry is evaluated.
    pub(crate) wall: Millis,
    /// When the request times out.
    pub(crate) deadline: Millis,
}

/// Live keys that a scan found.
pub(crate) enum Found {
    /// One key, by its storage key.
    Key(Bytes, Held),
    /// Keys with one live value each, identical on all R replicas.
    Values(Rows),
    /// A key with conflicting versions.
    Conflict(OpenConflict),
    /// A key for a backup.
    Export(KeyExport),
}

/// What a scan knows of a key's contents.
pub(crate) enum Held {
    /// The contents were not requested.
    NotRequested,
    /// The joined state of R replicas.
    State(Box<KeyState>),
    /// No replica sent the whole state, or it does not decode or is in doubt, so the key needs a get.
    NeedsGet,
}

/// The outcome of a scan request.
pub(crate) enum Ended {
    /// One page. More keys may follow even if it is short or empty.
    Page {
        found: Vec<Found>,
        /// The counts, if they were requested. `found` then has only the uncounted keys that need a get.
        counts: Counts,
        /// A limited number of storage keys on which the replying replicas differ.
        differing: Vec<Bytes>,
        /// The rest of the range, or `None` if the scan is complete.
        rest: Option<Range>,
    },
    Failed(Problem),
}

/// The scans in progress. `W` identifies the requester of each.
pub(crate) struct Scans<W> {
    /// The scans by the id of their current round of requests.
    rounds: BTreeMap<OpId, Leg<W>>,
    /// The number of peers' requests that are waiting for the disk.
    serving: usize,
    /// The same for requests to read ahead, which must not displace those that a scan waits for.
    serving_ahead: usize,
    tasks: Tasks<Task>,
    ended: Vec<(W, Ended)>,
}

/// The purpose of a page of records that is being read. `was_complete` says whether its range counted when the read
/// began, because the page may lack the keys that a rebuild has stored since.
enum Task {
    Own { op: OpId, was_complete: bool },
    Peer(serve::Reading),
    Ahead(serve_ahead::Reading),
}

impl step::Task for Task {
    const COMPONENT: Component = Component::Scans;
}

/// The state of one page, at its current range of slots.
struct Leg<W> {
    requester: W,
    wanted: ScanRequest,
    /// The part of the range that lies in these slots.
    part: Range,
    found: Vec<Found>,
    found_keys: usize,
    found_bytes: usize,
    differing: Vec<Bytes>,
    counts: Counts,
    /// How many records to request from each replica: enough to fill the page, and more if few were live.
    records_max: usize,
    /// Whether replicas skip the slots without conflicts in this round.
    only_conflicts: bool,
    /// Whether the next round must read all keys, to confirm a conflict that only some replicas reported.
    must_confirm: bool,
    /// The live keys that were in doubt in the last round that had to be repeated, with their joins' digests.
    seen_once: BTreeMap<Bytes, Digest>,
    /// The request of this round, if it only skips deleted and expired keys.
    skip: Option<Skip>,
    read_ahead: ReadAhead,
    /// Which of these slots' replicas must answer.
    required: Requirement,
    answers: Vec<Answer>,
    /// The replicas whose answers count.
    counted: Vec<NodeId>,
    unasked: Vec<NodeId>,
    /// The replicas whose replies are outstanding. Each counts once, even if its reply is duplicated.
    waiting: Vec<NodeId>,
    rebuilding: u32,
    /// When to query the other replicas, or to time out.
    due: Millis,
    /// After this time, the page ends with what has been found so far.
    enough_at: Millis,
    /// Whether the last join made progress. Otherwise, ending the page would make the next one repeat it.
    has_advanced: bool,
}

/// One replica's reply.
struct Answer {
    records: Rows,
    /// How far the replica scanned.
    upto: Bytes,
    /// What the replica skipped, in place of `records`.
    stretch: Option<Stretch>,
}

impl<W> Default for Scans<W> {
    fn default() -> Scans<W> {
        Scans {
            rounds: BTreeMap::new(),
            serving: 0,
            serving_ahead: 0,
            tasks: Tasks::default(),
            ended: Vec::new(),
        }
    }
}

impl<W: Copy> Scans<W> {
    /// Takes the finished pages, each with its requester.
    pub(crate) fn ended(&mut self) -> Vec<(W, Ended)> {
        std::mem::take(&mut self.ended)
    }

    /// Returns the number of scans in progress.
    pub(crate) fn len(&self) -> usize {
        self.rounds.len()
    }

    /// Starts scanning a page.
    pub(crate) fn begin(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        requester: W,
        wanted: ScanRequest,
    ) {
        if self.rounds.len() >= IN_FLIGHT_MAX {
            let problem = Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS };
            return self.ended.push((requester, Ended::Failed(problem)));
        }
        if wanted.range.is_empty() {
            let (found, differing) = (Vec::new(), Vec::new());
            let nothing = Ended::Page { found, counts: Counts::default(), differing, rest: None };
            return self.ended.push((requester, nothing));
        }
        let enough_at = ctx.now.after(wanted.deadline.since(ctx.now) / 2);
        let round = Leg {
            requester,
            part: wanted.range.clone(),
            records_max: if matches!(wanted.show, Show::Counts | Show::Conflicts) {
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
            only_conflicts: false,
            must_confirm: false,
            seen_once: BTreeMap::new(),
            skip: None,
            read_ahead: ReadAhead::default(),
            required: Requirement::of_any(0, Primaries::default()),
            answers: Vec::new(),
            counted: Vec::new(),
            unasked: Vec::new(),
            waiting: Vec::new(),
            rebuilding: 0,
            due: ctx.now,
            enough_at,
            has_advanced: false,
        };
        self.advance(ctx, place, round);
    }

    /// Handles a plan change: each scan repeats its requests for its current slots.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext, place: &Placement) {
        for (op, mut round) in std::mem::take(&mut self.rounds) {
            // A node that has become a primary may have replied before it received its keys.
            round.read_ahead = ReadAhead::default();
            ctx.clear_timer(round.due, Timer::Scan(op));
            self.advance(ctx, place, round);
        }
    }

    /// Joins the next runs of slots that were read ahead, and queries the replicas of the run after them.
    fn advance(&mut self, ctx: &mut StepContext, place: &Placement, mut round: Leg<W>) {
        let mut buffered_runs = 0;
        let mut replicas = loop {
            let (part, required) = next_run(place, &round.wanted);
            let replicas = ranked(place, &required);
            let missing = required.missing(replicas.iter().copied());
            round.required = required;
            if missing > 0 && !round.is_out_of_time(ctx) {
                return self.give_up(round, missing);
            }
            round.part = part;
            if buffered_runs == BUFFERED_RUNS_MAX {
                break replicas;
            }
            let Some(answers) = round.buffered_answers(&round.part, &round.required, &replicas) else {
                break replicas;
            };
            buffered_runs += 1;
            (round.answers, round.skip) = (answers, None);
            if round.merge_replies(ctx, place) {
                return self.ended.push((round.requester, round.into_page()));
            }
        };
        // Runs that were read ahead take no time, so a late page ends only before a round.
        if round.is_out_of_time(ctx) {
            return self.ended.push((round.requester, round.into_page()));
        }
        round.ask_ahead(ctx, place);
        round.unasked = replicas.split_off(round.required.needed as usize);
        let may_skip = round.wanted.show == Show::Conflicts && !round.part.backwards;
        round.only_conflicts = may_skip && !round.must_confirm;
        if std::mem::take(&mut round.must_confirm) {
            let slot = storage_key::slot_at(&round.part.from);
            round.part.to = round.part.to.min(storage_key::object_range(round.wanted.entry.id, slot).1);
        }
        round.answers.clear();
        round.counted.clear();
        round.waiting.clear();
        round.rebuilding = 0;
        let op = ctx.op();
        for (nth, replica) in replicas.into_iter().enumerate() {
            self.ask(ctx, place, (op, replica), &mut round, nth == 0);
        }
        round.due = ctx.now.after(LATE_MS).min(round.wanted.deadline);
        ctx.set_timer(round.due, Timer::Scan(op));
        self.rounds.insert(op, round);
    }

    fn ask(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        (op, replica): (OpId, NodeId),
        round: &mut Leg<W>,
        gives_values: bool,
    ) {
        round.waiting.push(replica);
        let (range, records_max) = (round.part.clone(), round.records_max);
        let was_complete = place.has_complete_data(&range.from, &range.to);
        if let Some(skip) = round.skip {
            if replica == place.own {
                return self.tasks.page(ctx, Task::Own { op, was_complete }, range, skip::page(skip));
            }
            return ctx.send(replica, Message::Pages(ctx.plan, Pages::Skip { op, range, skip }));
        }
        let (with_values, bytes_max) = match round.wanted.show.bytes_max() {
            Some(bytes_max) if gives_values => {
                (true, (bytes_max as usize).saturating_sub(round.found_bytes) + 1)
            }
            _ => (false, HEADS_BYTES_MAX),
        };
        // `serve` knows which slots to skip, so such a request goes there for this node too.
        let only_conflicts = round.only_conflicts;
        if replica == place.own && !only_conflicts {
            let page = serve::page(records_max, bytes_max, with_values);
            return self.tasks.page(ctx, Task::Own { op, was_complete }, range, page);
        }
        let (records_max, bytes_max) = (records_max as u32, bytes_max as u32);
        ctx.send(
            replica,
            Message::Pages(
                ctx.plan,
                Pages::Request { op, range, records_max, bytes_max, with_values, only_conflicts },
            ),
        );
    }

    /// Handles a scan's timer: ends the scan at its deadline, or else queries the remaining replicas.
    pub(crate) fn woken(&mut self, ctx: &mut StepContext, place: &Placement, op: OpId) {
        let Some(mut round) = self.rounds.remove(&op) else { return };
        if ctx.now >= round.wanted.deadline {
            let missing = round.missing();
            return self.give_up(round, missing);
        }
        for replica in std::mem::take(&mut round.unasked) {
            if place.is_reachable(replica) {
                self.ask(ctx, place, (op, replica), &mut round, true);
            }
        }
        round.due = round.wanted.deadline;
        ctx.set_timer(round.due, Timer::Scan(op));
        self.rounds.insert(op, round);
    }

    /// Handles a peer's scan request or reply.
    pub(crate) fn message(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        trees: &AntiEntropy,
        from: NodeId,
        message: Pages,
    ) {
        match message {
            Pages::Request { .. } | Pages::Skip { .. } => self.serve(ctx, place, trees, from, message),
            Pages::Reply { op, records, upto, in_full } => {
                self.answered(ctx, place, (op, from), Some(Answer { records, upto, stretch: None }), in_full);
            }
            Pages::Skipped { op, stretch, upto, in_full } => {
                let answer = Answer { records: Rows::default(), upto, stretch: Some(stretch) };
                self.answered(ctx, place, (op, from), Some(answer), in_full);
            }
            Pages::Unable { op } => self.answered(ctx, place, (op, from), None, true),
            Pages::ReadAhead(request) => self.serve_ahead(ctx, place, from, request),
            Pages::Ahead(reply) => {
                for round in self.rounds.values_mut() {
                    round.read_ahead.receive(from, &reply);
                }
            }
        }
    }

    /// Handles a page of this node's own records.
    pub(crate) fn scanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        // It is unknown which keys a damaged range holds, so the page is unusable.
        let page = result.ok().filter(|page| page.damaged.is_empty());
        match self.tasks.remove(ticket) {
            Some(Task::Own { op, was_complete }) => {
                let Some(round) = self.rounds.get(&op) else { return };
                let answer = page.map(|page| Answer::of(ctx, page, &round.part, round.skip));
                let in_full = serve::is_in_full(ctx, place, &round.part, was_complete);
                self.answered(ctx, place, (op, place.own), answer, in_full);
            }
            Some(Task::Peer(reading)) => self.scanned_for_peer(ctx, place, reading, page),
            Some(Task::Ahead(reading)) => self.scanned_ahead(ctx, place, reading, page),
            None => {}
        }
    }

    /// Handles a replica's reply. `answer` is `None` if the replica is unable to reply.
    fn answered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        (op, by): (OpId, NodeId),
        mut answer: Option<Answer>,
        in_full: bool,
    ) {
        let waits = |round: &mut Leg<W>| round.waiting.iter().position(|replica| *replica == by);
        let Some(at) = self.rounds.get_mut(&op).and_then(waits) else { return };
        let Some(mut round) = self.rounds.remove(&op) else { return };
        round.waiting.swap_remove(at);
        // A reply of the wrong kind must not pass for a range without keys.
        answer = answer.filter(|answer| answer.stretch.is_some() == round.skip.is_some());
        round.rebuilding += u32::from(!in_full);
        round.unasked.retain(|replica| place.is_reachable(*replica));
        if by == place.own && round.wanted.needs_own_copy {
            if answer.is_none() {
                ctx.clear_timer(round.due, Timer::Scan(op));
                let problem =
                    Problem::Storage { reason: "this node cannot read its copy of the range".into() };
                return self.ended.push((round.requester, Ended::Failed(problem)));
            }
            round.answers.extend(answer.take_if(|_| !in_full));
        }
        // A replica that is being rebuilt may lack acknowledged writes (R17).
        match answer.filter(|_| in_full) {
            Some(answer) => {
                round.answers.push(answer);
                round.counted.push(by);
            }
            None => {
                if let Some(replica) = round.unasked.pop() {
                    self.ask(ctx, place, (op, replica), &mut round, true);
                }
            }
        }
        let may_count = round.counted.iter().chain(&round.waiting).chain(&round.unasked);
        let missing_at_best = round.required.missing(may_count.copied());
        if missing_at_best > 0 {
            ctx.clear_timer(round.due, Timer::Scan(op));
            return self.give_up(round, missing_at_best);
        }
        if round.missing() > 0 || (round.wanted.needs_own_copy && round.waiting.contains(&place.own)) {
            self.rounds.insert(op, round);
            return;
        }
        ctx.clear_timer(round.due, Timer::Scan(op));
        if round.merge_replies(ctx, place) {
            return self.ended.push((round.requester, round.into_page()));
        }
        self.advance(ctx, place, round);
    }

    /// Ends a scan for lack of replicas. Returns what was found so far, if anything, and otherwise an error.
    fn give_up(&mut self, round: Leg<W>, missing: u32) {
        let whose = round.requester;
        let ended = match round.found.is_empty() && round.counts.keys == 0 {
            false => round.into_page(),
            true => Ended::Failed(Problem::NotEnoughReplicas {
                needed: round.required.needed,
                reachable: round.required.needed - missing,
                rebuilding: round.rebuilding,
            }),
        };
        self.ended.push((whose, ended));
    }
}

impl<W> Leg<W> {
    /// Returns whether the page ends although it is not full.
    fn is_out_of_time(&self, ctx: &StepContext) -> bool {
        self.has_advanced && ctx.now >= self.enough_at
    }

    /// Returns how many more replicas must answer.
    fn missing(&self) -> u32 {
        self.required.missing(self.counted.iter().copied())
    }
}

/// Returns what a scan needs of the primaries of a slot.
fn requirement(place: &Placement, wanted: &ScanRequest, slot: Slot) -> Requirement {
    let own = place.ring.datacenter_of(place.own).unwrap_or_default();
    let required = wanted.need.among(place.replica_map(&wanted.entry).read_set(slot.first_token()), own);
    let successors = successors(place, wanted, slot);
    if successors.is_empty() {
        return required;
    }
    let replicas = [&required.primaries[..], &successors].concat();
    Requirement::of_any(replicas.len() as u32, replicas.into())
}

/// Returns the replicas that the listing of a change feed reads besides the primaries: those that a move puts in the
/// place of all local ones. The consumer is past their log entries, and no primary stays that would log a repair.
fn successors(place: &Placement, wanted: &ScanRequest, slot: Slot) -> Vec<NodeId> {
    if !wanted.gets_differing || wanted.need.count != Count::All {
        return Vec::new();
    }
    let (replica_map, token) = (place.replica_map(&wanted.entry), slot.first_token());
    let Some((others, _)) = replica_map.other_primaries(token) else { return Vec::new() };
    let local = others.iter().copied().filter(|node| !place.is_remote(*node));
    if local.clone().any(|node| replica_map.primaries(token).contains(&node)) {
        return Vec::new();
    }
    local.filter(|node| !place.metadata_service.layout().is_absent(*node)).collect()
}

/// Returns the reachable primaries in the order in which they are asked.
fn ranked(place: &Placement, required: &Requirement) -> Vec<NodeId> {
    let mut replicas: Vec<NodeId> =
        required.primaries.iter().copied().filter(|node| place.is_reachable(*node)).collect();
    // Prefer this node, which needs no network message, and then its datacenter.
    replicas.sort_by_key(|node| (*node != place.own, place.is_remote(*node)));
    required.put_enough_first(&mut replicas);
    replicas
}

/// Returns the scan's next run of slots in which the same primaries count, and what it needs of those.
fn next_run(place: &Placement, wanted: &ScanRequest) -> (Range, Requirement) {
    let ScanRequest { entry, range, need, .. } = wanted;
    let (slot, replica_map) = (storage_key::slot_at(&range.from), place.replica_map(entry));
    let own = place.ring.datacenter_of(place.own).unwrap_or_default();
    let required = requirement(place, wanted, slot);
    let has_same_primaries = |overlap: &Overlap| {
        let others = match need.scope {
            Scope::Local | Scope::LocalTo(_) => {
                replica_map.read_set(overlap.first.first_token()).serving(own).primaries
            }
            Scope::Global | Scope::Each => overlap.read,
        };
        let successors = successors(place, wanted, overlap.first);
        others.len() + successors.len() == required.primaries.len()
            && others.iter().chain(&successors).all(|node| required.primaries.contains(node))
    };
    let last = replica_map.overlaps_between(slot, Slot(u16::MAX)).take_while(has_same_primaries).last();
    let end = storage_key::object_range(entry.id, last.map_or(slot, |overlap| overlap.last)).1;
    (Range { to: end.min(range.to.clone()), ..range.clone() }, required)
}

#[cfg(test)]
mod collection_test;
#[cfg(test)]
mod read_ahead_test;
#[cfg(test)]
mod scan_test;
#[cfg(test)]
mod skip_test;
