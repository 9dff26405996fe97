//! The workload profiles, each of which adjusts the drawn options to explore one kind of run.
//!
//! A profile that has a module of its own, such as `datacenters`, adjusts them there.
//!
//! Ordinary seeds, which have no profile, leave out the following:
//!
//! - Retries of acknowledged writes, and `retry_of_ms_ago` outside documents (`repeats`).
//! - Queued membership changes (`moves`), and the loss of several members at once (`losses`).
//! - Datacenters and changes of N (`datacenters`).
//! - Truncations, restores of dropped keyspaces, and users (`administration`).
//! - Merging at write (`documents`, `json`), and isolated coordinators (`isolations`).
//! - Atomic keyspaces (`atomic`), and the linearizability of checked writes (`checked`).

use super::faults::FaultKind;
use super::options::Options;
use super::rng::SeededRng;

/// A workload profile, for `sim --profile`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Fallback replicas coordinate many operations on built-in types.
    Windows,
    /// Clients send several requests at a time.
    Pipelines,
    /// Clients resend acknowledged requests, and say when they sent the first attempt.
    Repeats,
    /// Machines with lattice keys crash repeatedly.
    Crashes,
    /// Operators make many changes over many seconds, while faults outlast their timeouts and disks are lost
    /// or restored.
    Operators,
    /// Members join and leave.
    Moves,
    /// There are more members than a key has primaries and fallback replicas. Tombstone GC runs, and in most
    /// runs members join and leave.
    Scopes,
    /// Members change, and nothing fails.
    Calm,
    /// Some clients are plain gRPC stubs, and nodes pause for longer than the clients' timeouts. In some runs
    /// members join and leave.
    Stubs,
    /// Clients edit few keys of resolver keyspaces that keep ancestors. In some runs members join and leave.
    Ancestors,
    /// Clients watch a partition of many keys.
    Watches,
    /// Resolvers log their resolutions, and clients list conflicts.
    Conflicts,
    /// Operators create, prune and restore backups. Some runs have several datacenters, or change members and copies.
    Backups,
    /// There are one to three datacenters, with network partitions between them. In most runs, copies change
    /// and datacenters are added and removed.
    Datacenters,
    /// Clients edit documents in a keyspace that merges at write. Some runs have several datacenters, or change
    /// members.
    Documents,
    /// A datacenter or some machines are destroyed during a change, and the operator follows the cluster's advice.
    Losses,
    /// All operators work at once, in two datacenters and on disks that fill up. Most runs end as in `Losses`.
    Administration,
    /// Clients use atomic keys. Most runs also change members or copies, or have datacenters or backups.
    Atomic,
    /// The values of built-in types expire again and again, on nodes whose clocks differ.
    Expiry,
    /// Consumers follow change feeds, in every policy and with all kinds of faults and changes.
    Feed,
    /// Coordinators are isolated while they store writes of any policy, and clients retry at other nodes.
    Isolations,
    /// Clients edit, delete and recreate `json-merge` documents, through isolations and long network partitions.
    Json,
    /// Lattice writes are stored on both sides of network partitions, and then folded, removed or deleted.
    Lattices,
    /// Like `Atomic`, for the checked writes of `siblings`, `lww` and document keyspaces.
    Checked,
    /// Checked and merged writes share keys, while rounds stop halfway.
    Mixed,
}

impl Profile {
    /// All profiles.
    pub const ALL: [Profile; 25] = [
        Profile::Windows,
        Profile::Pipelines,
        Profile::Repeats,
        Profile::Crashes,
        Profile::Operators,
        Profile::Moves,
        Profile::Scopes,
        Profile::Calm,
        Profile::Stubs,
        Profile::Ancestors,
        Profile::Watches,
        Profile::Conflicts,
        Profile::Backups,
        Profile::Datacenters,
        Profile::Documents,
        Profile::Losses,
        Profile::Administration,
        Profile::Atomic,
        Profile::Expiry,
        Profile::Feed,
        Profile::Isolations,
        Profile::Json,
        Profile::Lattices,
        Profile::Checked,
        Profile::Mixed,
    ];

    /// Returns the profile with this lower-case name.
    pub fn of_name(name: &str) -> anyhow::Result<Profile> {
        let found = Profile::ALL.into_iter().find(|profile| format!("{profile:?}").to_lowercase() == name);
        found.ok_or_else(|| anyhow::anyhow!("unknown profile {name:?}; expected one of {:?}", Profile::ALL))
    }

    /// Draws options from a seed, and adjusts them to this profile.
    pub fn options(self, seed: u64, ops: u64) -> Options {
        let mut options = Options { ops, ..Options::of_fixed_members(seed, ops) };
        let rng = &mut SeededRng::new(seed).fork(9);
        match self {
            Profile::Windows => options.tune_for_windows(rng),
            Profile::Pipelines => options.pipeline_permille = rng.between(100, 700),
            Profile::Repeats => (options.repeat_permille, options.marks_retries) = (rng.between(50, 400), 1),
            Profile::Crashes => options.tune_for_crashes(rng),
            Profile::Moves => {
                options.tune_for_moves(rng);
                options.queue_permille = rng.between(0, 300);
            }
            Profile::Watches => options.tune_for_watches(rng),
            Profile::Conflicts => options.tune_for_conflicts(rng),
            Profile::Datacenters => options.tune_for_datacenters(rng),
            Profile::Documents => options.tune_for_documents(rng),
            Profile::Losses => options.tune_for_losses(rng),
            Profile::Administration => options.tune_for_administration(rng),
            Profile::Atomic => options.tune_for_atomic(rng),
            Profile::Checked => options.tune_for_checked(rng),
            Profile::Mixed => options.tune_for_mixed(rng),
            Profile::Expiry => options.tune_for_expiry(rng),
            Profile::Feed => options.tune_for_feed(rng),
            Profile::Isolations => {
                options.tune_for_isolations(rng);
                options.ancestors = rng.below(2) * 8;
            }
            Profile::Json => options.tune_for_json(rng),
            Profile::Lattices => options.tune_for_lattices(rng),
            Profile::Calm => options.tune_for_calm(rng),
            Profile::Stubs => {
                options.tune_for_stubs(rng);
                if rng.chance(400) {
                    options.tune_for_moves(rng);
                }
            }
            Profile::Ancestors => {
                options.tune_for_ancestors(rng);
                if rng.chance(300) {
                    options.tune_for_moves(rng);
                }
            }
            Profile::Backups => {
                options.tune_for_backups(rng);
                if rng.chance(250) {
                    options.tune_for_moves(rng);
                } else if rng.chance(500) {
                    options.tune_for_backups_of_datacenters(rng);
                }
                options.tune_for_logged_backups();
            }
            Profile::Scopes => {
                options.tune_for_scopes(rng);
                options.marks_retries = seed % 2;
                if rng.chance(600) {
                    options.tune_for_moves(rng);
                    if rng.chance(500) {
                        // With more holders than a scope has, some keys are collected during a change.
                        (options.founders, options.keys) = (options.nodes, options.keys.max(6));
                    }
                }
            }
            Profile::Operators => {
                (options.keyspaces, options.clients, options.think_us_max) = (1, 2, 400_000);
                (options.list_period_us, options.gossip_period_ms) = (0, 250);
                options.operator_period_us = rng.between(50_000, 500_000);
                (options.fault_period_us, options.fault_us_max) =
                    (rng.between(100_000, 800_000), rng.between(500_000, 12_000_000));
                options.faults |= FaultKind::Partition.bit() | FaultKind::PowerLoss.bit();
                // With a single replica, no guarantee survives a disk loss.
                if options.replicas > 1 {
                    options.faults |= FaultKind::DiskLoss.bit();
                }
            }
        }
        options
    }
}

impl Options {
    /// Uses one key of one built-in type, with few replicas, retries, and partitions and stops that are long
    /// compared with an operation. Fallback replicas then coordinate more operations than a type tracks
    /// individually, replay their hints, and start again from an empty state.
    pub(super) fn tune_for_windows(&mut self, rng: &mut SeededRng) {
        self.keyspaces = 1 << (6 + rng.below(3));
        (self.ops, self.keys, self.clients) = (self.ops * 2, 1, rng.between(3, 6));
        self.think_us_max = [2_000, 6_000][rng.below(2) as usize];
        self.replicas = rng.between(1, 3.min(self.nodes - 1));
        let majority = self.replicas / 2 + 1;
        (self.read_quorum, self.write_quorum) = (majority, majority);
        self.retry_permille = rng.between(500, 1_000);
        self.delay_us_max = self.delay_us_min + 500;
        (self.disk_us_max, self.plugin_us_max) = (200, 10);
        (self.disk_full_permille, self.slow_read_permille, self.late_request_permille) = (0, 0, 0);
        (self.interval_keyspaces, self.none_keyspaces, self.image_one_in) = (0, 0, 0);
        self.straggler_permille = self.straggler_permille.min(5);
        self.loss_permille = self.loss_permille.min(10);
        self.plugin_failure_permille = self.plugin_failure_permille.min(20);
        let stops = [FaultKind::Kill, FaultKind::Shutdown, FaultKind::Partition, FaultKind::Pause];
        self.faults = FaultKind::ReplicasAway.bit();
        if rng.chance(500) {
            self.faults |= stops.into_iter().fold(0, |mask, kind| mask | kind.bit());
        }
        self.fault_us_max = rng.between(80_000, 250_000);
        self.fault_us_min = 60_000;
        self.fault_period_us = self.fault_us_max + rng.between(0, 60_000);
        self.type_reads_percent = rng.between(1, 10);
        (self.hint_period_ms, self.sloppy_permille) = (20, 1_000);
    }

    /// Uses lattice keys whose replicas crash far more often than clients write, so that claims contain many
    /// dead actors. Tombstone GC runs between the crashes, while clients hold old contexts.
    pub(super) fn tune_for_crashes(&mut self, rng: &mut SeededRng) {
        let lattices = [1 << 4, 1 << 5, 1 << 6, 1 << 7, 1 << 8];
        self.keyspaces = lattices[rng.below(5) as usize] | lattices[rng.below(5) as usize];
        (self.keys, self.clients) = (rng.between(1, 2), rng.between(2, 5));
        let stops = [FaultKind::Kill, FaultKind::PowerLoss, FaultKind::Shutdown];
        let others =
            [FaultKind::Partition, FaultKind::Pause, FaultKind::OneWayPartition, FaultKind::DiskLoss];
        let any = others[rng.below(4) as usize];
        self.faults = stops.into_iter().chain([any]).fold(0, |mask, kind| mask | kind.bit());
        self.fault_period_us = rng.between(10_000, 60_000);
        self.fault_us_max = rng.between(5_000, 60_000);
        self.collect_period_ms = rng.between(2, 10);
        self.gossip_period_ms = 25;
        self.hint_period_ms = 20;
        self.loss_permille = self.loss_permille.min(20);
        self.think_us_max = [10_000, 40_000][rng.below(2) as usize];
    }

    /// Uses one built-in type whose values live for a few operations. Partitions give a key several coordinators, and
    /// their clocks differ by about as much as a value lives.
    pub(super) fn tune_for_expiry(&mut self, rng: &mut SeededRng) {
        self.keyspaces = 1 << (6 + rng.below(3));
        (self.keys, self.clients, self.upgrade) = (rng.between(1, 3), rng.between(2, 6), 0);
        (self.type_ttl_ms, self.skew_ms_max) = (rng.between(10, 150), rng.between(5, 150));
        self.extend_permille = [0, 50, 500][rng.below(3) as usize];
        self.faults |= FaultKind::Partition.bit() | FaultKind::FalseLinkDown.bit();
        self.fault_period_us = self.fault_period_us.min(100_000);
        self.fault_us_max = self.fault_us_max.min(200_000);
    }

    /// Makes plain gRPC stubs write to `lww` keys, among others, while nodes pause for longer than a client's
    /// timeout.
    pub(super) fn tune_for_stubs(&mut self, rng: &mut SeededRng) {
        self.stubs = rng.between(1, self.clients);
        self.keyspaces |= 1 << 3;
        self.faults |= FaultKind::Pause.bit();
        if rng.chance(500) {
            self.faults = FaultKind::Pause.bit();
        }
        self.fault_us_max = rng.between(500_000, 2_000_000);
        self.fault_period_us = rng.between(100_000, 600_000);
    }

    /// Uses one or two resolver keyspaces that keep ancestors.
    pub(super) fn tune_for_ancestors(&mut self, rng: &mut SeededRng) {
        (self.keyspaces, self.keys) = (rng.between(1, 3) << 1, self.keys.min(2));
        (self.ancestors, self.upgrade) = ([1, 2, 8][rng.below(3) as usize], 0);
    }

    /// Watches one partition with so many keys that a missed change is rarely hidden by a later one.
    pub(super) fn tune_for_watches(&mut self, rng: &mut SeededRng) {
        (self.keyspaces, self.keys, self.sorted) = (1 << rng.below(5), rng.between(20, 80), 1);
        (self.watchers, self.upgrade, self.page_keys_max) = (3, 0, 0);
    }

    /// Uses one or two keyspaces with siblings and conflict logs, and lists their conflicts often.
    pub(super) fn tune_for_conflicts(&mut self, rng: &mut SeededRng) {
        (self.keyspaces, self.keys) = (rng.between(2, 6), rng.between(2, 8));
        (self.conflict_log, self.upgrade, self.list_period_us) = (1, 0, 20_000);
    }

    /// Adds nodes so that at least one or two are outside each key's scope.
    pub(super) fn tune_for_scopes(&mut self, rng: &mut SeededRng) {
        if self.replicas > 3 {
            (self.replicas, self.read_quorum, self.write_quorum) = (3, 2, 2);
        }
        self.stand_ins = rng.between(1, 2);
        self.nodes = self.replicas + self.stand_ins + rng.between(1, 2);
        self.collect_period_ms = rng.between(5, 50);
        self.keys = self.keys.max(rng.between(1, 3));
    }

    /// Enables membership changes. Each phase takes several gossip periods, so gossip is made fast and
    /// clients slow.
    pub(super) fn tune_for_moves(&mut self, rng: &mut SeededRng) {
        // Copied disks fork the metadata log.
        self.faults &= !(FaultKind::SecondProcess.bit()
            | FaultKind::RolledBackDisk.bit()
            | FaultKind::AnothersDisk.bit());
        self.upgrade = 0;
        if rng.chance(500) {
            // No disk is lost: the cluster may be as small as one node.
            self.faults &=
                !(FaultKind::DiskLoss.bit() | FaultKind::BitRot.bit() | FaultKind::LongAbsence.bit());
            self.forget_ms = 0;
        }
        self.nodes = self.nodes.max(self.holders_min() + 1);
        self.founders = rng.between(self.holders_min(), self.nodes);
        self.move_period_us = rng.between(20_000, 150_000);
        self.gossip_period_ms = [30, 40, 60][rng.below(3) as usize];
        self.think_us_max = self.think_us_max.max(self.clients * rng.between(8_000, 40_000));
        self.fault_period_us *= rng.between(1, 4);
        self.anti_entropy_period_ms = self.anti_entropy_period_ms.min(500);
        let mut own = SeededRng::new(self.seed).fork(15);
        (self.arcs, self.crowded) = (1 << own.below(3), own.below(1 << self.nodes));
    }

    /// Enables membership changes on fast machines and links without faults.
    fn tune_for_calm(&mut self, rng: &mut SeededRng) {
        self.remove_faults();
        self.tune_for_moves(rng);
    }

    /// Makes machines and links fast, and disables their faults.
    pub(super) fn remove_faults(&mut self) {
        (self.calm, self.faults, self.forget_ms, self.skew_ms_max) = (1, 0, 0, 0);
        (self.loss_permille, self.straggler_permille, self.late_request_permille) = (0, 0, 0);
        (self.disk_full_permille, self.plugin_failure_permille, self.refused_permille) = (0, 0, 0);
        self.plugin_us_max = self.plugin_us_max.min(300);
        self.disk_us_max = self.disk_us_max.min(500);
        (self.delay_us_min, self.delay_us_max) = (self.delay_us_min.min(200), self.delay_us_max.min(1_000));
    }
}
