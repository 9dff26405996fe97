//! Checks a page of this node's records against the digests in their heads.
//!
//! Corrupt records go to `replace`, and unreadable ranges to `rebuild`. The keys of intact records are sent
//! to another primary, which compares their contents (see `compare`).

use super::replace::Reason;
use super::{RETRY_MS, Scrub, Task};
use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{Digest, codec};
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::protocol::message::Message;
use crate::protocol::message::scrub::{Check, KEYS_MAX, KeyContent};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The number of records in a page. Processing a page takes a few hundred microseconds.
pub(super) const PAGE_RECORDS: usize = 256;
/// The size of a page. Hashing these bytes takes most of that time.
const PAGE_BYTES: usize = 256 << 10;
const _: () = assert!(PAGE_RECORDS <= KEYS_MAX);

/// The position of a page that is being read.
pub(super) struct OwnPage {
    keyspace: KeyspaceId,
    from: Bytes,
    asked_at: Millis,
}

/// The result of checking one record.
struct Checked {
    key: Bytes,
    causal: Digest,
    /// The content digest, or `None` if replicas may legitimately differ in the content.
    content: Option<Digest>,
    is_valid: bool,
}

impl Scrub {
    /// Reads the first page of a range within one keyspace.
    pub(super) fn read_page(&mut self, ctx: &mut StepContext, (from, to): (Bytes, Bytes)) {
        let read =
            OwnPage { keyspace: storage_key::keyspace_of(&from), from: from.clone(), asked_at: ctx.now };
        self.tasks.scan(ctx, Task::Page(read), (from, to), PageSize::records(PAGE_RECORDS, PAGE_BYTES));
    }

    /// Checks a page of local records.
    pub(super) fn page_read(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        read: OwnPage,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if self.pass.position.as_ref() != Some(&read.from) {
            // The page arrived after its timeout.
            return;
        }
        let Ok(page) = result else {
            let delay = ctx.config.scrub_period_ms.min(RETRY_MS);
            return self.wake_in(ctx, delay);
        };
        let bytes =
            page.entries.iter().map(|(key, record)| key.len() + record.head.len() + record.body.len());
        let bytes: usize = bytes.sum();
        let seen = &mut self.seen;
        seen.records += page.entries.len() as u64;
        seen.bytes += bytes as u64;
        self.damage_found(place, page.damaged);
        if let Some(entry) = place.metadata_service.by_id(read.keyspace) {
            let mut compare: BTreeMap<NodeId, Vec<KeyContent>> = BTreeMap::new();
            let mut peer_of_slot: Option<(Slot, Option<NodeId>)> = None;
            for (storage_key, record) in &page.entries {
                let Some((_, key)) = storage_key::parse_object(storage_key) else { continue };
                let target = Target::new(entry.clone(), &key);
                let slot = target.token.slot();
                let peer = match peer_of_slot {
                    Some((known, peer)) if known == slot => peer,
                    _ => self.peer_of(place, &target),
                };
                peer_of_slot = Some((slot, peer));
                let checked = check(key, record);
                if !checked.as_ref().is_some_and(|checked| checked.is_valid) {
                    let causal = checked.map(|checked| checked.causal);
                    self.rot_found(ctx, &target, causal, peer);
                    continue;
                }
                if let (Some(Checked { key, causal, content: Some(content), .. }), Some(peer)) =
                    (checked, peer)
                {
                    compare.entry(peer).or_default().push(KeyContent { key, causal, content });
                }
            }
            for (to, keys) in compare {
                let check = Check::Compare { keyspace: read.keyspace, keys };
                ctx.send(to, Message::Scrub(ctx.plan, check));
            }
        }
        let next = page.next.unwrap_or_else(|| storage_key::objects(read.keyspace).1);
        self.advance_pass(ctx, place, bytes as u64, &next);
        let delay = read.asked_at.after(self.pace_ms(ctx, bytes as u64)).since(ctx.now);
        self.wake_in(ctx, delay);
    }

    /// Returns another reachable primary of a key, rotating from pass to pass. Returns `None` if there is
    /// none, or if this node is not a primary.
    fn peer_of(&self, place: &Placement, target: &Target) -> Option<NodeId> {
        let primaries = place.replica_map(&target.entry).primaries(target.token);
        primaries.contains(&place.own).then_some(())?;
        let others = primaries.iter().copied().filter(|node| *node != place.own);
        let others: Vec<NodeId> = others.filter(|node| place.is_reachable(*node)).collect();
        let pass = self.pass.number.saturating_sub(1) as usize;
        others.get(pass % others.len().max(1)).copied()
    }

    /// Reports a corrupt record, and fetches a replacement from `peer`.
    fn rot_found(
        &mut self,
        ctx: &mut StepContext,
        target: &Target,
        causal: Option<Digest>,
        peer: Option<NodeId>,
    ) {
        self.seen.rot_found += 1;
        let reason = "stored bytes do not match their digest".to_owned();
        ctx.corrupt_record(target.storage_key.clone(), reason);
        if let Some(peer) = peer {
            self.fetch_record(ctx, peer, target, causal, Reason::Rot);
        } else {
            self.has_missed_repair = true;
        }
    }
}

/// Checks a record against its own digest. Returns `None` if it does not decode.
fn check(key: Bytes, record: &crate::protocol::event::Record) -> Option<Checked> {
    let causal = codec::outline(&record.head).ok()?.digest();
    let content = codec::content_digest(&record.head).ok()?;
    Some(Checked { key, causal, content, is_valid: codec::is_sound(record) })
}
