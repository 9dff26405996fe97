//! Names the keys that have changed since a backup's cursor, without reading them.
//!
//! A backup must not miss a key even for a moment, so this is stricter than a feed. A slot needs the log of every
//! replica that the backup reads, under one plan and one boot of each. No key can then have moved, and no disk can
//! have been lost or rolled back. The reply names all other slots as unknown.
//!
//! ```text
//!   cursor   fingerprint of the plan and the keyspace │ for each log: 0, or 1 │ boot id │ position
//! ```
//!
//! It is not enough that a restarted node still has the cursor's last entry, as it is for a feed. Keys are read after
//! the cursor is taken, so restored disks may lack a delete that the backup has saved.

use super::{REQUESTS_MAX, overloaded};
use crate::base::id::{DiskId, Millis, NodeId, OpId};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::change_log::Position;
use crate::model::request::{
    BackupScope, Changes, ChangesReply, Item, Outcome, ResetCause, SCAN_PAGE_BYTES_MAX, UnknownSlots,
};
use crate::protocol::message::Message;
use crate::protocol::message::change_log::{LogMessage, LogPage, LogRequest};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coordinator::Coordinator;
use crate::request_path::origin::Origin;
use crate::runtime::step::{StepContext, Timer};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The logs that a backup needs.
struct Logs {
    /// The disk and the boot id of each node, unless it is down.
    boots: BTreeMap<NodeId, Option<(DiskId, u64)>>,
    fingerprint: [u8; blake3::OUT_LEN],
}

impl Logs {
    fn of(cluster_view: &ClusterView, entry: &KeyspaceEntry, scope: BackupScope) -> Result<Logs, ResetCause> {
        let (metadata, ring) = (cluster_view.metadata_service, cluster_view.ring);
        if !entry.settings.is_logged() {
            return Err(ResetCause::NoFeed);
        }
        if metadata.layout().phase().is_some() {
            return Err(ResetCause::Unavailable);
        }
        let mut conditions = BytesMut::new();
        conditions.varint(u64::from(entry.id.0));
        conditions.varint(entry.settings.feed_history.epoch);
        conditions.varint(metadata.metadata().head.generation);
        conditions.varint(metadata.layout().plan.0);
        conditions.put_u8(u8::from(scope.is_local));
        // Even a local backup reads an atomic key from a majority of all its copies.
        let reads_remote = !scope.is_local || entry.settings.policy == Policy::Atomic;
        let (copies, _) = metadata.replica_map(entry).factors();
        let mut boots = BTreeMap::new();
        for (index, member) in ring.nodes().iter().enumerate() {
            let has_keys = member.weight > 0.0 && copies.copies_in(member.datacenter) > 0;
            if !has_keys || (cluster_view.is_remote(member.id) && !reads_remote) {
                continue;
            }
            let boot = cluster_view.membership.boot_info_of(member.id);
            let boot = boot.filter(|_| cluster_view.is_up(member.id));
            conditions.varint(index as u64);
            boots.insert(member.id, boot.map(|boot| (boot.disk, boot.boot_id)));
        }
        if boots.values().all(Option::is_none) {
            return Err(ResetCause::Unavailable);
        }
        Ok(Logs { boots, fingerprint: *blake3::hash(&conditions).as_bytes() })
    }

    /// Returns the positions of a cursor that belong to the present boots of their nodes.
    fn positions(&self, cursor: &Bytes) -> Result<BTreeMap<NodeId, Position>, Malformed> {
        let mut positions = BTreeMap::new();
        if !cursor.starts_with(&self.fingerprint) {
            return Ok(positions);
        }
        let mut reader = Reader::new(cursor.slice(self.fingerprint.len()..));
        for (node, boot) in &self.boots {
            if reader.u8("presence")? == 0 {
                continue;
            }
            let (boot_id, position) = (reader.u64("boot")?, Position::read(&mut reader)?);
            if boot.is_some_and(|(_, present)| present == boot_id) {
                positions.insert(*node, position);
            }
        }
        Ok(positions)
    }
}

/// A request that waits for one page of each log.
pub(super) struct BackupPoll {
    origin: Origin,
    entry: Arc<KeyspaceEntry>,
    scope: BackupScope,
    logs: Logs,
    has_cursor: bool,
    /// The valid positions of the request's cursor.
    after: BTreeMap<NodeId, Position>,
    awaited: BTreeSet<NodeId>,
    pages: BTreeMap<NodeId, LogPage>,
    due: Millis,
}

impl BackupPoll {
    /// Returns the position after which a node's page begins, unless entries after the cursor may be missing.
    fn continued(&self, node: NodeId, page: &LogPage) -> Result<Position, ResetCause> {
        if !self.has_cursor {
            return Err(ResetCause::NoCursor);
        }
        let after = *self.after.get(&node).ok_or(ResetCause::OtherLogs)?;
        if after < page.trimmed {
            return Err(ResetCause::Trimmed);
        }
        let is_other_log = after.boots != page.end.boots || page.end < after;
        if is_other_log || page.entries.iter().any(|(_, entry)| entry.is_gap()) {
            return Err(ResetCause::Lost);
        }
        Ok(after)
    }

    fn reply(&self, cluster_view: &ClusterView) -> ChangesReply {
        let present = match Logs::of(cluster_view, &self.entry, self.scope) {
            Ok(logs) if logs.fingerprint == self.logs.fingerprint => logs,
            _ => return without_cursor(ResetCause::Unavailable),
        };
        let mut cursor = BytesMut::from(&self.logs.fingerprint[..]);
        let (mut keys, mut bytes, mut more) = (BTreeSet::new(), 0, false);
        let mut causes = BTreeMap::new();
        for (node, boot) in &self.logs.boots {
            let page = self.pages.get(node).filter(|_| present.boots.get(node) == Some(boot));
            let (Some(page), Some((_, boot_id))) = (page, *boot) else {
                causes.insert(*node, ResetCause::Unavailable);
                cursor.put_u8(0);
                continue;
            };
            let position = match self.continued(*node, page) {
                Ok(after) if bytes >= SCAN_PAGE_BYTES_MAX => after,
                Ok(_) => {
                    for (_, entry) in &page.entries {
                        bytes += entry.key.len();
                        keys.insert(entry.key.clone());
                    }
                    page.upto
                }
                Err(cause) => {
                    causes.insert(*node, cause);
                    page.end
                }
            };
            more |= position < page.end;
            cursor.put_u8(1);
            cursor.put_u64(boot_id);
            position.put(&mut cursor);
        }
        ChangesReply {
            items: keys.into_iter().map(|key| Item { key, got: None }).collect(),
            cursor: cursor.freeze(),
            reset: causes.values().next().copied(),
            more,
            unknown: self.slots_of(cluster_view, &causes),
            ..ChangesReply::default()
        }
    }

    /// Returns the wanted slots of which any of these nodes is a replica.
    fn slots_of(
        &self,
        cluster_view: &ClusterView,
        causes: &BTreeMap<NodeId, ResetCause>,
    ) -> Vec<UnknownSlots> {
        let mut unknown: Vec<UnknownSlots> = Vec::new();
        let (first, last) = self.scope.slots;
        for overlap in cluster_view.metadata_service.replica_map(&self.entry).overlaps_between(first, last) {
            if !overlap.read.iter().any(|node| causes.contains_key(node)) {
                continue;
            }
            let is_unavailable =
                overlap.read.iter().any(|node| causes.get(node) == Some(&ResetCause::Unavailable));
            match unknown.last_mut() {
                Some(before)
                    if before.last.0 + 1 == overlap.first.0 && before.is_unavailable == is_unavailable =>
                {
                    before.last = overlap.last
                }
                _ => unknown.push(UnknownSlots { first: overlap.first, last: overlap.last, is_unavailable }),
            }
        }
        unknown
    }
}

/// This is a reply and no failure, so that the backup lists the keys at once instead of trying again.
fn without_cursor(cause: ResetCause) -> ChangesReply {
    ChangesReply { reset: Some(cause), ..ChangesReply::default() }
}

impl Coordinator {
    /// Asks for the next page of each log that a backup needs.
    pub(super) fn poll_for_backup(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        origin: Origin,
        entry: Arc<KeyspaceEntry>,
        (changes, scope): (&Changes, BackupScope),
        due: Millis,
    ) {
        if self.feeds.backups.len() >= REQUESTS_MAX {
            return origin.refuse(ctx, overloaded());
        }
        let logs = match Logs::of(cluster_view, &entry, scope) {
            Ok(logs) => logs,
            Err(cause) => return origin.answer(ctx, Outcome::Changes(without_cursor(cause))),
        };
        let (op, after) = (ctx.op(), logs.positions(&changes.cursor).unwrap_or_default());
        let (has_cursor, mut awaited) = (!changes.cursor.is_empty(), BTreeSet::new());
        for (node, boot) in &logs.boots {
            let Some((disk, _)) = boot else { continue };
            awaited.insert(*node);
            let request = LogRequest {
                keyspace: entry.id,
                epoch: entry.settings.feed_history.epoch,
                disk: *disk,
                after: after.get(node).copied().unwrap_or(Position::END),
                slots: vec![scope.slots],
                entries_max: changes.limit,
                last_seen: None,
            };
            ctx.send(*node, Message::Log(ctx.plan, LogMessage::Read(op, request)));
        }
        ctx.set_timer(due, Timer::Feed(op));
        let poll = BackupPoll {
            origin,
            entry,
            scope,
            logs,
            has_cursor,
            after,
            awaited,
            pages: BTreeMap::new(),
            due,
        };
        self.feeds.backups.insert(op, poll);
    }

    /// Handles a member's page, or its failure to read one.
    pub(super) fn on_backup_page(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, from): (OpId, NodeId),
        page: Option<LogPage>,
    ) {
        let Some(poll) = self.feeds.backups.get_mut(&op) else { return };
        if !poll.awaited.remove(&from) {
            return;
        }
        // A rebuild stores keys without logging them.
        if let Some(page) = page.filter(|page| !page.is_rebuilding) {
            poll.pages.insert(from, page);
        }
        if poll.awaited.is_empty() {
            self.end_backup_poll(ctx, cluster_view, op);
        }
    }

    /// Replies to a backup's request, if there is one with this id.
    pub(super) fn end_backup_poll(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(poll) = self.feeds.backups.remove(&op) else { return };
        ctx.clear_timer(poll.due, Timer::Feed(op));
        let reply = poll.reply(cluster_view);
        poll.origin.answer(ctx, Outcome::Changes(reply));
    }
}
