//! The `LongAbsence` fault: a member is offline so long that the cluster forgets its disk, which it must
//! abandon when it returns.
//!
//! The member is powered off, partitioned from all others, or restarted inside a partition where it serves
//! alone. It may return after the clients have finished. The fault is allowed only when a disk may be lost,
//! because its copy will no longer count.

use super::faults::{FaultKind, Undo};
use super::machine::{Machine, Process};
use super::world::{Due, World};
use crate::exemptions::Exemption;
use crate::properties::{Check, c12_disk};
use merganser_core::base::id::NodeId;
use merganser_core::cluster::membership::RejoinReason;
use merganser_core::model::layout::Layout;

/// Gossip periods after which a healthy node marks a silent member down.
const DOWN_PERIODS: u64 = 19;
/// Extra time for nodes that doubt their own health, and so wait longer.
const DOUBT_US: u64 = 1_500_000;

impl World {
    /// Takes a member offline for long enough to be forgotten.
    pub(super) fn leave_for_long(&mut self, node: usize) {
        let down_us = DOWN_PERIODS * self.options.gossip_period_ms * 1_000;
        let lasts = down_us + self.options.forget_ms * 1_000 + self.fault_rng.between(0, DOUBT_US);
        let how = self.fault_rng.below(3);
        self.record_fault(FaultKind::LongAbsence, node, how);
        self.history.losses.disk_at_risk();
        self.back_us = self.now_us + lasts;
        let others = (0..self.machines.len()).filter(|other| *other != node);
        let links = others.flat_map(|other| [(node, other), (other, node)]).collect();
        if how > 0 {
            self.block_links(links, lasts);
        }
        if how != 1 {
            self.kill(node, "KI", None);
            // Inside a partition, the node restarts long before the others can reach it.
            let after = if how == 0 { lasts } else { self.fault_rng.below(lasts / 2) };
            self.schedule(after, Due::Undo(Undo::Restart { node }));
        }
    }

    /// Returns whether a decree has declared the machine's current disk lost.
    pub(super) fn is_declared_lost(&self, machine: &Machine) -> bool {
        let boot_info = machine.process.as_ref().and_then(|process| process.node.boot_info_of(machine.id));
        machine.was_declared_lost
            || boot_info
                .is_some_and(|boot_info| self.moves.layout.lost.get(&machine.id) == Some(&boot_info.disk))
    }

    /// Returns whether all `replicas` were declared lost, keys have moved since, and none of them has learned
    /// that. Membership changes do not wait for such nodes, so freshness (P6) does not hold for reads that
    /// only they answer.
    pub(super) fn are_unknowingly_lost(&self, replicas: &[NodeId]) -> bool {
        let is_unaware = |machine: &Machine| {
            let lags = |process: &Process| process.node.metadata().layout.plan < self.moves.layout.plan;
            self.is_declared_lost(machine) && machine.process.as_ref().is_some_and(lags)
        };
        let is_one =
            |id: &NodeId| self.machines.iter().any(|machine| machine.id == *id && is_unaware(machine));
        !replicas.is_empty() && replicas.iter().all(is_one)
    }

    /// Checks a decree that may declare a disk lost. Any member that lost a disk earlier must have a new one
    /// by now, because two lost disks may hold the only copies of a write.
    pub(super) fn check_lost_disks(&mut self, before: &Layout, after: &Layout) -> Check {
        let is_new = |node| before.lost.get(&node) != after.lost.get(&node) && after.lost.contains_key(&node);
        let Some(lost) = before.members.iter().find(|member| is_new(member.ring.id)) else { return Ok(()) };
        self.check_forgotten(&lost.name)?;
        for node in (0..self.machines.len()).filter(|node| is_new(self.machines[*node].id)) {
            self.history.losses.declared_lost(self.now_us, node);
        }
        self.history
            .acknowledgements
            .iter_mut()
            .for_each(|ack| ack.is_disk_abandoned |= ack.alone.is_some_and(is_new));
        let still_has = |machine: &Machine| {
            let boot_info =
                machine.process.as_ref().and_then(|process| process.node.boot_info_of(machine.id));
            // The disk of a member that has left holds no data.
            !before.is_invited(machine.id)
                && boot_info.is_some_and(|boot_info| before.lost.get(&machine.id) == Some(&boot_info.disk))
        };
        self.count("disk lost");
        c12_disk::on_lost(self.machines.iter().any(still_has))
    }

    /// Checks that a node is right to abandon its disk.
    ///
    /// The disk must be an old copy, or a majority must have reported that the node was forgotten or replaced
    /// by a duplicate process that really existed. Members that have restarted since count as having reported
    /// it, because their answer is unknown. Whether a node really was offline is checked when it is marked
    /// down.
    pub(super) fn check_disk_abandoned(&mut self, node: usize, reason: RejoinReason) -> Check {
        let machine = &self.machines[node];
        let (id, boot_id) = (machine.id, self.boot_id_of(node));
        let begun_us = machine.process.as_ref().map_or(0, |process| process.begun_us);
        let says_so = |process: &Process| {
            process.begun_us > begun_us
                || process.node.boot_info_of(id).is_some_and(|boot_info| boot_info.boot_id != boot_id)
        };
        let asked = || self.machines.iter().filter(|other| other.id != id);
        let said = asked().filter(|other| other.process.as_ref().is_none_or(says_so)).count();
        let is_said = said >= (self.machines.len() / 2 + 1).min(asked().count());
        let is_right = match reason {
            // C31 has already checked that this metadata was chosen correctly.
            RejoinReason::Forgotten => machine.process.as_ref().is_some_and(|Process { node, .. }| {
                node.boot_info_of(id)
                    .is_some_and(|boot_info| node.metadata().layout.lost.get(&id) == Some(&boot_info.disk))
            }),
            RejoinReason::OldDisk => {
                machine.is_rolled_back
                    || Exemption::DuplicateProcess
                        .applies_if(is_said && (machine.displaced || node == self.machines.spare()))
            }
        };
        c12_disk::on_disk_abandoned(&machine.name, reason, is_right)?;
        self.count(match reason {
            RejoinReason::Forgotten => "forgotten disk given up",
            RejoinReason::OldDisk => "old disk given up",
        });
        Ok(())
    }
}
