//! The simulated network, which decides when and how often each message arrives.
//!
//! A link can lose, delay, duplicate and reorder messages, and each direction can be blocked or slowed down.
//! The message bytes themselves are kept in the world's event queue.

use super::options::Options;
use super::rng::SeededRng;

/// What happens to one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The message is dropped.
    Lost,
    /// The link is blocked by a network partition.
    Partitioned,
    /// The message arrives after this many microseconds, and optionally again after the second delay.
    Arrives(u64, Option<u64>),
}

/// All links between the machines.
#[derive(Debug)]
pub(super) struct Network {
    rng: SeededRng,
    nodes: usize,
    /// The number of active faults that block each directed link.
    blocks: Vec<u32>,
    /// Extra delay of each directed link.
    clogs_us: Vec<u64>,
    /// Whether messages may be lost, duplicated or straggle. Cleared when the cluster heals.
    pub(super) faults_enabled: bool,
}

impl Network {
    /// Creates a fully connected network of `nodes` nodes.
    pub(super) fn new(nodes: usize, rng: SeededRng) -> Network {
        Network {
            rng,
            nodes,
            blocks: vec![0; nodes * nodes],
            clogs_us: vec![0; nodes * nodes],
            faults_enabled: true,
        }
    }

    /// Decides what happens to a message.
    pub(super) fn send(&mut self, options: &Options, from: usize, to: usize) -> Fate {
        let link = from * self.nodes + to;
        if self.blocks[link] > 0 {
            return Fate::Partitioned;
        }
        let wan_us = options.wan_delay_us(from, to);
        let delay = wan_us + self.delay(options, link);
        if !self.faults_enabled {
            return Fate::Arrives(delay, None);
        }
        if self.rng.chance(options.loss_permille) {
            return Fate::Lost;
        }
        let again = self.rng.chance(options.duplicate_permille).then(|| {
            let later = if self.rng.chance(500) { 3 } else { 40 };
            wan_us + self.delay(options, link) * later
        });
        Fate::Arrives(delay, again)
    }

    fn delay(&mut self, options: &Options, link: usize) -> u64 {
        let delay = self.rng.between(options.delay_us_min, options.delay_us_max) + self.clogs_us[link];
        if self.faults_enabled && self.rng.chance(options.straggler_permille) { delay * 20 } else { delay }
    }

    /// Returns whether a directed link is blocked. Messages already in transit on it are dropped too.
    pub(super) fn is_blocked(&self, from: usize, to: usize) -> bool {
        self.blocks[from * self.nodes + to] > 0
    }

    /// Returns whether any link is blocked.
    pub(super) fn has_blocked_links(&self) -> bool {
        self.blocks.iter().any(|cuts| *cuts > 0)
    }

    /// Returns whether a directed link is blocked or slow.
    pub(super) fn is_degraded(&self, from: usize, to: usize) -> bool {
        self.is_blocked(from, to) || self.clogs_us[from * self.nodes + to] > 0
    }

    /// Blocks a directed link. Each call must be undone separately.
    pub(super) fn block(&mut self, from: usize, to: usize) {
        self.blocks[from * self.nodes + to] += 1;
    }

    /// Undoes one `block` of a directed link.
    pub(super) fn unblock(&mut self, from: usize, to: usize) {
        let blocks = &mut self.blocks[from * self.nodes + to];
        *blocks = blocks.saturating_sub(1);
    }

    /// Sets the extra delay of a directed link; 0 removes it.
    pub(super) fn clog(&mut self, from: usize, to: usize, delay_us: u64) {
        self.clogs_us[from * self.nodes + to] = delay_us;
    }

    /// Ends all network faults, so that every later message arrives exactly once.
    pub(super) fn heal(&mut self) {
        self.faults_enabled = false;
        self.blocks.fill(0);
        self.clogs_us.fill(0);
    }
}
