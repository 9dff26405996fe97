//! Tracks the read latency of peers, to order replicas and to time hedged reads.
//!
//! A quorum needs only R replies, so replicas that were recently much slower than the fastest are contacted
//! last. The others keep their ring order, which spreads the load. One read in [`PROBE_ONE_IN`] also probes a
//! replica that it does not need, to notice when a slow one recovers.
//!
//! Probes and hedges (extra requests sent when replies are late) share a budget of one message per twenty
//! reads, so that they do not add load to a cluster that is slow everywhere. A read whose hedge was denied
//! sends it anyway after a third of its remaining timeout.

use crate::base::id::{Millis, NodeId, OpId};
use std::collections::BTreeMap;

/// The budget cost of one extra message.
const EXTRA: u32 = 1_000;
/// The budget that each read earns: 5% of an extra message.
const EARNED_PER_READ: u32 = 50;
/// The maximum budget that can accumulate.
const SAVED_MAX: u32 = 10 * EXTRA;
/// One read in this many probes the slowest replica.
const PROBE_ONE_IN: u64 = 32;
/// A replica is slow if its mean latency exceeds the fastest one's times this factor, plus [`SLOW_US`].
const SLOW_FACTOR: u64 = 2;
/// The fixed margin in the definition of [`SLOW_FACTOR`].
const SLOW_US: u64 = 2_000;
/// A new sample has a weight of one over this in the moving average.
const MEAN_OF: u64 = 4;
/// The number of histogram buckets. Bounds are powers of two in milliseconds, and the last bucket is
/// unbounded.
const BUCKETS: usize = 16;
/// The histogram is halved when it reaches this many samples.
const SAMPLES_MAX: u32 = 512;
/// Latency samples are capped at this value.
const ANSWER_MS_MAX: u64 = 60_000;

/// The read latency of each peer, and the budget for hedges and probes.
pub(crate) struct Latencies {
    /// Only members have entries.
    peers: BTreeMap<NodeId, PeerLatency>,
    budget: u32,
    reads: u64,
}

#[derive(Default)]
struct PeerLatency {
    mean_us: u64,
    buckets: [u32; BUCKETS],
    samples: u32,
    /// A read that finished before this peer replied, and when the peer was contacted.
    late: Option<(OpId, Millis)>,
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies { peers: BTreeMap::new(), budget: SAVED_MAX, reads: 0 }
    }
}

impl Latencies {
    /// Counts a read that needs other replicas. Returns whether it should probe.
    pub(crate) fn record_read(&mut self) -> bool {
        self.reads += 1;
        self.budget = (self.budget + EARNED_PER_READ).min(SAVED_MAX);
        self.reads.is_multiple_of(PROBE_ONE_IN)
    }

    /// Takes one extra message from the budget. Returns false if the budget is spent.
    pub(crate) fn spend(&mut self) -> bool {
        let left = self.budget.checked_sub(EXTRA);
        self.budget = left.unwrap_or(self.budget);
        left.is_some()
    }

    /// Moves replicas that were recently much slower than the fastest to the front, so that the best is last.
    pub(crate) fn order(&self, nodes: &mut [NodeId]) {
        let mean_us = |node: &NodeId| self.peers.get(node).map_or(0, |latency| latency.mean_us);
        let fastest_us = nodes.iter().map(mean_us).min().unwrap_or(0);
        let bound_us = fastest_us * SLOW_FACTOR + SLOW_US;
        // Compare by order of magnitude, so that two slow replicas swap only if one is about twice as slow.
        let slowness = |node: &NodeId| match mean_us(node) {
            us if us > bound_us => us.ilog2(),
            _ => 0,
        };
        nodes.sort_by_key(|node| std::cmp::Reverse(slowness(node)));
    }

    /// Returns the hedge delay: the lowest 95th percentile latency among these replicas.
    pub(crate) fn timeout_ms(&self, nodes: &[NodeId]) -> u64 {
        nodes.iter().filter_map(|node| self.peers.get(node)?.p95_ms()).min().unwrap_or(0)
    }

    /// Records the latency of a peer's reply.
    pub(crate) fn record_reply(&mut self, node: NodeId, took_ms: u64) {
        self.peers.entry(node).or_default().note(took_ms);
    }

    /// Records that a read finished without a reply from a peer that was contacted at `asked`.
    pub(crate) fn record_missing_reply(&mut self, node: NodeId, op: OpId, asked: Millis, now: Millis) {
        let latency = self.peers.entry(node).or_default();
        latency.late.get_or_insert((op, asked));
        // The elapsed time is a lower bound. Record it only if it exceeds the mean; otherwise wait for the
        // reply.
        let at_least_ms = now.since(asked);
        if at_least_ms * 1_000 > latency.mean_us {
            latency.note(at_least_ms);
        }
        // A reply that never arrives must not keep later ones from being tracked.
        if latency.late.is_some_and(|(_, since)| now.since(since) > ANSWER_MS_MAX) {
            latency.late = Some((op, asked));
        }
    }

    /// Records a reply to a read that has already finished.
    pub(crate) fn record_late_reply(&mut self, node: NodeId, op: OpId, now: Millis) {
        let Some(latency) = self.peers.get_mut(&node) else { return };
        if let Some((_, asked)) = latency.late.take_if(|(late, _)| *late == op) {
            latency.note(now.since(asked));
        }
    }

    /// Discards a peer's latency history.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }
}

impl PeerLatency {
    fn note(&mut self, took_ms: u64) {
        let took_ms = took_ms.min(ANSWER_MS_MAX);
        let took_us = took_ms * 1_000;
        self.mean_us = match self.samples {
            0 => took_us,
            _ => (self.mean_us * (MEAN_OF - 1) + took_us) / MEAN_OF,
        };
        let bucket = (u64::BITS - took_ms.leading_zeros()) as usize;
        self.buckets[bucket.min(BUCKETS - 1)] += 1;
        self.samples += 1;
        if self.samples >= SAMPLES_MAX {
            self.buckets.iter_mut().for_each(|count| *count /= 2);
            self.samples = self.buckets.iter().sum::<u32>().max(1);
        }
    }

    fn p95_ms(&self) -> Option<u64> {
        let all: u32 = self.buckets.iter().sum();
        let mut slower = all;
        for (bucket, count) in self.buckets.iter().enumerate() {
            slower -= count;
            if all > 0 && slower * 20 <= all {
                // The bucket's upper bound.
                return Some(1 << bucket);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);
    const C: NodeId = NodeId(3);

    fn order(latencies: &Latencies, nodes: [NodeId; 3]) -> [NodeId; 3] {
        let mut nodes = nodes;
        latencies.order(&mut nodes);
        nodes
    }

    #[test]
    fn a_replica_that_became_much_slower_is_asked_last_and_first_again_once_it_recovered() {
        let mut latencies = Latencies::default();
        for _ in 0..10 {
            for (node, took_ms) in [(A, 1), (B, 0), (C, 1)] {
                latencies.record_reply(node, took_ms);
            }
        }
        // Latencies are about equal, so the ring order is kept.
        assert_eq!(order(&latencies, [A, B, C]), [A, B, C]);
        (0..3).for_each(|_| latencies.record_reply(C, 100));
        assert_eq!(order(&latencies, [A, B, C]), [C, A, B]);
        (0..30).for_each(|_| latencies.record_reply(C, 1));
        assert_eq!(order(&latencies, [A, B, C]), [A, B, C]);
    }

    #[test]
    fn silence_counts_as_slowness_before_any_answer() {
        let mut latencies = Latencies::default();
        latencies.record_reply(A, 1);
        latencies.record_reply(B, 1);
        latencies.record_missing_reply(B, OpId(1), Millis(0), Millis(20));
        assert_eq!(order(&latencies, [C, A, B]), [B, C, A]);
        // The late reply gives the real latency.
        latencies.record_late_reply(B, OpId(1), Millis(500));
        assert!(latencies.peers[&B].mean_us > 100_000);
    }

    #[test]
    fn twenty_reads_pay_for_one_extra_message() {
        let mut latencies = Latencies::default();
        while latencies.spend() {}
        let spent = |latencies: &mut Latencies| {
            let mut spent = 0;
            for _ in 0..1_000 {
                latencies.record_read();
                spent += u32::from(latencies.spend());
            }
            spent
        };
        assert_eq!(spent(&mut latencies), 50);
    }

    #[test]
    fn timeout_follows_the_fastest_of_the_replicas_and_forgets_old_times() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.timeout_ms(&[A, B]), 0);
        for _ in 0..100 {
            latencies.record_reply(A, 3);
            latencies.record_reply(B, 70);
        }
        (0..4).for_each(|_| latencies.record_reply(A, 900));
        assert_eq!(latencies.timeout_ms(&[A, B]), 4);
        assert_eq!(latencies.timeout_ms(&[B]), 128);
        (0..5_000).for_each(|_| latencies.record_reply(B, 1));
        assert_eq!(latencies.timeout_ms(&[B]), 2);
    }
}
