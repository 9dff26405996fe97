//! The options of `--profile atomic`, and the conditions that trigger each mutant of atomic keys.

use crate::sim::bug::Bug;
use crate::sim::faults::FaultKind;
use crate::sim::options::Options;
use crate::sim::rng::SeededRng;
use crate::sim::workload::ATOMIC;
use merganser_core::base::mutant::Mutant;

/// The other keyspace of these runs. Nobody writes it, but many checks need a key.
const LWW: u64 = 1 << 3;

fn mask(kinds: &[FaultKind]) -> u64 {
    kinds.iter().fold(0, |mask, kind| mask | kind.bit())
}

impl Options {
    /// Returns whether the clients use an atomic keyspace.
    pub(in crate::sim) fn is_atomic(&self) -> bool {
        self.keyspaces & ATOMIC != 0
    }

    /// Returns whether those keys are documents instead.
    pub(in crate::sim) fn checks_documents(&self) -> bool {
        self.checked_policy == 3
    }

    /// Makes the clients use atomic keys. Most runs also change members or copies, or have datacenters or backups.
    pub(in crate::sim) fn tune_for_atomic(&mut self, rng: &mut SeededRng) {
        self.use_atomic_keys(rng);
        if rng.chance(250) {
            // A disk is lost only while all nodes run, so most other faults would make that rare.
            self.faults = mask(&[FaultKind::DiskLoss, FaultKind::BitRot, FaultKind::FalseLinkDown]);
            (self.anti_entropy_period_ms, self.memtable_bytes) = (300, 4 << 10);
        }
        match rng.below(10) {
            0..=2 => self.tune_for_moves(rng),
            3..=5 => self.tune_for_datacenters(rng),
            6 => {
                self.tune_for_backups(rng);
                self.tune_for_logged_backups();
            }
            _ => {}
        }
        if self.backup_period_us > 0 && rng.chance(300) {
            self.tune_for_backups_of_datacenters(rng);
        } else if self.backup_period_us > 0 && rng.chance(300) {
            self.tune_for_moves(rng);
        }
        if self.calm == 1 {
            (self.round_loss_permille, self.round_delay_permille) = (0, 0);
        }
        if self.replicas == 1 {
            // One disk is then a majority, whose loss voids the guarantee (limitations.md, P9).
            self.faults &= !mask(&[
                FaultKind::DiskLoss,
                FaultKind::AnothersDisk,
                FaultKind::BitRot,
                FaultKind::LongAbsence,
            ]);
        }
        (self.keyspaces, self.watchers, self.conflict_log) = (ATOMIC | LWW, 0, 0);
    }

    /// Makes the clients use checked writes and gets alone, in a keyspace that is not atomic. The gets may be
    /// stale, but must show only what was chosen.
    pub(in crate::sim) fn tune_for_checked(&mut self, rng: &mut SeededRng) {
        self.tune_for_atomic(rng);
        self.use_checked_writes(rng);
    }

    fn use_checked_writes(&mut self, rng: &mut SeededRng) {
        (self.checked_policy, self.ancestors) = (rng.between(1, 3), rng.between(1, 8));
        // Expiry is no write here, and scans, watches and backups are only quorum reads.
        (self.ttl_permille, self.scan_permille, self.backup_period_us, self.blind_permille) = (0, 0, 0, 0);
    }

    /// Makes many writes of `siblings`, resolver, `lww` or document keys conditional, and disturbs their rounds.
    pub(in crate::sim) fn tune_for_mixed(&mut self, rng: &mut SeededRng) {
        if rng.chance(400) {
            self.tune_for_documents(rng);
        } else {
            self.keyspaces = rng.between(1, 15);
            match rng.below(4) {
                0 => self.tune_for_moves(rng),
                1 => self.tune_for_datacenters(rng),
                _ => {}
            }
        }
        self.condition_permille = rng.between(300, 900);
        if self.calm == 0 {
            (self.round_loss_permille, self.round_delay_permille) = (rng.below(200), rng.below(100));
        }
    }

    fn use_atomic_keys(&mut self, rng: &mut SeededRng) {
        let mut sometimes = |low, high| if rng.chance(600) { rng.between(low, high) } else { 0 };
        (self.round_loss_permille, self.round_delay_permille) = (sometimes(10, 200), sometimes(10, 200));
        (self.abandon_permille, self.ttl_permille) = (sometimes(20, 300), sometimes(20, 400));
        (self.scan_permille, self.value_files) = (sometimes(50, 400), sometimes(1, 1));
        (self.keyspaces, self.keys, self.clients) = (ATOMIC | LWW, rng.between(1, 3), rng.between(2, 6));
        (self.type_reads_percent, self.delete_permille) = (rng.between(20, 70), rng.between(50, 600));
        (self.blind_permille, self.condition_permille) = (rng.between(50, 500), rng.between(100, 500));
        // The window is short, so that keys are collected during a run.
        // A retry without a base revision is uncertain unless the window exceeds the clocks' allowed skew.
        self.retry_window_ms = [1, 30, 700, 2_000][rng.below(4) as usize];
        (self.read_quorum, self.write_quorum) = (self.replicas / 2 + 1, self.replicas / 2 + 1);
        (self.upgrade, self.list_period_us, self.ops) = (0, 0, self.ops.min(200));
        self.think_us_max = self.think_us_max.max(10_000);
        if rng.chance(700) {
            // A copied disk often voids the guarantee for the rest of its run.
            self.faults &= !mask(&[FaultKind::RolledBackDisk, FaultKind::SecondProcess]);
        }
    }

    /// If the run has a mutant of atomic keys, creates the conditions that trigger it.
    pub(in crate::sim) fn tune_for_atomic_mutant(&mut self) {
        use Mutant::*;
        let Some(Bug::Core(
            mutant @ (ReadsHighest | PromiseUnsynced | RetryWithoutMarks | LocalMajority | ProposalIgnored),
        )) = self.bug
        else {
            return;
        };
        let rng = &mut SeededRng::new(self.seed).fork(9);
        self.replicas = 3;
        self.use_atomic_keys(rng);
        // Rounds stop halfway, and nodes disagree about which primary comes first.
        (self.keys, self.round_loss_permille, self.round_delay_permille) = (1, 300, 100);
        self.faults = mask(&[FaultKind::FalseLinkDown, FaultKind::Partition, FaultKind::Kill]);
        (self.anti_entropy_period_ms, self.forget_ms, self.operator_period_us) = (2_000, 0, 0);
        (self.disk_full_permille, self.abandon_permille, self.retry_permille) = (0, 200, 800);
        if mutant == ProposalIgnored {
            self.use_checked_writes(rng);
        }
        if mutant == LocalMajority {
            self.place_in_datacenters(2, rng);
        }
    }
}
