//! The datacenters of a run: their machines, the latency and the network partitions between them, and the
//! options of `--profile datacenters`.

use super::bug::Bug;
use super::faults::Undo;
use super::options::Options;
use super::rng::SeededRng;
use super::world::{Due, World};
use crate::properties::{Check, c43_partitions, c44_one_crossing};
use merganser_core::base::id::NodeId;
use merganser_core::base::mutant::Mutant;
use merganser_core::base::ring::Datacenter;
use merganser_core::protocol::message::Message;

const NAMES: [&str; 3] = ["default", "eu", "us"];
const WAN_MS_MIN: u64 = 20;
const WAN_MS_MAX: u64 = 150;
/// When the first network partition may begin. The nodes have verified each other's disks by then.
pub(super) const FIRST_PARTITION_US: u64 = 1_000_000;
/// The share of network partitions that last long enough for a member to be forgotten.
const LONG_PERMILLE: u64 = 300;

impl Options {
    /// Spreads the machines over datacenters. Some runs have no faults but partitions between the datacenters.
    pub(super) fn tune_for_datacenters(&mut self, rng: &mut SeededRng) {
        let datacenters = [1, 2, 2, 2, 3, 3][rng.below(6) as usize];
        let (is_calm, changes) = (rng.chance(350), datacenters == 1 || rng.chance(600));
        self.place_in_datacenters(datacenters, rng);
        if is_calm {
            self.remove_faults();
            self.forget_ms = if changes { 0 } else { 500 };
        }
        if changes {
            self.tune_for_copies(rng);
        }
        if rng.chance(if is_calm { 400 } else { 150 }) {
            self.wan_fault_period_us = 0;
        }
        self.fewer_copies_permille = 300;
        self.watchers = u64::from(rng.chance(150));
        self.conflict_log = u64::from(rng.chance(150));
    }

    /// If the run has a mutant of datacenters, creates the conditions that trigger it.
    pub(super) fn tune_for_datacenter_mutant(&mut self) {
        let Some(Bug::Core(
            mutant @ (Mutant::RemoteCountsAsLocal
            | Mutant::QuorumNotScaled
            | Mutant::ForgetsAcrossCut
            | Mutant::RemoteFallbackTimer
            | Mutant::LagFromRoundEnd),
        )) = self.bug
        else {
            return;
        };
        let rng = &mut SeededRng::new(self.seed).fork(9);
        self.place_in_datacenters(if mutant == Mutant::QuorumNotScaled { 1 } else { 2 }, rng);
        self.remove_faults();
        self.operator_period_us = 0;
        match mutant {
            Mutant::ForgetsAcrossCut => (self.forget_ms, self.gossip_period_ms) = (300, 80),
            Mutant::RemoteFallbackTimer | Mutant::QuorumNotScaled => self.wan_fault_period_us = 0,
            _ => {
                // Replicas miss writes to many keys, and hint replay is slow.
                (self.calm, self.wan_fault_period_us, self.loss_permille) = (0, 0, 200);
                (self.keyspaces, self.keys, self.hint_period_ms) = (1, 12, 3_000);
                self.anti_entropy_period_ms = 300;
            }
        }
        if mutant == Mutant::QuorumNotScaled {
            self.tune_for_copies(rng);
            (self.founders, self.copies_permille, self.arcs) = (self.nodes, 1_000, 1);
        }
    }

    /// Gives each datacenter two to six machines, and slows the nodes' periodic work to suit the latency.
    pub(super) fn place_in_datacenters(&mut self, datacenters: u64, rng: &mut SeededRng) {
        (self.datacenters, self.upgrade) = (datacenters, 0);
        self.nodes = rng.between(3 + datacenters, 5 + datacenters);
        if datacenters > 1 {
            self.wan_ms = rng.between(WAN_MS_MIN, WAN_MS_MAX);
            self.wan_fault_period_us = rng.between(300_000, 3_000_000);
        }
        self.think_us_max = self.think_us_max.max(self.clients * rng.between(10_000, 40_000));
        self.gossip_period_ms = self.gossip_period_ms.min(150);
        if self.collect_period_ms > 0 {
            self.collect_period_ms += 30;
        }
    }

    /// Lets an operator change members and copies. Phases take longer between datacenters, so clients are
    /// slower still.
    pub(super) fn tune_for_copies(&mut self, rng: &mut SeededRng) {
        self.tune_for_moves(rng);
        self.copies_permille = rng.between(500, 950);
        if self.datacenters > 1 {
            self.gossip_period_ms = 80;
            self.think_us_max *= 2;
            self.arcs = self.arcs.min(2);
        }
        if rng.chance(500) {
            self.founders = self.nodes;
        }
        if !self.loses_disks() && rng.chance(300) {
            self.queue_permille = rng.between(10, 100);
        }
    }

    /// Returns the index of a machine's datacenter. Consecutive machines share one, so the founders may leave
    /// the last datacenters empty.
    pub(super) fn site_of(&self, node: usize) -> usize {
        (node as u64 * self.datacenters / self.nodes).min(self.datacenters.saturating_sub(1)) as usize
    }

    /// Returns the datacenter of a machine.
    pub(super) fn datacenter_of(&self, node: usize) -> Datacenter {
        NAMES[self.site_of(node)].parse().expect("a valid name")
    }

    /// Returns the extra delay of a message between two machines.
    pub(super) fn wan_delay_us(&self, from: usize, to: usize) -> u64 {
        let round_trip_ms = match self.site_of(from).abs_diff(self.site_of(to)) {
            0 => 0,
            1 => self.wan_ms,
            _ => (self.wan_ms / 2).max(WAN_MS_MIN),
        };
        round_trip_ms * 500
    }

    /// Returns whether nothing fails or changes in a run with several datacenters.
    pub(super) fn is_undisturbed(&self) -> bool {
        self.calm == 1 && self.wan_ms > 0 && self.wan_fault_period_us == 0 && self.move_period_us == 0
    }
}

impl World {
    /// Returns the datacenter of a member.
    pub(super) fn datacenter_of(&self, id: NodeId) -> Datacenter {
        self.node_of(id).map_or(Datacenter::DEFAULT, |node| self.machines[node].datacenter)
    }

    /// Partitions one datacenter from another or from all others, in one or both directions, and schedules the
    /// next partition.
    pub(super) fn partition_datacenters(&mut self) {
        if !self.faults_enabled {
            return;
        }
        let (rng, options) = (&mut self.fault_rng, &self.options);
        let [one, other] = [0; 2].map(|_| rng.below(options.datacenters) as usize);
        let (is_long, is_silent, directions) = (rng.chance(LONG_PERMILLE), rng.chance(300), rng.below(5));
        let lasts = if is_long { rng.between(3_000_000, 7_000_000) } else { rng.between(50_000, 1_200_000) };
        let next = lasts + rng.between(1, 2 * options.wan_fault_period_us);
        let leads_out = |from: usize, to: usize| {
            let (from, to) = (options.site_of(from), options.site_of(to));
            from == one && to != one && (other == one || to == other)
        };
        let all = 0..self.machines.len();
        let links = all.clone().flat_map(|from| all.clone().map(move |to| (from, to)));
        let is_blocked = |(from, to): &(usize, usize)| {
            (directions != 0 && leads_out(*from, *to)) || (directions != 1 && leads_out(*to, *from))
        };
        let links: Vec<(usize, usize)> = links.filter(is_blocked).collect();
        let kind = match (directions, is_long) {
            (0 | 1, _) => "one-way partition between datacenters",
            (_, true) => "long partition between datacenters",
            (_, false) => "short partition between datacenters",
        };
        self.count(kind);
        self.trace.note(self.now_us, "**", [one as u64, directions, lasts], || {
            format!("{kind} for {lasts} us (silent: {is_silent}): {links:?}")
        });
        self.back_us = self.back_us.max(self.now_us + lasts);
        self.schedule(next, Due::WanFault);
        if is_silent {
            links.iter().for_each(|(from, to)| self.network.block(*from, *to));
            self.schedule(lasts, Due::Undo(Undo::HealLinks { links }));
        } else {
            self.block_links(links, lasts);
        }
    }

    /// Checks C43 for a member whose disk is given up.
    pub(super) fn check_forgotten(&self, name: &str) -> Check {
        if self.options.calm == 1 && self.options.wan_ms > 0 {
            c43_partitions::on_forgotten(name)
        } else {
            Ok(())
        }
    }

    /// Returns whether C44 applies now: in a run without faults, until its first requests are done.
    fn counts_crossings(&self) -> bool {
        self.options.is_undisturbed() && self.faults_enabled
    }

    /// Checks C44 for a message.
    pub(super) fn check_crossing(&mut self, node: usize, peer: usize, message: &Message) -> Check {
        let (Message::Replicate { op: Some(_), keyspace, key, record, .. }
        | Message::Relay { keyspace, key, record, .. }
        | Message::Hint { keyspace, key, record, .. }) = message
        else {
            return Ok(());
        };
        let to = self.machines[peer].datacenter;
        if to == self.machines[node].datacenter || !self.counts_crossings() {
            return Ok(());
        }
        let Some(key) = self.key_of_name.get(&(*keyspace, key.clone())).copied() else { return Ok(()) };
        self.count("crossing counted");
        self.crossings.on_crossing(&self.machines[node].name, to, key, &record.head)
    }

    /// Checks C44 for a hint that a node stores.
    pub(super) fn check_hint_target(&self, node: usize, target: NodeId) -> Check {
        let Some(target) = self.node_of(target).map(|target| &self.machines[target]) else { return Ok(()) };
        match self.counts_crossings() && target.datacenter != self.machines[node].datacenter {
            true => c44_one_crossing::on_remote_hint(&self.machines[node].name, &target.name),
            false => Ok(()),
        }
    }
}
