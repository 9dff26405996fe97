//! Runs in which lattice writes are stored on both sides of a network partition.

use super::bug::Bug;
use super::faults::FaultKind;
use super::options::Options;
use super::rng::SeededRng;
use merganser_core::base::mutant::Mutant;

/// Bits of `Options::keyspaces`.
const PUTS: u64 = 1 << 4;
const RESETS: u64 = 1 << 5;
const COUNTER: u64 = 1 << 6;
const SET: u64 = 1 << 7;
const MAP: u64 = 1 << 8;

impl Options {
    pub(super) fn tune_for_lattices(&mut self, rng: &mut SeededRng) {
        match rng.below(10) {
            0 => self.tune_for_folding(rng),
            1..=3 => self.tune_for_duplicates(SET, rng),
            4 => self.tune_for_duplicates(MAP, rng),
            _ => self.tune_for_lattice_deletes(rng),
        }
    }

    pub(super) fn tune_for_lattice_mutant(&mut self) {
        let rng = &mut SeededRng::new(self.seed).fork(9);
        match self.bug {
            Some(Bug::Core(Mutant::LatticeKeepsNoMarks)) => self.tune_for_lattice_deletes(rng),
            Some(Bug::Core(Mutant::OperationRetryUnmarked)) => self.tune_for_folding(rng),
            _ => {}
        }
    }

    /// Isolates coordinators and splits the cluster, while clients resend writes whose replies they have missed.
    fn tune_for_duplicates(&mut self, keyspaces: u64, rng: &mut SeededRng) {
        self.tune_for_isolations(rng);
        (self.keyspaces, self.keys, self.nodes) = (keyspaces, 1, 5);
        (self.repeat_permille, self.sloppy_permille) = (rng.between(50, 400), 1_000);
        self.faults |= FaultKind::Partition.bit();
    }

    /// Deletes often, and uses several keys, so that some end with nothing but deleted writes.
    fn tune_for_lattice_deletes(&mut self, rng: &mut SeededRng) {
        self.tune_for_duplicates([PUTS, PUTS, RESETS, COUNTER, SET][rng.below(5) as usize], rng);
        (self.keys, self.clients, self.equal_permille) = (rng.between(4, 10), rng.between(2, 3), 0);
        (self.lattice_delete_permille, self.type_reads_percent) = (900, 70);
    }

    /// Counts so fast, and splits the cluster for so long, that both sides fold their operations before they meet.
    fn tune_for_folding(&mut self, rng: &mut SeededRng) {
        self.tune_for_duplicates(COUNTER, rng);
        self.remove_faults();
        (self.calm, self.isolation_permille, self.silent_link_permille) = (0, 0, 0);
        (self.replicas, self.read_quorum, self.write_quorum) = (3, 2, 2);
        (self.ops, self.clients, self.think_us_max, self.type_reads_percent) = (1_000, 6, 8_000, 2);
        (self.faults, self.fault_period_us) = (FaultKind::Partition.bit(), 600_000);
        (self.fault_us_min, self.fault_us_max) = (1_000_000, 2_000_000);
        (self.repeat_permille, self.image_one_in) = (100, 0);
    }
}
