//! The requesting side of anti-entropy: one round with one peer, keyspace by keyspace, from the root down to
//! the keys.
//!
//! ```text
//!   root ─▶ equal: proven
//!     └▶ differing branches ─▶ rescan stale leaves ─▶ request the peer's ─▶ differing slots ─▶ slot_work
//!   when done: the next keyspace; one that needed many repairs gets a second pass at the end
//! ```
//!
//! At most [`BRANCHES_MAX`] branches and [`WORKS_MAX`] slot ranges are in flight, so memory is bounded and
//! the responder sets the pace. `schedule` decides when a round begins, and `slot_work` compares the keys.

use super::AntiEntropy;
use super::datacenters::Comparison;
use super::rescans::AfterRescan;
use super::shared::SlotSet;
use super::slot_work::SlotWork;
use super::tree::{Tree, branch_of};
use super::unproven::Unproven;
use crate::base::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::leaf::Sum;
use crate::model::slot_range::SlotRange;
use crate::protocol::message::Message;
use crate::protocol::message::exchange::{Exchange, Sums};
use crate::runtime::step::{StepContext, Timer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The maximum number of branches whose leaves are compared at a time.
const BRANCHES_MAX: usize = 2;
/// The maximum number of slot ranges whose keys are compared at a time.
const WORKS_MAX: usize = 8;
/// With a peer in another datacenter, so many times more is in flight, because each request takes longer.
const WAN_WINDOW_FACTOR: usize = 8;
/// The budget charged for comparing one slot range, in addition to what it reads and sends.
const WORK_COST_BYTES: usize = 4 << 10;
/// The next branch is not started while this many slots are queued.
const SLOTS_AHEAD: usize = 64;
/// A pass that repaired this many keys is repeated after the round's other keyspaces.
const REPEAT_PASS_KEYS_MIN: u64 = 64;
/// The maximum number of passes over one keyspace in a round. Under a steady stream of writes every pass
/// finds many differences, so without a limit other keyspaces and peers would starve.
const PASSES_MAX: u32 = 2;
/// The timeout of an anti-entropy request, as a multiple of the client request timeout.
pub(super) const TIMEOUT_FACTOR: u64 = 4;
/// The round is abandoned after this many unanswered requests.
const UNANSWERED_MAX: u32 = 4;
/// The pause before the leaves of large slots are compared again. Writes in flight reach both replicas meanwhile.
const RECHECK_PAUSE_MS: u64 = 100;

/// A round with one peer.
pub(crate) struct RepairRound {
    /// Whether the peer is in another datacenter.
    is_remote: bool,
    /// The keyspaces whose roots have not been compared yet.
    pub(super) unasked: VecDeque<KeyspaceId>,
    /// The keyspaces that need a pass, each with the number of that pass.
    pub(super) todo: VecDeque<(KeyspaceId, u32)>,
    pub(super) pass: Option<Pass>,
    /// The outstanding requests and their deadlines.
    asked: BTreeMap<OpId, Outstanding>,
    unanswered: u32,
    /// Whether no difference has been found.
    pub(super) idle: bool,
    /// For a round with another datacenter, what it is going to prove. It is discarded as soon as a key is skipped
    /// or fails to be stored.
    pub(super) comparison: Option<Comparison>,
}

/// One comparison of one keyspace.
pub(crate) struct Pass {
    pub(super) keyspace: KeyspaceId,
    pub(super) shared: Arc<SlotSet>,
    pub(super) number: u32,
    pub(super) branches: VecDeque<u8>,
    /// The branches that are being rescanned or requested from the peer.
    pub(super) in_flight: BTreeSet<u8>,
    /// The large slots whose leaves have differed once, by branch.
    suspects: BTreeMap<u8, Vec<Slot>>,
    /// When each of those branches is due to be requested again, in that order.
    rechecks: VecDeque<(Millis, u8)>,
    unproven: Unproven,
    pub(super) slots: VecDeque<Slot>,
    pub(super) works: BTreeMap<OpId, SlotWork>,
    pub(super) repaired: u64,
    /// The number of slots that differed.
    pub(super) differing: u64,
}

#[derive(Clone, Copy)]
struct Outstanding {
    until: Millis,
    about: RequestKind,
}

#[derive(Clone, Copy)]
pub(super) enum RequestKind {
    All,
    Roots,
    Root,
    Branch(u8),
    Work(OpId),
}

impl RepairRound {
    pub(super) fn new(
        now: Millis,
        place: &Placement,
        peer: NodeId,
        keyspaces: Vec<KeyspaceId>,
    ) -> RepairRound {
        let (is_remote, began_running_ms) = (place.is_remote(peer), place.members.running_ms);
        RepairRound {
            comparison: is_remote.then(|| Comparison {
                began: now,
                began_running_ms,
                keyspaces: keyspaces.clone(),
            }),
            is_remote,
            unasked: keyspaces.into(),
            todo: VecDeque::new(),
            pass: None,
            asked: BTreeMap::new(),
            unanswered: 0,
            idle: true,
        }
    }

    /// Keeps what has been compared so far from becoming a proof, because one of the two disks is new.
    pub(super) fn forget_progress(&mut self) {
        self.comparison = None;
        if let Some(pass) = &mut self.pass {
            pass.unproven = Unproven::default();
        }
    }
}

/// Returns the sum over the shared slots of a branch, or `None` if one of them is stale.
pub(super) fn branch_sum(tree: Option<&Tree>, shared: &SlotSet, branch: u8) -> Option<Sum> {
    let Some(tree) = tree else { return Some(Sum::default()) };
    if shared.has_all(branch) {
        return tree.branch_sum(branch);
    }
    let mut all = Sum::default();
    for slot in shared.of_branch(branch) {
        all.join(tree.sum(slot)?);
    }
    Some(all)
}

/// Returns the sum over all shared slots, or `None` if one of them is stale.
pub(super) fn root_sum(tree: Option<&Tree>, shared: &SlotSet) -> Option<Sum> {
    let mut all = Sum::default();
    for branch in tree.iter().flat_map(|tree| tree.known_branches()) {
        all.join(branch_sum(tree, shared, branch)?);
    }
    Some(all)
}

/// Returns the sum of each branch over its shared slots.
pub(super) fn branch_sums(tree: Option<&Tree>, shared: &SlotSet) -> Sums {
    let mut sums = Sums::new();
    for branch in shared.branches() {
        sums.set(branch, branch_sum(tree, shared, branch));
    }
    sums
}

/// Returns the sums of the shared leaves of a branch.
pub(super) fn leaf_sums(tree: Option<&Tree>, shared: &SlotSet, branch: u8) -> Sums {
    let mut sums = Sums::new();
    for slot in shared.of_branch(branch) {
        let sum = tree.map_or(Some(Sum::default()), |tree| tree.sum(slot));
        sums.set(slot.0 as u8, sum);
    }
    sums
}

pub(super) fn send(ctx: &mut StepContext, to: NodeId, exchange: Exchange) {
    ctx.counters.exchange_bytes += exchange.size_bytes() as u64;
    ctx.send(to, Message::Tree(ctx.plan, exchange));
}

impl AntiEntropy {
    /// Sends a request to a round's peer.
    pub(super) fn ask_peer(
        &mut self,
        ctx: &mut StepContext,
        peer: NodeId,
        about: RequestKind,
        question: impl FnOnce(OpId) -> Exchange,
    ) {
        if let Some(op) = self.register_request(ctx, peer, about) {
            send(ctx, peer, question(op));
        }
    }

    /// Like [`AntiEntropy::ask_peer`], but subject to the rate limit.
    pub(super) fn ask_peer_paced(
        &mut self,
        ctx: &mut StepContext,
        peer: NodeId,
        about: RequestKind,
        question: impl FnOnce(OpId) -> Exchange,
    ) {
        if let Some(op) = self.register_request(ctx, peer, about) {
            self.send_paced(ctx, peer, question(op));
        }
    }

    pub(super) fn register_request(
        &mut self,
        ctx: &mut StepContext,
        peer: NodeId,
        about: RequestKind,
    ) -> Option<OpId> {
        let op = ctx.op();
        // The peer may have to read from disk first, and rate-limits its replies.
        let until = ctx.now.after(TIMEOUT_FACTOR * ctx.config.timeout_ms);
        let round = self.rounds.get_mut(&peer)?;
        round.asked.insert(op, Outstanding { until, about });
        Some(op)
    }

    /// Advances the rounds as far as they can go without waiting.
    pub(super) fn advance_rounds(&mut self, ctx: &mut StepContext, place: &Placement) {
        let peers: Vec<NodeId> = self.rounds.keys().copied().collect();
        peers.into_iter().for_each(|peer| self.advance_round(ctx, place, peer));
    }

    fn advance_round(&mut self, ctx: &mut StepContext, place: &Placement, peer: NodeId) {
        loop {
            // The end of the other round's work advances this one too.
            if place.members.is_rebuilding && self.awaits_other_donor(peer) {
                return;
            }
            let Some(round) = self.rounds.get_mut(&peer) else { return };
            let window = if round.is_remote { WAN_WINDOW_FACTOR } else { 1 };
            let Some(pass) = round.pass.as_mut() else {
                if !round.asked.is_empty() {
                    return;
                }
                if !round.unasked.is_empty() {
                    self.ask_roots(ctx, place, peer);
                    continue;
                }
                match round.todo.pop_front() {
                    Some((keyspace, number)) => self.begin_comparison(ctx, place, peer, keyspace, number),
                    None => return self.end_round(ctx, place, peer),
                }
                continue;
            };
            if let Some(&(at, branch)) = pass.rechecks.front() {
                if at <= ctx.now {
                    pass.rechecks.pop_front();
                    pass.branches.push_front(branch);
                    continue;
                }
                ctx.set_timer(at, Timer::Budget);
            }
            if pass.works.len() < WORKS_MAX * window && !pass.slots.is_empty() {
                let rate = ctx.repair_rate();
                match self.budget.check(ctx.now, rate) {
                    Ok(()) => self.begin_next_slot_range(ctx, peer),
                    Err(at) => return ctx.set_timer(at, Timer::Budget),
                }
                continue;
            }
            if pass.in_flight.len() < BRANCHES_MAX * window
                && pass.slots.len() < SLOTS_AHEAD * window
                && let Some(branch) = pass.branches.pop_front()
            {
                pass.in_flight.insert(branch);
                let (keyspace, shared) = (pass.keyspace, pass.shared.clone());
                self.freshen(ctx, place, keyspace, &shared, branch, AfterRescan::Ask { peer, branch });
                continue;
            }
            let in_flight = !pass.works.is_empty() || !pass.in_flight.is_empty() || !round.asked.is_empty();
            if in_flight || !pass.rechecks.is_empty() {
                return;
            }
            let (keyspace, number) = (pass.keyspace, pass.number);
            // Between datacenters, writes in flight always differ, and a pass to confirm equality would not succeed.
            let confirms = number == 0 && pass.differing > 0 && !round.is_remote;
            let again = pass.repaired >= REPEAT_PASS_KEYS_MIN || confirms;
            round.pass = None;
            if again && number + 1 < PASSES_MAX {
                round.todo.push_back((keyspace, number + 1));
            }
        }
    }

    /// Starts comparing the next queued slots. The first pass groups consecutive slots. Later passes take one
    /// slot at a time, because only a scan of a single slot can settle its leaf.
    fn begin_next_slot_range(&mut self, ctx: &mut StepContext, peer: NodeId) {
        let pass = self.rounds.get_mut(&peer).and_then(|round| round.pass.as_mut());
        let Some((pass, first)) = pass.and_then(|pass| pass.slots.pop_front().map(|first| (pass, first)))
        else {
            return;
        };
        let mut slots = SlotRange::one(first);
        while pass.number == 0
            && let Some(longer) = pass.slots.front().and_then(|next| slots.and(*next))
        {
            slots = longer;
            pass.slots.pop_front();
        }
        self.budget.spend(WORK_COST_BYTES);
        self.begin_work(ctx, peer, slots);
    }

    fn begin_comparison(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        peer: NodeId,
        keyspace: KeyspaceId,
        number: u32,
    ) {
        let Some(shared) = self.shared_with(place, peer, keyspace) else { return };
        let tree = self.trees.get(&keyspace);
        let sum = root_sum(tree, &shared);
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        round.pass = Some(Pass {
            keyspace,
            shared,
            number,
            branches: VecDeque::new(),
            in_flight: BTreeSet::new(),
            suspects: BTreeMap::new(),
            rechecks: VecDeque::new(),
            unproven: Unproven::new(place.members.is_rebuilding),
            slots: VecDeque::new(),
            works: BTreeMap::new(),
            repaired: 0,
            differing: 0,
        });
        let (stale, sum) = (sum.is_none(), sum.unwrap_or_default());
        self.ask_peer(ctx, peer, RequestKind::Root, |op| Exchange::Root { op, keyspace, sum, stale });
    }

    /// Handles a reply. Replies that do not match an outstanding request to that peer are ignored.
    pub(super) fn on_reply(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        peer: NodeId,
        answer: Exchange,
    ) {
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        let Some(question) = round.asked.remove(&answer.op()) else { return };
        match (question.about, answer) {
            (RequestKind::All, Exchange::Same { .. }) => self.all_answered(ctx, peer),
            (RequestKind::All, Exchange::Branches { sums, .. }) => {
                self.groups_answered(ctx, place, peer, &sums)
            }
            (RequestKind::Roots, Exchange::Equal { keyspaces, .. }) => {
                self.roots_answered(ctx, peer, &keyspaces)
            }
            (RequestKind::Root, Exchange::Same { .. }) => self.root_answered(ctx, peer),
            (RequestKind::Root, Exchange::Branches { sums, .. }) => self.branches_answered(ctx, peer, sums),
            (RequestKind::Branch(branch), Exchange::Leaves { sums, .. }) => {
                self.leaves_answered(ctx, peer, branch, &sums)
            }
            (RequestKind::Branch(branch), Exchange::Same { .. }) => self.branch_answered(ctx, peer, branch),
            (RequestKind::Work(id), answer) => self.slot_answered(ctx, place, id, answer),
            // The peer is unable to answer, or sent an unexpected reply.
            (about, _) => self.unanswered(peer, about),
        }
        self.resume_round(ctx, place);
    }

    fn root_answered(&mut self, ctx: &mut StepContext, peer: NodeId) {
        let pass = self.rounds.get(&peer).and_then(|round| round.pass.as_ref());
        if let Some(keyspace) = pass.map(|pass| pass.keyspace) {
            self.all_proven(ctx.now, peer, keyspace);
        }
    }

    /// Gives up on a request that will not be answered.
    fn unanswered(&mut self, peer: NodeId, about: RequestKind) {
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        round.unanswered += 1;
        let Some(pass) = round.pass.as_mut() else { return };
        match about {
            RequestKind::All | RequestKind::Roots | RequestKind::Root => {}
            RequestKind::Branch(branch) => {
                pass.in_flight.remove(&branch);
            }
            RequestKind::Work(id) => {
                pass.works.remove(&id);
            }
        }
    }

    fn branches_answered(&mut self, ctx: &mut StepContext, peer: NodeId, theirs: Sums) {
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        let Some(pass) = round.pass.as_mut() else { return };
        let (keyspace, shared) = (pass.keyspace, pass.shared.clone());
        let mine = branch_sums(self.trees.get(&keyspace), &shared);
        let (same, others): (Vec<u8>, Vec<u8>) =
            shared.branches().partition(|branch| mine.is_same(&theirs, *branch));
        // Start at a random branch, so that two peers that repair a third node do not send it the same keys.
        let first = ctx.random_below(others.len().max(1) as u64) as usize;
        if let Some(pass) = self.rounds.get_mut(&peer).and_then(|round| round.pass.as_mut()) {
            pass.branches.extend(others[first..].iter().chain(&others[..first]));
        }
        same.iter().for_each(|branch| self.proven(ctx.now, peer, keyspace, *branch));
        self.differing(peer, keyspace, &others);
    }

    /// Requests the peer's leaves of a branch, after the local stale ones were rescanned.
    pub(super) fn ask_leaves(
        &mut self,
        ctx: &mut StepContext,
        peer: NodeId,
        keyspace: KeyspaceId,
        branch: u8,
    ) {
        // The round that started the rescan may be over.
        let Some(round) = self.rounds.get(&peer) else { return };
        let is_waiting = |pass: &&Pass| pass.keyspace == keyspace && pass.in_flight.contains(&branch);
        let Some(pass) = round.pass.as_ref().filter(is_waiting) else { return };
        // Writes that do not read leave most branches stale but equal, and their leaves are costly on the WAN.
        let sum = branch_sum(self.trees.get(&keyspace), &pass.shared, branch).filter(|_| round.is_remote);
        self.ask_peer(ctx, peer, RequestKind::Branch(branch), |op| match sum {
            Some(sum) => Exchange::Branch { op, keyspace, branch, sum },
            None => Exchange::AskLeaves { op, keyspace, branch },
        });
    }

    /// Handles the reply that a branch is equal.
    fn branch_answered(&mut self, ctx: &mut StepContext, peer: NodeId, branch: u8) {
        let Some(pass) = self.rounds.get_mut(&peer).and_then(|round| round.pass.as_mut()) else { return };
        let keyspace = pass.keyspace;
        pass.in_flight.remove(&branch);
        self.proven(ctx.now, peer, keyspace, branch);
    }

    fn leaves_answered(&mut self, ctx: &mut StepContext, peer: NodeId, branch: u8, theirs: &Sums) {
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        let Some(pass) = round.pass.as_mut() else { return };
        let keyspace = pass.keyspace;
        pass.in_flight.remove(&branch);
        let tree = self.trees.get(&keyspace);
        let mine = leaf_sums(tree, &pass.shared, branch);
        let mut slots: Vec<Slot> =
            pass.shared.of_branch(branch).filter(|slot| !mine.is_same(theirs, slot.0 as u8)).collect();
        if let Some(since) = pass.unproven.compared(ctx.now, branch, &slots) {
            return self.proven(since, peer, keyspace, branch);
        }
        round.idle = false;
        pass.differing += slots.len() as u64;
        if let Some(suspects) = pass.suspects.remove(&branch) {
            // The other slots were equal in the first reply, or have been queued already.
            slots.retain(|slot| suspects.contains(slot));
        } else {
            // A write in flight makes a leaf differ too, and asking again is cheaper than reading a large slot.
            let keys_max = ctx.config.large_slot_keys;
            let is_large = |slot: &mut Slot| tree.is_some_and(|tree| tree.last_known_keys(*slot) > keys_max);
            let suspects: Vec<Slot> = slots.extract_if(.., is_large).collect();
            if !suspects.is_empty() {
                pass.suspects.insert(branch, suspects);
                pass.rechecks.push_back((ctx.now.after(RECHECK_PAUSE_MS), branch));
            }
        }
        pass.slots.extend(slots);
    }

    /// Records that all keys of some slots were compared with a peer, and that all differences are stored.
    pub(super) fn slots_repaired(&mut self, peer: NodeId, keyspace: KeyspaceId, slots: SlotRange) {
        for slot in (slots.first.0..=slots.last.0).map(Slot) {
            let pass = self.rounds.get_mut(&peer).and_then(|round| round.pass.as_mut());
            if let Some(since) = pass.and_then(|pass| pass.unproven.repaired(slot)) {
                self.proven(since, peer, keyspace, branch_of(slot));
            }
        }
    }

    /// Handles the timer that checks the rounds in progress.
    pub(crate) fn check_rounds(&mut self, ctx: &mut StepContext, place: &Placement) {
        let peers: Vec<NodeId> = self.rounds.keys().copied().collect();
        peers.into_iter().for_each(|peer| self.check_round(ctx, place, peer));
    }

    /// Expires overdue requests, and abandons the round if the peer is unresponsive or unreachable.
    pub(super) fn check_round(&mut self, ctx: &mut StepContext, place: &Placement, peer: NodeId) {
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        let late: Vec<OpId> =
            round.asked.iter().filter(|(_, question)| question.until <= ctx.now).map(|(op, _)| *op).collect();
        for op in late {
            let round = self.rounds.get_mut(&peer);
            if let Some(question) = round.and_then(|round| round.asked.remove(&op)) {
                self.unanswered(peer, question.about);
            }
        }
        let silent = self.rounds.get(&peer).is_some_and(|round| round.unanswered >= UNANSWERED_MAX);
        if silent || !place.is_reachable(peer) {
            // A pull that was interrupted is repeated. One that found nothing may have been declined.
            if self.rounds.remove(&peer).is_some_and(|round| round.idle) && place.is_reachable(peer) {
                self.pull.visited.insert(peer);
            }
            return self.after_round(ctx, place);
        }
        ctx.set_timer(ctx.now.after(ctx.config.timeout_ms), Timer::Exchange);
        self.advance_round(ctx, place, peer);
    }

    fn end_round(&mut self, ctx: &mut StepContext, place: &Placement, peer: NodeId) {
        self.pull.visited.insert(peer);
        if let Some(round) = self.rounds.remove(&peer)
            && round.unanswered == 0
        {
            ctx.counters.exchanges += 1;
            ctx.counters.exchanges_idle += u64::from(round.idle);
            if let Some(mut comparison) = round.comparison {
                if mutant!(ctx, LagFromRoundEnd) {
                    comparison.began_running_ms = place.members.running_ms;
                }
                self.compared.insert(peer, comparison);
            }
        }
        self.after_round(ctx, place);
    }
}
