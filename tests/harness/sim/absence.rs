//! A member that is away for longer than the others wait: they forget its disk, and it gives that up when it comes back.
//!
//! In: the atlas' leave (as for a lost disk: the copy is one that will not count). Out: a machine that is off, a process that is cut off
//! alone, or one that has booted where nobody hears it and serves alone. It comes back after the clients have ended, if need be.
//! Absent: who forgets whom, which is core's.

use super::faults::{FaultKind, Undo};
use super::machine::{Machine, Process};
use super::world::{Due, World};
use crate::properties::{Check, c12_disk};
use merganser_core::id::NodeId;
use merganser_core::layout::Layout;
use merganser_core::membership::RejoinReason;

/// Periods of gossip after which a member that is silent counts as down, by one that has no doubt in itself.
const DOWN_PERIODS: u64 = 19;
/// Those that doubt themselves take longer.
const DOUBT_US: u64 = 1_500_000;

impl World {
    /// A member leaves for long.
    pub(super) fn leave_for_long(&mut self, node: usize) {
        let down_us = DOWN_PERIODS * self.options.gossip_period_ms * 1_000;
        let lasts = down_us + self.options.forget_ms * 1_000 + self.fault_dice.between(0, DOUBT_US);
        let how = self.fault_dice.below(3);
        self.strike(FaultKind::LongAbsence, node, how);
        self.history.losses.disk_at_risk();
        self.back_us = self.now_us + lasts;
        let others = (0..self.machines.len()).filter(|other| *other != node);
        let links = others.flat_map(|other| [(node, other), (other, node)]).collect();
        if how > 0 {
            self.cut(links, lasts);
        }
        if how != 1 {
            self.die(node, "KI", None);
            // Cut off, it boots long before anybody hears of it.
            let after = if how == 0 { lasts } else { self.fault_dice.below(lasts / 2) };
            self.schedule(after, Due::Undo(Undo::Restart { node }));
        }
    }

    /// Whether a decree has given up the disk on which a machine runs.
    pub(super) fn is_given_up(&self, machine: &Machine) -> bool {
        let life = machine.process.as_ref().and_then(|process| process.node.life_of(machine.id));
        machine.was_given_up
            || life.is_some_and(|life| self.moves.layout.lost.get(&machine.id) == Some(&life.disk))
    }

    /// Whether the cluster has given all of these up, and has moved keys since, and none of them has heard of that. No change waits for such
    /// a node, so P6 does not hold for what they answer among themselves.
    pub(super) fn are_given_up_unawares(&self, replicas: &[NodeId]) -> bool {
        let is_unaware = |machine: &Machine| {
            let lags = |process: &Process| process.node.document().layout.plan < self.moves.layout.plan;
            self.is_given_up(machine) && machine.process.as_ref().is_some_and(lags)
        };
        let is_one =
            |id: &NodeId| self.machines.iter().any(|machine| machine.id == *id && is_unaware(machine));
        !replicas.is_empty() && replicas.iter().all(is_one)
    }

    /// A decree may give a disk up. Whoever lost one before has another by now: both disks may hold what no other does.
    pub(super) fn judge_lost(&mut self, before: &Layout, after: &Layout) -> Check {
        let is_new = |node| before.lost.get(&node) != after.lost.get(&node) && after.lost.contains_key(&node);
        if !before.nodes().any(is_new) {
            return Ok(());
        }
        self.history
            .acknowledgements
            .iter_mut()
            .for_each(|ack| ack.is_given_up |= ack.alone.is_some_and(is_new));
        let still_has = |machine: &Machine| {
            let life = machine.process.as_ref().and_then(|process| process.node.life_of(machine.id));
            // The disk with which a member has left holds nothing.
            !before.is_invited(machine.id)
                && life.is_some_and(|life| before.lost.get(&machine.id) == Some(&life.disk))
        };
        self.count("disk lost");
        c12_disk::on_lost(self.machines.iter().any(still_has))
    }

    /// A node gives its disk up. It is old, or a majority must say so: that it was forgotten, or that another process is the node, for
    /// which there was one. What a member said that has started again since is not known. Whether a node was away is judged when it is
    /// called down.
    pub(super) fn judge_given_up(&mut self, node: usize, reason: RejoinReason) -> Check {
        let machine = &self.machines[node];
        let (id, session) = (machine.id, self.session(node));
        let begun_us = machine.process.as_ref().map_or(0, |process| process.begun_us);
        let says_so = |process: &Process| {
            process.begun_us > begun_us
                || process.node.life_of(id).is_some_and(|life| life.session != session)
        };
        let asked = || self.machines.iter().filter(|other| other.id != id);
        let said = asked().filter(|other| other.process.as_ref().is_none_or(says_so)).count();
        let is_said = said >= (self.machines.len() / 2 + 1).min(asked().count());
        let is_right = match reason {
            // C31 has judged who chose the document.
            RejoinReason::Forgotten => machine.process.as_ref().is_some_and(|Process { node, .. }| {
                node.life_of(id).is_some_and(|life| node.document().layout.lost.get(&id) == Some(&life.disk))
            }),
            RejoinReason::OldDisk => {
                machine.is_rolled_back || is_said && (machine.displaced || node == self.machines.spare())
            }
        };
        c12_disk::on_given_up(&machine.name, reason, is_right)?;
        self.count(match reason {
            RejoinReason::Forgotten => "forgotten disk given up",
            RejoinReason::OldDisk => "old disk given up",
        });
        Ok(())
    }
}
