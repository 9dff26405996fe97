//! Notices that this disk was rolled back since a consumer's last request.
//!
//! Each page names the log's newest durable entry, and the consumer's next request sends that position back. Positions
//! never repeat, so a log that lacks the entry is an older copy, however much has been written to it since.
//!
//! The position up to which the consumer has read would not do. It may lie before the copy was taken, although the
//! consumer has been sent later values through those old entries.
//!
//! The check costs one read for each consumer after a restart. A stored list of boot ids would also reveal copies of
//! stopped nodes, but not a file system snapshot from the middle of a boot.

use super::serve::{PAGE_BYTES, reply};
use super::{ChangeLogs, LogView, Task};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::model::change_log::{LogEntry, Position};
use crate::model::storage_key;
use crate::protocol::event::{Durability, Effect, ScanPage, StorageFailure};
use crate::protocol::message::change_log::LogRequest;
use crate::runtime::step::{PageSize, StepContext};

impl ChangeLogs {
    /// Returns whether an entry need not be looked for, because this process wrote it or the log was trimmed past it.
    /// A trim after a rollback resets the consumer by itself.
    pub(super) fn is_known(&self, view: LogView, keyspace: KeyspaceId, entry: Position) -> bool {
        let of_this_boot = Position::first_sequence(view.membership.boot_id())..=self.latest.sequence;
        of_this_boot.contains(&entry.sequence)
            || self.logs.get(&keyspace).is_some_and(|log| entry <= log.state.trimmed)
    }

    pub(super) fn find_last_seen(
        &mut self,
        ctx: &mut StepContext,
        requester: (NodeId, OpId),
        request: LogRequest,
        last_seen: Position,
    ) {
        let from = storage_key::log_entry(request.keyspace, last_seen);
        let to = storage_key::after(&from);
        self.serving += 1;
        self.tasks.scan(
            ctx,
            Task::FindLastSeen(requester, request),
            (from, to),
            PageSize::heads(1, PAGE_BYTES),
        );
    }

    /// Serves the request if the log has its entry, and otherwise answers with a gap.
    pub(super) fn last_seen_read(
        &mut self,
        ctx: &mut StepContext,
        view: LogView,
        requester: (NodeId, OpId),
        request: LogRequest,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.serving -= 1;
        let Some(read) = result.ok().filter(|page| page.damaged.is_empty()) else {
            return reply(ctx, requester, None);
        };
        let was_just_trimmed =
            request.last_seen.is_some_and(|entry| self.is_known(view, request.keyspace, entry));
        if read.entries.is_empty() && !was_just_trimmed {
            let end = self.end();
            return reply(ctx, requester, self.page(view, &request, vec![(end, LogEntry::gap())], end, end));
        }
        self.serve(ctx, view, requester, LogRequest { last_seen: Some(Position::START), ..request });
    }

    /// Gives a log its first entry of this boot, so that a page has one to name.
    pub(super) fn write_placeholder(
        &mut self,
        ctx: &mut StepContext,
        requester: (NodeId, OpId),
        request: LogRequest,
    ) {
        let (keyspace, entry) = (request.keyspace, LogEntry::placeholder(request.disk));
        self.serving += 1;
        let ticket = self.tasks.ticket(ctx, Task::Placeholder(requester, request));
        let ops = vec![self.append(ticket, keyspace, &entry)];
        ctx.effects.push(Effect::Write { ticket, ops, durability: Durability::Sync });
    }

    pub(super) fn placeholder_written(
        &mut self,
        ctx: &mut StepContext,
        view: LogView,
        requester: (NodeId, OpId),
        mut request: LogRequest,
        is_ok: bool,
    ) {
        self.serving -= 1;
        if !is_ok {
            // A disk that refuses writes can still be read. The consumer keeps the entry that it has.
            request.last_seen = None;
        }
        self.serve(ctx, view, requester, request);
    }
}
