//! Isolates a coordinator just as a write reaches it. It stores that write and the next ones without being able to
//! replicate them, and their clients retry at other nodes.
//!
//! Random partitions rarely do that, because they are short and most nodes learn of them at once.

use super::faults::{FaultKind, Undo};
use super::options::Options;
use super::rng::SeededRng;
use super::world::{Due, World};
use crate::history::OpIndex;

/// The shortest isolation. It outlasts a client's timeout, so that the retry and later requests fall within it.
const ISOLATION_US_MIN: u64 = 1_000_000;
const ISOLATION_US_MAX: u64 = 3_000_000;

impl Options {
    /// Adds isolated coordinators, and clients that retry as the client libraries do. In half of the runs, only the
    /// network fails.
    pub(super) fn tune_for_isolations(&mut self, rng: &mut SeededRng) {
        if rng.chance(500) {
            self.remove_faults();
            self.faults = FaultKind::Partition.bit() | FaultKind::OneWayPartition.bit();
            (self.fault_period_us, self.fault_us_max) = (rng.between(1_000_000, 5_000_000), ISOLATION_US_MAX);
        }
        self.isolation_permille = rng.between(30, 300);
        (self.retry_permille, self.marks_retries) = (1_000, 1);
        self.think_us_max = self.think_us_max.max(self.clients * 15_000);
        // An isolated node must not be forgotten, which would lose its disk.
        (self.calm, self.forget_ms, self.upgrade) = (0, 0, 0);
    }
}

impl World {
    /// Returns the node to which an attempt goes instead of `drawn`, and may isolate that node.
    pub(super) fn route_with_isolations(&mut self, op: OpIndex, drawn: usize) -> usize {
        if self.options.isolation_permille == 0 || !self.faults_enabled || !self.is_write(op) {
            return drawn;
        }
        let primaries = self.primaries(self.history.ops[op].key);
        let mut primaries = primaries.into_iter().filter_map(|id| self.node_of(id));
        if self.history.ops[op].attempts > 0 {
            let is_isolated = |node: usize| self.isolated == Some(node) && self.now_us < self.back_us;
            if is_isolated(drawn) {
                return primaries.find(|node| !is_isolated(*node)).unwrap_or(drawn);
            }
        } else if let Some(coordinator) = primaries.next()
            && self.now_us >= self.back_us
            && self.fault_rng.chance(self.options.isolation_permille)
        {
            self.isolate_coordinator(coordinator);
            return coordinator;
        }
        drawn
    }

    /// Blocks all links of a node without telling it, so that it goes on coordinating.
    fn isolate_coordinator(&mut self, node: usize) {
        let lasts = self.fault_rng.between(ISOLATION_US_MIN, ISOLATION_US_MAX);
        self.count("coordinator isolated");
        self.trace
            .note(self.now_us, "**", [node as u64, lasts, 0], || format!("n{node} isolated for {lasts} us"));
        let mut links = Vec::new();
        for peer in (0..self.machines.len()).filter(|peer| *peer != node) {
            self.network.block(node, peer);
            self.network.block(peer, node);
            self.report_link(peer, node, false);
            links.extend([(node, peer), (peer, node)]);
        }
        (self.isolated, self.back_us) = (Some(node), self.now_us + lasts);
        self.schedule(lasts, Due::Undo(Undo::HealLinks { links }));
    }
}
