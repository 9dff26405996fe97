//! The answering side of an exchange. It keeps nothing between two questions: each says all that its answer needs.
//!
//! In: questions of a peer, never trusted: ranges lie within a stretch of slots that both hold. Out: answers, each bounded in
//! keys and bytes. Absent: the asking side, see `round` and `slot_work`.

use super::rescans::Then;
use super::round::{branch_sums, leaf_sums, root_sum, send};
use super::schedule::weight;
use super::take::Whom;
use super::{AntiEntropy, Task};
use crate::event::{Record, ScanPage, StorageFailure};
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::leaf::{Share, Sum, Total};
use crate::message::exchange::{BYTES_MAX, Exchange, KEYS_MAX};
use crate::placement::Placement;
use crate::ring::Slot;
use crate::storage_key;
use crate::stretch::Stretch;
use crate::turn::{PageSize, Turn};
use crate::version::{Digest, codec};
use bytes::Bytes;

/// Scans under way for peers.
const SERVING_MAX: usize = 128;

/// A peer's question about keys, while own heads are read.
pub(crate) struct KeysAsked {
    to: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    end: Bytes,
    /// All of one slot is asked for, and no write of it was under way.
    begun: Option<(Slot, u64)>,
    /// Storage key, key, digest.
    theirs: Vec<(Bytes, Bytes, Digest)>,
    /// Where the peer's disk is damaged.
    unread: Vec<(Bytes, Bytes)>,
}

/// A peer's question for states, while they are read.
pub(crate) struct StatesAsked {
    to: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    keys: Vec<(Bytes, Bytes)>,
}

impl AntiEntropy {
    /// One message of an exchange.
    pub(crate) fn message(&mut self, turn: &mut Turn, place: &Placement, from: NodeId, exchange: Exchange) {
        let op = exchange.op();
        let able = match exchange {
            Exchange::All { op, sum } => return self.answer_all(turn, place, from, op, sum),
            Exchange::Roots { op, sums } => return self.answer_roots(turn, place, from, op, sums),
            Exchange::Root { op, keyspace, sum, stale } => {
                self.answer_root(turn, place, from, op, keyspace, sum, stale)
            }
            Exchange::AskLeaves { op, keyspace, branch } => {
                self.leaves_asked(turn, place, from, op, keyspace, branch)
            }
            Exchange::Keys { op, keyspace, slots, from: start, to, keys, unread } => {
                self.keys_asked(turn, place, from, op, keyspace, slots, (start, to), keys, unread)
            }
            Exchange::AskStates { op, keyspace, keys } => {
                self.states_asked(turn, place, from, op, keyspace, keys)
            }
            Exchange::Take { op, keyspace, states } => {
                self.take_states(turn, place, Whom::Peer(from, op), keyspace, states);
                Some(())
            }
            answer => {
                self.answered(turn, place, from, answer);
                Some(())
            }
        };
        if able.is_none() {
            send(turn, from, Exchange::Unable { op });
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    fn answer_root(
        &mut self,
        turn: &mut Turn,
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
            self.all_proven(turn.now, from, keyspace);
            send(turn, from, Exchange::Same { op });
        } else {
            let sums = branch_sums(tree, &shared);
            send(turn, from, Exchange::Branches { op, sums });
        }
        Some(())
    }

    fn leaves_asked(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        from: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        branch: u8,
    ) -> Option<()> {
        let shared = self.shared_if_loaded(place, from, keyspace)?;
        self.freshen(turn, place, keyspace, &shared, branch, Then::Answer { to: from, op, branch });
        Some(())
    }

    /// Own leaves of a branch are as fresh as they get.
    pub(super) fn answer_leaves(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        to: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        branch: u8,
    ) {
        if let Some(shared) = self.shared_if_loaded(place, to, keyspace) {
            let sums = leaf_sums(self.trees.get(&keyspace), &shared, branch);
            send(turn, to, Exchange::Leaves { op, sums });
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    fn keys_asked(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        to: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        slots: Stretch,
        range: (Bytes, Bytes),
        keys: Vec<(Bytes, Digest)>,
        unread: Vec<(Bytes, Bytes)>,
    ) -> Option<()> {
        let shared = self.shared_if_loaded(place, to, keyspace)?;
        let whole = slots.objects(keyspace);
        let (start, end) = &range;
        let sound = *start >= whole.0 && *end <= whole.1 && start < end && shared.contains_all(slots);
        if !sound || self.serving >= SERVING_MAX {
            return None;
        }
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
        self.serving += 1;
        let asked = KeysAsked { to, op, keyspace, end: range.1.clone(), begun, theirs, unread };
        let page = PageSize::heads(KEYS_MAX, BYTES_MAX);
        self.tasks.scan(turn, Task::Keys(asked), (range.0, range.1), page);
        Some(())
    }

    /// Own heads for a peer's question about keys.
    pub(crate) fn keys_scanned(
        &mut self,
        turn: &mut Turn,
        asked: KeysAsked,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.serving = self.serving.saturating_sub(1);
        let KeysAsked { to, op, keyspace, end, begun, theirs, unread } = asked;
        let Ok(page) = result else { return send(turn, to, Exchange::Unable { op }) };
        let limit = page.next.clone().unwrap_or(end);
        let is_whole = page.next.is_none() && page.damaged.is_empty();
        // A key that one side cannot read is not one that it lacks.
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
            let Ok((state, value_bytes)) = codec::weighed(&record.head) else {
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
            self.settle_leaf(turn, keyspace, slot, begun, sum);
        }
        send(turn, to, Exchange::Differing { op, upto, heads });
    }

    fn states_asked(
        &mut self,
        turn: &mut Turn,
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
        let slots = Stretch::between(storage_key::slot_of(&first.0)?, storage_key::slot_of(&last.0)?)?;
        let ordered = keys.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let sound = ordered && keys.iter().all(|(_, key)| !key.is_empty()) && shared.contains_all(slots);
        if !sound || self.serving >= SERVING_MAX {
            return None;
        }
        self.serving += 1;
        let (from, end) = (first.0.clone(), storage_key::after(&last.0));
        let asked = StatesAsked { to, op, keyspace, keys };
        let page = PageSize::records(KEYS_MAX, BYTES_MAX);
        self.tasks.scan(turn, Task::States(asked), (from, end), page);
        Some(())
    }

    /// Own states for a peer.
    pub(crate) fn states_read(
        &mut self,
        turn: &mut Turn,
        asked: StatesAsked,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.serving = self.serving.saturating_sub(1);
        let StatesAsked { to, op, keyspace, keys } = asked;
        let Ok(page) = result else { return send(turn, to, Exchange::Unable { op }) };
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
        let (keys, bytes) = weight(&states);
        self.count_sent(turn.counters, to, keyspace, keys, bytes);
        let answer = Exchange::States { op, keyspace, looked_at: looked_at as u32, states };
        self.send_paced(turn, to, answer);
    }
}
