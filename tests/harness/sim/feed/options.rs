//! The options of `--profile feed`, and the conditions that trigger each mutant of the change feed.

use super::LONG_RETENTION_MS;
use crate::sim::bug::Bug;
use crate::sim::faults::FaultKind;
use crate::sim::options::Options;
use crate::sim::rng::SeededRng;
use merganser_core::base::mutant::Mutant;

impl Options {
    /// Adds consumers to a run of any policy, which may change members or copies, have datacenters, or end in a
    /// disaster.
    pub(in crate::sim) fn tune_for_feed(&mut self, rng: &mut SeededRng) {
        match rng.below(20) {
            0..=3 => self.tune_for_atomic(rng),
            4 | 5 => self.tune_for_documents(rng),
            6 | 7 => self.tune_for_losses(rng),
            kind => {
                if kind == 8 {
                    self.tune_for_expiry(rng);
                } else {
                    self.keyspaces = 1 << rng.below(11);
                }
                if rng.chance(400) {
                    // A disk is lost only while all nodes run, so most other faults would make that rare.
                    let faults = [FaultKind::DiskLoss, FaultKind::FalseLinkDown, FaultKind::OneWayPartition];
                    self.faults = faults.into_iter().fold(0, |mask, kind| mask | kind.bit());
                    (self.anti_entropy_period_ms, self.think_us_max) = (300, 100_000);
                }
                match rng.below(10) {
                    0..=3 => self.tune_for_moves(rng),
                    4..=6 => self.tune_for_datacenters(rng),
                    _ => {}
                }
            }
        }
        if self.editors == 0 {
            // With many keys, a later change rarely hides a missed one. Atomic clients scan only one page.
            self.keys = rng.between(4, if self.is_atomic() { 8 } else { 30 });
        }
        self.add_consumers();
        self.replaces_disks = u64::from(self.disaster == 0 && rng.chance(300));
        if rng.chance(150) {
            self.feed_ms = rng.between(1_000, 3_000);
        }
    }

    fn add_consumers(&mut self) {
        (self.consumers, self.feed_ms) = (4, LONG_RETENTION_MS);
        // A feed needs the durability `sync` and the newest protocol.
        (self.interval_keyspaces, self.none_keyspaces, self.upgrade) = (0, 0, 0);
        (self.backup_period_us, self.list_period_us) = (0, 0);
    }

    /// If the run has a mutant of the change feed, creates the conditions that trigger it.
    pub(in crate::sim) fn tune_for_feed_mutant(&mut self) {
        use Mutant::*;
        let Some(Bug::Core(mutant @ (FeedReadsOneLog | FeedRepeatsCopies | LogPositionRestarts))) = self.bug
        else {
            return;
        };
        self.add_consumers();
        (self.keyspaces, self.keys, self.nodes, self.think_us_max) = (1, 60, 4, 40_000);
        (self.replicas, self.read_quorum, self.write_quorum) = (2, 1, 2);
        (self.faults, self.forget_ms, self.collect_period_ms, self.ttl_permille) = (0, 0, 0, 0);
        (self.anti_entropy_period_ms, self.operator_period_us) = (300, 0);
        match mutant {
            FeedRepeatsCopies => self.replaces_disks = 1,
            LogPositionRestarts => {
                // No second log makes up for the first.
                (self.replicas, self.write_quorum, self.disk_us_max) = (1, 1, 15_000);
                (self.faults, self.fault_period_us, self.fault_us_max) =
                    (FaultKind::Kill.bit(), 100_000, 20_000);
            }
            _ => {}
        }
    }
}
