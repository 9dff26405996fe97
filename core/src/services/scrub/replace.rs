//! Replaces a corrupt or diverged record with a peer's copy, provided that their causality is still equal.
//!
//! The replaced record is kept as evidence. This module also serves the fetch requests of peers, including
//! those for a `rebuild`.

use super::evidence::Evidence;
use super::{Action, SERVED_MAX, Scrub, Task};
use crate::base::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::cluster::placement::Placement;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{Digest, KeyState, codec};
use crate::protocol::event::{Effect, Record, ScanPage, StorageFailure};
use crate::protocol::message::Message;
use crate::protocol::message::scrub::{Check, Found};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum number of fetches in flight. The next pass finds any further records again.
const FETCHES_MAX: usize = 64;
const PAGE_RECORDS: usize = 256;
const PAGE_BYTES: usize = 512 << 10;

/// Why a record is to be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// Its bytes do not match its own digest.
    Rot,
    /// A different content won the comparison.
    Lost { mine: Digest, winner: Digest },
}

/// A record that was requested from a peer, or has arrived and waits for the local record to be read.
pub(super) struct Fetching {
    peer: NodeId,
    target: Target,
    /// The local record's causality digest, or `None` if it does not decode.
    causal: Option<Digest>,
    reason: Reason,
    until: Millis,
    received: Option<(KeyState, Record)>,
}

/// The context of a pending replacement: the local record, and why it is replaced.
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
    /// The records that the peer already has, as causality digests by storage key.
    known: BTreeMap<Bytes, Digest>,
}

impl Scrub {
    /// Requests a peer's record of a key.
    pub(super) fn fetch_record(
        &mut self,
        ctx: &mut StepContext,
        peer: NodeId,
        target: &Target,
        causal: Option<Digest>,
        reason: Reason,
    ) {
        let wanted = &self.fetches;
        let is_known = wanted.values().any(|wanted| wanted.target.storage_key == target.storage_key);
        if is_known || wanted.len() >= FETCHES_MAX {
            self.has_missed_repair |= !is_known;
            return;
        }
        let op = ctx.op();
        let until = ctx.now.after(4 * ctx.config.timeout_ms);
        let wanted = Fetching { peer, target: target.clone(), causal, reason, until, received: None };
        self.fetches.insert(op, wanted);
        let range = (target.storage_key.clone(), storage_key::after(&target.storage_key));
        fetch_range(ctx, peer, op, target.entry.id, range, Vec::new());
    }

    /// Drops the fetches that have timed out.
    pub(super) fn expire_fetches(&mut self, now: Millis) {
        self.has_missed_repair |= self.fetches.values().any(|wanted| wanted.until <= now);
        self.fetches.retain(|_, wanted| wanted.until > now);
    }

    /// Handles a scrub message from a peer.
    pub(crate) fn message(&mut self, ctx: &mut StepContext, place: &Placement, from: NodeId, check: Check) {
        match check {
            Check::Compare { keyspace, keys } => self.on_compare_request(ctx, place, from, keyspace, keys),
            Check::Differs { keyspace, keys } => self.differs(ctx, place, from, keyspace, keys),
            Check::Fetch { op, keyspace, from: first, to, known } => {
                let known = known.into_iter().collect();
                self.on_fetch_request(ctx, place, Serving { peer: from, op, keyspace, known }, first, to)
            }
            Check::Fetched { op, records, next, found } => {
                if self.fetches.contains_key(&op) {
                    self.on_record_fetched(ctx, from, op, records);
                } else {
                    self.on_rebuild_page(ctx, place, from, op, records, next, found);
                }
            }
        }
    }

    /// Handles a peer's request for the records in a range of one keyspace.
    fn on_fetch_request(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        serving: Serving,
        from: Bytes,
        to: Bytes,
    ) {
        let (first, end) = storage_key::objects(serving.keyspace);
        let (from, to) = (from.max(first), to.min(end));
        let is_known = place.metadata_service.by_id(serving.keyspace).is_some();
        if !is_known || from >= to || self.serving >= SERVED_MAX {
            let nothing =
                Check::Fetched { op: serving.op, records: Vec::new(), next: None, found: Found::Unable };
            ctx.send(serving.peer, Message::Scrub(ctx.plan, nothing));
            return;
        }
        self.serving += 1;
        let page = PageSize::records(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(ctx, Task::Fetch(serving), (from, to), page);
    }

    /// Replies to a peer's fetch with the page that was read.
    pub(super) fn fetch_read(
        &mut self,
        ctx: &mut StepContext,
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
            let is_valid = codec::is_sound(record);
            whole &= is_valid;
            is_valid
        });
        let found = match (is_able, whole) {
            (true, true) => Found::Whole,
            (true, false) => Found::Gaps,
            (false, _) => Found::Unable,
        };
        let bytes = records.iter().map(|(key, record)| key.len() + record.head.len() + record.body.len());
        let (keys, bytes) = (records.len() as u64, bytes.sum::<usize>() as u64);
        self.actions.push(Action::Sent { peer: serving.peer, keyspace: serving.keyspace, keys, bytes });
        let check = Check::Fetched { op: serving.op, records, next: page.next, found };
        ctx.send(serving.peer, Message::Scrub(ctx.plan, check));
    }

    /// Handles a peer's reply to the fetch of a single record.
    fn on_record_fetched(
        &mut self,
        ctx: &mut StepContext,
        from: NodeId,
        op: OpId,
        records: Vec<(Bytes, Record)>,
    ) {
        let Some(wanted) = self.fetches.get_mut(&op) else { return };
        if wanted.peer != from || wanted.received.is_some() {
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
        // An unusable record has changed in the meantime. The next pass checks the key again.
        match usable {
            Some(received) => wanted.received = Some(received),
            None => {
                self.fetches.remove(&op);
                self.has_missed_repair = true;
                return;
            }
        }
        let ticket = self.tasks.ticket(ctx, Task::Own(op));
        ctx.effects.push(Effect::Read { ticket, key });
    }

    /// Continues a replacement once the local record is read.
    pub(super) fn own_read(&mut self, op: OpId, result: Result<Option<Record>, StorageFailure>) {
        let Some(Fetching { peer, target, causal, reason, received, .. }) = self.fetches.remove(&op) else {
            return;
        };
        if let (Some((state, record)), Ok(Some(own))) = (received, result) {
            let replacement = Box::new(Replacement { peer, target, causal, reason, own });
            self.actions.push(Action::Filter { replacement, state, record });
        }
    }

    /// Replaces the local record with the peer's filtered state, if their causality is still equal.
    pub(crate) fn replace(
        &mut self,
        ctx: &mut StepContext,
        by: Replacement,
        state: KeyState,
        record: Record,
    ) {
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
        let evidence = Evidence { at: ctx.now, peer, mine, winner, own, taken: record.clone() };
        self.keep_evidence(ctx, &target.storage_key, evidence.record());
        self.seen.repaired += 1;
        self.actions.push(Action::Replace { target, state, record, is_equal });
    }
}

/// Requests a peer's records in a range, except those in `known`.
pub(super) fn fetch_range(
    ctx: &mut StepContext,
    peer: NodeId,
    op: OpId,
    keyspace: KeyspaceId,
    (from, to): (Bytes, Bytes),
    known: Vec<(Bytes, Digest)>,
) {
    let message = Message::Scrub(ctx.plan, Check::Fetch { op, keyspace, from, to, known });
    ctx.send(peer, message);
}
