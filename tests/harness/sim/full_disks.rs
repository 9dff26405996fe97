//! Full disks as a production node meets them: storage gives up its ballast, and the members learn whose disks
//! are full. Any number of disks may be full at once, because replicas fill together.
//!
//! Only runs with `administration` have a ballast. In the others, a full disk fails every write (`faults`).

use super::faults::{FaultKind, Undo};
use super::world::{Due, World};
use merganser_core::base::id::NodeId;
use std::collections::BTreeSet;

/// The size of the ballast, which has room for the metadata changes of a few seconds, at a sector for each sync.
pub(super) const BALLAST_BYTES: u64 = 8 << 20;
/// The share of the operator's steps at which disks become full.
const FILL_PERMILLE: u64 = 15;
/// The shortest and the longest time for which they stay full.
const FULL_US: (u64, u64) = (300_000, 3_000_000);

impl World {
    /// Sometimes fills most disks for a while.
    pub(super) fn may_fill_disks(&mut self) {
        if !self.administration.rng.chance(FILL_PERMILLE) {
            return;
        }
        let lasts = self.administration.rng.between(FULL_US.0, FULL_US.1);
        for node in 0..self.machines.len() {
            if self.administration.rng.chance(850) {
                self.record_fault(FaultKind::FullDisk, node, lasts);
                self.fill_disk(node);
                self.schedule(lasts, Due::Undo(Undo::FreeDiskSpace { node }));
            }
        }
    }

    /// Leaves no free space on a machine's disk.
    pub(super) fn fill_disk(&mut self, node: usize) {
        self.limit_disk(node, 0);
    }

    /// Like [`World::fill_disk`], but leaves the space of a ballast that storage has yet to restore. A node that loses
    /// that space to another program can store nothing until it is freed (docs/how-to/troubleshoot.md).
    pub(super) fn fill_disk_except_ballast(&mut self, node: usize) {
        self.limit_disk(node, if self.lacks_ballast(node) { BALLAST_BYTES } else { 0 });
    }

    fn limit_disk(&mut self, node: usize, free_bytes: u64) {
        let machine = &mut self.machines[node];
        machine.disk_full = true;
        let used: u64 = machine.fs.files().iter().map(|(_, len)| *len).sum();
        machine.fs.set_capacity_bytes(Some(used + free_bytes));
    }

    fn lacks_ballast(&self, node: usize) -> bool {
        self.machines[node].process.as_ref().is_some_and(|process| process.db.is_full())
    }

    pub(super) fn free_disk(&mut self, node: usize) {
        self.machines[node].disk_full = false;
        self.machines[node].fs.heal();
    }

    /// Tells each node which of the disks that it hears of are full, as the server does.
    pub(super) fn report_full_disks(&mut self) {
        let full: Vec<usize> = (0..self.machines.len()).filter(|node| self.lacks_ballast(*node)).collect();
        if 2 * full.len() > self.machines.len() {
            self.count("most disks full");
        }
        for node in 0..self.machines.len() {
            let heard = full.iter().filter(|peer| **peer == node || !self.network.is_blocked(**peer, node));
            let heard: BTreeSet<NodeId> = heard.map(|peer| self.machines[*peer].id).collect();
            if let Some(process) = &mut self.machines[node].process {
                process.node.set_full_disks(heard);
            }
        }
        // Storage restores its ballast when it is polled.
        for node in full {
            self.schedule_disk_step(node);
        }
    }
}
