//! The history of a run: client requests and replies, and every write observed in a state.
//!
//! ```text
//!   clients ──▶ ops: request, key, what it had seen ──▶ replies, acknowledgements
//!   states  ──▶ dots: their op and content            (every state written or sent)
//! ```
//!
//! The simulator records it as the run proceeds, and the properties check it. What a client has *seen* is
//! recorded from the versions returned to it, never decoded from the server's contexts, because a context
//! that claims too much is a bug to detect. Only deletes are taken from contexts, since they are never
//! returned to clients.

use crate::exemptions::Exemption;
use crate::losses::Losses;
use crate::models::{Models, TypeOp};
use crate::properties::c4_lattices::Attempts;
use crate::properties::c46_edits::Ledger;
use crate::properties::c53_expiry::Lifetimes;
use crate::quorums::{Quorum, Replications};
use crate::sim::plugins::Plugin;
use bytes::Bytes;
use merganser_core::base::id::{ActorId, Dot, KeyspaceId, Millis, NodeId, RequestId};
use merganser_core::model::catalog::{DeleteSemantics, Policy};
use merganser_core::model::request::ApplyOptions;
use merganser_core::model::version::{Context, DotSet, Fragments, KeyState, RequestMark, Stamp};
use merganser_core::protocol::event::Durability;
use std::collections::{BTreeMap, BTreeSet};

/// Index of a key.
pub type KeyIndex = usize;
/// Index of a logical client request, which includes its retries.
pub type OpIndex = usize;

/// A key of the run.
#[derive(Clone, Debug)]
pub struct Key {
    /// The name of the key's keyspace.
    pub keyspace: String,
    /// The id of the key's keyspace.
    pub keyspace_id: KeyspaceId,
    /// The conflict resolution policy.
    pub policy: Policy,
    /// Whether a delete or a concurrent value wins.
    pub deletes: DeleteSemantics,
    /// The key.
    pub key: Bytes,
    /// The key in the storage engine.
    pub storage_key: Bytes,
    /// When a replica may acknowledge a write.
    pub durability: Durability,
    /// The only client that writes this key, if there is just one.
    pub solo: Option<usize>,
}

/// The kind of a client request.
#[derive(Clone, Debug, PartialEq)]
pub enum What {
    /// A read.
    Get,
    /// A put of a value, with the ids of the writes that it contains.
    Put(Bytes, Vec<u64>),
    /// A delete.
    Delete,
    /// An operation on a built-in type.
    Apply(TypeOp),
    /// A projection.
    Query,
}

/// What a client had seen of a key when it sent a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    /// Dots returned to the client, and deletes covered by its context.
    pub dots: Vec<Dot>,
    /// Ids of the writes in the lattice values returned to the client.
    pub ids: BTreeSet<u64>,
    /// The highest timestamp seen.
    pub stamp: Stamp,
}

/// A logical request.
#[derive(Clone, Debug)]
pub struct Op {
    /// The client that sent the request.
    pub client: usize,
    /// The key of the request.
    pub key: KeyIndex,
    /// The kind of request.
    pub what: What,
    /// What the request's context covers.
    pub seen: Seen,
    /// Whether the request is a write with a condition.
    pub is_conditional: bool,
    /// A put's time to live.
    pub ttl_ms: Option<u64>,
    /// The options of an operation.
    pub options: ApplyOptions,
    /// When the request was first sent.
    pub begun_us: u64,
    /// How many times the request was sent.
    pub attempts: u32,
    /// How many attempts were rejected with nothing stored.
    pub refused: u32,
    /// Dots returned in replies.
    pub dots: Vec<Dot>,
    /// Whether the client received a successful reply.
    pub acknowledged: bool,
    /// Until when a client waited for a reply.
    pub awaited_until_us: u64,
    /// When the first attempt that said it was a retry was sent.
    pub retried_us: Option<u64>,
}

impl Op {
    /// Returns a request that has not been sent yet.
    pub fn new(client: usize, key: KeyIndex, what: What, seen: Seen, begun_us: u64) -> Op {
        let (attempts, refused, dots) = (0, 0, Vec::new());
        Op {
            client,
            key,
            what,
            seen,
            is_conditional: false,
            ttl_ms: None,
            options: ApplyOptions::default(),
            begun_us,
            attempts,
            refused,
            dots,
            acknowledged: false,
            awaited_until_us: 0,
            retried_us: None,
        }
    }

    /// Returns whether every attempt was rejected, so that the write must never be visible.
    pub fn was_refused(&self) -> bool {
        self.attempts > 0 && self.refused == self.attempts
    }
}

/// A write, as observed in states.
#[derive(Clone, Debug, PartialEq)]
pub struct DotFact {
    /// The key that was written.
    pub key: KeyIndex,
    /// The client request, or `None` for a stored resolution.
    pub op: Option<OpIndex>,
    /// The mark of that request.
    pub mark: Option<RequestMark>,
    /// The value, or `None` for a delete.
    pub value: Option<Bytes>,
    /// The time from which the write reads as a delete.
    pub expires_at: Option<Millis>,
    /// The write's timestamp.
    pub stamp: Stamp,
    /// The inputs of a resolution; empty for a client's write.
    pub merged_from: Vec<Dot>,
}

impl DotFact {
    /// Returns whether the write is a delete or has expired at `now`.
    pub fn is_gone(&self, now: Millis) -> bool {
        self.value.is_none() || self.expires_at.is_some_and(|at| at <= now)
    }

    /// Returns whether `other`, which has the same dot, is the same write. An expiring value may have lost
    /// its bytes.
    pub fn is_same_write(&self, other: &DotFact) -> bool {
        let value_dropped = other.value.is_none() && other.expires_at.is_some();
        let other = DotFact {
            value: if value_dropped { self.value.clone() } else { other.value.clone() },
            ..other.clone()
        };
        *self == other
    }
}

/// A time at which every expiring value has expired.
pub const END: Millis = Millis(u64::MAX);

/// A successful reply to a write.
#[derive(Clone, Debug)]
pub struct Acknowledgement {
    /// The acknowledged request.
    pub op: OpIndex,
    /// The dot of the write.
    pub dot: Dot,
    /// When the write was acknowledged.
    pub at_us: u64,
    /// The write quorum W that was applied.
    pub needed: u32,
    /// The quorum that the request's level stands for.
    pub asked: Quorum,
    /// The quorum with which a condition of the request was checked.
    pub condition_read: Quorum,
    /// Whether fallback replicas counted towards the quorum.
    pub sloppy: bool,
    /// The machines whose copies the write depends on. These are all machines if it may have been passed on, as a
    /// hint or in a membership change.
    pub holders: Vec<usize>,
    /// The node that acknowledged the write, if it was the only one.
    pub alone: Option<NodeId>,
    /// Whether a decree has declared that single node's disk lost. The write is lost with the disk, even
    /// before the node learns of the decree.
    pub is_disk_abandoned: bool,
    /// Whether a delete's reply reported a surviving value, and its context names retired dots whose
    /// retirement no running primary has seen. No GC marker then knew what their checkpoint covers, and a
    /// delete from before the checkpoint is too weak.
    pub is_behind_checkpoint: bool,
    /// The context of the reply, if the write was conditional and the reply reported no sibling. `None` in
    /// `lww` keyspaces.
    pub sole_winner: Option<DotSet>,
}

/// What tombstone GC has removed of a key.
#[derive(Clone, Debug)]
pub struct Collected {
    /// The join of all states that were collected.
    pub state: KeyState,
    /// Writes that the collected versions had seen, transitively.
    pub reached: BTreeSet<Dot>,
    /// Writes of the key that were known at the last collection.
    pub known: BTreeSet<Dot>,
}

/// The complete history of a run.
#[derive(Debug, Default)]
pub struct History {
    /// The proposals of checked writes.
    pub chains: crate::properties::c58_checked_writes::Chains,
    /// The writes among `dots` whose versions have not been seen.
    pub inferred: BTreeSet<Dot>,
    /// The retries that were stored after another attempt had been collected. Their request has had its effect (R19).
    after_collection: BTreeSet<Dot>,
    /// Keys of the run.
    pub keys: Vec<Key>,
    /// Requests.
    pub ops: Vec<Op>,
    /// Writes observed in any state.
    pub dots: BTreeMap<Dot, DotFact>,
    /// For each resolution, the deletes and expired values that it covered when it was stored. Its receipt
    /// does not list them.
    passed_over: BTreeMap<Dot, Vec<Dot>>,
    /// The writes under each request mark.
    marked_dots: BTreeMap<RequestMark, Vec<Dot>>,
    /// For each conditional write, the writes that were no longer versions of its key once it was stored.
    pub dead_at: BTreeMap<Dot, Vec<Dot>>,
    /// For each write, the writes that had seen it.
    pub superseders: BTreeMap<Dot, Vec<Dot>>,
    /// The writes of each request in keyspaces that keep ancestors, where readers get only one of them.
    pub attempts_with_ancestors: BTreeMap<OpIndex, Vec<Dot>>,
    /// The write-backs that a delete can hide. Those of documents are left out, because C57 follows their edits.
    pub write_backs_with_ancestors: BTreeSet<Dot>,
    /// For each write id, the requests that put a value containing it.
    pub writers: BTreeMap<u64, Vec<OpIndex>>,
    /// The op of each hash of a request id.
    marked: BTreeMap<Vec<u8>, OpIndex>,
    /// Dots of lattice puts and operations, from replies.
    pub replied_dots: BTreeMap<Dot, OpIndex>,
    /// Successful replies to writes.
    pub acknowledgements: Vec<Acknowledgement>,
    /// Dots of dead actors that were removed from contexts, by key.
    pub retired: BTreeMap<KeyIndex, DotSet>,
    /// What closed garbage collection rounds cover, by key. If the key was written during the round, no primary
    /// removes it, so this is not in `collected`.
    pub agreed_deleted: BTreeMap<KeyIndex, Context>,
    /// What was collected, by key.
    pub collected: BTreeMap<KeyIndex, Collected>,
    /// Deletes and expiring writes in causal keyspaces, by key.
    tombstones: BTreeMap<KeyIndex, Vec<Dot>>,
    /// The `tombstones` that a write's reply reported as superseded, without covering the write that
    /// superseded them.
    named_dead: BTreeSet<Dot>,
    /// For each actor, its highest counter and the time it was reached, in ascending order.
    issued: BTreeMap<ActorId, Vec<(u64, u64)>>,
    /// The ballots of the proposals of checked writes, as dots.
    pub proposed: BTreeSet<Dot>,
    /// For each write that a disk refused, the last dot that its node had issued by then.
    pub refused_after: BTreeSet<Dot>,
    /// The contents of the states of built-in types.
    pub models: Models,
    /// When those states expire.
    pub lifetimes: Lifetimes,
    /// The stored attempts of lattice writes, by key.
    pub lattice_attempts: BTreeMap<KeyIndex, Attempts>,
    /// The states of each lattice key under `delete-wins`, in the order in which they appeared.
    pub reset_states: BTreeMap<KeyIndex, Vec<Fragments>>,
    /// The edits of documents.
    pub ledger: Ledger,
    /// Power and disk losses.
    pub losses: Losses,
    /// The copies and default quorums of each keyspace over time.
    pub replications: Replications,
}

impl History {
    /// Creates an empty history for `keys`.
    pub fn of(keys: Vec<Key>) -> History {
        History { keys, ..History::default() }
    }

    /// Returns whether a key is a document, whose keyspace merges at write.
    pub fn is_document(&self, key: KeyIndex) -> bool {
        Plugin::of_key(self, key).is_some_and(Plugin::is_three_way)
    }

    /// Returns the request id of an op, which encodes the op's index.
    pub fn request_id(op: OpIndex) -> RequestId {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&(op as u64 + 1).to_be_bytes());
        id[8..].copy_from_slice(b"simulate");
        RequestId(id)
    }

    /// Returns the op that has this request id.
    pub fn op_of(&self, id: RequestId) -> Option<OpIndex> {
        let mut first = [0; 8];
        first.copy_from_slice(&id.0[..8]);
        let op = usize::try_from(u64::from_be_bytes(first).checked_sub(1)?).ok()?;
        (op < self.ops.len() && History::request_id(op) == id).then_some(op)
    }

    /// Returns the op that stored a version with this mark.
    pub fn op_marked(&self, mark: RequestMark) -> Option<OpIndex> {
        self.marked.get(mark.id_hash()).copied()
    }

    /// Returns the write id that the op's own value carries.
    pub fn write_id(op: OpIndex) -> u64 {
        op as u64 + 1
    }

    /// Records a new request and returns its index.
    pub fn begin(&mut self, op: Op) -> OpIndex {
        let index = self.ops.len();
        if let What::Put(_, ids) = &op.what {
            ids.iter().for_each(|id| self.writers.entry(*id).or_default().push(index));
        }
        self.marked.insert(RequestMark::new(History::request_id(index), 0).id_hash().to_vec(), index);
        self.ops.push(op);
        index
    }

    /// Returns whether a write's reply has told a client that `dot` is superseded, but not by which write.
    pub fn was_named_dead(&self, dot: Dot) -> bool {
        self.named_dead.contains(&dot)
    }

    /// Records a node's last dot after the node has handled an event.
    pub fn issued(&mut self, last: Dot, now_us: u64) {
        let issued = self.issued.entry(last.actor).or_default();
        if issued.last().is_none_or(|(counter, _)| *counter < last.counter) {
            issued.push((last.counter, now_us));
        }
    }

    /// Returns when a dot was issued.
    pub fn issued_us(&self, dot: Dot) -> Option<u64> {
        let issued = self.issued.get(&dot.actor)?;
        let first = issued.partition_point(|(counter, _)| *counter < dot.counter);
        issued.get(first).map(|(_, at_us)| *at_us)
    }

    /// Returns whether a disk with a copy of the key was lost after this write was stored.
    pub fn lost_copy_after(&self, key: KeyIndex, dot: Dot) -> bool {
        self.issued_us(dot).is_some_and(|at_us| self.losses.copies_lost_since(&self.keys[key], at_us) > 0)
    }

    /// Records a write that was replaced before any node stored it, unless it is known.
    pub fn infer(&mut self, dot: Dot, op: OpIndex, stamp: Stamp) {
        if self.dots.contains_key(&dot) {
            return;
        }
        let value = if let What::Put(value, _) = &self.ops[op].what { Some(value.clone()) } else { None };
        let (key, merged_from) = (self.ops[op].key, Vec::new());
        let expires_at = self.ops[op].ttl_ms.map(|ttl_ms| Millis(stamp.millis).after(ttl_ms));
        self.learn(dot, DotFact { key, op: Some(op), mark: None, value, expires_at, stamp, merged_from });
        self.inferred.insert(dot);
    }

    /// Records a write that appears in a state for the first time.
    pub fn learn(&mut self, dot: Dot, fact: DotFact) {
        let seen = match fact.op {
            Some(op) => &self.ops[op].seen.dots,
            None => &fact.merged_from,
        };
        for older in seen {
            self.superseders.entry(*older).or_default().push(dot);
        }
        if fact.value.is_none() || fact.expires_at.is_some() {
            self.tombstones.entry(fact.key).or_default().push(dot);
        }
        if let Some(mark) = fact.mark {
            let mut earlier = self.marked_dots.get(&mark.request()).into_iter().flatten();
            let collected = self.collected.get(&fact.key);
            if earlier.any(|other| collected.is_some_and(|it| it.state.covers(*other, Stamp::default()))) {
                self.after_collection.insert(dot);
            }
            self.marked_dots.entry(mark.request()).or_default().push(dot);
        }
        self.dots.insert(dot, fact);
    }

    /// Records the deletes and expiring values that a resolution superseded, from the first state that
    /// contains it.
    pub fn resolved_within(&mut self, key: KeyIndex, dot: Dot, state: &KeyState) {
        let live = state.live_dots();
        let mut gone = self.deletes_within(key, &state.seen(), END);
        gone.extend(self.redundant_within(key, &state.seen()));
        gone.retain(|gone| !live.contains(gone));
        self.passed_over.insert(dot, gone);
    }

    /// Records which writes are dead in the first state that contains the conditional write `dot`.
    pub fn condition_met_within(&mut self, key: KeyIndex, dot: Dot, state: &KeyState) {
        let live = state.live_dots();
        let mut dead = self.writes_within(key, &state.seen());
        dead.retain(|dead| !live.contains(dead));
        self.dead_at.insert(dot, dead);
    }

    /// Returns the writes in `context` that a reader need not get: duplicate attempts, and write-backs of deleted values.
    pub fn redundant_within(&self, key: KeyIndex, context: &DotSet) -> Vec<Dot> {
        let mut redundant = self.duplicates_within(key, context);
        for dot in self.write_backs_with_ancestors.iter().filter(|dot| context.contains(**dot)) {
            let is_replaced =
                self.superseders.get(dot).into_iter().flatten().any(|later| context.contains(*later));
            if self.dots[dot].key == key && !is_replaced && self.is_deleted_write_back(*dot, context) {
                redundant.push(*dot);
            }
        }
        redundant
    }

    /// Returns whether this is a write-back with ancestors, and the deletes in `context` have seen all its inputs that
    /// are not redundant themselves.
    fn is_deleted_write_back(&self, dot: Dot, context: &DotSet) -> bool {
        let is_known_delete = |write: Dot| {
            self.dots.get(&write).is_some_and(|fact| {
                fact.value.is_none()
                    && (context.contains(write) || self.was_collected(fact.key, write, fact.stamp))
            })
        };
        self.write_backs_with_ancestors.contains(&dot)
            && self.seen_by(dot).iter().all(|input| {
                self.came_after(*input).into_iter().chain([*input]).any(is_known_delete)
                    || self.knows_duplicate(*input, context)
                    || self.is_deleted_write_back(*input, context)
            })
    }

    /// Returns the writes in `context` of whose request it also covers another attempt.
    fn duplicates_within(&self, key: KeyIndex, context: &DotSet) -> Vec<Dot> {
        let attempts = self
            .attempts_with_ancestors
            .iter()
            .filter(|(op, dots)| dots.len() > 1 && self.ops[**op].key == key);
        let dots = attempts.flat_map(|(_, dots)| dots.iter().copied());
        dots.filter(|dot| context.contains(*dot) && self.knows_duplicate(*dot, context)).collect()
    }

    /// Returns whether this is a write with ancestors, and `context` covers another attempt of its request.
    pub fn knows_duplicate(&self, dot: Dot, context: &DotSet) -> bool {
        let Some(DotFact { op: Some(op), key, .. }) = self.dots.get(&dot) else { return false };
        let mut others =
            self.attempts_with_ancestors.get(op).into_iter().flatten().filter(|other| **other != dot);
        others.any(|other| context.contains(*other) || self.was_collected(*key, *other, Stamp::default()))
    }

    /// Returns the deletes of a key, and the values expired by `now`, that `context` covers.
    pub fn deletes_within(&self, key: KeyIndex, context: &DotSet, now: Millis) -> Vec<Dot> {
        let deletes = self.tombstones.get(&key).map_or(&[][..], Vec::as_slice);
        let is_gone = |dot: &Dot| self.dots.get(dot).is_some_and(|fact| fact.is_gone(now));
        deletes.iter().copied().filter(|dot| context.contains(*dot) && is_gone(dot)).collect()
    }

    /// Records the context of a write's reply. With it, the client can inform any replica that a write is
    /// superseded without naming the superseding write.
    pub fn record_write_reply(&mut self, key: KeyIndex, context: &DotSet) {
        for dot in self.tombstones.get(&key).into_iter().flatten().filter(|dot| context.contains(**dot)) {
            let later = self.superseders.get(dot).map_or(&[][..], Vec::as_slice);
            if !later.is_empty() && !later.iter().any(|later| context.contains(*later)) {
                self.named_dead.insert(*dot);
            }
        }
    }

    /// Returns the expiring writes of a key that `context` covers, that have not expired by `now`, and that
    /// are not known to be superseded.
    ///
    /// A superseding write is known if `context` covers it, or if it was retired, which requires every
    /// replica to know it.
    pub fn unexpired_within(&self, key: KeyIndex, context: &DotSet, now: Millis) -> Vec<Dot> {
        let expiring = self.tombstones.get(&key).map_or(&[][..], Vec::as_slice);
        let lives = |dot: &Dot| self.dots.get(dot).is_some_and(|fact| !fact.is_gone(now));
        let retired = self.retired.get(&key);
        let superseded = |dot: &Dot| {
            let later = self.superseders.get(dot).map_or(&[][..], Vec::as_slice);
            let is_known =
                |later: &Dot| context.contains(*later) || retired.is_some_and(|dots| dots.contains(*later));
            let of_attempts =
                self.attempts_of(*dot).iter().filter_map(|attempt| self.superseders.get(attempt));
            later.iter().chain(of_attempts.flatten()).chain(self.retries_of(*dot)).any(is_known)
        };
        let within = expiring.iter().copied().filter(|dot| context.contains(*dot));
        let is_redundant = |dot: Dot| {
            self.knows_duplicate(dot, context)
                || self.is_deleted_write_back(dot, context)
                || self.after_collection.contains(&dot)
        };
        within.filter(|dot| lives(dot) && !superseded(dot) && !is_redundant(*dot)).collect()
    }

    /// Returns the retries that replace this write as one of their earlier attempts.
    pub fn retries_of(&self, dot: Dot) -> impl Iterator<Item = &Dot> {
        let rank_of = |dot: &Dot| self.dots.get(dot)?.mark?.rank();
        let rank = rank_of(&dot);
        self.attempts_of(dot).iter().filter(move |retry| rank.is_some() && rank < rank_of(retry))
    }

    /// Returns all stored attempts of this write's request.
    pub fn attempts_of(&self, dot: Dot) -> &[Dot] {
        let mark = self.dots.get(&dot).and_then(|fact| fact.mark);
        mark.and_then(|mark| self.marked_dots.get(&mark.request())).map_or(&[], Vec::as_slice)
    }

    /// Records that a node garbage-collects a state with no live value.
    pub fn collect(&mut self, key: KeyIndex, state: &KeyState) {
        let mut roots = self.deletes_within(key, &state.seen(), END);
        roots.extend(state.live_dots());
        let reached = self.reach(roots.into_iter());
        let known = self.dots.iter().filter(|(_, fact)| fact.key == key).map(|(dot, _)| *dot).collect();
        match self.collected.get_mut(&key) {
            Some(collected) => {
                let _same_history = collected.state.sync(state);
                collected.reached.extend(reached);
                collected.known = known;
            }
            None => {
                let state = state.clone();
                self.collected.insert(key, Collected { state, reached, known });
            }
        }
    }

    /// Returns whether a write was garbage-collected with its successors, or was retired from the key's
    /// context.
    pub fn was_collected(&self, key: KeyIndex, dot: Dot, stamp: Stamp) -> bool {
        let retired = self.retired.get(&key).is_some_and(|retired| retired.contains(dot));
        retired || self.collected.get(&key).is_some_and(|collected| collected.state.covers(dot, stamp))
    }

    /// Returns the writes of a key that `context` covers.
    pub fn writes_within(&self, key: KeyIndex, context: &DotSet) -> Vec<Dot> {
        let covered = |(dot, fact): &(&Dot, &DotFact)| fact.key == key && context.contains(**dot);
        self.dots.iter().filter(covered).map(|(dot, _)| *dot).collect()
    }

    /// Returns the writes that a write had seen.
    pub fn seen_by(&self, dot: Dot) -> &[Dot] {
        match self.dots.get(&dot) {
            Some(DotFact { op: Some(op), .. }) => &self.ops[*op].seen.dots,
            Some(fact) => &fact.merged_from,
            None => &[],
        }
    }

    /// Returns all writes that had seen this write, directly or transitively. A resolution has also seen the
    /// deletes and expired values that it passed over.
    pub fn came_after(&self, dot: Dot) -> BTreeSet<Dot> {
        let had_seen = |dot: Dot| {
            let resolutions = self.passed_over.iter().filter(move |(_, gone)| gone.contains(&dot));
            self.superseders.get(&dot).into_iter().flatten().chain(resolutions.map(|(it, _)| it)).copied()
        };
        let (mut after, mut open) = (BTreeSet::new(), Vec::from_iter(had_seen(dot)));
        while let Some(later) = open.pop() {
            if after.insert(later) {
                open.extend(had_seen(later));
            }
        }
        after
    }

    /// Returns whether recorded losses permit this acknowledged write to be lost. Like `may_miss`, it counts an
    /// exemption, so call it only for a write that is missing.
    pub fn is_excused(&self, ack: &Acknowledgement) -> bool {
        let op = &self.ops[ack.op];
        Exemption::DiskDeclaredLost.applies_if(ack.is_disk_abandoned)
            || self.losses.may_lose_write(&self.keys[op.key], op.begun_us, ack.needed, &ack.holders)
    }

    /// Returns whether a read that began at `read_us` may miss an acknowledged write, because a machine that
    /// acknowledged it has forgotten it and answered the read. `readers` is `None` if any machine may have answered.
    pub fn may_miss(&self, ack: &Acknowledgement, read_us: u64, readers: Option<&[usize]>) -> bool {
        let op = &self.ops[ack.op];
        let mut shared = ack.holders.iter().filter(|node| readers.is_none_or(|it| it.contains(node)));
        let has_forgotten =
            |node: &usize| self.losses.may_have_forgotten(*node, &self.keys[op.key], op.begun_us, read_us);
        Exemption::ReplicaForgot.applies_if(shared.any(has_forgotten))
    }

    /// Returns whether every strict read at this quorum includes a replica that has an acknowledged write.
    pub fn overlaps(&self, ack: &Acknowledgement, read: Quorum) -> bool {
        let op = &self.ops[ack.op];
        let keyspace = self.keys[op.key].keyspace_id;
        self.replications.overlap(keyspace, op.begun_us, ack.asked, read)
            && !Exemption::SloppyQuorum.applies_if(ack.sloppy)
    }

    /// Returns whether it is a violation that a read which began at `read_us` has missed a write.
    pub fn must_be_read(
        &self,
        ack: &Acknowledgement,
        read: Quorum,
        read_us: u64,
        readers: Option<&[usize]>,
    ) -> bool {
        ack.at_us < read_us
            && self.overlaps(ack, read)
            && !self.is_excused(ack)
            && !self.may_miss(ack, read_us, readers)
    }

    /// Returns `roots` and all writes that they had seen, transitively.
    pub fn reach(&self, roots: impl Iterator<Item = Dot>) -> BTreeSet<Dot> {
        let mut reached = BTreeSet::new();
        let mut open: Vec<Dot> = roots.collect();
        while let Some(dot) = open.pop() {
            if reached.insert(dot) {
                open.extend_from_slice(self.seen_by(dot));
                open.extend_from_slice(self.passed_over.get(&dot).map_or(&[], Vec::as_slice));
                // The attempts of a request are one write, which any of them keeps or hands on.
                open.extend_from_slice(self.attempts_of(dot));
            }
        }
        reached
    }

    /// Describes a write for reports.
    pub fn name(&self, dot: Dot) -> String {
        match self.dots.get(&dot) {
            Some(DotFact { op: Some(op), value, .. }) => {
                let what = if value.is_some() { "put" } else { "delete" };
                format!("{dot} ({what} by c{} as op {op})", self.ops[*op].client)
            }
            Some(fact) => format!("{dot} (resolution of {:?})", fact.merged_from),
            None => format!("{dot}"),
        }
    }
}
