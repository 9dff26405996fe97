//! Answers a coordinator that reads ahead.
//!
//! The replica reads heads first, and then only as many values as fit. A page of storage always has one record,
//! so every node of the cluster could otherwise send a large value that the scan has no room for.
//!
//! A replica that is busy, is being rebuilt or finds damage does not reply, and so promises nothing.

use super::serve::{is_valid, page};
use super::{IN_FLIGHT_MAX, Pages, RECORDS_MAX, Range, Scans, Task};
use crate::base::id::{NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::rows::Rows;
use crate::cluster::placement::Placement;
use crate::model::version::codec;
use crate::protocol::event::ScanPage;
use crate::protocol::message::Message;
use crate::protocol::message::pages::{AheadReply, AheadRequest};
use crate::runtime::step::{PageSize, StepContext};

/// A request that is waiting for the disk.
pub(super) struct Reading {
    requester: NodeId,
    op: OpId,
    range: Range,
    values_bytes_max: usize,
    /// Whether this is the second read, which includes values.
    has_values: bool,
}

/// Returns whether this node may answer for all of its slots. It may not while any of them is being rebuilt (R17).
fn is_complete(ctx: &StepContext, place: &Placement) -> bool {
    !place.members.is_rebuilding || mutant!(ctx, ListsUnfilled)
}

/// Returns how many of the first records fit into `bytes_max` together with their values.
fn fitting(heads: &Rows, bytes_max: usize) -> usize {
    let mut bytes: usize = 0;
    for (nth, row) in heads.iter().enumerate() {
        let Ok((_, body_bytes)) = codec::outline_with_size(&heads.share(row.head)) else { return nth };
        bytes = bytes.saturating_add(row.key.len() + row.head.len()).saturating_add(body_bytes);
        if bytes > bytes_max {
            return nth;
        }
    }
    heads.count()
}

impl<W> Scans<W> {
    /// Handles a request from another node or from this one.
    pub(super) fn serve_ahead(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        requester: NodeId,
        request: AheadRequest,
    ) {
        let AheadRequest { op, from, to, records_max, heads_bytes_max, values_bytes_max } = request;
        let range = Range { from, to, backwards: false };
        if is_valid(&range) && is_complete(ctx, place) && self.serving_ahead < IN_FLIGHT_MAX {
            let values_bytes_max = values_bytes_max as usize;
            let reading = Reading { requester, op, range, values_bytes_max, has_values: false };
            self.begin_reading(ctx, reading, page(records_max as usize, heads_bytes_max as usize, false));
        }
    }

    fn begin_reading(&mut self, ctx: &mut StepContext, reading: Reading, size: PageSize) {
        self.serving_ahead += 1;
        let range = reading.range.clone();
        self.tasks.page(ctx, Task::Ahead(reading), range, size);
    }

    /// Handles the end of a read. `found` is `None` if it failed or met damage.
    pub(super) fn scanned_ahead(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        mut reading: Reading,
        found: Option<ScanPage>,
    ) {
        self.serving_ahead -= 1;
        let Some(ScanPage { rows, next, .. }) = found.filter(|_| is_complete(ctx, place)) else { return };
        let upto = next.unwrap_or_else(|| reading.range.to.clone());
        let values = if reading.has_values { 0 } else { fitting(&rows, reading.values_bytes_max) };
        if values > 0 {
            reading.range.to = rows.iter().nth(values).map_or(upto, |row| rows.share(row.key));
            reading.has_values = true;
            let size = page(RECORDS_MAX, reading.values_bytes_max.saturating_add(1), true);
            return self.begin_reading(ctx, reading, size);
        }
        let reply = AheadReply { op: reading.op, records: rows, upto, has_values: reading.has_values };
        ctx.send(reading.requester, Message::Pages(ctx.plan, Pages::Ahead(reply)));
    }
}
