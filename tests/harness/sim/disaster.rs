//! The last stage of a run, in which machines are destroyed during a change (C47).
//!
//! ```text
//!   faults and changes resume ─▶ a datacenter or some machines are destroyed ─▶ the operator declares them lost
//!   between other actions ─▶ faults stop ─▶ the operator does only what the cluster advises ─▶ all keys are served
//! ```
//!
//! A disaster loses more than N and W tolerate, so it follows the checks of the other properties. Clients work during
//! it only in `--profile administration`, where the operator may also find all disks full, and backups are taken
//! throughout (`backups/disaster.rs`).

use super::backups::Timeline;
use super::bug::Bug;
use super::faults::FaultKind;
use super::machine::Machine;
use super::options::Options;
use super::rng::SeededRng;
use super::settle::LULL_US;
use super::world::{Due, World};
use crate::history::{KeyIndex, OpIndex};
use crate::properties::{Check, Violation, c47_way_out};
use merganser_core::base::id::{ClientTicket, NodeId};
use merganser_core::base::mutant::Mutant;
use merganser_core::base::ring::Arcs;
use merganser_core::model::layout::{Admission, Edit, Layout, Phase, Remedy};
use merganser_core::model::request::{Level, Operation, Outcome, Want};
use merganser_core::model::version::KeyState;
use merganser_core::protocol::admin::{AdminRequest, ChangeControl};
use merganser_core::protocol::event::Event;
use std::collections::BTreeSet;

/// The ticket of the final reads.
pub(super) const TICKET: ClientTicket = ClientTicket((1 << 62) - 4);
/// The time between two steps of the operator.
const STEP_US: u64 = 250_000;
/// The longest wait for a change to reach the phase in which the disaster strikes.
const STRIKE_US_MAX: u64 = 8_000_000;
/// The most steps that the operator takes while faults go on.
const TROUBLED_STEPS_MAX: u64 = 30;
/// The number of steps within which the advice must lead out.
const STEPS_MAX: u64 = 480;
/// The time within which a key must be served once the last change has ended.
const SERVED_US_MAX: u64 = 20_000_000;
/// How many times longer than before clients pause during a disaster, which lasts far longer than the stage before.
const CLIENT_SLOWDOWN: u64 = 4;

/// The state of the disaster.
#[derive(Default)]
pub(super) struct Disaster {
    /// The machines that never start again.
    pub(super) destroyed: BTreeSet<usize>,
    /// Whether a member has been declared lost since then.
    pub(super) is_declared: bool,
    /// The keys that must keep a primary that is not lost.
    intact: Vec<KeyIndex>,
    /// The outcome of the last read.
    pub(super) outcome: Option<Outcome>,
}

impl Options {
    /// Ends the run with a disaster. Few requests come before it, and no disk is lost until then.
    pub(super) fn tune_for_losses(&mut self, rng: &mut SeededRng) {
        let loses_disks = FaultKind::DiskLoss.bit() | FaultKind::BitRot.bit() | FaultKind::LongAbsence.bit();
        (self.faults, self.forget_ms) = (self.faults & !loses_disks, 0);
        self.place_in_datacenters([1, 2, 2, 3][rng.below(4) as usize], rng);
        self.tune_for_copies(rng);
        (self.disaster, self.founders, self.fewer_copies_permille) = (1, self.nodes, 300);
        (self.ops, self.keys, self.ttl_permille) = (self.ops / 4, 6, 0);
        (self.operator_period_us, self.list_period_us, self.page_keys_max) = (0, 0, 0);
        (self.keyspaces, self.sorted) = (1 << rng.below(3) | 1 << rng.below(5), 0);
        self.arcs = 1 << rng.below(3);
    }

    /// If the run has the mutant of losses, creates the conditions that trigger it.
    pub(super) fn tune_for_loss_mutant(&mut self) {
        if self.bug == Some(Bug::Core(Mutant::ChangeIgnoresLoss)) {
            let rng = &mut SeededRng::new(self.seed).fork(9);
            self.tune_for_losses(rng);
            // Keys move from one datacenter to the other in a single arc, and nothing else fails.
            self.place_in_datacenters(2, rng);
            (self.founders, self.gathers_copies, self.copies_permille, self.arcs) = (self.nodes, 1, 1_000, 1);
            (self.faults, self.wan_fault_period_us, self.loss_permille, self.queue_permille) = (0, 0, 0, 0);
            (self.ops, self.disk_full_permille) = (self.ops / 2, 0);
        }
    }
}

impl Timeline<'_, '_> {
    /// Destroys machines in a random phase of a change. The operator reacts while faults go on.
    fn strike(&mut self) -> Check {
        let phases = [Phase::Copy, Phase::Copy, Phase::Join, Phase::Switch, Phase::Back, Phase::Settled];
        // Copies that gather in one datacenter are most at risk before they have arrived.
        let phases = if self.world().options.gathers_copies > 0 { &[Phase::Copy] } else { &phases[..] };
        let phase = self.world().moves.rng.pick(phases).copied();
        let until_us = self.world().now_us + STRIKE_US_MAX;
        while self.world().moves.layout.phase() != phase && self.world().now_us < until_us {
            self.step()?;
        }
        self.world().destroy_machines();
        let steps = self.world().moves.rng.below(TROUBLED_STEPS_MAX);
        for _ in 0..steps {
            self.run_for(STEP_US)?;
            // The operator may notice only some of the losses at first.
            let noticed_permille = self.world().moves.rng.between(300, 1_500);
            self.world().take_advised_step(noticed_permille)?;
        }
        Ok(())
    }

    /// Follows the advice until the cluster has recovered.
    fn follow_advice(&mut self) -> Check {
        for _ in 0..STEPS_MAX {
            if self.world().is_recovered() {
                return Ok(());
            }
            self.world().may_free_disks();
            self.world().take_advised_step(1_000)?;
            self.run_for(STEP_US)?;
        }
        let world = self.world();
        c47_way_out::on_dead_end(&world.moves.layout, &world.describe_transfers())
    }
}

impl World {
    /// Destroys machines during a change, and checks C47.
    pub(super) fn check_disaster(&mut self) -> Check {
        self.trace.note(self.now_us, "==", [5, 0, 0], || "disaster".into());
        self.resume_faults_and_changes();
        let survived = self.beside_backups(|timeline| {
            timeline.strike()?;
            let survived = timeline.world().end_disaster()?;
            timeline.follow_advice()?;
            Ok(survived)
        })?;
        if self.is_administered() {
            self.check_work_goes_on()?;
        }
        (0..self.history.keys.len()).try_for_each(|key| self.check_served(key))?;
        for (key, state) in survived {
            c47_way_out::at_end(&self.history, key, &state, &self.final_state(key).joined)?;
        }
        self.check_backups_after_disaster()
    }

    /// Ends the faults, except that all disks may be full. Returns the states that have survived.
    fn end_disaster(&mut self) -> Result<Vec<(KeyIndex, KeyState)>, Violation> {
        self.end_faults()?;
        // Keepalives close the links to destroyed machines, even those that failed silently.
        for destroyed in self.disaster.destroyed.clone() {
            for node in (0..self.machines.len()).filter(|node| *node != destroyed) {
                self.report_link(node, destroyed, false);
            }
        }
        let survived = self.surviving_states();
        if self.is_administered() && self.administration.rng.chance(400) {
            (0..self.machines.len()).for_each(|node| self.fill_disk_except_ballast(node));
        }
        Ok(survived)
    }

    fn is_administered(&self) -> bool {
        self.options.administration_period_us != 0
    }

    /// Returns the machines that must agree on the metadata: all of them or, after a disaster, the members left.
    pub(super) fn survivors(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.machines.len()).filter(|node| {
            let (id, layout) = (self.machines[*node].id, &self.moves.layout);
            self.disaster.destroyed.is_empty() || (layout.has(id) && !layout.is_invited(id))
        })
    }

    /// Returns whether a request asks for more replicas than a disaster has left its key.
    pub(super) fn exceeds_survivors(&self, op: OpIndex, level: Level) -> bool {
        let left = self.primaries(self.history.ops[op].key).len();
        !self.disaster.destroyed.is_empty() && matches!(level, Level::Count(count) if count as usize > left)
    }

    /// Checks that the cluster serves clients and operators again, and has the writes since the disaster.
    fn check_work_goes_on(&mut self) -> Check {
        self.ops_left = 0;
        (0..self.machines.len()).for_each(|node| self.free_disk(node));
        self.run_for(LULL_US)?;
        self.wait_until(SERVED_US_MAX, World::clients_are_done)?;
        self.check_operators()?;
        self.check_requests_succeed()?;
        let check = |world: &World| {
            let mut keys = 0..world.history.keys.len();
            keys.try_for_each(|key| {
                c47_way_out::on_acknowledged(&world.history, key, &world.final_state(key).joined)
            })
        };
        // A write may still be a hint.
        self.wait_until(SERVED_US_MAX, |world| check(world).is_ok())?;
        check(self)
    }

    fn resume_faults_and_changes(&mut self) {
        self.resume_faults();
        if self.is_administered() {
            self.options.think_us_max *= CLIENT_SLOWDOWN;
            self.start_clients(u64::MAX);
            self.schedule(0, Due::Operator);
        }
        self.schedule(0, Due::Move);
        if self.options.wan_fault_period_us != 0 {
            self.schedule(self.options.wan_fault_period_us, Due::WanFault);
        }
    }

    /// Destroys a datacenter or up to three machines, but spares one member that is not about to leave.
    fn destroy_machines(&mut self) {
        let layout = &self.moves.layout;
        let stays = |node: &usize| {
            let id = self.machines[*node].id;
            let leaves = layout.moving.as_ref().is_some_and(|moving| moving.leavers.contains(&id));
            layout.has(id) && layout.admission(id) == Admission::Member && !leaves
        };
        let staying: Vec<usize> = (0..self.machines.len()).filter(stays).collect();
        let Some(&spared) = self.moves.rng.pick(&staying) else { return };
        let mut others: Vec<usize> = (0..self.machines.len()).filter(|node| *node != spared).collect();
        let takes_datacenter = self.options.gathers_copies > 0;
        if takes_datacenter {
            others.retain(|node| self.machines[*node].datacenter != self.machines[spared].datacenter);
        }
        let Some(&first) = self.moves.rng.pick(&others) else { return };
        let (datacenter, mut victims) = (self.machines[first].datacenter, BTreeSet::from([first]));
        if takes_datacenter || (datacenter != self.machines[spared].datacenter && self.moves.rng.chance(700))
        {
            self.count("datacenter destroyed");
            victims.extend(others.iter().filter(|node| self.machines[**node].datacenter == datacenter));
        } else {
            for _ in 0..self.moves.rng.below(3) {
                victims.extend(self.moves.rng.pick(&others));
            }
        }
        self.count(&format!("disaster in {:?}", self.moves.layout.phase()));
        self.history.losses.disaster(self.now_us);
        for node in victims {
            self.disaster.destroyed.insert(node);
            self.kill(node, "KI", None);
            self.history.losses.disk_lost(self.now_us, node);
        }
    }

    fn is_destroyed(&self, id: NodeId) -> bool {
        self.node_of(id).is_some_and(|node| self.disaster.destroyed.contains(&node))
    }

    /// Returns the request that the cluster's messages ask for, or `None` if they ask to wait. The operator knows
    /// of each destroyed member with the probability `noticed_permille`.
    fn advised_request(&mut self, noticed_permille: u64) -> Option<AdminRequest> {
        let metadata = self.newest_metadata()?.clone();
        let layout = &metadata.layout;
        let joined = || layout.members.iter().filter(|member| !layout.is_invited(member.ring.id));
        let undeclared = joined().filter(|it| self.is_destroyed(it.ring.id) && !layout.is_absent(it.ring.id));
        let undeclared: Vec<_> = undeclared.collect();
        if layout.voters.iter().filter(|voter| !self.is_destroyed(**voter)).count() < layout.votes_needed() {
            self.metadata_log.named_lost.extend(undeclared.iter().map(|it| it.ring.id));
            return Some(AdminRequest::Recover {
                lost: undeclared.iter().map(|it| it.name.clone()).collect(),
            });
        }
        let mut edits = Vec::new();
        for member in undeclared {
            let mut neighbours = joined().filter(|it| it.ring.datacenter == member.ring.datacenter);
            let edit = match neighbours.all(|it| self.is_destroyed(it.ring.id)) {
                true => Edit::LoseDatacenter(member.ring.datacenter),
                false => Edit::Lose(member.name.clone()),
            };
            if self.moves.rng.chance(noticed_permille) && !edits.contains(&edit) {
                edits.push(edit);
            }
        }
        match metadata.remedy() {
            _ if !edits.is_empty() => Some(self.commit(edits)),
            Some(Remedy::Commit(edits)) => Some(self.commit(edits)),
            Some(Remedy::Abort) => Some(AdminRequest::Control(ChangeControl::Abort)),
            None => {
                (layout.moving.as_ref()?.is_paused).then_some(AdminRequest::Control(ChangeControl::Resume))
            }
        }
    }

    /// Returns whether no destroyed machine is a member, and no change is pending.
    fn is_recovered(&self) -> bool {
        self.moves.layout.pending().next().is_none() && self.destroyed_members().next().is_none()
    }

    fn destroyed_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let layout = &self.moves.layout;
        layout.nodes().filter(|node| self.is_destroyed(*node) && !layout.is_invited(*node))
    }

    fn take_advised_step(&mut self, noticed_permille: u64) -> Check {
        match self.advised_request(noticed_permille) {
            Some(request) => self.send_to_any_member(request),
            None => Ok(()),
        }
    }

    /// Declaring a loss must work on full disks. Moving keys needs the space that the advice asks for.
    fn may_free_disks(&mut self) {
        let is_declared = self.destroyed_members().all(|node| self.moves.layout.is_absent(node));
        if self.is_administered() && is_declared && self.administration.rng.chance(200) {
            (0..self.machines.len()).for_each(|node| self.free_disk(node));
        }
    }

    /// Returns every state of a key that is on a surviving disk.
    fn surviving_states(&self) -> Vec<(KeyIndex, KeyState)> {
        let mut states = Vec::new();
        for machine in self.machines.iter().filter(|machine| !self.is_destroyed(machine.id)) {
            for (key, facts) in self.history.keys.iter().enumerate() {
                states.extend(
                    machine.durable_state(&self.options, &facts.storage_key).map(|state| (key, state)),
                );
            }
        }
        states
    }

    /// Reads a key from all its primaries, through the first, until that succeeds.
    fn check_served(&mut self, key: KeyIndex) -> Check {
        let until_us = self.now_us + SERVED_US_MAX;
        self.disaster.outcome = None;
        while !matches!(self.disaster.outcome, Some(Outcome::Got(_))) && self.now_us < until_us {
            let is_primary = |machine: &Machine| self.primaries(key).contains(&machine.id);
            let Some(node) = self.machines.iter().position(is_primary) else { break };
            let get = Operation::Get { want: Want::Siblings, at_least: Vec::new() };
            let request = self.request(key, Level::All, STEP_US / 1_000, get);
            self.schedule_event(node, 1, Event::Client { ticket: TICKET, request });
            self.run_for(STEP_US + STEP_US / 10)?;
        }
        c47_way_out::on_read(key, self.disaster.outcome.as_ref())
    }

    /// Checks C47 for the layout that has just followed `before`.
    pub(super) fn follow_disaster(&mut self, before: &Layout, primaries_before: &[Vec<NodeId>]) -> Check {
        let layout = self.moves.layout.clone();
        if layout.nodes().any(|node| layout.is_absent(node) && !before.is_absent(node)) {
            self.disaster.is_declared = true;
            // Once arcs have moved, both directions may lead some keys to lost members.
            let has_moved =
                before.moving.as_ref().is_some_and(|it| it.moved != Arcs::NONE || it.phase == Phase::Switch);
            let is_intact =
                |key: &KeyIndex| primaries_before[*key].iter().any(|node| !layout.is_absent(*node));
            self.disaster.intact =
                (0..primaries_before.len()).filter(is_intact).filter(|_| !has_moved).collect();
        }
        if let Some((before, after)) = before.moving.as_ref().zip(layout.moving.as_ref()) {
            let has_lost = layout.nodes().any(|node| layout.is_absent(node));
            match (before.record.is_aborted, after.record.is_aborted) {
                _ if before.record.digest != after.record.digest => self.count("stranded change replaced"),
                (false, true) if has_lost => self.count("change aborted after a loss"),
                (true, false) => self.count("abort undone after a loss"),
                _ => {}
            }
        }
        self.disaster
            .intact
            .iter()
            .try_for_each(|key| c47_way_out::on_placement(*key, &self.primaries(*key), &layout))
    }
}
