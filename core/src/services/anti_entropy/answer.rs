//! The responding side of an anti-entropy exchange. The requesting side is in `round` and `slot_work`.
//!
//! No state is kept between requests: each one carries everything needed to answer it. Requests are not
//! trusted, so every range is checked to lie within slots that both nodes hold. Every reply is bounded in
//! keys and bytes.

use super::ingest::Waiter;
use super::range_sums::Summing;
use super::rescans::AfterRescan;
use super::round::{branch_sum, branch_sums, leaf_sums, root_sum, send};
use super::schedule::Paced;
use super::upkeep::head_bytes;
use super::{AntiEntropy, Task};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::leaf::{Share, Sum, Total};
use crate::model::slot_range::SlotRange;
use crate::model::storage_key;
use crate::model::version::{Digest, codec};
use crate::protocol::event::{Record, ScanPage, StorageFailure};
use crate::protocol::message::count_and_bytes;
use crate::protocol::message::exchange::{BYTES_MAX, Exchange, KEYS_MAX};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;

/// The maximum number of scans in flight for peers.
const SERVING_MAX: usize = 128;

/// A peer's request for the leaves of a branch, kept while the stale ones are rescanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeavesRequest {
    to: NodeId,
    op: OpId,
    branch: u8,
    /// The peer's sum of the branch, if it sent one.
    theirs: Option<Sum>,
}

/// A peer's request to compare keys, kept while the local heads are read.
pub(crate) struct KeysRequest {
    to: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    end: Bytes,
    /// Set if the request covers exactly one whole slot that had no write in flight, so that the scan can
    /// also settle the slot's leaf.
    begun: Option<(Slot, u64)>,
    /// The peer's keys, as (storage key, key, digest).
    theirs: Vec<(Bytes, Bytes, Digest)>,
    /// The ranges that the peer cannot read because its disk is damaged.
    unread: Vec<(Bytes, Bytes)>,
    /// Whether the peer is in another datacenter.
    is_remote: bool,
}

/// A peer's request for states, kept while they are read.
pub(crate) struct StatesRequest {
    to: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    keys: Vec<(Bytes, Bytes)>,
    /// Whether the peer is in another datacenter.
    is_remote: bool,
}

impl AntiEntropy {
    /// Handles one anti-entropy message from a peer.
    pub(crate) fn message(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        from: NodeId,
        exchange: Exchange,
    ) {
        let op = exchange.op();
        let able = match exchange {
            Exchange::All { op, sum } => return self.answer_all(ctx, place, from, op, sum),
            Exchange::Roots { op, sums } => return self.answer_roots(ctx, place, from, op, sums),
            Exchange::Root { op, keyspace, sum, stale } => {
                self.answer_root(ctx, place, from, op, keyspace, sum, stale)
            }
            Exchange::AskLeaves { op, keyspace, branch } => {
                let asked = LeavesRequest { to: from, op, branch, theirs: None };
                self.on_leaves_request(ctx, place, keyspace, asked)
            }
            Exchange::Branch { op, keyspace, branch, sum } => {
                let asked = LeavesRequest { to: from, op, branch, theirs: Some(sum) };
                self.on_leaves_request(ctx, place, keyspace, asked)
            }
            Exchange::AskParts { op, keyspace, slots, from: start, to } => {
                let range = (start, to);
                let admitted = self.admit_range(place, from, keyspace, slots, &range);
                if admitted.is_some() {
                    let summing = Summing::answering(ctx, from, op, range);
                    self.pace(ctx, Paced::Sum(Box::new(summing)));
                }
                admitted
            }
            Exchange::Keys { op, keyspace, slots, from: start, to, keys, unread } => {
                self.on_keys_request(ctx, place, from, op, keyspace, slots, (start, to), keys, unread)
            }
            Exchange::AskStates { op, keyspace, keys } => {
                self.on_states_request(ctx, place, from, op, keyspace, keys)
            }
            Exchange::Take { op, keyspace, states } => {
                self.ingest_states(ctx, place, Waiter::Peer(from, op), keyspace, states);
                Some(())
            }
            answer => {
                self.on_reply(ctx, place, from, answer);
                Some(())
            }
        };
        if able.is_none() {
            send(ctx, from, Exchange::Unable { op });
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    fn answer_root(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        from: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        theirs: Sum,
        stale: bool,
    ) -> Option<()> {
        let shared = self.shared_if_loaded(place, from, keyspace)?;
        let tree = self.trees.get(&keyspace);
        let mine = root_sum(tree, &shared);
        if !stale && mine == Some(theirs) {
            self.all_proven(ctx.now, from, keyspace);
            send(ctx, from, Exchange::Same { op });
        } else if self.pull.is_due(place, from) {
            return None;
        } else {
            let sums = branch_sums(tree, &shared);
            send(ctx, from, Exchange::Branches { op, sums });
        }
        Some(())
    }

    fn on_leaves_request(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        keyspace: KeyspaceId,
        asked: LeavesRequest,
    ) -> Option<()> {
        let shared = self.shared_if_loaded(place, asked.to, keyspace)?;
        self.freshen(ctx, place, keyspace, &shared, asked.branch, AfterRescan::Answer(asked));
        Some(())
    }

    /// Replies with the leaf sums of a branch, after its stale leaves were rescanned as far as possible.
    pub(super) fn answer_leaves(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        keyspace: KeyspaceId,
        asked: LeavesRequest,
    ) {
        let LeavesRequest { to, op, branch, theirs } = asked;
        let Some(shared) = self.shared_if_loaded(place, to, keyspace) else { return };
        let tree = self.trees.get(&keyspace);
        if theirs.is_some() && theirs == branch_sum(tree, &shared, branch) {
            return send(ctx, to, Exchange::Same { op });
        }
        send(ctx, to, Exchange::Leaves { op, sums: leaf_sums(tree, &shared, branch) });
    }

    /// Counts a request to read a range as being served. Returns `None` if it is invalid or this node is too busy.
    fn admit_range(
        &mut self,
        place: &Placement,
        peer: NodeId,
        keyspace: KeyspaceId,
        slots: SlotRange,
        (start, end): &(Bytes, Bytes),
    ) -> Option<()> {
        let shared = self.shared_if_loaded(place, peer, keyspace)?;
        let whole = slots.objects(keyspace);
        let is_valid = *start >= whole.0 && *end <= whole.1 && start < end && shared.contains_all(slots);
        if !is_valid || self.serving >= SERVING_MAX {
            return None;
        }
        self.serving += 1;
        Some(())
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    fn on_keys_request(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        to: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        slots: SlotRange,
        range: (Bytes, Bytes),
        keys: Vec<(Bytes, Digest)>,
        unread: Vec<(Bytes, Bytes)>,
    ) -> Option<()> {
        self.admit_range(place, to, keyspace, slots, &range)?;
        let whole = slots.objects(keyspace);
        let (start, end) = &range;
        let mut theirs: Vec<(Bytes, Bytes, Digest)> = keys
            .into_iter()
            .filter(|(key, _)| !key.is_empty())
            .map(|(key, digest)| (storage_key::object(keyspace, &key), key, digest))
            .filter(|(storage_key, ..)| start <= storage_key && storage_key < end)
            .collect();
        theirs.sort();
        theirs.dedup_by(|a, b| a.0 == b.0);
        let tree = self.trees.get(&keyspace).filter(|_| range == whole);
        let begun = tree.and_then(|tree| {
            let slot = slots.only()?;
            Some((slot, tree.begin_rescan(slot)?))
        });
        let is_remote = place.is_remote(to);
        let asked = KeysRequest { to, op, keyspace, end: range.1.clone(), begun, theirs, unread, is_remote };
        let page = PageSize::heads(KEYS_MAX, BYTES_MAX);
        self.tasks.scan(ctx, Task::Keys(asked), (range.0, range.1), page);
        Some(())
    }

    /// Compares a page of local heads with the peer's keys, and replies with those that differ.
    pub(crate) fn keys_scanned(
        &mut self,
        ctx: &mut StepContext,
        asked: KeysRequest,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.serving = self.serving.saturating_sub(1);
        let KeysRequest { to, op, keyspace, end, begun, theirs, unread, is_remote } = asked;
        // Another datacenter must not take a round for complete that has skipped an unreadable range.
        let page = result.ok().filter(|page| page.damaged.is_empty() || !is_remote);
        let Some(page) = page else { return send(ctx, to, Exchange::Unable { op }) };
        self.budget.spend(head_bytes(&page));
        let limit = page.next.clone().unwrap_or(end);
        let is_whole = page.next.is_none() && page.damaged.is_empty();
        // A key that one side cannot read does not count as missing there.
        let is_within =
            |ranges: &[(Bytes, Bytes)], key: &Bytes| ranges.iter().any(|(from, to)| from <= key && key < to);
        let is_lacking = |storage_key: &Bytes| !is_within(&page.damaged, storage_key);
        let mut theirs = theirs.into_iter().peekable();
        let (mut heads, mut bytes, mut sum, mut upto) = (Vec::new(), 0, Total::default(), page.next);
        let mut differs = |key: Bytes, head: Bytes| {
            bytes += key.len() + head.len();
            heads.push((key, head));
            bytes >= BYTES_MAX
        };
        let mut undecodable = false;
        for (storage_key, record) in page.entries {
            let Some((_, key)) = storage_key::parse_object(&storage_key) else { continue };
            let Ok((state, value_bytes)) = codec::outline_with_size(&record.head) else {
                undecodable = true;
                continue;
            };
            let digest = state.digest();
            sum.add(Share::of(&key, &state, value_bytes));
            let mut full = false;
            while let Some((other, key, _)) = theirs.next_if(|(other, ..)| *other < storage_key) {
                full |= is_lacking(&other) && differs(key, Bytes::new());
            }
            let of_peer = theirs.next_if(|(other, ..)| *other == storage_key).map(|other| other.2);
            let is_known = of_peer.is_some() || !is_within(&unread, &storage_key);
            if of_peer != Some(digest) && !state.is_empty() && is_known {
                full |= differs(key, record.head);
            }
            if full {
                upto = Some(storage_key::after(&storage_key));
                break;
            }
        }
        let limit = upto.clone().unwrap_or(limit);
        while let Some((other, key, _)) = theirs.next_if(|(other, ..)| *other < limit) {
            if is_lacking(&other) {
                differs(key, Bytes::new());
            }
        }
        if let Some((slot, begun)) = begun
            && is_whole
            && !undecodable
            && upto.is_none()
            && heads.is_empty()
        {
            self.settle_leaf(ctx, keyspace, slot, begun, sum);
        }
        let is_complete = page.damaged.is_empty() && !undecodable;
        self.send_paced(ctx, to, Exchange::Differing { op, upto, heads, is_complete });
    }

    fn on_states_request(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        to: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        keys: Vec<Bytes>,
    ) -> Option<()> {
        let shared = self.shared_if_loaded(place, to, keyspace)?;
        let keys: Vec<(Bytes, Bytes)> =
            keys.into_iter().map(|key| (storage_key::object(keyspace, &key), key)).collect();
        let (first, last) = (keys.first()?, keys.last()?);
        let slots = SlotRange::between(storage_key::slot_of(&first.0)?, storage_key::slot_of(&last.0)?)?;
        let ordered = keys.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let is_valid = ordered && keys.iter().all(|(_, key)| !key.is_empty()) && shared.contains_all(slots);
        if !is_valid || self.serving >= SERVING_MAX {
            return None;
        }
        self.serving += 1;
        let (from, end) = (first.0.clone(), storage_key::after(&last.0));
        let asked = StatesRequest { to, op, keyspace, keys, is_remote: place.is_remote(to) };
        let page = PageSize::records(KEYS_MAX, BYTES_MAX);
        self.tasks.scan(ctx, Task::States(asked), (from, end), page);
        Some(())
    }

    /// Replies with the states that a peer requested.
    pub(crate) fn states_read(
        &mut self,
        ctx: &mut StepContext,
        asked: StatesRequest,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.serving = self.serving.saturating_sub(1);
        let StatesRequest { to, op, keyspace, keys, is_remote } = asked;
        // Another datacenter would take an unreadable state for a collected one, and its round for complete.
        let page = result.ok().filter(|page| page.damaged.is_empty() || !is_remote);
        let Some(page) = page else { return send(ctx, to, Exchange::Unable { op }) };
        let looked_at = match &page.next {
            Some(next) => keys.partition_point(|(storage_key, _)| storage_key < next),
            None => keys.len(),
        };
        let mut entries = page.entries.into_iter().peekable();
        let mut states: Vec<(Bytes, Record)> = Vec::new();
        for (storage_key, key) in &keys[..looked_at] {
            while entries.next_if(|(other, _)| other < storage_key).is_some() {}
            if let Some((_, record)) = entries.next_if(|(other, _)| other == storage_key) {
                states.push((key.clone(), record));
            }
        }
        let (keys, bytes) = count_and_bytes(&states);
        self.count_sent(ctx.counters, to, keyspace, keys, bytes);
        let answer = Exchange::States { op, keyspace, processed: looked_at as u32, states };
        self.send_paced(ctx, to, answer);
    }
}
