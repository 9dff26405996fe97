//! Hints go home.
//!
//! ```text
//!   target reachable ─▶ page of hints ─▶ Replicate{op} ─▶ durable there ─▶ removed, durably
//!                          ▲   within a window and at a pace ┘                 │
//!                          └────────────── next page, next pass ◀──────────────┘
//! ```
//!
//! A hint that is too old goes to all other primaries instead, one after the other, and then they are the
//! ones to repair the target: a state may be one of few copies of an acknowledged write, so it is never just
//! dropped. A hint for a node that holds the key no more goes to all present primaries at once (E23), and so does a
//! hint of a key whose scope this node has left, if its target is away. In: time, pages, acknowledgements.
//! Out: states as ordinary replication, removals. Absent: how a target takes a state in; that a target is up.

use super::record::{self, Hint};
use super::shelf::HintId;
use super::{Ask, Hints, Task, report_damaged};
use crate::budget::KEY_COST_BYTES;
use crate::event::{Durability, Effect, Notice, Record, ScanPage, StorageFailure, WriteOp};
use crate::id::{Millis, NodeId, OpId};
use crate::layout::Phase;
use crate::message::{Message, Refusal};
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{PageSize, Timer, Timers, Turn};
use crate::version::codec;
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// A page of hints.
const PAGE_RECORDS_MAX: usize = 256;
const PAGE_BYTES_MAX: usize = 1 << 20;
/// After so long without an acknowledgement a hint stays for the next pass.
const PATIENCE_MS: u64 = 5_000;
/// How long a target that refused or did not answer is left alone.
const REST_MS: u64 = 2_000;
/// How long a hint rests that its target cannot take in, since both together are more than a record holds …
const TOO_LARGE_MS: u64 = 600_000;
/// … and the target's passes, which would find nothing else …
const TOO_LARGE_PASS_MS: u64 = 10_000;
/// … and how many such hints are remembered.
const TOO_LARGE_MAX: usize = 1_024;
/// How often it is looked whether old hints can be given up.
const GIVE_UP_PERIOD_MS: u64 = 60_000;
/// Removals of one write.
const REMOVALS_MAX: usize = 64;

/// Tells a pass from those before it, and from those for other targets.
#[derive(Clone, Copy, Debug)]
pub(super) struct PassOf {
    target: NodeId,
    number: u64,
}

/// All hints for one target, looked at once.
pub(super) struct Delivery {
    /// Tells it from those before it.
    number: u64,
    /// Only those that are too old, to whoever else may have them.
    gives_up: bool,
    /// Where the next page begins; None: there is none.
    next: Option<Bytes>,
    is_scanning: bool,
    page: VecDeque<(Bytes, Record)>,
    found_any: bool,
    arrived: Vec<(HintId, Bytes)>,
}

/// A hint on its way.
pub(super) struct Leaving {
    target: NodeId,
    to: NodeId,
    id: HintId,
    storage_key: Bytes,
    gives_up: bool,
    since: Millis,
    /// Of a hint that is given up: who else is to have it before it is removed.
    then: Vec<NodeId>,
    state: Option<(Target, Record)>,
}

impl Hints {
    /// Hints on their way from passes for `target`.
    fn under_way(&self, target: NodeId) -> usize {
        self.leaving.values().filter(|leaving| leaving.target == target).count()
    }

    /// Hints are looked at no later than `at`.
    pub(super) fn wake(&mut self, timers: &mut Timers, at: Millis) {
        if self.wake_at.is_none_or(|before| at < before) {
            if let Some(before) = self.wake_at {
                timers.clear(before, Timer::Hints);
            }
            self.wake_at = Some(at);
            timers.set(at, Timer::Hints);
        }
    }

    /// A link to `peer` has come up.
    pub(crate) fn may_go_home(&mut self, now: Millis, timers: &mut Timers, peer: NodeId) {
        if let Some(shelf) = self.shelves.get(&peer)
            && !shelf.is_empty()
        {
            self.rests.remove(&peer);
            self.wake(timers, now);
        }
    }

    /// This node is about to be stopped: every hint is looked at once more, and soon.
    pub(crate) fn hand_over(&mut self, now: Millis, timers: &mut Timers) {
        let kept = self.passes.iter().filter(|(_, pass)| pass.gives_up).map(|(target, _)| *target);
        kept.collect::<Vec<_>>().into_iter().for_each(|target| self.end_pass(target));
        self.rests.clear();
        self.wake(timers, now);
    }

    /// The plan is another: no answer to a hint on its way counts, and hints may have other homes.
    pub(crate) fn replan(&mut self, now: Millis, timers: &mut Timers) {
        self.passes.keys().copied().collect::<Vec<_>>().into_iter().for_each(|target| self.end_pass(target));
        self.rests.clear();
        self.wake(timers, now);
    }

    /// Whether a drained node has given every hint to somebody, or found nobody to give it to: then it `looked_through` all hints
    /// for whoever they are for.
    pub(crate) fn are_settled(&self, looked_through: impl Fn(NodeId) -> bool) -> bool {
        let is_settled = |(target, shelf): (&NodeId, &super::shelf::Shelf)| {
            shelf.is_empty() || (looked_through(*target) && shelf.is_at_rest())
        };
        self.counted && self.shelves.iter().all(is_settled)
    }

    /// Time has passed.
    pub(crate) fn woken(&mut self, turn: &mut Turn, place: &Placement) {
        self.wake_at = None;
        if !self.counted {
            if !self.is_counting {
                self.count(turn, None);
            }
            let at = turn.now.after(turn.config.hint_period_ms);
            return self.wake(turn.timers(), at);
        }
        // What an old disk keeps for others never leaves it.
        if !place.members.is_serving {
            let at = turn.now.after(turn.config.hint_period_ms);
            return self.wake(turn.timers(), at);
        }
        let is_late = |leaving: &&Leaving| turn.now.since(leaving.since) >= PATIENCE_MS;
        let late: BTreeSet<NodeId> =
            self.leaving.values().filter(is_late).map(|leaving| leaving.target).collect();
        late.into_iter().for_each(|target| self.leave_alone(turn, target));
        let targets: Vec<NodeId> = self
            .shelves
            .iter()
            .filter(|(target, shelf)| !shelf.is_empty() || self.passes.contains_key(target))
            .map(|(target, _)| *target)
            .collect();
        for target in &targets {
            self.begin_pass(turn, place, *target);
            self.go_home(turn, place, *target);
        }
        if !targets.is_empty() {
            let at = turn.now.after(turn.config.hint_period_ms);
            self.wake(turn.timers(), at);
        }
    }

    fn begin_pass(&mut self, turn: &mut Turn, place: &Placement, target: NodeId) {
        let rests = self.rests.get(&target).is_some_and(|until| *until > turn.now);
        let holds_keys = place.ring.holds_any(target);
        let is_home = place.is_reachable(target) && holds_keys;
        if let Some(pass) = self.passes.get(&target)
            && (is_home || pass.gives_up)
        {
            return;
        }
        // It went away: what is on its way stays, and so does the rest of the page.
        self.end_pass(target);
        // The last phase of a change waits for hints of keys whose scope this node has left.
        let is_settling = place.keyspaces.layout().phase() == Some(Phase::Settled);
        let drains = place.members.is_draining || !holds_keys || is_settling;
        let Some(shelf) = self.shelves.get_mut(&target) else { return };
        let is_old =
            shelf.oldest().is_some_and(|oldest| turn.now.since(oldest) > turn.config.hint_age_ms_max);
        if rests || shelf.is_empty() || !(is_home || is_old || drains) {
            return;
        }
        shelf.pass_begins();
        self.passes_begun += 1;
        let pass = Delivery {
            number: self.passes_begun,
            gives_up: !is_home,
            next: Some(storage_key::hints(target).0),
            is_scanning: false,
            page: VecDeque::new(),
            found_any: false,
            arrived: Vec::new(),
        };
        let rest_ms = match (is_home, drains) {
            (true, _) => turn.config.hint_period_ms,
            (false, true) => REST_MS,
            (false, false) => GIVE_UP_PERIOD_MS,
        };
        self.rests.insert(target, turn.now.after(rest_ms));
        self.passes.insert(target, pass);
    }

    /// A target cannot take its hints in now.
    fn leave_alone(&mut self, turn: &mut Turn, target: NodeId) {
        self.end_pass(target);
        self.rests.insert(target, turn.now.after(REST_MS));
    }

    /// The next pass begins no earlier.
    fn rest_after(&mut self, turn: &mut Turn, target: NodeId, rest_ms: u64) {
        let until = self.rests.entry(target).or_insert(turn.now);
        *until = (*until).max(turn.now.after(rest_ms));
    }

    fn end_pass(&mut self, target: NodeId) {
        let Some(pass) = self.passes.remove(&target) else { return };
        let under_way: Vec<OpId> =
            self.leaving.iter().filter(|(_, it)| it.target == target).map(|(op, _)| *op).collect();
        under_way.into_iter().for_each(|op| self.stays(op));
        if let Some(shelf) = self.shelves.get_mut(&target) {
            pass.arrived.iter().for_each(|(id, _)| shelf.stay(*id));
            shelf.page_ends();
        }
    }

    /// Sends what may be sent, and asks for the next page.
    fn go_home(&mut self, turn: &mut Turn, place: &Placement, target: NodeId) {
        loop {
            let window = self.under_way(target) < turn.config.hint_window;
            let Some(pass) = self.passes.get_mut(&target) else { return };
            if pass.is_scanning {
                return;
            }
            if pass.page.is_empty() {
                let Some(from) = pass.next.take() else { break };
                pass.is_scanning = true;
                let of = PassOf { target, number: pass.number };
                return self.ask_page(turn, of, from);
            }
            if !window {
                return;
            }
            let rate = turn.unhurried(turn.config.hint_rate_bytes_per_s);
            if let Err(at) = self.budget.ask(turn.now, rate) {
                return self.wake(turn.timers(), at);
            }
            let Some(pass) = self.passes.get_mut(&target) else { return };
            let gives_up = pass.gives_up;
            if let Some((storage_key, record)) = pass.page.pop_front() {
                self.send_hint(turn, place, target, gives_up, storage_key, &record);
            }
        }
        // Every page was sent: the pass ends with the last acknowledgement.
        if self.under_way(target) == 0 {
            self.remove_arrived(turn, target);
            let found_any = self.passes.get(&target).is_some_and(|pass| pass.found_any);
            self.end_pass(target);
            self.asks.push(Ask::LookedThrough(target));
            if let Some(shelf) = self.shelves.get_mut(&target)
                && !found_any
            {
                shelf.found_empty();
            }
        }
    }

    fn ask_page(&mut self, turn: &mut Turn, of: PassOf, from: Bytes) {
        let target = of.target;
        if let Some(shelf) = self.shelves.get_mut(&target) {
            shelf.page_begins();
        }
        let (_, to) = storage_key::hints(target);
        let page = PageSize::records(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
        self.tasks.scan(turn, Task::Page(of), (from, to), page);
    }

    /// A page of hints has come. One of a pass that has ended says nothing of what was stored since.
    pub(super) fn page_read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        PassOf { target, number }: PassOf,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Some(pass) = self.passes.get_mut(&target) else { return };
        if pass.number != number || !pass.is_scanning {
            return;
        }
        pass.is_scanning = false;
        match result {
            Ok(page) => {
                pass.found_any |= !page.entries.is_empty() || !page.damaged.is_empty();
                pass.page = page.entries.into();
                pass.next = page.next;
                report_damaged(turn, page.damaged);
            }
            // The next pass tries again.
            Err(_) => {
                pass.found_any = true;
                pass.next = None;
            }
        }
        self.go_home(turn, place, target);
    }

    fn send_hint(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        target: NodeId,
        gives_up: bool,
        storage_key: Bytes,
        record: &Record,
    ) {
        let Some((_, object)) = storage_key::parse_hint(&storage_key) else { return };
        let id = HintId::of(&object);
        if self.too_large.get(&(target, id)).is_some_and(|until| *until > turn.now) {
            return self.rest_after(turn, target, TOO_LARGE_PASS_MS);
        }
        let Some(shelf) = self.shelves.get_mut(&target) else { return };
        if !shelf.leave(id) {
            return;
        }
        let known = storage_key::parse_object(&object)
            .and_then(|(keyspace, key)| Some((place.keyspaces.by_id(keyspace)?, key)))
            .map(|(entry, key)| Target::new(entry, &key))
            .filter(|found| found.storage_key == object);
        let hint = record::hint(record);
        let keyspace = storage_key::keyspace_of(&object);
        if place.keyspaces.is_gone(keyspace) {
            return self.arrived(turn, target, id, storage_key);
        }
        let (Some(of), Ok(hint)) = (known, hint) else {
            let reason = "a hint of no keyspace that there is, or malformed".to_owned();
            turn.counters.hints_malformed += 1;
            turn.corrupt_record(storage_key.clone(), reason);
            return self.arrived(turn, target, id, storage_key);
        };
        let Hint { since, state } = hint;
        let holds = |node| place.ring.holds(node, of.token, of.n());
        let is_old = turn.now.since(since) > turn.config.hint_age_ms_max;
        let mut then = match &state {
            // Repair between primaries takes over from a marker; of a node that is none any more, its last tour does (`transfer`).
            None if !holds(target) || !holds(place.own) || (gives_up && is_old) => {
                turn.counters.hints_given_up += 1;
                return self.arrived(turn, target, id, storage_key);
            }
            _ if !gives_up && holds(target) => vec![target],
            // A drained node gives away what it keeps for others. What it holds as a primary, and a marker stands for, stays here.
            Some(_)
                if is_old || place.members.is_draining || !holds(target) || !place.is_in_scope(&object) =>
            {
                other_primaries(place, &of, target)
            }
            _ => Vec::new(),
        };
        let Some(to) = then.pop() else {
            if let Some(shelf) = self.shelves.get_mut(&target) {
                shelf.stay(id);
            }
            return;
        };
        let gives_up = to != target;
        let op = turn.op();
        let again = (!then.is_empty()).then(|| state.clone().map(|state| (of.clone(), state))).flatten();
        let leaving = Leaving { target, to, id, storage_key, gives_up, since: turn.now, then, state: again };
        self.leaving.insert(op, leaving);
        match state {
            Some(state) => self.send_state(turn, op, &of, state),
            // What this node holds now: what is loaded is newer than what is stored.
            None => match place.copies.state(&of.storage_key).map(codec::record) {
                Some(state) => self.send_state(turn, op, &of, state),
                None => {
                    let key = of.storage_key.clone();
                    let ticket = self.tasks.ticket(turn, Task::Own(op, Box::new(of)));
                    turn.effects.push(Effect::Read { ticket, key });
                }
            },
        }
    }

    /// What a marker stands for has been read.
    pub(super) fn marker_read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        op: OpId,
        of: &Target,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(leaving) = self.leaving.get(&op) else { return };
        let (target, id) = (leaving.target, leaving.id);
        match result {
            Ok(Some(record)) => return self.send_state(turn, op, of, record),
            Ok(None) => {
                if let Some(leaving) = self.leaving.remove(&op) {
                    self.arrived(turn, target, id, leaving.storage_key);
                }
            }
            Err(_) => self.stays(op),
        }
        self.go_home(turn, place, target);
    }

    fn send_state(&mut self, turn: &mut Turn, op: OpId, of: &Target, record: Record) {
        let Some(leaving) = self.leaving.get(&op) else { return };
        let to = leaving.to;
        self.budget.spend(record.head.len() + record.body.len() + KEY_COST_BYTES);
        let (keyspace, key) = (of.entry.id, of.key.clone());
        turn.send(to, Message::Replicate { plan: turn.plan, op: Some(op), keyspace, key, record });
        if turn.mutant(Mutant::HintDroppedBeforeAck)
            && let Some(leaving) = self.leaving.remove(&op)
        {
            self.arrived(turn, leaving.target, leaving.id, leaving.storage_key);
        }
    }

    /// Whether a hint is on its way by this operation.
    pub(crate) fn is_leaving(&self, op: OpId) -> bool {
        self.leaving.contains_key(&op)
    }

    /// A target says what became of a hint.
    pub(crate) fn answered(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        from: NodeId,
        op: OpId,
        result: Result<(), Refusal>,
    ) {
        let Some(leaving) = self.leaving.get(&op).filter(|leaving| leaving.to == from) else { return };
        let target = leaving.target;
        match result {
            Ok(()) if !leaving.then.is_empty() => {
                let Some(leaving) = self.leaving.get_mut(&op) else { return };
                leaving.since = turn.now;
                if let Some(next) = leaving.then.pop() {
                    leaving.to = next;
                }
                if let Some((of, state)) = leaving.state.clone() {
                    self.send_state(turn, op, &of, state);
                }
                return;
            }
            Ok(()) => {
                if let Some(Leaving { id, storage_key, gives_up, .. }) = self.leaving.remove(&op) {
                    match gives_up {
                        true => turn.counters.hints_given_up += 1,
                        false => turn.counters.hints_home += 1,
                    }
                    self.arrived(turn, target, id, storage_key);
                }
            }
            // It stays, and those behind it go.
            Err(Refusal::TooLarge) => {
                let id = leaving.id;
                if self.too_large.len() >= TOO_LARGE_MAX {
                    self.too_large.clear();
                }
                self.too_large.insert((target, id), turn.now.after(TOO_LARGE_MS));
                self.stays(op);
                self.rest_after(turn, target, TOO_LARGE_PASS_MS);
            }
            Err(refusal) => {
                self.leave_alone(turn, target);
                if refusal == Refusal::UnknownKeyspace {
                    self.asks.push(Ask::TellHead(from));
                }
            }
        }
        self.go_home(turn, place, target);
    }

    fn stays(&mut self, op: OpId) {
        if let Some(leaving) = self.leaving.remove(&op)
            && let Some(shelf) = self.shelves.get_mut(&leaving.target)
        {
            shelf.stay(leaving.id);
        }
    }

    /// A hint need not be kept any longer.
    fn arrived(&mut self, turn: &mut Turn, target: NodeId, id: HintId, storage_key: Bytes) {
        let Some(pass) = self.passes.get_mut(&target) else {
            if let Some(shelf) = self.shelves.get_mut(&target) {
                shelf.stay(id);
            }
            return;
        };
        pass.arrived.push((id, storage_key));
        if pass.arrived.len() >= REMOVALS_MAX {
            self.remove_arrived(turn, target);
        }
    }

    /// Removed durably: a hint that came back after a crash could bring back what was collected since.
    fn remove_arrived(&mut self, turn: &mut Turn, target: NodeId) {
        let (Some(pass), Some(shelf)) = (self.passes.get_mut(&target), self.shelves.get_mut(&target)) else {
            return;
        };
        let mut arrived = std::mem::take(&mut pass.arrived);
        arrived.retain(|(id, _)| shelf.remove(*id));
        if arrived.is_empty() {
            return;
        }
        let ids = arrived.iter().map(|(id, _)| *id).collect();
        let ops = arrived.into_iter().map(|(_, key)| WriteOp::Remove { key }).collect();
        let ticket = self.tasks.ticket(turn, Task::Removed(target, ids));
        turn.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// Hints are removed, or not.
    pub(crate) fn removed(&mut self, turn: &mut Turn, target: NodeId, ids: &[HintId], is_ok: bool) {
        let Some(shelf) = self.shelves.get_mut(&target) else { return };
        let before = shelf.count();
        ids.iter().for_each(|id| shelf.removed(*id, is_ok));
        if before > 0 && shelf.is_empty() {
            turn.effects.push(Effect::Notice(Notice::HintsHome { target }));
        }
    }
}

/// The primaries of a key besides `target` whose disks are not lost. None unless all of them can be reached.
fn other_primaries(place: &Placement, of: &Target, target: NodeId) -> Vec<NodeId> {
    let mut primaries = place.ring.primaries(of.token, of.n()).to_vec();
    let is_lost = |node: NodeId| {
        place.is_forgotten(node) || (place.keyspaces.layout().is_absent(node) && !place.is_reachable(node))
    };
    primaries.retain(|node| *node != target && !is_lost(*node));
    if primaries.iter().all(|node| place.is_reachable(*node)) { primaries } else { Vec::new() }
}
