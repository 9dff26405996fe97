//! The `SecondProcess` fault: while a member is running, a duplicate process with its name starts on another
//! machine (R16).
//!
//! ```text
//!   first  n0  ══ connected ══  n1          a member is connected to only one of the two at a time; both keep
//!   second n0' ── refused ────  n1          dialling it, and `Node::may_link` decides, as in the server
//! ```
//!
//! The duplicate runs on an empty disk or on a copy of the original's. It always stops before the original
//! does, so only link faults can make the original unreachable.

use super::faults::FaultKind;
use super::machine::Process;
use super::world::{Due, World};
use crate::properties::{Check, c13_presence};
use merganser_core::cluster::membership::MemberState;
use merganser_core::protocol::event::Event;
use merganser_storage::fs::sim::SimFs;
use std::collections::BTreeSet;

/// The shortest interval at which a process dials a member that it is not connected to.
const REDIAL_US_MIN: u64 = 50_000;
const REDIAL_US_MAX: u64 = 500_000;
/// The longest delay before a refusal reaches the refused process.
const REFUSAL_US_MAX: u64 = 5_000;
/// A member must consider the original alive if their link has been healthy for this many gossip periods,
/// plus `REACHABLE_US` for message delay.
const REACHABLE_PERIODS: u64 = 8;
const REACHABLE_US: u64 = 300_000;
/// The factor by which a duplicate process lasts longer than other faults.
const DURATION_FACTOR: u64 = 5;
/// The share of requests to the duplicated member that reach the duplicate.
const ASTRAY_PERMILLE: u64 = 300;

/// The duplicate process of a member, which runs on the spare machine.
pub(super) struct Second {
    /// The member that it duplicates.
    pub(super) of: usize,
    /// The members that are connected to the duplicate instead of the original.
    peers: BTreeSet<usize>,
}

impl World {
    /// Starts a duplicate process of a member on the spare machine.
    pub(super) fn start_second(&mut self, node: usize, lasts: u64) -> Check {
        let spare = self.machines.spare();
        let first = &self.machines[node];
        let is_copied = first.rot.is_none() && !first.is_rolled_back && self.fault_rng.chance(500);
        self.record_fault(FaultKind::SecondProcess, node, is_copied.into());
        let (name, id) = (self.machines[node].name.clone(), self.machines[node].id);
        let disk = match is_copied {
            true => self.machines[node].fs.crash_image(self.fault_rng.next()),
            false => SimFs::new(),
        };
        disk.heal();
        let (is_older, datacenter) = (self.machines[node].is_older, self.machines[node].datacenter);
        let machine = &mut self.machines[spare];
        machine.replace_disk(disk, false);
        (machine.is_older, machine.datacenter) = (is_older, datacenter);
        (machine.name, machine.member, machine.id) = (format!("{name}'"), name, id);
        self.machines[node].displaced = false;
        self.second = Some(Second { of: node, peers: BTreeSet::new() });
        self.boot(spare)?;
        let boot = self.boot_of(spare);
        if boot == 0 {
            self.second = None;
        }
        // Some members cannot be reached from there.
        let reached = self.fault_rng.next() | self.fault_rng.next();
        for to in (0..self.machines.len()).filter(|to| *to != node && reached >> to & 1 == 1) {
            for from in [spare, node] {
                let (boot, soon) = (self.boot_of(from), self.fault_rng.between(100, REDIAL_US_MIN));
                self.schedule(soon, Due::Dial { from, boot, to });
            }
        }
        self.schedule(lasts * DURATION_FACTOR, Due::SecondEnds { boot });
        Ok(())
    }

    /// Returns whether all running nodes consider a member's current boot alive, so that they must refuse a
    /// duplicate.
    pub(super) fn is_up_for_all(&self, node: usize) -> bool {
        let (boot_id, id) = (self.boot_id_of(node), self.machines[node].id);
        let hears = |process: &Process| {
            process.node.boot_info_of(id).is_some_and(|boot_info| boot_info.boot_id == boot_id)
                && (process.node.state_of(id) == MemberState::Up || process.node.uptime().boot_id == boot_id)
        };
        self.machines.iter().filter_map(|machine| machine.process.as_ref()).all(hears)
    }

    /// Returns the machine that receives messages from `from` to the member `to`, or `None` if they are not
    /// connected.
    pub(super) fn route(&self, from: usize, to: usize) -> Option<usize> {
        let Some(second) = &self.second else { return Some(to) };
        let spare = self.machines.spare();
        match (from, to) {
            (from, to) if from == spare => second.peers.contains(&to).then_some(to),
            (from, to) if from == second.of => (!second.peers.contains(&to)).then_some(to),
            (from, to) if to == second.of && second.peers.contains(&from) => Some(spare),
            _ => Some(to),
        }
    }

    /// Returns whether a message in transit still arrives. The connection may have passed to the other
    /// process of the same name.
    pub(super) fn is_connected(&self, from: usize, to: usize) -> bool {
        let spare = self.machines.spare();
        match &self.second {
            Some(second) if to == spare => self.route(from, second.of) == Some(spare),
            Some(_) => self.route(from, to) == Some(to),
            None => from != spare && to != spare,
        }
    }

    /// Returns the machine that runs the other process with this machine's name.
    pub(super) fn namesake(&self, node: usize) -> Option<usize> {
        let (spare, of) = (self.machines.spare(), self.second.as_ref()?.of);
        [(of, spare), (spare, of)].into_iter().find_map(|(one, other)| (one == node).then_some(other))
    }

    /// Returns whether `node` is connected to the duplicate of the member `name`.
    pub(super) fn is_with_second(&self, node: usize, name: usize) -> bool {
        self.second.as_ref().is_some_and(|second| second.of == name && second.peers.contains(&node))
    }

    /// Returns the machine that a client reaches when it contacts a member. The client may have the
    /// duplicate's address.
    pub(super) fn client_target(&mut self, node: usize) -> usize {
        let is_shared = self.second.as_ref().is_some_and(|second| second.of == node);
        let goes_astray = is_shared && self.faults_enabled && self.client_rng.chance(ASTRAY_PERMILLE);
        if goes_astray { self.machines.spare() } else { node }
    }

    /// Dials a member from one of the two processes, and schedules the next attempt for as long as both run.
    pub(super) fn dial_repeatedly(&mut self, from: usize, boot: u64, to: usize) -> Check {
        let is_shared = |second: &Second| [second.of, self.machines.spare()].contains(&from);
        if self.second.as_ref().is_some_and(is_shared) {
            let later = self.fault_rng.between(REDIAL_US_MIN, REDIAL_US_MAX);
            self.schedule(later, Due::Dial { from, boot, to });
            return self.dial(from, to);
        }
        Ok(())
    }

    /// Dials a member once, unless it is already connected to this process.
    pub(super) fn dial(&mut self, from: usize, to: usize) -> Check {
        let Some(second) = &self.second else { return Ok(()) };
        let (of, boot_id, id) = (second.of, self.boot_id_of(from), self.machines[from].id);
        let protocol = self.machines[from].protocol();
        let is_blocked = self.network.is_blocked(from, to) || self.network.is_blocked(to, from);
        if is_blocked || self.is_connected(from, to) || self.machines[to].paused_until_us.is_some() {
            return Ok(());
        }
        let by = self.machines[to].id;
        let Some(process) = &mut self.machines[to].process else { return Ok(()) };
        if let Err(refusal) = process.node.may_link(id, boot_id, protocol) {
            self.count(if from == of { "first process refused" } else { "second process refused" });
            self.schedule_event(from, REFUSAL_US_MAX, Event::Message { from: by, message: *refusal });
            return Ok(());
        }
        self.count("connection goes to another process of a name");
        let (name, member) = (&self.machines[from].name, &self.machines[to].name);
        self.trace.note(self.now_us, "==", [4, from as u64, to as u64], || {
            format!("{member} is connected to {name}")
        });
        let required_us = self.options.gossip_period_ms * 1_000 * REACHABLE_PERIODS + REACHABLE_US;
        if let Some(us) = self.reachable_for_us(to, of).filter(|us| from != of && *us > required_us) {
            return c13_presence::on_duplicate_accepted(member, name, us);
        }
        self.history.losses.disk_at_risk();
        self.machines[of].displaced = true;
        let Some(second) = &mut self.second else { return Ok(()) };
        let other = if from == of { self.machines.spare() } else { of };
        let _changed = if from == of { second.peers.remove(&to) } else { second.peers.insert(to) };
        self.mark_link_unreliable(to, of);
        self.report_link(other, to, false);
        self.link_down(to, id)?;
        self.report_link_up(to, id, boot_id)?;
        self.report_link(from, to, true);
        Ok(())
    }

    /// Stops the duplicate. The original reconnects to the members that were connected to it.
    pub(super) fn end_second(&mut self) {
        if self.second.is_some() {
            self.history.losses.stopped(self.now_us, self.machines.spare());
        }
        let Some(second) = self.second.take() else { return };
        let spare = self.machines.spare();
        let ended = self.machines[spare].process.take();
        let boot = ended.as_ref().map_or(0, |process| process.boot);
        if ended.is_some_and(|process| process.joined) {
            self.history.losses.duplicate_serves(self.now_us, spare, second.of);
        }
        let name = &self.machines[spare].name;
        self.trace.note(self.now_us, "KI", [spare as u64, boot, 0], || format!("{name} [{boot}]"));
        for peer in second.peers {
            self.mark_link_unreliable(peer, second.of);
            self.report_link(peer, second.of, false);
            self.report_link(peer, second.of, true);
            self.report_link(second.of, peer, true);
        }
    }

    /// Stops a member's duplicate, if there is one. Called before the original stops.
    pub(super) fn end_second_of(&mut self, node: usize) {
        if self.second.as_ref().is_some_and(|second| second.of == node) {
            self.end_second();
        }
    }

    /// Records that a duplicate was accepted and serves requests. The writes that it accepts are on a disk
    /// that will be lost.
    pub(super) fn second_serves(&mut self, node: usize) {
        if node == self.machines.spare()
            && let Some(original) = self.namesake(node)
        {
            self.count("second process serves");
            self.history.losses.duplicate_serves(self.now_us, node, original);
        }
    }
}
