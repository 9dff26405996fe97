//! Names the keys that have changed since a backup's cursor, without reading them.
//!
//! A backup must not miss a key even for a moment, so this is stricter than a feed. It needs the log of every node
//! that the backup reads, and a cursor is valid only for one plan and one boot of each of them. No key can then have
//! moved, and no disk can have been lost or rolled back.
//!
//! ```text
//!   cursor   fingerprint of those conditions │ a position for each log
//! ```

use super::{REQUESTS_MAX, overloaded};
use crate::base::id::{DiskId, Millis, NodeId, OpId};
use crate::base::wire::{Reader, Writer};
use crate::model::catalog::{KeyspaceEntry, Policy, Protocol};
use crate::model::change_log::Position;
use crate::model::request::{
    BackupScope, Changes, ChangesReply, Item, Outcome, ResetCause, SCAN_PAGE_BYTES_MAX,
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
#[derive(PartialEq)]
struct Logs {
    disks: BTreeMap<NodeId, DiskId>,
    fingerprint: [u8; blake3::OUT_LEN],
}

impl Logs {
    fn of(cluster_view: &ClusterView, entry: &KeyspaceEntry, scope: BackupScope) -> Result<Logs, ResetCause> {
        let (metadata, ring) = (cluster_view.metadata_service, cluster_view.ring);
        if !entry.settings.is_logged() {
            return Err(ResetCause::NoFeed);
        }
        // A backup that has a cursor may need a format that earlier releases cannot read.
        if metadata.layout().phase().is_some() || metadata.catalog().protocol() < Protocol::V9 {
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
        let mut disks = BTreeMap::new();
        for member in ring.nodes() {
            let has_keys = member.weight > 0.0 && copies.copies_in(member.datacenter) > 0;
            if !has_keys || (cluster_view.is_remote(member.id) && !reads_remote) {
                continue;
            }
            let boot = cluster_view.membership.boot_info_of(member.id);
            let boot = boot.filter(|_| cluster_view.is_up(member.id)).ok_or(ResetCause::Unavailable)?;
            conditions.put_u64(boot.disk.0);
            conditions.put_u64(boot.boot_id);
            disks.insert(member.id, boot.disk);
        }
        if disks.is_empty() {
            return Err(ResetCause::Unavailable);
        }
        Ok(Logs { disks, fingerprint: *blake3::hash(&conditions).as_bytes() })
    }

    /// Returns the positions of a cursor, in the order of `disks`.
    fn positions(&self, cursor: &Bytes) -> Result<Vec<Position>, ResetCause> {
        if cursor.is_empty() {
            return Err(ResetCause::NoCursor);
        }
        if !cursor.starts_with(&self.fingerprint) {
            return Err(ResetCause::OtherLogs);
        }
        let mut reader = Reader::new(cursor.slice(self.fingerprint.len()..));
        (0..self.disks.len())
            .map(|_| Position::read(&mut reader).map_err(|_| ResetCause::OtherLogs))
            .collect()
    }
}

/// A request that waits for one page of each log.
pub(super) struct BackupPoll {
    origin: Origin,
    entry: Arc<KeyspaceEntry>,
    scope: BackupScope,
    logs: Logs,
    /// The positions of the request's cursor, or why it has none that are valid.
    after: Result<Vec<Position>, ResetCause>,
    pages: BTreeMap<NodeId, LogPage>,
    due: Millis,
}

impl BackupPoll {
    /// Returns the positions after which the pages begin, unless entries after those are missing.
    fn continued(&self) -> Result<Vec<Position>, ResetCause> {
        let positions = self.after.clone()?;
        for (after, page) in positions.iter().zip(self.pages.values()) {
            if *after < page.trimmed {
                return Err(ResetCause::Trimmed);
            }
            let is_other_log = after.boots != page.end.boots || page.end < *after;
            if is_other_log || page.entries.iter().any(|(_, entry)| entry.is_gap()) {
                return Err(ResetCause::Lost);
            }
        }
        Ok(positions)
    }

    fn reply(&self, cluster_view: &ClusterView) -> ChangesReply {
        let is_same = Logs::of(cluster_view, &self.entry, self.scope).is_ok_and(|logs| logs == self.logs);
        if !is_same || self.pages.len() < self.logs.disks.len() {
            return without_cursor(ResetCause::Unavailable);
        }
        let mut cursor = BytesMut::from(&self.logs.fingerprint[..]);
        let positions = match self.continued() {
            Ok(positions) => positions,
            Err(cause) => {
                for page in self.pages.values() {
                    page.end.put(&mut cursor);
                }
                return ChangesReply { cursor: cursor.freeze(), ..without_cursor(cause) };
            }
        };
        let (mut keys, mut bytes, mut more) = (BTreeSet::new(), 0, false);
        for (mut position, page) in positions.into_iter().zip(self.pages.values()) {
            if bytes < SCAN_PAGE_BYTES_MAX {
                for (_, entry) in &page.entries {
                    bytes += entry.key.len();
                    keys.insert(entry.key.clone());
                }
                position = page.upto;
            }
            more |= position < page.end;
            position.put(&mut cursor);
        }
        let items = keys.into_iter().map(|key| Item { key, got: None }).collect();
        ChangesReply { items, cursor: cursor.freeze(), more, ..ChangesReply::default() }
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
            return origin.refuse(ctx, cluster_view, overloaded());
        }
        let logs = match Logs::of(cluster_view, &entry, scope) {
            Ok(logs) => logs,
            Err(cause) => return origin.answer(ctx, cluster_view, Outcome::Changes(without_cursor(cause))),
        };
        let (op, after) = (ctx.op(), logs.positions(&changes.cursor));
        for (index, (node, disk)) in logs.disks.iter().enumerate() {
            let request = LogRequest {
                keyspace: entry.id,
                epoch: entry.settings.feed_history.epoch,
                disk: *disk,
                after: after.as_ref().map_or(Position::END, |positions| positions[index]),
                slots: vec![scope.slots],
                entries_max: changes.limit,
                last_seen: None,
            };
            ctx.send(*node, Message::Log(ctx.plan, LogMessage::Read(op, request)));
        }
        ctx.set_timer(due, Timer::Feed(op));
        let poll = BackupPoll { origin, entry, scope, logs, after, pages: BTreeMap::new(), due };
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
        if !poll.logs.disks.contains_key(&from) || poll.pages.contains_key(&from) {
            return;
        }
        // A rebuild stores keys without logging them.
        if let Some(page) = page.filter(|page| !page.is_rebuilding) {
            poll.pages.insert(from, page);
            if poll.pages.len() < poll.logs.disks.len() {
                return;
            }
        }
        self.end_backup_poll(ctx, cluster_view, op);
    }

    /// Replies to a backup's request, if there is one with this id.
    pub(super) fn end_backup_poll(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(poll) = self.feeds.backups.remove(&op) else { return };
        ctx.clear_timer(poll.due, Timer::Feed(op));
        let reply = poll.reply(cluster_view);
        poll.origin.answer(ctx, cluster_view, Outcome::Changes(reply));
    }
}
