//! Fault injection: the kinds of faults, their duration, and the limits on combining them (the *fault
//! atlas*).
//!
//! Faults stay within what N and W tolerate. Any number of machines may lose power, because acknowledged
//! writes are synced. One disk at a time may be lost permanently, and the next only after all replicas were
//! equal again. A majority usually stays up, so that the run makes progress. Ordinary message loss and delay
//! are in `network.rs`.

use super::machine::Trip;
use super::trace::Code;
use super::world::{Due, World};
use crate::properties::Check;
use merganser_storage::fs::sim::{Fault, FaultEffect, OpKind, SimFs};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The process dies; what it wrote stays in the page cache.
    Kill,
    /// A machine loses power, at a random time or right after it sent a state. Unsynced data is lost, partly
    /// lost or torn.
    PowerLoss,
    /// All machines lose power at once.
    Blackout,
    /// A clean shutdown, and a start some time later.
    Shutdown,
    /// A clean shutdown, a restart, and a power loss right after the first states are sent. This leaks
    /// unsynced dots of a resumed actor.
    ShutdownThenPowerLoss,
    /// The process is paused, and then receives all pending messages at once.
    Pause,
    /// A network partition splits the nodes into two groups.
    Partition,
    /// One direction of one link is blocked.
    OneWayPartition,
    /// One direction of one link has a long delay.
    Clog,
    /// A clock jumps forwards or backwards by seconds, or jumps far away and returns after a while.
    ClockJump,
    /// A disk takes thirty times as long.
    SlowDisk,
    /// A sync fails, and its pages are marked clean but lost. The process then exits.
    FailedSync,
    /// A disk write fails. The process then exits.
    FailedWrite,
    /// The disk is full, for a while or just for the write of a state that was sent.
    FullDisk,
    /// A working link is reported as down.
    FalseLinkDown,
    /// A disk is lost permanently, and its machine restarts empty. Allowed again only after all replicas are
    /// equal.
    DiskLoss,
    /// No plugin answers anywhere.
    PluginOutage,
    /// One direction of one link is blocked, but the link is not reported as down.
    SilentOneWay,
    /// A disk is copied, and its machine later restarts from that copy. Limited like `DiskLoss`.
    RolledBackDisk,
    /// A bit flips in a table on disk. Limited like `DiskLoss`.
    BitRot,
    /// All primaries of a key are partitioned from the other nodes, so that fallback replicas coordinate on
    /// the other side.
    ReplicasAway,
    /// A machine is started on a copy of another member's disk. It must refuse to start, and then gets an
    /// empty disk. Limited like `DiskLoss`.
    AnothersDisk,
    /// A duplicate process of a member starts on another machine, with an empty disk or a copy of the
    /// member's disk.
    SecondProcess,
    /// A member is off, partitioned or serving alone for long enough to be forgotten. Limited like
    /// `DiskLoss`.
    LongAbsence,
}

impl FaultKind {
    /// All kinds of faults.
    pub const ALL: [FaultKind; 24] = [
        FaultKind::Kill,
        FaultKind::PowerLoss,
        FaultKind::Blackout,
        FaultKind::Shutdown,
        FaultKind::ShutdownThenPowerLoss,
        FaultKind::Pause,
        FaultKind::Partition,
        FaultKind::OneWayPartition,
        FaultKind::Clog,
        FaultKind::ClockJump,
        FaultKind::SlowDisk,
        FaultKind::FailedSync,
        FaultKind::FailedWrite,
        FaultKind::FullDisk,
        FaultKind::FalseLinkDown,
        FaultKind::DiskLoss,
        FaultKind::PluginOutage,
        FaultKind::SilentOneWay,
        FaultKind::RolledBackDisk,
        FaultKind::BitRot,
        FaultKind::ReplicasAway,
        FaultKind::AnothersDisk,
        FaultKind::SecondProcess,
        FaultKind::LongAbsence,
    ];

    /// Returns this kind's bit in `Options::faults`.
    pub fn bit(self) -> u64 {
        1 << (self as u64)
    }

    /// Returns the mask of all kinds.
    pub fn mask_all() -> u64 {
        FaultKind::ALL.iter().fold(0, |mask, kind| mask | kind.bit())
    }
}

/// A scheduled action that ends or follows up a fault.
pub(super) enum Undo {
    Restart { node: usize },
    RejoinEmpty { node: usize, boot: u64 },
    Left { node: usize, boot: u64 },
    Verify { node: usize },
    Resume { node: usize },
    PowerLoss { node: usize },
    HealLinks { links: Vec<(usize, usize)> },
    Unclog { from: usize, to: usize },
    FastDisk { node: usize },
    FreeDiskSpace { node: usize },
    LinkUp { node: usize, peer: usize },
    PluginsAnswer,
    ClockRight { node: usize },
}

impl World {
    /// Injects a random fault if the atlas allows it, and schedules the next one.
    pub(super) fn fault(&mut self) -> Check {
        if !self.faults_enabled {
            return Ok(());
        }
        let period = self.options.fault_period_us;
        let next = self.fault_rng.between(period / 4, period * 2);
        self.schedule(next, Due::Fault);
        let kinds: Vec<FaultKind> =
            FaultKind::ALL.into_iter().filter(|kind| self.options.allows(*kind)).collect();
        let Some(kind) = self.fault_rng.pick(&kinds).copied() else { return Ok(()) };
        let node = self.fault_rng.below(self.machines.len() as u64) as usize;
        let lasts = self.fault_rng.between(self.options.fault_us_min.max(1_000), self.options.fault_us_max);
        self.inject(kind, node, lasts)
    }

    fn inject(&mut self, kind: FaultKind, node: usize, lasts: u64) -> Check {
        let up = self.machines[node].process.is_some() && self.machines[node].paused_until_us.is_none();
        let peer =
            (node + 1 + self.fault_rng.below(self.machines.len() as u64 - 1) as usize) % self.machines.len();
        match kind {
            FaultKind::Kill if up && self.may_stop() => {
                self.record_fault(kind, node, lasts);
                self.kill(node, "KI", None);
                self.schedule(lasts, Due::Undo(Undo::Restart { node }));
            }
            FaultKind::PowerLoss if up && self.may_stop() && self.fault_rng.chance(300) => {
                self.record_fault(kind, node, lasts);
                self.machines[node].tripwire = Some((self.fault_rng.between(1, 6), Trip::PowerLoss));
            }
            FaultKind::PowerLoss if up && self.may_stop() => {
                self.record_fault(kind, node, lasts);
                let seed = self.fault_rng.next();
                self.kill(node, "PW", Some(seed));
                self.schedule(lasts, Due::Undo(Undo::Restart { node }));
            }
            FaultKind::Blackout if self.fault_rng.chance(300) => {
                self.record_fault(kind, node, lasts);
                for node in 0..self.machines.len() {
                    let seed = self.fault_rng.next();
                    if self.machines[node].process.is_some() {
                        self.kill(node, "PW", Some(seed));
                        let after = lasts + self.fault_rng.below(50_000);
                        self.schedule(after, Due::Undo(Undo::Restart { node }));
                    }
                }
            }
            FaultKind::Shutdown | FaultKind::ShutdownThenPowerLoss if up && self.may_stop() => {
                self.record_fault(kind, node, lasts);
                self.shut_down(node)?;
                self.schedule(lasts, Due::Undo(Undo::Restart { node }));
                if kind == FaultKind::ShutdownThenPowerLoss {
                    self.machines[node].tripwire = Some((self.fault_rng.between(1, 4), Trip::PowerLoss));
                }
            }
            FaultKind::Pause if up && self.may_stop() => {
                self.end_second_of(node);
                self.record_fault(kind, node, lasts);
                self.trace
                    .note(self.now_us, "PA", [node as u64, lasts, 0], || format!("n{node} for {lasts} us"));
                self.machines[node].paused_until_us = Some(self.now_us + lasts);
                self.pause_heartbeat(node, lasts);
                self.schedule(lasts, Due::Undo(Undo::Resume { node }));
                self.links_down(node);
            }
            FaultKind::Partition => {
                let side = self.fault_rng.between(1, (1 << self.machines.len()) - 2);
                self.record_fault(kind, node, side);
                self.partition(side, lasts);
            }
            FaultKind::ReplicasAway => {
                let key = self.fault_rng.below(self.history.keys.len() as u64) as usize;
                let replicas = self.primaries(key);
                let side =
                    replicas.iter().filter_map(|id| self.node_of(*id)).fold(0, |side, a| side | 1 << a);
                self.record_fault(kind, node, side);
                self.partition(side, lasts);
            }
            FaultKind::OneWayPartition => {
                self.record_fault(kind, node, peer as u64);
                self.block_links(vec![(node, peer)], lasts);
            }
            FaultKind::Clog => {
                self.record_fault(kind, node, peer as u64);
                let delay = self.fault_rng.between(10_000, 400_000);
                self.network.clog(node, peer, delay);
                self.schedule(lasts, Due::Undo(Undo::Unclog { from: node, to: peer }));
            }
            FaultKind::ClockJump => {
                let skew = self.fault_rng.below(6_000) as i64 - 3_000;
                self.record_fault(kind, node, skew.unsigned_abs());
                self.atomic.clock_jumped();
                if skew % 4 == 0 {
                    let off = [3_600_000, -3_600_000, 9_000_000_000_000_000, -1_790_000_000_000];
                    self.count("fault ClockJump by far");
                    self.machines[node].wall_off_ms = off[(skew / 4).unsigned_abs() as usize % off.len()];
                    self.schedule(lasts, Due::Undo(Undo::ClockRight { node }));
                } else {
                    self.machines[node].skew_ms = skew;
                    self.rearm(node);
                }
            }
            FaultKind::SlowDisk => {
                self.record_fault(kind, node, lasts);
                self.machines[node].disk_slowness = 30;
                self.schedule(lasts, Due::Undo(Undo::FastDisk { node }));
            }
            FaultKind::FailedSync if up && self.may_stop() => {
                self.record_fault(kind, node, lasts);
                self.machines[node].fs.inject(Fault::next(OpKind::Sync, FaultEffect::Io));
            }
            FaultKind::FailedWrite if up && self.may_stop() => {
                self.record_fault(kind, node, lasts);
                self.machines[node].fs.inject(Fault::next(OpKind::Write, FaultEffect::Io));
            }
            FaultKind::FullDisk if up && self.fault_rng.chance(500) => {
                self.record_fault(kind, node, lasts);
                self.machines[node].tripwire = Some((self.fault_rng.between(1, 6), Trip::NoSpace));
            }
            FaultKind::FullDisk if up && self.may_fill() => {
                self.record_fault(kind, node, lasts);
                self.fill_disk(node);
                let mut full = Fault::next(OpKind::Write, FaultEffect::NoSpace);
                full.times = self.fault_rng.between(1, 40);
                self.machines[node].fs.inject(full);
                self.schedule(lasts, Due::Undo(Undo::FreeDiskSpace { node }));
            }
            FaultKind::FalseLinkDown => {
                self.record_fault(kind, node, peer as u64);
                self.report_link(node, peer, false);
                self.schedule(lasts, Due::Undo(Undo::LinkUp { node, peer }));
            }
            FaultKind::DiskLoss if up && self.may_stop() && self.may_lose_a_disk() => {
                self.record_fault(kind, node, lasts);
                self.kill(node, "KI", None);
                self.machines[node].replace_disk(SimFs::new(), false);
                self.history.losses.disk_lost(self.now_us, node);
                self.schedule(lasts, Due::Undo(Undo::Restart { node }));
            }
            FaultKind::AnothersDisk if up && self.may_stop() && self.may_lose_a_disk() => {
                self.record_fault(kind, node, peer as u64);
                self.kill(node, "KI", None);
                let seed = self.fault_rng.next();
                let copy = self.machines[peer].fs.crash_image(seed);
                copy.heal();
                self.machines[node].replace_disk(copy, false);
                self.machines[node].is_anothers_disk = true;
                self.history.losses.disk_lost(self.now_us, node);
                self.schedule(lasts, Due::Undo(Undo::Restart { node }));
            }
            FaultKind::SilentOneWay => {
                self.record_fault(kind, node, peer as u64);
                self.network.block(node, peer);
                self.schedule(lasts, Due::Undo(Undo::HealLinks { links: vec![(node, peer)] }));
            }
            FaultKind::SecondProcess if up && self.is_up_for_all(node) && self.may_lose_a_disk() => {
                return self.start_second(node, lasts);
            }
            FaultKind::LongAbsence
                if up && self.options.forget_ms > 0 && self.may_stop() && self.may_lose_a_disk() =>
            {
                self.leave_for_long(node);
            }
            FaultKind::RolledBackDisk => self.roll_back(node, lasts),
            FaultKind::BitRot => self.rot(node),
            FaultKind::PluginOutage => {
                self.record_fault(kind, node, lasts);
                self.plugins_out = true;
                self.schedule(lasts, Due::Undo(Undo::PluginsAnswer));
            }
            _ => self.count("fault skipped as not survivable"),
        }
        Ok(())
    }

    /// Copies a disk, or puts an old copy back.
    fn roll_back(&mut self, node: usize, lasts: u64) {
        let Some(node) = self.machines.iter().position(|machine| machine.old_disk.is_some()) else {
            let seed = self.fault_rng.next();
            let copy = self.machines[node].fs.crash_image(seed);
            self.machines[node].old_disk = Some(copy);
            return self.count("disk copied");
        };
        let machine = &self.machines[node];
        let up = machine.process.is_some() && machine.paused_until_us.is_none();
        if !up || !self.may_stop() || !self.may_lose_a_disk() {
            return self.count("fault skipped as not survivable");
        }
        self.record_fault(FaultKind::RolledBackDisk, node, lasts);
        self.kill(node, "KI", None);
        if let Some(copy) = self.machines[node].old_disk.take() {
            self.machines[node].replace_disk(copy, true);
            self.suspect_rot(node);
        }
        self.history.losses.disk_aged(self.now_us, node);
        self.schedule(lasts, Due::Undo(Undo::Restart { node }));
    }

    /// Restarts a machine with an empty disk, after its node or an operator found the old disk unusable.
    pub(super) fn rejoin_empty(&mut self, node: usize) -> Check {
        if self.machines[node].process.is_some() {
            self.count("rejoined empty");
            self.kill(node, "KI", None);
        }
        self.machines[node].replace_disk(SimFs::new(), false);
        self.history.losses.disk_lost(self.now_us, node);
        self.boot(node)
    }

    /// Returns whether one more machine may stop while a majority keeps running.
    pub(super) fn may_stop(&self) -> bool {
        let stopped = |machine: &&super::machine::Machine| {
            machine.process.is_none() || machine.paused_until_us.is_some()
        };
        let stopped = self.machines.inside().filter(stopped).count();
        stopped < (self.machines.inside().count().saturating_sub(1) / 2).max(1)
    }

    /// Returns whether a disk may be lost: either none was lost, or all replicas have been equal since.
    pub(super) fn may_lose_a_disk(&mut self) -> bool {
        if self.second.is_some() {
            // The duplicate's disk is not a replica, and disappears with its process.
            return false;
        }
        let is_sound = self.machines.iter().all(|machine| machine.rot.is_none());
        // Every node must have the catalog, which nodes that restarted empty get by gossip.
        let all = self.first.catalog.keyspaces.len();
        let knows = |process: &super::machine::Process| process.node.catalog().keyspaces.len() >= all;
        let is_known = self.machines.inside().all(|machine| machine.process.as_ref().is_some_and(knows));
        // A restored disk is not a replica until its node has joined, because the members may still reject
        // it.
        let mut put_back = self.machines.iter().filter(|machine| machine.is_rolled_back);
        let is_verified =
            put_back.all(|machine| machine.process.as_ref().is_some_and(|process| process.joined));
        if self.history.losses.is_at_risk()
            && is_sound
            && is_known
            && is_verified
            && self.is_converged()
            && self.has_all_votes()
            && self.is_catalog_replicated()
        {
            self.history.losses.repaired(self.now_us);
        }
        !self.history.losses.is_at_risk()
    }

    /// Returns whether one more disk may be full while a majority has free space.
    fn may_fill(&self) -> bool {
        self.machines.iter().filter(|machine| machine.disk_full).count() < (self.machines.len() - 1) / 2
    }

    pub(super) fn record_fault(&mut self, kind: FaultKind, node: usize, number: u64) {
        self.count(&format!("fault {kind:?}"));
        self.trace.note(self.now_us, "**", [kind as u64, node as u64, number], || {
            format!("{kind:?} n{node} ({number})")
        });
    }

    /// Counts a state that a node has sent, and triggers the node's tripwire when the count is reached.
    pub(super) fn state_sent(&mut self, node: usize) {
        let Some((left, trip)) = &mut self.machines[node].tripwire else { return };
        *left -= 1;
        if *left > 0 {
            return;
        }
        let trip = *trip;
        self.machines[node].tripwire = None;
        match trip {
            Trip::PowerLoss => {
                let soon = self.fault_rng.between(1, self.options.disk_us_max.min(2_000));
                self.schedule(soon, Due::Undo(Undo::PowerLoss { node }));
            }
            Trip::NoSpace => {
                self.machines[node].fs.inject(Fault::next(OpKind::Write, FaultEffect::NoSpace));
            }
        }
    }

    /// Performs an action that ends or follows up a fault.
    pub(super) fn undo(&mut self, undo: Undo) -> Check {
        match undo {
            Undo::Restart { node } => {
                if self.machines[node].process.is_none() && node != self.machines.spare() {
                    return self.boot(node);
                }
            }
            Undo::RejoinEmpty { node, boot } => {
                if node == self.machines.spare() {
                    self.end_second();
                    return Ok(());
                }
                if self.machines[node].boots == boot {
                    return self.rejoin_empty(node);
                }
            }
            Undo::Left { node, boot } => {
                if self.boot_of(node) == boot {
                    return self.machine_leaves(node);
                }
            }
            Undo::Verify { node } => return self.verify(node),
            Undo::Resume { node } => self.resume(node),
            Undo::PowerLoss { node } => {
                if self.faults_enabled && self.machines[node].process.is_some() {
                    let seed = self.fault_rng.next();
                    self.kill(node, "PW", Some(seed));
                    let after = self.fault_rng.between(1_000, 100_000);
                    self.schedule(after, Due::Undo(Undo::Restart { node }));
                }
            }
            Undo::HealLinks { links } => {
                for (from, to) in &links {
                    self.mark_link_unreliable(*from, *to);
                    self.network.unblock(*from, *to);
                }
                for (from, to) in links {
                    self.report_link(from, to, true);
                    self.report_link(to, from, true);
                }
            }
            Undo::Unclog { from, to } => {
                self.network.clog(from, to, 0);
                self.mark_link_unreliable(from, to);
            }
            Undo::FastDisk { node } => self.machines[node].disk_slowness = 1,
            Undo::FreeDiskSpace { node } => self.free_disk(node),
            Undo::LinkUp { node, peer } => self.report_link(node, peer, true),
            Undo::PluginsAnswer => self.plugins_out = false,
            Undo::ClockRight { node } => self.machines[node].wall_off_ms = 0,
        }
        Ok(())
    }

    pub(super) fn resume(&mut self, node: usize) {
        if self.machines[node].paused_until_us.take().is_some() {
            self.mark_unreachable(node, false);
            self.trace.note(self.now_us, "RE", [node as u64, 0, 0], || format!("n{node}"));
            for peer in 0..self.machines.len() {
                if peer != node {
                    self.report_link(node, peer, true);
                    self.report_link(peer, node, true);
                }
            }
        }
    }

    pub(super) fn block_links(&mut self, links: Vec<(usize, usize)>, lasts: u64) {
        for (from, to) in &links {
            self.network.block(*from, *to);
            self.report_link(*from, *to, false);
            self.report_link(*to, *from, false);
        }
        self.schedule(lasts, Due::Undo(Undo::HealLinks { links }));
    }

    /// Partitions the nodes whose bits are set in `side` from the others.
    fn partition(&mut self, side: u64, lasts: u64) {
        let on_different_sides = |a: usize, b: usize| (side >> a & 1) != (side >> b & 1);
        let all = 0..self.machines.len();
        let links: Vec<(usize, usize)> = all
            .clone()
            .flat_map(|a| all.clone().map(move |b| (a, b)))
            .filter(|(a, b)| on_different_sides(*a, *b))
            .collect();
        self.block_links(links, lasts);
    }

    fn links_down(&mut self, node: usize) {
        for peer in 0..self.machines.len() {
            if peer != node {
                self.report_link(peer, node, false);
            }
        }
    }

    /// Kills a process. If `power_loss` has a seed, its machine also loses power.
    pub(super) fn kill(&mut self, node: usize, code: Code, power_loss: Option<u64>) {
        if node == self.machines.spare() {
            return self.end_second();
        }
        self.end_second_of(node);
        let machine = &mut self.machines[node];
        let boot = machine.process.as_ref().map_or(0, |process| process.boot);
        self.trace.note(self.now_us, code, [node as u64, boot, power_loss.unwrap_or_default()], || {
            format!("n{node} [{boot}]")
        });
        machine.process = None;
        machine.paused_until_us = None;
        machine.tripwire = None;
        machine.durable_writes.process_died();
        machine.fs.heal();
        self.history.losses.stopped(self.now_us, node);
        if let Some(seed) = power_loss {
            machine.fs.crash(seed);
            self.history.losses.power_lost(self.now_us, node);
        }
        self.links_down(node);
    }

    /// Kills a process whose storage is poisoned, as the server would exit, and schedules its restart.
    pub(super) fn kill_poisoned(&mut self, node: usize) {
        if node == self.machines.spare() {
            return self.end_second();
        }
        self.count("died of its disk");
        let power_loss = self.fault_rng.chance(500).then(|| self.fault_rng.next());
        // What a failed sync left in the page cache is lost either way.
        self.history.losses.power_lost(self.now_us, node);
        self.kill(node, "KI", power_loss);
        let after = self.fault_rng.between(1_000, 100_000);
        self.schedule(after, Due::Undo(Undo::Restart { node }));
    }

    /// Shuts a node down: finishes its writes, and stores the clean-shutdown marker if no work is pending.
    pub(super) fn shut_down(&mut self, node: usize) -> Check {
        for _ in 0..64 {
            let Some(process) = &self.machines[node].process else { return Ok(()) };
            if process.db.pending_commit() == 0 {
                break;
            }
            process.db.step();
            self.take_completions(node)?;
        }
        self.end_second_of(node);
        let Some(process) = self.machines[node].process.take() else { return Ok(()) };
        let marker = process.node.clean_marker();
        let clean = marker.is_some();
        let boot = process.boot;
        self.trace.note(self.now_us, "SD", [node as u64, boot, clean.into()], || {
            format!("n{node} [{boot}] {}", if clean { "clean" } else { "with work under way" })
        });
        self.count(if clean { "clean shutdown" } else { "shutdown with work under way" });
        if let Some(marker) = marker {
            let written =
                process.db.write(vec![super::machine::to_op(marker)], merganser_storage::Durability::Sync);
            if written.is_ok() {
                // A failure to seal the log leaves what a kill would have left.
                let _sealed = process.db.close();
            }
        }
        self.machines[node].paused_until_us = None;
        self.machines[node].durable_writes.process_died();
        self.history.losses.stopped(self.now_us, node);
        self.links_down(node);
        Ok(())
    }

    /// Resets a node's timer after its clock has jumped.
    pub(super) fn rearm(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(process) = &mut machine.process else { return };
        process.armed = None;
        process.timer += 1;
        let (boot, number) = (process.boot, process.timer);
        self.schedule(1, Due::Timer { node, boot, number });
    }
}
