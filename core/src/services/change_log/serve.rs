//! Answers requests for pages of a log. Nothing is kept between them.

use super::state::Loading;
use super::{ChangeLogs, LogView, Task};
use crate::base::id::{NodeId, OpId};
use crate::base::wire::Reader;
use crate::model::change_log::{LogEntry, Position};
use crate::model::storage_key;
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::protocol::message::Message;
use crate::protocol::message::change_log::{LogMessage, LogPage, LogRequest};
use crate::protocol::message::pages::Range;
use crate::runtime::step::{PageSize, StepContext};

/// The most entries that one page looks at.
pub(super) const ENTRIES_MAX: u32 = 4_096;
/// The maximum size of one page.
pub(super) const PAGE_BYTES: usize = 512 << 10;
/// The maximum number of pages that are read at a time.
const SERVING_MAX: usize = 1_024;

impl ChangeLogs {
    /// Handles a node's request for a page.
    pub(crate) fn serve(
        &mut self,
        ctx: &mut StepContext,
        view: LogView,
        (to, op): (NodeId, OpId),
        request: LogRequest,
    ) {
        // A node that could forget the setting in a crash would stop logging. Once it is durable, so is every batch
        // from before the log began.
        let has_epoch = view.metadata_service.by_id(request.keyspace).is_some_and(|entry| {
            entry.settings.feed_history.epoch == request.epoch
                && view.metadata_service.is_entry_durable(&entry)
        });
        let is_able = has_epoch
            && self.has_feed(request.keyspace)
            && self.loading == Loading::Done
            && view.membership.identity().now().disk == request.disk
            && self.serving < SERVING_MAX;
        if !is_able {
            return reply(ctx, (to, op), None);
        }
        let (end, log) = (self.end(), &self.logs[&request.keyspace]);
        if let Some(last_seen) = request.last_seen {
            if !self.is_known(view, request.keyspace, last_seen) {
                return self.find_last_seen(ctx, (to, op), request, last_seen);
            }
            if log.last_durable.is_none() {
                return self.write_placeholder(ctx, (to, op), request);
            }
        }
        let after = request.after.max(log.state.trimmed);
        if after >= log.last.min(end) {
            return reply(ctx, (to, op), self.page(view, &request, Vec::new(), end, end));
        }
        let (from, until) = storage_key::log_entries(request.keyspace, after, end);
        let size = PageSize::heads(request.entries_max.clamp(1, ENTRIES_MAX) as usize, PAGE_BYTES);
        self.serving += 1;
        let range = Range { from, to: until, backwards: false };
        self.tasks.page(ctx, Task::Page { to, op, request, end }, range, size);
    }

    pub(super) fn page_read(
        &mut self,
        ctx: &mut StepContext,
        view: LogView,
        requester: (NodeId, OpId),
        request: &LogRequest,
        end: Position,
        result: Result<ScanPage, StorageFailure>,
    ) {
        self.serving -= 1;
        let Some(read) = result.ok().filter(|page| page.damaged.is_empty()) else {
            return reply(ctx, requester, None);
        };
        let (mut entries, mut last) = (Vec::new(), request.after);
        for (key, record) in read.entries {
            let Some((_, position)) = storage_key::parse_log_entry(&key) else { continue };
            // An entry that does not decode may have named any key.
            let entry = LogEntry::read(&mut Reader::new(record.head)).unwrap_or_else(|_| LogEntry::gap());
            if request.wants(&entry) && !entry.is_placeholder() {
                entries.push((position, entry));
            }
            last = position;
        }
        let upto = if read.next.is_some() { last } else { end };
        reply(ctx, requester, self.page(view, request, entries, upto, end));
    }

    /// Completes a page. The trim position is taken last, because entries may have been removed during the read.
    pub(super) fn page(
        &self,
        view: LogView,
        request: &LogRequest,
        entries: Vec<(Position, LogEntry)>,
        upto: Position,
        end: Position,
    ) -> Option<LogPage> {
        let log = self.logs.get(&request.keyspace)?;
        let trimmed = log.state.trimmed;
        let last_entry = if request.last_seen.is_some() { log.last_durable } else { None };
        let (upto, end) = (upto.max(trimmed), end.max(trimmed));
        Some(LogPage {
            entries,
            upto,
            end,
            trimmed,
            is_rebuilding: view.membership.is_rebuilding(),
            last_entry,
        })
    }
}

pub(super) fn reply(ctx: &mut StepContext, (to, op): (NodeId, OpId), page: Option<LogPage>) {
    ctx.send(to, Message::Log(ctx.plan, LogMessage::Page(op, page)));
}
