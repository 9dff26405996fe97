//! One record is fetched from a peer and takes the place of one's own, if causality is still equal.
//!
//! In: keys that rotted or lost, peers' pages. Out: questions, evidence, replacements. Serves such questions, too.
//! Absent: whole ranges (`refill`) and which content wins (`compare`).

use super::evidence::Evidence;
use super::{Ask, SERVED_MAX, Scrub, Task};
use crate::event::{Effect, Record, ScanPage, StorageFailure};
use crate::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::message::Message;
use crate::message::scrub::{Check, Found};
use crate::placement::Placement;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{PageSize, Turn};
use crate::version::{Digest, KeyState, codec};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Fetches under way; what is beyond is found by the next pass.
const WANTED_MAX: usize = 64;
const PAGE_RECORDS: usize = 256;
const PAGE_BYTES: usize = 512 << 10;

/// Why a record is to be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// Its bytes do not match its own digest.
    Rot,
    /// Another content won.
    Lost { mine: Digest, winner: Digest },
}

/// A record that was asked for, or has come and waits for one's own to be read.
pub(super) struct Fetching {
    peer: NodeId,
    target: Target,
    /// None: one's own does not decode.
    causal: Option<Digest>,
    reason: Reason,
    until: Millis,
    came: Option<(KeyState, Record)>,
}

/// A peer's state that may take the place of one's own, and why.
pub(crate) struct Replacement {
    peer: NodeId,
    pub(crate) target: Target,
    causal: Option<Digest>,
    reason: Reason,
    own: Record,
}

/// A page that is being read for a peer.
pub(super) struct Serving {
    peer: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    /// By storage key: what the peer has already, if its causality is this.
    known: BTreeMap<Bytes, Digest>,
}

impl Scrub {
    /// Asks a peer for its record of a key.
    pub(super) fn want(
        &mut self,
        turn: &mut Turn,
        peer: NodeId,
        target: &Target,
        causal: Option<Digest>,
        reason: Reason,
    ) {
        let wanted = &self.wanted;
        let is_known = wanted.values().any(|wanted| wanted.target.storage_key == target.storage_key);
        if is_known || wanted.len() >= WANTED_MAX {
            return;
        }
        let op = turn.op();
        let until = turn.now.after(4 * turn.config.timeout_ms);
        let wanted = Fetching { peer, target: target.clone(), causal, reason, until, came: None };
        self.wanted.insert(op, wanted);
        let range = (target.storage_key.clone(), storage_key::after(&target.storage_key));
        fetch_range(turn, peer, op, target.entry.id, range, Vec::new());
    }

    /// Ends the patience with records that did not come.
    pub(super) fn forget_wanted(&mut self, now: Millis) {
        self.wanted.retain(|_, wanted| wanted.until > now);
    }

    /// A message of the scrub.
    pub(crate) fn message(&mut self, turn: &mut Turn, place: &Placement, from: NodeId, check: Check) {
        match check {
            Check::Compare { keyspace, keys } => self.compare_asked(turn, place, from, keyspace, keys),
            Check::Differs { keyspace, keys } => self.differs(turn, place, from, keyspace, keys),
            Check::Fetch { op, keyspace, from: first, to, known } => {
                let known = known.into_iter().collect();
                self.fetch_asked(turn, place, Serving { peer: from, op, keyspace, known }, first, to)
            }
            Check::Fetched { op, records, next, found } => {
                if self.wanted.contains_key(&op) {
                    self.wanted_came(turn, from, op, records);
                } else {
                    self.refill_came(turn, place, from, op, records, next, found);
                }
            }
        }
    }

    /// A peer wants to know what is here in a range of one keyspace.
    fn fetch_asked(&mut self, turn: &mut Turn, place: &Placement, serving: Serving, from: Bytes, to: Bytes) {
        let (first, end) = storage_key::objects(serving.keyspace);
        let (from, to) = (from.max(first), to.min(end));
        let is_known = place.keyspaces.by_id(serving.keyspace).is_some();
        if !is_known || from >= to || self.serving >= SERVED_MAX {
            let nothing =
                Check::Fetched { op: serving.op, records: Vec::new(), next: None, found: Found::Unable };
            turn.send(serving.peer, Message::Scrub(turn.plan, nothing));
            return;
        }
        self.serving += 1;
        let page = PageSize::records(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(turn, Task::Fetch(serving), (from, to), page);
    }

    /// The page that a peer wants has been read.
    pub(super) fn fetch_read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        serving: Serving,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.serving -= 1;
        let is_able = result.is_ok();
        let page = result.unwrap_or_default();
        let mut whole = page.damaged.is_empty();
        self.damage_found(place, page.damaged);
        let mut records = page.entries;
        records.retain(|(key, record)| {
            let is_known =
                |causal: &Digest| codec::outline(&record.head).is_ok_and(|state| state.digest() == *causal);
            if serving.known.get(key).is_some_and(is_known) {
                return false;
            }
            let sound = codec::is_sound(record);
            whole &= sound;
            sound
        });
        let found = match (is_able, whole) {
            (true, true) => Found::Whole,
            (true, false) => Found::Gaps,
            (false, _) => Found::Unable,
        };
        let bytes = records.iter().map(|(key, record)| key.len() + record.head.len() + record.body.len());
        let (keys, bytes) = (records.len() as u64, bytes.sum::<usize>() as u64);
        self.asks.push(Ask::Sent { peer: serving.peer, keyspace: serving.keyspace, keys, bytes });
        let check = Check::Fetched { op: serving.op, records, next: page.next, found };
        turn.send(serving.peer, Message::Scrub(turn.plan, check));
    }

    /// A peer's record of a key that was asked for.
    fn wanted_came(&mut self, turn: &mut Turn, from: NodeId, op: OpId, records: Vec<(Bytes, Record)>) {
        let Some(wanted) = self.wanted.get_mut(&op) else { return };
        if wanted.peer != from || wanted.came.is_some() {
            return;
        }
        let key = wanted.target.storage_key.clone();
        let kind = wanted.target.entry.settings.policy.kind();
        let record = records.into_iter().find(|(at, _)| *at == key).map(|(_, record)| record);
        let usable = record.filter(codec::is_sound).and_then(|record| {
            let state = codec::state(&record).ok()?;
            let content = codec::content_digest(&record.head).ok()?;
            let causal_fits = wanted.causal.is_none_or(|causal| state.digest() == causal);
            let content_fits = match wanted.reason {
                Reason::Rot => true,
                Reason::Lost { winner, .. } => content == Some(winner),
            };
            (state.kind() == kind && causal_fits && content_fits).then_some((state, record))
        });
        // Otherwise it is another by now: the next pass sees what is to be done.
        match usable {
            Some(came) => wanted.came = Some(came),
            None => {
                self.wanted.remove(&op);
                return;
            }
        }
        let ticket = self.tasks.ticket(turn, Task::Own(op));
        turn.effects.push(Effect::Read { ticket, key });
    }

    /// One's own record, which the peer's is to replace.
    pub(super) fn own_read(&mut self, op: OpId, result: Result<Option<Record>, StorageFailure>) {
        let Some(Fetching { peer, target, causal, reason, came, .. }) = self.wanted.remove(&op) else {
            return;
        };
        if let (Some((state, record)), Ok(Some(own))) = (came, result) {
            let replacement = Box::new(Replacement { peer, target, causal, reason, own });
            self.asks.push(Ask::Sift { replacement, state, record });
        }
    }

    /// What is left of a peer's state takes the place of one's own, if causality is still equal.
    pub(crate) fn replace(&mut self, turn: &mut Turn, by: Replacement, state: KeyState, record: Record) {
        let Replacement { peer, target, causal, reason, own } = by;
        let own_state = codec::state(&own);
        let is_equal = own_state.as_ref().is_ok_and(|own| own.digest() == state.digest());
        let is_undecodable = own_state.is_err() && causal.is_none();
        if own == record || !(is_equal || is_undecodable) {
            return;
        }
        let (mine, winner) = match reason {
            Reason::Lost { mine, winner } => (Some(mine), Some(winner)),
            Reason::Rot => (None, codec::content_digest(&record.head).ok().flatten()),
        };
        let evidence = Evidence { at: turn.now, peer, mine, winner, own, taken: record.clone() };
        self.keep_evidence(turn, &target.storage_key, evidence.record());
        self.seen.repaired += 1;
        self.asks.push(Ask::Replace { target, state, record, is_equal });
    }
}

/// Asks a peer for what it holds in a range, but for what is known.
pub(super) fn fetch_range(
    turn: &mut Turn,
    peer: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    (from, to): (Bytes, Bytes),
    known: Vec<(Bytes, Digest)>,
) {
    let message = Message::Scrub(turn.plan, Check::Fetch { op, keyspace, from, to, known });
    turn.send(peer, message);
}
