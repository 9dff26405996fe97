//! Asks each node at once for the kept counts of all the runs of slots that it would be asked for in turn.
//!
//! Nothing waits for the replies. A run whose counts have not arrived, or are not known without reading it, gets
//! an ordinary request.

use super::{last_held, ranked};
use crate::base::id::{NodeId, OpId};
use crate::base::ring::Slot;
use crate::cluster::placement::Placement;
use crate::model::request::Counts;
use crate::model::storage_key;
use crate::protocol::message::Message;
use crate::protocol::message::census::{CountRequest, RUNS_MAX};
use crate::runtime::step::StepContext;
use crate::services::scan::ScanRequest;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The runs that one page has requested under the current plan.
#[derive(Default)]
pub(super) struct Batch {
    /// The runs of each outstanding request.
    asked: BTreeMap<(NodeId, OpId), Vec<(Slot, Slot)>>,
    /// The last slot and the counts of each answered run, by its first slot.
    known: BTreeMap<Slot, (Slot, Counts)>,
    /// The last slot of the last run.
    last: Option<Slot>,
}

impl Batch {
    /// Requests the next runs of a nonempty range, unless it still begins within this batch.
    pub(super) fn ask(&mut self, ctx: &mut StepContext, place: &Placement, wanted: &ScanRequest) {
        let ScanRequest { entry, range, .. } = wanted;
        let (mut first, end) = (storage_key::slot_at(&range.from), storage_key::last_slot_before(&range.to));
        if first >= end || self.last >= Some(first) {
            return;
        }
        *self = Batch::default();
        let mut by_replica: BTreeMap<NodeId, Vec<(Slot, Slot)>> = BTreeMap::new();
        for nth in 0..RUNS_MAX {
            let Some(replica) =
                ranked(place, entry, first).into_iter().rfind(|node| place.is_reachable(*node))
            else {
                break;
            };
            let last = last_held(place, entry, replica, first).min(end);
            // An ordinary request counts the first run, which may begin within a slot.
            if nth > 0 {
                by_replica.entry(replica).or_default().push((first, last));
            }
            self.last = Some(last);
            if last == end {
                break;
            }
            first = Slot(last.0 + 1);
        }
        for (replica, runs) in by_replica {
            let (op, from, to) = (ctx.op(), range.from.clone(), range.to.clone());
            self.asked.insert((replica, op), runs.clone());
            ctx.send(
                replica,
                Message::Count(ctx.plan, CountRequest { op, from, to, may_subtract: false, runs }),
            );
        }
    }

    /// Keeps a reply if it answers a request of this batch.
    pub(super) fn receive(&mut self, from: NodeId, op: OpId, counts: &[Option<Counts>]) {
        let Some(runs) = self.asked.remove(&(from, op)) else { return };
        for ((first, last), counts) in runs.into_iter().zip(counts) {
            if let Some(counts) = counts {
                self.known.insert(first, (last, *counts));
            }
        }
    }

    /// Takes the end and the counts of the run with which the range begins, if they are known.
    pub(super) fn take(&mut self, ScanRequest { entry, range, .. }: &ScanRequest) -> Option<(Bytes, Counts)> {
        let first = storage_key::slot_at(&range.from);
        let (last, counts) = self.known.remove(&first)?;
        let (from, to) = storage_key::slots(entry.id, first, last);
        (from == range.from && to <= range.to).then_some((to, counts))
    }
}
