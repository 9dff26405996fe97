//! Hint replay: delivers stored hints to their targets as ordinary replication.
//!
//! ```text
//!   target reachable ─▶ page of hints ─▶ Replicate{op} ─▶ durable there ─▶ removed, durably
//!                          ▲   windowed and rate-limited ┘                     │
//!                          └────────────── next page, next pass ◀──────────────┘
//! ```
//!
//! A hint may be one of few copies of an acknowledged write, so its state is never simply dropped. Instead it
//! is *given up*: sent to all the key's other primaries, one after another, which then repair the target.
//! That happens when its target is unreachable and the hint is too old, this node is draining, or this node
//! has left the key's scope. It happens at once if the target no longer holds the key.

use super::hint_store::{HintId, HintStore};
use super::record::{self, Hint};
use super::{Action, Hints, Task, report_damaged};
use crate::base::budget::KEY_COST_BYTES;
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::cluster::placement::Placement;
use crate::model::layout::Phase;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::{Durability, Effect, Notice, Record, ScanPage, StorageFailure, WriteOp};
use crate::protocol::message::{Message, Refusal};
use crate::runtime::step::{PageSize, StepContext, Timer, Timers};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// The maximum size of a page of hints.
const PAGE_RECORDS_MAX: usize = 256;
const PAGE_BYTES_MAX: usize = 1 << 20;
/// A hint that is not acknowledged within this time stays for the next pass.
const TIMEOUT_MS: u64 = 5_000;
/// The backoff after a target rejected a hint or did not reply.
const BACKOFF_MS: u64 = 2_000;
/// The backoff for a hint that would exceed the record limit when merged with its target's state.
const TOO_LARGE_MS: u64 = 600_000;
/// The backoff for the passes of that hint's target, which would find nothing else.
const TOO_LARGE_PASS_MS: u64 = 10_000;
/// The maximum number of oversized hints that are remembered.
const TOO_LARGE_MAX: usize = 1_024;
/// The shortest interval between checks for old hints that can be given up.
const GIVE_UP_PERIOD_MS: u64 = 60_000;
/// So many times more hints are in flight to another datacenter, where each takes a longer round trip.
const WAN_WINDOW_FACTOR: usize = 8;
/// The maximum number of removals in one write.
const REMOVALS_MAX: usize = 64;
/// A busy node adds one share of the rate limit for every so many hints that it stores for the target.
/// A busy cluster of three would otherwise need longer to replay an outage than the outage lasted.
const HINTS_PER_SHARE: u64 = 500_000;

/// Identifies a replay pass by its target and number.
#[derive(Clone, Copy, Debug)]
pub(super) struct PassId {
    target: NodeId,
    number: u64,
}

/// One replay pass over all hints for one target.
pub(super) struct Delivery {
    /// Distinguishes this pass from earlier ones.
    number: u64,
    /// Whether the pass only gives hints up to other primaries, rather than delivering them to the target.
    gives_up: bool,
    /// Where the next page begins, or `None` after the last page.
    next: Option<Bytes>,
    is_scanning: bool,
    page: VecDeque<(Bytes, Record)>,
    found_any: bool,
    arrived: Vec<(HintId, Bytes)>,
}

/// A hint that is being sent.
pub(super) struct SentHint {
    target: NodeId,
    to: NodeId,
    id: HintId,
    storage_key: Bytes,
    gives_up: bool,
    since: Millis,
    /// For a hint that is given up: the other nodes that must receive it before it is removed.
    then: Vec<NodeId>,
    state: Option<(Target, Record)>,
}

impl Hints {
    /// Returns the number of hints for `target` that are in flight.
    fn in_flight(&self, target: NodeId) -> usize {
        self.sending.values().filter(|leaving| leaving.target == target).count()
    }

    /// Returns the targets to which hints are being delivered.
    pub(crate) fn replaying_to(&self) -> Vec<NodeId> {
        self.passes.iter().filter(|(_, pass)| !pass.gives_up).map(|(target, _)| *target).collect()
    }

    /// Schedules the hint timer for no later than `at`.
    pub(super) fn wake(&mut self, timers: &mut Timers, at: Millis) {
        if self.wake_at.is_none_or(|before| at < before) {
            if let Some(before) = self.wake_at {
                timers.clear(before, Timer::Hints);
            }
            self.wake_at = Some(at);
            timers.set(at, Timer::Hints);
        }
    }

    /// Starts replay to `peer` right away, because its connection has come up.
    pub(crate) fn on_peer_connected(&mut self, now: Millis, timers: &mut Timers, peer: NodeId) {
        if let Some(hint_store) = self.stores.get(&peer)
            && !hint_store.is_empty()
        {
            self.next_pass_at.remove(&peer);
            self.wake(timers, now);
        }
    }

    /// Schedules an immediate pass over all hints, because this node is about to stop.
    pub(crate) fn hand_over(&mut self, now: Millis, timers: &mut Timers) {
        let kept = self.passes.iter().filter(|(_, pass)| pass.gives_up).map(|(target, _)| *target);
        kept.collect::<Vec<_>>().into_iter().for_each(|target| self.end_pass(target));
        self.next_pass_at.clear();
        self.wake(timers, now);
    }

    /// Handles a plan change: replies to hints in flight no longer count, and hints may need other
    /// destinations.
    pub(crate) fn replan(&mut self, now: Millis, timers: &mut Timers) {
        self.passes.keys().copied().collect::<Vec<_>>().into_iter().for_each(|target| self.end_pass(target));
        self.next_pass_at.clear();
        self.wake(timers, now);
    }

    /// Returns whether a draining node has handed off every hint, or has found no recipient for it in a
    /// finished pass.
    pub(crate) fn are_settled(&self, is_pass_finished: impl Fn(NodeId) -> bool) -> bool {
        let is_settled = |(target, hint_store): (&NodeId, &HintStore)| {
            hint_store.is_empty() || (is_pass_finished(*target) && hint_store.is_idle())
        };
        self.counted && self.stores.iter().all(is_settled)
    }

    /// Handles the hint timer: expires unacknowledged hints, and starts or continues passes.
    pub(crate) fn woken(&mut self, ctx: &mut StepContext, place: &Placement) {
        self.wake_at = None;
        if !self.counted {
            if !self.is_counting {
                self.count(ctx, None);
            }
            let at = ctx.now.after(ctx.config.hint_period_ms);
            return self.wake(ctx.timers(), at);
        }
        // Hints on a disk that is not known to be current are never sent.
        if !place.members.is_serving {
            let at = ctx.now.after(ctx.config.hint_period_ms);
            return self.wake(ctx.timers(), at);
        }
        let is_late = |leaving: &&SentHint| ctx.now.since(leaving.since) >= TIMEOUT_MS;
        let late: BTreeSet<NodeId> =
            self.sending.values().filter(is_late).map(|leaving| leaving.target).collect();
        late.into_iter().for_each(|target| self.back_off(ctx, target));
        let targets: Vec<NodeId> = self
            .stores
            .iter()
            .filter(|(target, hint_store)| !hint_store.is_empty() || self.passes.contains_key(target))
            .map(|(target, _)| *target)
            .collect();
        for target in &targets {
            self.begin_pass(ctx, place, *target);
            self.replay(ctx, place, *target);
        }
        if !targets.is_empty() {
            let at = ctx.now.after(ctx.config.hint_period_ms);
            self.wake(ctx.timers(), at);
        }
    }

    fn begin_pass(&mut self, ctx: &mut StepContext, place: &Placement, target: NodeId) {
        let is_delayed = self.next_pass_at.get(&target).is_some_and(|until| *until > ctx.now);
        let holds_keys = place.ring.holds_any(target);
        let is_deliverable = place.is_reachable(target) && holds_keys;
        if let Some(pass) = self.passes.get(&target)
            && (is_deliverable || pass.gives_up)
        {
            return;
        }
        // The target may have become unreachable. The hints in flight and the rest of the page stay stored.
        self.end_pass(target);
        // The last phase of a membership change waits for the hints of keys whose scope this node has left.
        let is_settling = place.metadata_service.layout().phase() == Some(Phase::Settled);
        let drains = place.members.is_draining || !holds_keys || is_settling;
        let Some(hint_store) = self.stores.get_mut(&target) else { return };
        let is_search_due = hint_store.is_search_due(ctx.now, ctx.config.hint_age_ms_max);
        if is_delayed || hint_store.is_empty() || !(is_deliverable || is_search_due || drains) {
            return;
        }
        hint_store.pass_begins();
        self.passes_begun += 1;
        let pass = Delivery {
            number: self.passes_begun,
            gives_up: !is_deliverable,
            next: Some(storage_key::hints(target).0),
            is_scanning: false,
            page: VecDeque::new(),
            found_any: false,
            arrived: Vec::new(),
        };
        let delay_ms = match (is_deliverable, drains) {
            (true, _) => ctx.config.hint_period_ms,
            (false, true) => BACKOFF_MS,
            (false, false) => GIVE_UP_PERIOD_MS,
        };
        self.next_pass_at.insert(target, ctx.now.after(delay_ms));
        self.passes.insert(target, pass);
    }

    /// Ends the pass for a target that cannot accept hints now, and delays the next one.
    fn back_off(&mut self, ctx: &mut StepContext, target: NodeId) {
        self.end_pass(target);
        self.next_pass_at.insert(target, ctx.now.after(BACKOFF_MS));
    }

    /// Delays the target's next pass by at least `delay_ms`.
    fn delay_next_pass(&mut self, ctx: &mut StepContext, target: NodeId, delay_ms: u64) {
        let until = self.next_pass_at.entry(target).or_insert(ctx.now);
        *until = (*until).max(ctx.now.after(delay_ms));
    }

    fn end_pass(&mut self, target: NodeId) {
        let Some(pass) = self.passes.remove(&target) else { return };
        let in_flight: Vec<OpId> =
            self.sending.iter().filter(|(_, it)| it.target == target).map(|(op, _)| *op).collect();
        in_flight.into_iter().for_each(|op| self.abort_send(op));
        if let Some(hint_store) = self.stores.get_mut(&target) {
            pass.arrived.iter().for_each(|(id, _)| hint_store.abort_replay(*id));
            hint_store.page_ends();
        }
    }

    /// Sends hints as far as the window and the rate limit allow, and reads the next page.
    fn replay(&mut self, ctx: &mut StepContext, place: &Placement, target: NodeId) {
        let in_flight_max =
            ctx.config.hint_window * if place.is_remote(target) { WAN_WINDOW_FACTOR } else { 1 };
        loop {
            let window = self.in_flight(target) < in_flight_max;
            let Some(pass) = self.passes.get_mut(&target) else { return };
            if pass.is_scanning {
                return;
            }
            if pass.page.is_empty() {
                let Some(from) = pass.next.take() else { break };
                pass.is_scanning = true;
                let of = PassId { target, number: pass.number };
                return self.read_page(ctx, of, from);
            }
            if !window {
                return;
            }
            let rate = replay_rate(ctx, self.stores.get(&target).map_or(0, HintStore::count));
            if let Err(at) = self.budget.check(ctx.now, rate) {
                return self.wake(ctx.timers(), at);
            }
            let Some(pass) = self.passes.get_mut(&target) else { return };
            let gives_up = pass.gives_up;
            if let Some((storage_key, record)) = pass.page.pop_front() {
                self.send_hint(ctx, place, target, gives_up, storage_key, &record);
            }
        }
        // All pages were sent. The pass ends with the last acknowledgement.
        if self.in_flight(target) == 0 {
            self.remove_arrived(ctx, target);
            let found_any = self.passes.get(&target).is_some_and(|pass| pass.found_any);
            self.end_pass(target);
            self.actions.push(Action::PassFinished(target));
            if let Some(hint_store) = self.stores.get_mut(&target) {
                hint_store.scanned_at = ctx.now;
                if !found_any {
                    hint_store.found_empty();
                }
            }
        }
    }

    fn read_page(&mut self, ctx: &mut StepContext, of: PassId, from: Bytes) {
        let target = of.target;
        if let Some(hint_store) = self.stores.get_mut(&target) {
            hint_store.page_begins();
        }
        let (_, to) = storage_key::hints(target);
        let page = PageSize::records(PAGE_RECORDS_MAX, PAGE_BYTES_MAX);
        self.tasks.scan(ctx, Task::Page(of), (from, to), page);
    }

    /// Handles a page of hints. A page of an earlier pass is ignored, because it may lack what was stored
    /// since.
    pub(super) fn page_read(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        PassId { target, number }: PassId,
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
                report_damaged(ctx, page.damaged);
            }
            // The next pass tries again.
            Err(_) => {
                pass.found_any = true;
                pass.next = None;
            }
        }
        self.replay(ctx, place, target);
    }

    fn send_hint(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        target: NodeId,
        gives_up: bool,
        storage_key: Bytes,
        record: &Record,
    ) {
        let Some((_, object)) = storage_key::parse_hint(&storage_key) else { return };
        let id = HintId::of(&object);
        if self.too_large.get(&(target, id)).is_some_and(|until| *until > ctx.now) {
            return self.delay_next_pass(ctx, target, TOO_LARGE_PASS_MS);
        }
        let Some(hint_store) = self.stores.get_mut(&target) else { return };
        if !hint_store.begin_replay(id) {
            return;
        }
        let known = storage_key::parse_object(&object)
            .and_then(|(keyspace, key)| Some((place.metadata_service.by_id(keyspace)?, key)))
            .map(|(entry, key)| Target::new(entry, &key))
            .filter(|found| found.storage_key == object);
        let hint = record::hint(record);
        let keyspace = storage_key::keyspace_of(&object);
        if place.metadata_service.is_to_be_purged(keyspace) {
            return self.arrived(ctx, target, id, storage_key);
        }
        let (Some(of), Ok(hint)) = (known, hint) else {
            let reason = "hint is malformed or belongs to an unknown keyspace".to_owned();
            ctx.counters.hints_malformed += 1;
            ctx.corrupt_record(storage_key.clone(), reason);
            return self.arrived(ctx, target, id, storage_key);
        };
        let Hint { since, state } = hint;
        let holds = |node| place.replica_map(&of.entry).holds(node, of.token);
        let is_old = ctx.now.since(since) > ctx.config.hint_age_ms_max;
        let mut then = match &state {
            // A marker hint can be dropped: anti-entropy between the primaries takes over, or the last
            // verification scan of a former primary (see `transfer`).
            None if !holds(target) || !holds(place.own) || (gives_up && is_old) => {
                ctx.counters.hints_given_up += 1;
                return self.arrived(ctx, target, id, storage_key);
            }
            _ if !gives_up && holds(target) => vec![target],
            // A draining node hands off the states that it stores for others. Marker hints stay, as does the
            // data that they refer to.
            Some(_)
                if is_old || place.members.is_draining || !holds(target) || !place.is_in_scope(&object) =>
            {
                other_primaries(place, &of, target)
            }
            _ => Vec::new(),
        };
        let Some(to) = then.pop() else {
            if let Some(hint_store) = self.stores.get_mut(&target) {
                hint_store.abort_replay(id);
            }
            return;
        };
        let gives_up = to != target;
        let op = ctx.op();
        let again = (!then.is_empty()).then(|| state.clone().map(|state| (of.clone(), state))).flatten();
        let leaving = SentHint { target, to, id, storage_key, gives_up, since: ctx.now, then, state: again };
        self.sending.insert(op, leaving);
        match state {
            Some(state) => self.send_state(ctx, op, &of, state),
            // A marker hint sends this node's current state. A state in memory is newer than the stored one.
            None => match place.copies.state(&of.storage_key).map(codec::record) {
                Some(state) => self.send_state(ctx, op, &of, state),
                None => {
                    let key = of.storage_key.clone();
                    let ticket = self.tasks.ticket(ctx, Task::Own(op, Box::new(of)));
                    ctx.effects.push(Effect::Read { ticket, key });
                }
            },
        }
    }

    /// Sends the local state that a marker hint refers to, once it is read.
    pub(super) fn marker_read(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        op: OpId,
        of: &Target,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(leaving) = self.sending.get(&op) else { return };
        let (target, id) = (leaving.target, leaving.id);
        match result {
            Ok(Some(record)) => return self.send_state(ctx, op, of, record),
            Ok(None) => {
                if let Some(leaving) = self.sending.remove(&op) {
                    self.arrived(ctx, target, id, leaving.storage_key);
                }
            }
            Err(_) => self.abort_send(op),
        }
        self.replay(ctx, place, target);
    }

    fn send_state(&mut self, ctx: &mut StepContext, op: OpId, of: &Target, record: Record) {
        let Some(leaving) = self.sending.get(&op) else { return };
        let to = leaving.to;
        self.budget.spend(record.head.len() + record.body.len() + KEY_COST_BYTES);
        let (keyspace, key) = (of.entry.id, of.key.clone());
        ctx.send(to, Message::Replicate { plan: ctx.plan, op: Some(op), keyspace, key, record });
        if mutant!(ctx, HintDroppedBeforeAck)
            && let Some(leaving) = self.sending.remove(&op)
        {
            self.arrived(ctx, leaving.target, leaving.id, leaving.storage_key);
        }
    }

    /// Returns whether `op` belongs to a hint in flight.
    pub(crate) fn is_replaying(&self, op: OpId) -> bool {
        self.sending.contains_key(&op)
    }

    /// Handles the reply to a replayed hint.
    pub(crate) fn answered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        from: NodeId,
        op: OpId,
        result: Result<(), Refusal>,
    ) {
        let Some(leaving) = self.sending.get(&op).filter(|leaving| leaving.to == from) else { return };
        let target = leaving.target;
        match result {
            Ok(()) if !leaving.then.is_empty() => {
                let Some(leaving) = self.sending.get_mut(&op) else { return };
                leaving.since = ctx.now;
                if let Some(next) = leaving.then.pop() {
                    leaving.to = next;
                }
                if let Some((of, state)) = leaving.state.clone() {
                    self.send_state(ctx, op, &of, state);
                }
                return;
            }
            Ok(()) => {
                if let Some(SentHint { id, storage_key, gives_up, .. }) = self.sending.remove(&op) {
                    match gives_up {
                        true => ctx.counters.hints_given_up += 1,
                        false => ctx.counters.hints_replayed += 1,
                    }
                    self.arrived(ctx, target, id, storage_key);
                }
            }
            // Keep this hint and continue with the next ones.
            Err(Refusal::TooLarge) => {
                let id = leaving.id;
                if self.too_large.len() >= TOO_LARGE_MAX {
                    self.too_large.clear();
                }
                self.too_large.insert((target, id), ctx.now.after(TOO_LARGE_MS));
                self.abort_send(op);
                self.delay_next_pass(ctx, target, TOO_LARGE_PASS_MS);
            }
            Err(refusal) => {
                self.back_off(ctx, target);
                if refusal == Refusal::UnknownKeyspace {
                    self.actions.push(Action::TellHead(from));
                }
            }
        }
        self.replay(ctx, place, target);
    }

    fn abort_send(&mut self, op: OpId) {
        if let Some(leaving) = self.sending.remove(&op)
            && let Some(hint_store) = self.stores.get_mut(&leaving.target)
        {
            hint_store.abort_replay(leaving.id);
        }
    }

    /// Queues a hint for removal, because it was delivered or is no longer needed.
    fn arrived(&mut self, ctx: &mut StepContext, target: NodeId, id: HintId, storage_key: Bytes) {
        let Some(pass) = self.passes.get_mut(&target) else {
            if let Some(hint_store) = self.stores.get_mut(&target) {
                hint_store.abort_replay(id);
            }
            return;
        };
        pass.arrived.push((id, storage_key));
        if pass.arrived.len() >= REMOVALS_MAX {
            self.remove_arrived(ctx, target);
        }
    }

    /// Removes the queued hints with a synced write. A hint that reappeared after a crash could resurrect
    /// data that was collected since.
    fn remove_arrived(&mut self, ctx: &mut StepContext, target: NodeId) {
        let (Some(pass), Some(hint_store)) = (self.passes.get_mut(&target), self.stores.get_mut(&target))
        else {
            return;
        };
        let mut arrived = std::mem::take(&mut pass.arrived);
        arrived.retain(|(id, _)| hint_store.remove(*id));
        if arrived.is_empty() {
            return;
        }
        let ids = arrived.iter().map(|(id, _)| *id).collect();
        let ops = arrived.into_iter().map(|(_, key)| WriteOp::Remove { key }).collect();
        let ticket = self.tasks.ticket(ctx, Task::Removed(target, ids));
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    /// Handles the completion of a removal of hints.
    pub(crate) fn removed(&mut self, ctx: &mut StepContext, target: NodeId, ids: &[HintId], is_ok: bool) {
        let Some(hint_store) = self.stores.get_mut(&target) else { return };
        let before = hint_store.count();
        ids.iter().for_each(|id| hint_store.removed(*id, is_ok));
        if before > 0 && hint_store.is_empty() {
            ctx.effects.push(Effect::Notice(Notice::HintsReplayed { target }));
        }
    }
}

/// Returns the rate limit for a target with `backlog` hints.
///
/// It follows their number, not their size. Only a small cluster has many hints on one node. In a large one,
/// nearly all members replay at once, and a higher rate would overload the target.
pub(super) fn replay_rate(ctx: &StepContext, backlog: u64) -> u64 {
    let limit = ctx.config.hint_rate_bytes_per_s;
    ctx.background_rate(limit).saturating_mul(1 + backlog / HINTS_PER_SHARE).min(limit)
}

/// Returns the primaries of a key other than `target` whose disks are not lost. Returns none unless all of
/// them are reachable.
fn other_primaries(place: &Placement, of: &Target, target: NodeId) -> Vec<NodeId> {
    let mut primaries = place.replica_map(&of.entry).primaries(of.token).to_vec();
    let is_lost = |node: NodeId| {
        place.is_forgotten(node)
            || (place.metadata_service.layout().is_absent(node) && !place.is_reachable(node))
    };
    primaries.retain(|node| *node != target && !is_lost(*node));
    if primaries.iter().all(|node| place.is_reachable(*node)) { primaries } else { Vec::new() }
}
