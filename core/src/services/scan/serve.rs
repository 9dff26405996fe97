//! Answers a coordinator's request for the records, or the stretch of dead keys, in one run of slots.
//!
//! States that are only in memory are ignored, because a replica acknowledges nothing before storage shows it.

use super::{Answer, IN_FLIGHT_MAX, Pages, RECORDS_MAX, Range, Scans, Skip, Task, skip};
use crate::base::id::{NodeId, OpId};
use crate::base::mutant::mutant;
use crate::cluster::placement::Placement;
use crate::model::request::SCAN_BYTES_MAX;
use crate::model::storage_key;
use crate::protocol::event::{Rows, ScanPage};
use crate::protocol::message::Message;
use crate::runtime::step::{PageSize, StepContext};
use crate::services::anti_entropy::AntiEntropy;

/// The maximum size of a page with values.
const VALUES_BYTES_MAX: usize = SCAN_BYTES_MAX as usize + 1;

/// A request that is waiting for the disk.
pub(super) struct Reading {
    to: NodeId,
    op: OpId,
    range: Range,
    skip: Option<Skip>,
    was_complete: bool,
}

impl Answer {
    /// Returns this node's answer, given a page of its records in `range`.
    pub(super) fn of(ctx: &mut StepContext, page: ScanPage, range: &Range, skip: Option<Skip>) -> Answer {
        let upto = page.next.unwrap_or_else(|| range.end().clone());
        let answer = Answer { records: page.rows, upto, stretch: None };
        match skip {
            Some(skip) => answer.into_stretch(ctx, range, skip),
            None => answer,
        }
    }
}

impl<W> Scans<W> {
    /// Handles a [`Pages::Request`] or [`Pages::Skip`].
    pub(super) fn serve(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        trees: &AntiEntropy,
        from: NodeId,
        request: Pages,
    ) {
        match request {
            Pages::Request { op, range, .. } | Pages::Skip { op, range, .. } if !self.can_serve(&range) => {
                ctx.send(from, Message::Pages(ctx.plan, Pages::Unable { op }));
            }
            Pages::Request { op, mut range, records_max, bytes_max, with_values, only_conflicts } => {
                let was_complete = place.has_complete_data(&range.from, &range.to);
                // A slot that is not rebuilt may lack a conflict, so it must not be skipped.
                if only_conflicts && was_complete {
                    let Some(next) = trees.next_conflicts(ctx, &range) else {
                        let (records, in_full) = (Rows::default(), true);
                        return ctx.send(
                            from,
                            Message::Pages(ctx.plan, Pages::Reply { op, records, upto: range.to, in_full }),
                        );
                    };
                    range = next;
                }
                self.serving += 1;
                let task =
                    Task::Peer(Reading { to: from, op, range: range.clone(), skip: None, was_complete });
                let page = page(records_max as usize, bytes_max as usize, with_values);
                self.tasks.page(ctx, task, range, page);
            }
            Pages::Skip { op, range, skip } => {
                self.serving += 1;
                let was_complete = place.has_complete_data(&range.from, &range.to);
                let task = Task::Peer(Reading {
                    to: from,
                    op,
                    range: range.clone(),
                    skip: Some(skip),
                    was_complete,
                });
                self.tasks.page(ctx, task, range, skip::page(skip));
            }
            _ => {}
        }
    }

    /// Returns whether a peer's range lies within one keyspace, and this node has room for its request.
    fn can_serve(&self, range: &Range) -> bool {
        is_valid(range) && self.serving < IN_FLIGHT_MAX
    }

    /// Handles the end of a read. `page` is `None` if it failed or met damage.
    pub(super) fn scanned_for_peer(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        reading: Reading,
        page: Option<ScanPage>,
    ) {
        let Reading { to, op, range, skip, was_complete } = reading;
        self.serving -= 1;
        let in_full = is_in_full(ctx, place, &range, was_complete);
        let reply = match page.map(|page| Answer::of(ctx, page, &range, skip)) {
            Some(Answer { upto, stretch: Some(stretch), .. }) => {
                Pages::Skipped { op, stretch, upto, in_full }
            }
            Some(Answer { records, upto, stretch: None }) => Pages::Reply { op, records, upto, in_full },
            None => Pages::Unable { op },
        };
        ctx.send(to, Message::Pages(ctx.plan, reply));
    }
}

/// Returns whether a page counts, which needs complete data both before and after its read.
pub(super) fn is_in_full(ctx: &StepContext, place: &Placement, range: &Range, was_complete: bool) -> bool {
    mutant!(ctx, ListsUnfilled) || (was_complete && place.has_complete_data(&range.from, &range.to))
}

/// Returns whether a peer's range is not empty, and lies within one keyspace.
pub(super) fn is_valid(range: &Range) -> bool {
    let keyspace = storage_key::keyspace_of(&range.from);
    let (begin, end) = storage_key::objects(keyspace);
    keyspace.0 != 0 && range.from >= begin && range.to <= end && !range.is_empty()
}

pub(super) fn page(records: usize, bytes: usize, with_values: bool) -> PageSize {
    let (records, bytes) = (records.clamp(1, RECORDS_MAX), bytes.clamp(1, VALUES_BYTES_MAX));
    let size = if with_values { PageSize::records } else { PageSize::heads };
    size(records, bytes).in_rows()
}
