//! Compares the keys of a slot range with the round's peer, page by page, and transfers the states that
//! differ.
//!
//! ```text
//!   local heads ─▶ Keys ─▶ Differing ─▶ which side lacks what ─▶ runs ─┬▶ read states ─▶ Take ─▶ Taken
//!        ▲                                                             └▶ AskStates ─▶ States ─▶ ingest
//!        └───────────────────────── the next range ◀────────────────────┘
//! ```
//!
//! A large slot is not listed whole. The nodes compare the sums of its parts (`range_sums`), split the differing
//! parts again, and list only small ranges.
//!
//! A *run* is a group of keys that lie close together, so that one scan reads them with few unneeded values
//! in between. Every local head of a slot is either read or covered by a range digest, so this also detects a
//! leaf that differs although no key does.
//!
//! `answer` is the responding side. Ranges that a disk cannot read are skipped: only `scrub::rebuild`
//! rewrites them.

use super::compare::lack;
use super::ingest::Waiter;
use super::range_digests::RangeDigest;
use super::range_sums::Summing;
use super::round::{RepairRound, RequestKind};
use super::schedule::Paced;
use super::upkeep::head_bytes;
use super::{AntiEntropy, Task};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::leaf::{Share, SlotCounts, Total};
use crate::model::slot_range::SlotRange;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{Digest, codec};
use crate::protocol::event::{Record, ScanPage, StorageFailure};
use crate::protocol::message::count_and_bytes;
use crate::protocol::message::exchange::{BYTES_MAX, Exchange, KEYS_MAX, Part};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of keys in a run. A run is read, sent and merged in one go, which delays client
/// requests on both nodes.
const RUN_KEYS_MAX: usize = 16;
/// The maximum number of unneeded local keys between two keys of a run.
const RUN_GAP_MAX: usize = 8;
/// How often a range may be split. Without a limit, a comparison could follow the end of a growing partition forever.
const SPLITS_MAX: u32 = 12;
/// A differing part is listed once it has at most `Config::large_slot_keys` divided by this.
const LISTED_DIVISOR: u64 = 4;

/// The comparison of a range of slots whose leaves differ.
pub(crate) struct SlotWork {
    pub(super) slots: SlotRange,
    /// `from..end` is what remains of the current range, and `from..to` is the page being compared.
    from: Bytes,
    to: Bytes,
    end: Bytes,
    own: Vec<LocalKey>,
    /// How often the current range may still be split. At 0, its keys are listed.
    splits_left: u32,
    /// The ranges that follow the current one, with the next one last.
    pending: Vec<PendingRange>,
    runs: VecDeque<Run>,
    /// The number of states that are being stored, here or on the peer.
    storing: u32,
    /// Whether it is known that neither side has skipped a key so far.
    is_complete: bool,
    /// For a single slot: the slot, its write count when the scan began, and the total of its keys so far.
    /// `None` if the result cannot settle the leaf.
    sum: Option<(Slot, u64, Total)>,
}

/// A range that has not been found equal.
struct PendingRange {
    from: Bytes,
    end: Bytes,
    splits_left: u32,
}

struct LocalKey {
    storage_key: Bytes,
    key: Bytes,
    digest: Digest,
    share: Share,
    head: Bytes,
}

/// Nearby keys that one side lacks, as (storage key, key) pairs.
struct Run {
    is_own: bool,
    keys: VecDeque<(Bytes, Bytes)>,
}

/// What a scan for a [`SlotWork`] reads.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WorkScan {
    /// Local heads.
    Heads,
    /// Local states.
    States,
}

impl AntiEntropy {
    /// Returns the peer of the round to which a slot work belongs.
    pub(super) fn peer_of_work(&self, id: OpId) -> Option<NodeId> {
        let has_it =
            |round: &RepairRound| round.pass.as_ref().is_some_and(|pass| pass.works.contains_key(&id));
        self.rounds.iter().find(|(_, round)| has_it(round)).map(|(peer, _)| *peer)
    }

    fn round_of_work(&mut self, id: OpId) -> Option<&mut RepairRound> {
        self.rounds.get_mut(&self.peer_of_work(id)?)
    }

    /// Records that a slot work has skipped something that either side may lack.
    fn mark_incomplete(&mut self, id: OpId) {
        if let Some(round) = self.round_of_work(id) {
            round.comparison = None;
        }
        if let Some((work, _)) = work_of(&mut self.rounds, id) {
            work.is_complete = false;
        }
    }

    /// Sends a request for a slot work to the peer of its round.
    fn ask_for_work(&mut self, ctx: &mut StepContext, id: OpId, question: impl FnOnce(OpId) -> Exchange) {
        if let Some(peer) = self.peer_of_work(id)
            && let Some(op) = self.register_request(ctx, peer, RequestKind::Work(id))
        {
            self.send_charged(ctx, peer, question(op));
        }
    }

    pub(super) fn begin_work(&mut self, ctx: &mut StepContext, peer: NodeId, slots: SlotRange) {
        let id = ctx.op();
        let Some(pass) = self.rounds.get_mut(&peer).and_then(|round| round.pass.as_mut()) else {
            return;
        };
        let (from, end) = slots.objects(pass.keyspace);
        let sum = self.trees.get(&pass.keyspace).and_then(|tree| {
            let slot = slots.only()?;
            Some((slot, tree.begin_rescan(slot)?, Total::default()))
        });
        let splits_at_once = self.range_digests.any_within(&from, &end);
        let to = end.clone();
        let work = SlotWork {
            slots,
            from,
            to,
            end,
            own: Vec::new(),
            splits_left: SPLITS_MAX,
            pending: Vec::new(),
            runs: VecDeque::new(),
            storing: 0,
            is_complete: true,
            sum,
        };
        pass.works.insert(id, work);
        if splits_at_once { self.ask_parts(ctx, id) } else { self.read_heads(ctx, id) }
    }

    /// Reads the next page of the current range.
    pub(super) fn read_heads(&mut self, ctx: &mut StepContext, id: OpId) {
        let Some((work, _)) = work_of(&mut self.rounds, id) else {
            return;
        };
        let range = (work.from.clone(), work.end.clone());
        let page = PageSize::heads(KEYS_MAX, BYTES_MAX);
        self.tasks.scan(ctx, Task::Work { id, scan: WorkScan::Heads }, range, page);
    }

    /// Asks the peer to split the current range.
    fn ask_parts(&mut self, ctx: &mut StepContext, id: OpId) {
        let Some((work, keyspace)) = work_of(&mut self.rounds, id) else { return };
        let (slots, from, to) = (work.slots, work.from.clone(), work.end.clone());
        self.ask_for_work(ctx, id, |op| Exchange::AskParts { op, keyspace, slots, from, to });
    }

    fn parts_answered(&mut self, ctx: &mut StepContext, id: OpId, theirs: Vec<Part>) {
        let Some((work, _)) = work_of(&mut self.rounds, id) else { return };
        match Summing::comparing(id, (&work.from, &work.end), theirs) {
            Some(summing) => self.pace(ctx, Paced::Sum(Box::new(summing))),
            None => self.compare_parts(ctx, id, &[], &[]),
        }
    }

    /// Replaces the current range by its parts that differ. `own` is empty if either side could not add them up.
    pub(super) fn compare_parts(
        &mut self,
        ctx: &mut StepContext,
        id: OpId,
        own: &[RangeDigest],
        theirs: &[Part],
    ) {
        let Some((work, _)) = work_of(&mut self.rounds, id) else { return };
        let listed_keys_max = (ctx.config.large_slot_keys / LISTED_DIVISOR).max(1);
        let mut from = std::mem::replace(&mut work.from, work.end.clone());
        let mut ranges: Vec<PendingRange> = Vec::new();
        for (mine, theirs) in own.iter().zip(theirs) {
            let (from, end) = (std::mem::replace(&mut from, mine.to.clone()), mine.to.clone());
            if mine.total.sum == theirs.sum {
                work.sum.iter_mut().for_each(|(.., sum)| sum.join(mine.total));
            } else if theirs.keys.min(mine.keys as u64) > listed_keys_max {
                ranges.push(PendingRange { from, end, splits_left: work.splits_left.saturating_sub(1) });
            } else if let Some(last) =
                ranges.last_mut().filter(|last| last.splits_left == 0 && last.end == from)
            {
                last.end = end;
            } else {
                ranges.push(PendingRange { from, end, splits_left: 0 });
            }
        }
        if from < work.end {
            let splits_left = if own.is_empty() { 0 } else { work.splits_left };
            ranges.push(PendingRange { from, end: work.end.clone(), splits_left });
        }
        work.pending.extend(ranges.into_iter().rev());
        self.next_run(ctx, id);
    }

    /// Handles a page of a scan for a [`SlotWork`].
    pub(crate) fn work_scanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        id: OpId,
        scan: WorkScan,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if !result.as_ref().is_ok_and(|page| page.damaged.is_empty()) {
            self.mark_incomplete(id);
        }
        match (result, scan) {
            (Ok(page), WorkScan::Heads) => self.heads_scanned(ctx, id, page),
            (Ok(page), WorkScan::States) => self.states_scanned(ctx, id, page),
            (Err(_), _) => self.end_work(id),
        }
        self.advance_rounds(ctx, place);
    }

    fn heads_scanned(&mut self, ctx: &mut StepContext, id: OpId, page: ScanPage) {
        self.budget.spend(head_bytes(&page));
        let Some((work, keyspace)) = work_of(&mut self.rounds, id) else {
            return;
        };
        if !page.damaged.is_empty() {
            work.sum = None;
        } else if work.splits_left > 0 && has_large_slot(&page, ctx.config.large_slot_keys) {
            return self.ask_parts(ctx, id);
        }
        work.to = page.next.unwrap_or_else(|| work.end.clone());
        work.own.clear();
        let mut is_whole = true;
        for (storage_key, record) in page.entries {
            let Some((_, key)) = storage_key::parse_object(&storage_key) else { continue };
            match codec::outline_with_size(&record.head) {
                Ok((state, value_bytes)) if !state.is_empty() => {
                    let digest = state.digest();
                    let share = Share::new(&key, digest, SlotCounts::of(&state, value_bytes));
                    work.own.push(LocalKey { storage_key, key, digest, share, head: record.head });
                }
                Ok(_) => {}
                // Treat the key as absent, so that the peer sends its copy. The undecodable record is
                // reported separately.
                Err(_) => (work.sum, is_whole) = (None, false),
            }
        }
        let (slots, from, to) = (work.slots, work.from.clone(), work.to.clone());
        let keys = work.own.iter().map(|own| (own.key.clone(), own.digest)).collect();
        if !is_whole {
            self.mark_incomplete(id);
        }
        // A state stored in a damaged range would stay hidden and be resent in every round. The rebuild
        // restores it instead.
        let mut unread = page.damaged;
        unread.truncate(KEYS_MAX);
        let question = |op| Exchange::Keys { op, keyspace, slots, from, to, keys, unread };
        self.ask_for_work(ctx, id, question);
    }

    /// Handles the peer's reply to a request of a [`SlotWork`].
    pub(super) fn slot_answered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        id: OpId,
        answer: Exchange,
    ) {
        match answer {
            Exchange::Parts { parts, .. } => self.parts_answered(ctx, id, parts),
            Exchange::Differing { upto, heads, is_complete, .. } => {
                if let Some((work, _)) = work_of(&mut self.rounds, id) {
                    work.is_complete &= is_complete;
                }
                if !is_complete {
                    self.mark_incomplete(id);
                }
                self.keys_answered(ctx, place, id, upto, heads);
                self.next_run(ctx, id);
            }
            Exchange::States { processed, states, .. } => {
                self.states_answered(ctx, place, id, processed, states);
            }
            Exchange::Taken { stored, .. } => {
                self.count_repaired(id, stored);
                self.next_run(ctx, id);
            }
            _ => {
                self.mark_incomplete(id);
                self.end_work(id);
            }
        }
    }

    /// Decides, for each differing key of a range, which side needs the other's state, and queues the runs.
    fn keys_answered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        id: OpId,
        upto: Option<Bytes>,
        heads: Vec<(Bytes, Bytes)>,
    ) {
        let Some((work, keyspace)) = work_of(&mut self.rounds, id) else {
            return;
        };
        let upto = upto.filter(|upto| *upto > work.from && *upto <= work.to).unwrap_or(work.to.clone());
        let from = std::mem::replace(&mut work.from, upto.clone());
        let own = std::mem::take(&mut work.own);
        let Some(entry) = place.metadata_service.by_id(keyspace) else {
            // The keyspace is gone. Its keys are not added up, so the sum must not correct its leaf.
            (work.sum, work.is_complete) = (None, false);
            return;
        };
        let kind = entry.settings.policy.kind();
        let (mut here, mut there) = (Vec::new(), Vec::new());
        let mut differing = 0;
        let mut too_large = Vec::new();
        for (key, theirs) in heads {
            if key.is_empty() {
                continue;
            }
            let storage_key = storage_key::object(keyspace, &key);
            if storage_key < from || storage_key >= upto {
                continue;
            }
            let index = own.partition_point(|own| own.storage_key < storage_key);
            let mine = own.get(index).filter(|own| own.storage_key == storage_key);
            let mine = mine.map(|own| own.head.clone()).unwrap_or_default();
            let Ok(lack) = lack(kind, &mine, &theirs) else {
                work.is_complete = false;
                continue;
            };
            differing += u64::from(lack.here || lack.there || lack.too_large.is_some());
            if let Some(size_bytes) = lack.too_large {
                too_large.push((Target::new(entry.clone(), &key), size_bytes as usize));
            }
            if lack.here {
                here.push((index, storage_key.clone(), key.clone()));
            }
            if lack.there {
                there.push((index, storage_key, key));
            }
        }
        ctx.counters.exchange_differences += differing;
        for (target, size_bytes) in too_large {
            self.mark_incomplete(id);
            ctx.key_too_large(&target, size_bytes);
        }
        let Some((work, _)) = work_of(&mut self.rounds, id) else {
            return;
        };
        if differing > 0 {
            work.sum = None;
        }
        if let Some((_, _, sum)) = &mut work.sum {
            let compared = own.iter().take_while(|own| own.storage_key < upto);
            compared.for_each(|own| sum.add(own.share));
        }
        work.runs.extend(runs(here, false));
        work.runs.extend(runs(there, true));
    }

    /// Continues with the next run or the next range, or finishes the work.
    pub(super) fn next_run(&mut self, ctx: &mut StepContext, id: OpId) {
        let Some((work, keyspace)) = work_of(&mut self.rounds, id) else {
            return;
        };
        while work.runs.front().is_some_and(|run| run.keys.is_empty()) {
            work.runs.pop_front();
        }
        match work.runs.front() {
            Some(run) if run.is_own => {
                let from = run.keys.front().map(|(storage_key, _)| storage_key.clone()).unwrap_or_default();
                let to = run
                    .keys
                    .back()
                    .map(|(storage_key, _)| storage_key::after(storage_key))
                    .unwrap_or_default();
                let page = PageSize::records(KEYS_MAX, BYTES_MAX);
                self.tasks.scan(ctx, Task::Work { id, scan: WorkScan::States }, (from, to), page);
            }
            Some(run) => {
                let keys = run.keys.iter().map(|(_, key)| key.clone()).collect();
                let question = |op| Exchange::AskStates { op, keyspace, keys };
                self.ask_for_work(ctx, id, question);
            }
            None if work.from < work.end => self.pace(ctx, Paced::Heads(id)),
            None => {
                if let Some(PendingRange { from, end, splits_left }) = work.pending.pop() {
                    (work.from, work.end, work.splits_left) = (from, end, splits_left);
                    if splits_left > 0 {
                        return self.ask_parts(ctx, id);
                    }
                    return self.pace(ctx, Paced::Heads(id));
                }
                let (sum, slots, is_complete) = (work.sum.take(), work.slots, work.is_complete);
                if is_complete && let Some(peer) = self.peer_of_work(id) {
                    self.slots_repaired(peer, keyspace, slots);
                }
                self.end_work(id);
                if let Some((slot, begun, sum)) = sum {
                    self.settle_leaf(ctx, keyspace, slot, begun, sum);
                }
            }
        }
    }

    /// Sends the local states of a run to the peer, once they are read.
    fn states_scanned(&mut self, ctx: &mut StepContext, id: OpId, page: ScanPage) {
        let Some((work, keyspace)) = work_of(&mut self.rounds, id) else {
            return;
        };
        let Some(run) = work.runs.front_mut() else { return };
        let mut states = Vec::new();
        let mut entries = page.entries.into_iter().peekable();
        while let Some((storage_key, key)) = run.keys.pop_front() {
            if page.next.as_ref().is_some_and(|next| storage_key >= *next) {
                run.keys.push_front((storage_key, key));
                break;
            }
            while entries.next_if(|(other, _)| *other < storage_key).is_some() {}
            if let Some((_, record)) = entries.next_if(|(other, _)| *other == storage_key) {
                states.push((key, record));
            }
        }
        work.storing = states.len() as u32;
        if states.is_empty() {
            return self.next_run(ctx, id);
        }
        let Some(peer) = self.peer_of_work(id) else { return };
        let (keys, bytes) = count_and_bytes(&states);
        self.count_sent(ctx.counters, peer, keyspace, keys, bytes);
        let question = |op| Exchange::Take { op, keyspace, states };
        self.ask_peer_paced(ctx, peer, RequestKind::Work(id), question);
    }

    /// Merges the states of a run that the peer sent.
    fn states_answered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        id: OpId,
        looked_at: u32,
        states: Vec<(Bytes, Record)>,
    ) {
        let Some((work, keyspace)) = work_of(&mut self.rounds, id) else {
            return;
        };
        let Some(run) = work.runs.front_mut() else { return };
        let looked_at = (looked_at as usize).min(run.keys.len());
        if looked_at == 0 {
            run.keys.clear();
            self.mark_incomplete(id);
            return self.next_run(ctx, id);
        }
        let asked: Vec<(Bytes, Bytes)> = run.keys.drain(..looked_at).collect();
        let states: Vec<_> =
            states.into_iter().filter(|(key, _)| asked.iter().any(|(_, asked)| asked == key)).collect();
        work.storing = states.len() as u32;
        // A missing state was collected meanwhile, or is unreadable.
        work.is_complete &= states.len() == asked.len();
        self.pull.charge(place, &states);
        self.ingest_states(ctx, place, Waiter::Work(id), keyspace, states);
    }

    fn count_repaired(&mut self, id: OpId, keys: u32) {
        if work_of(&mut self.rounds, id).is_some_and(|(work, _)| keys < work.storing) {
            self.mark_incomplete(id);
        }
        if let Some(pass) = self.round_of_work(id).and_then(|round| round.pass.as_mut()) {
            pass.repaired += u64::from(keys);
        }
    }

    /// Continues the work after the received states have been stored, or have failed to be.
    pub(super) fn on_work_ingested(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        id: OpId,
        stored: u32,
    ) {
        self.count_repaired(id, stored);
        self.pull_next(ctx, place, id);
        self.advance_rounds(ctx, place);
    }

    pub(super) fn end_work(&mut self, id: OpId) {
        if let Some(pass) = self.round_of_work(id).and_then(|round| round.pass.as_mut()) {
            pass.works.remove(&id);
        }
    }
}

/// Returns the slot work with this id, and its keyspace.
fn work_of(rounds: &mut BTreeMap<NodeId, RepairRound>, id: OpId) -> Option<(&mut SlotWork, KeyspaceId)> {
    let mut passes = rounds.values_mut().filter_map(|round| round.pass.as_mut());
    passes.find_map(|pass| Some((pass.works.get_mut(&id)?, pass.keyspace)))
}

/// Returns whether a slot has more than `keys_max` keys in a page, or fills the page and continues after it.
fn has_large_slot(page: &ScanPage, keys_max: u64) -> bool {
    let Some((first, _)) = page.entries.first() else { return false };
    let mut slots = page.entries.chunk_by(|one, next| storage_key::share_slot(&one.0, &next.0));
    slots.any(|keys| keys.len() as u64 > keys_max)
        || page.next.as_ref().is_some_and(|next| storage_key::share_slot(first, next))
}

/// Groups keys into runs that are each read by one scan. Each key comes with its position among the local
/// keys.
fn runs(mut keys: Vec<(usize, Bytes, Bytes)>, is_own: bool) -> Vec<Run> {
    keys.sort_by(|a, b| a.1.cmp(&b.1));
    let mut runs: Vec<Run> = Vec::new();
    let mut last = 0;
    for (index, storage_key, key) in keys {
        match runs.last_mut() {
            Some(run) if run.keys.len() < RUN_KEYS_MAX && index - last <= RUN_GAP_MAX => {
                run.keys.push_back((storage_key, key));
            }
            _ => runs.push(Run { is_own, keys: VecDeque::from([(storage_key, key)]) }),
        }
        last = index;
    }
    runs
}
