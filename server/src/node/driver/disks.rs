//! Watches this node's disk, exchanges its state with the peers, and tells core which disks are full or stalled.

use super::stalls::Pending;
use super::{Driver, Link};
use crate::node::inbox::Input;
use merganser_core::base::id::{Millis, NodeId};
use merganser_core::model::chunk::DiskUse;
use merganser_proto::internal::v1::{Messages, StorageReport, frame};
use std::collections::BTreeMap;

/// Interval at which the disk is measured.
const PERIOD_MS: u64 = 1_000;
const MIB: u64 = 1 << 20;

/// What this node knows of the members' disks.
#[derive(Default)]
pub(super) struct Disks {
    /// The latest reports of this node and its linked peers.
    pub(super) reports: BTreeMap<NodeId, StorageReport>,
    measured_at: Millis,
    was_full: bool,
    was_stalled: bool,
    pub(super) writes: Pending,
    /// The reads that no cache could answer.
    pub(super) reads: Pending,
}

impl Disks {
    /// Records the work that an iteration's inputs complete. This comes before the disk is judged, because the event
    /// loop itself may have kept them waiting.
    pub(super) fn note_finished(&mut self, now: Millis, inputs: &[Input]) {
        for input in inputs {
            match input {
                Input::Committed { tickets, .. } => {
                    for ticket in tickets {
                        self.writes.finish(now, *ticket);
                    }
                }
                Input::ReadDone { ticket, .. } => self.reads.finish(now, *ticket),
                _ => {}
            }
        }
    }

    pub(super) fn is_stalled(&self, now: Millis) -> bool {
        self.writes.is_stalled(now) || self.reads.is_stalled(now)
    }

    /// Makes the next iteration measure the disk.
    pub(super) fn measure_soon(&mut self) {
        self.measured_at = Millis(0);
    }
}

impl Driver {
    /// Measures the disk once per period, and at once when it becomes full or stalled, or stops being so.
    pub(super) fn watch_disk(&mut self, now: Millis) {
        let (disks, full) = (&mut self.state.disks, self.db.is_full());
        let stalled = disks.is_stalled(now);
        if now.since(disks.measured_at) < PERIOD_MS && full == disks.was_full && stalled == disks.was_stalled
        {
            return;
        }
        (disks.measured_at, disks.was_full, disks.was_stalled) = (now, full, stalled);
        let (metrics, available_bytes) = (self.db.metrics(), self.db.available_bytes());
        let stored_bytes = metrics.table_bytes + metrics.memtable_bytes;
        self.node.set_disk_usage(DiskUse { stored_bytes, keys: metrics.table_keys, available_bytes });

        // Rounding spares an idle node most reports.
        let report = StorageReport {
            full,
            stalled,
            data_bytes: stored_bytes,
            free_bytes: (available_bytes != u64::MAX).then_some(available_bytes / MIB * MIB),
            lacking_bytes: self.db.lacking_bytes().next_multiple_of(MIB),
            last_backup_ms: self.metrics.last_backup_timestamp_ms.get(),
        };
        if disks.reports.insert(self.directory.this, report) != Some(report) {
            for link in self.state.links.values() {
                send(link, report);
            }
            self.publish_disks();
        }
    }

    /// Sends this node's report over a new link, and drops what the peer reported over an earlier one.
    pub(super) fn start_storage_reports(&mut self, peer: NodeId) {
        self.forget_storage_report(peer);
        if let Some(link) = self.state.links.get(&peer)
            && let Some(report) = self.state.disks.reports.get(&self.directory.this)
        {
            send(link, *report);
        }
    }

    /// Stores a peer's report, unless its link was refused or replaced.
    pub(super) fn storage_reported(&mut self, from: NodeId, link: u64, report: StorageReport) {
        if self.state.links.get(&from).is_some_and(|current| current.number == link) {
            let before = self.state.disks.reports.insert(from, report).unwrap_or_default();
            if before.full != report.full || before.stalled != report.stalled {
                self.publish_disks();
            }
        }
    }

    pub(super) fn forget_storage_report(&mut self, peer: NodeId) {
        self.state.disks.reports.remove(&peer);
        self.publish_disks();
    }

    fn publish_disks(&mut self) {
        let full = self.state.disks.reports.iter().filter(|(_, report)| report.full);
        self.node.set_full_disks(full.map(|(node, _)| *node).collect());
        let stalled = self.state.disks.reports.iter().filter(|(_, report)| report.stalled);
        self.node.set_stalled_disks(stalled.map(|(node, _)| *node).collect());
    }
}

fn send(link: &Link, report: StorageReport) {
    link.outbox.push_first(frame::Frame::Messages(Messages { storage: Some(report), ..Messages::default() }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_core::base::id::Ticket;

    #[test]
    fn a_disk_whose_results_wait_is_not_stalled() {
        let mut disks = Disks::default();
        disks.writes.begin(Millis(0), Ticket(1));
        disks.writes.begin(Millis(0), Ticket(2));
        disks.reads.begin(Millis(0), Ticket(3));
        let inputs = [
            Input::Committed { tickets: vec![Ticket(1)], result: Ok(()) },
            Input::ReadDone { ticket: Ticket(3), result: Ok(None) },
        ];
        disks.note_finished(Millis(1_000), &inputs);
        assert!(!disks.is_stalled(Millis(1_000)));
        assert!(disks.is_stalled(Millis(2_000)));
    }
}
