//! A scripted run for scenario tests: the same world, driven step by step instead of by a random workload.
//!
//! The scenario sends each request and injects each fault. No other faults or message losses occur.
//! [`Script::end`] checks all properties.

use super::clients::Attempt;
use super::faults::Undo;
use super::options::Options;
use super::plugins;
use super::workload::Memory;
use super::world::{Due, World};
use crate::history::{History, KeyIndex, Op, Seen, What};
use crate::properties::{Check, Violation, violated};
use bytes::Bytes;
use merganser_core::model::request::{Basis, Level, MergeOptions, Operation, Outcome, Sloppiness, Want};
use merganser_storage::fs::sim::SimFs;

/// The longest time that a scenario waits for a reply.
const TIMEOUT_US: u64 = 10_000_000;

/// A scenario in progress.
pub struct Script {
    world: World,
}

/// The reply to a scripted request.
pub struct Response {
    /// The outcome that the node returned.
    pub outcome: Outcome,
    memory: Option<Memory>,
    op: usize,
}

impl Response {
    /// Returns the values of a read.
    pub fn values(&self) -> Vec<Bytes> {
        match &self.outcome {
            Outcome::Got(reply) => reply.siblings.iter().filter_map(|s| s.content.clone()).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the value that this request put.
    pub fn value(&self) -> Bytes {
        plugins::plain(History::write_id(self.op))
    }

    /// Returns whether this is the acknowledgement of a write.
    pub fn is_written(&self) -> bool {
        matches!(self.outcome, Outcome::Wrote(_))
    }
}

impl Script {
    /// Starts a cluster and lets it settle. `keyspaces` is a bit mask over `workload::KEYSPACES`.
    pub fn begin(nodes: u64, keyspaces: u64, tune: impl FnOnce(&mut Options)) -> Result<Script, Violation> {
        let mut options = Options {
            seed: 1,
            nodes,
            keyspaces,
            clients: 1,
            replicas: 3,
            read_quorum: 2,
            write_quorum: 2,
            keys: 1,
            think_us_max: 1,
            delay_us_min: 100,
            delay_us_max: 500,
            disk_us_max: 200,
            plugin_us_max: 10,
            fault_period_us: 1,
            fault_us_max: 1,
            gossip_period_ms: 100,
            anti_entropy_period_ms: 500,
            memtable_bytes: 64 << 10,
            ..Options::default()
        };
        tune(&mut options);
        let mut world = World::new(options, true);
        world.begin()?;
        let mut script = Script { world };
        script.run_for_ms(3_000)?;
        Ok(script)
    }

    /// Runs the cluster for `ms` milliseconds.
    pub fn run_for_ms(&mut self, ms: u64) -> Check {
        self.world.run_for(ms * 1_000)
    }

    /// Sends a put with the context of `seen`, or a blind put.
    pub fn put(
        &mut self,
        node: usize,
        key: KeyIndex,
        seen: Option<&Response>,
    ) -> Result<Response, Violation> {
        let value = plugins::plain(History::write_id(self.world.history.ops.len()));
        let ids = vec![History::write_id(self.world.history.ops.len())];
        self.request(node, key, Level::Keyspace, What::Put(value, ids), seen)
    }

    /// Sends a delete with the context of `seen`.
    pub fn delete(&mut self, node: usize, key: KeyIndex, seen: &Response) -> Result<Response, Violation> {
        self.request(node, key, Level::Keyspace, What::Delete, Some(seen))
    }

    /// Sends a read at this consistency level.
    pub fn get(&mut self, node: usize, key: KeyIndex, level: Level) -> Result<Response, Violation> {
        self.request(node, key, level, What::Get, None)
    }

    fn request(
        &mut self,
        node: usize,
        key: KeyIndex,
        level: Level,
        what: What,
        seen: Option<&Response>,
    ) -> Result<Response, Violation> {
        let memory = seen.and_then(|response| response.memory.as_ref());
        let op = self.world.history.begin(Op::new(
            usize::MAX,
            key,
            what.clone(),
            memory.map_or(Seen::default(), |memory| memory.seen.clone()),
            self.world.now_us,
        ));
        let request_id = History::request_id(op);
        let basis = memory.map_or(Basis::Blind, |memory| Basis::Context(memory.token.clone()));
        let operation = match what {
            What::Put(value, _) => Operation::Put {
                value,
                content_type: None,
                ttl_ms: None,
                basis,
                request_id,
                base: None,
                merge: MergeOptions::default(),
            },
            What::Delete => Operation::Delete { basis, request_id },
            _ => Operation::Get { want: Want::Siblings, at_least: Vec::new() },
        };
        let mut request = self.world.request(key, level, 1_000, operation);
        request.sloppiness = Sloppiness::Sloppy;
        let ticket = self.world.attempts.len();
        self.world.attempt_at(node, None, op, request)?;
        let until = self.world.now_us + TIMEOUT_US;
        while !self.world.attempts[ticket].answered && self.world.now_us < until {
            self.world.step()?;
        }
        let Attempt { outcome: response, .. } = &mut self.world.attempts[ticket];
        match response.take() {
            Some((outcome, memory)) => Ok(Response { outcome, memory, op }),
            None => {
                violated("C14", format!("op {op} was not answered"))?;
                unreachable!("a violation is an error")
            }
        }
    }

    /// Cuts a machine's power, which loses unsynced data.
    pub fn power_loss(&mut self, node: usize) {
        self.world.kill(node, "PW", Some(1));
    }

    /// Kills a node and wipes its disk.
    pub fn lose_disk(&mut self, node: usize) {
        self.world.kill(node, "KI", None);
        self.world.machines[node].replace_disk(SimFs::new(), false);
        self.world.history.losses.disk_lost(self.world.now_us, node);
    }

    /// Restarts a node.
    pub fn start(&mut self, node: usize) -> Check {
        self.world.boot(node)
    }

    /// Partitions a node from `others` in both directions, and reports the links as down.
    pub fn partition(&mut self, node: usize, others: &[usize]) {
        for other in others {
            for (from, to) in [(node, *other), (*other, node)] {
                self.world.network.block(from, to);
                self.world.report_link(from, to, false);
            }
        }
    }

    /// Heals a partition between a node and `others`.
    pub fn heal(&mut self, node: usize, others: &[usize]) {
        let links = others.iter().flat_map(|other| [(node, *other), (*other, node)]).collect();
        self.world.schedule(1, Due::Undo(Undo::HealLinks { links }));
    }

    /// Blocks the links from one node to others in that direction only, without reporting them as down.
    pub fn block_silently(&mut self, from: usize, to: &[usize]) {
        to.iter().for_each(|to| self.world.network.block(from, *to));
    }

    /// Returns the primaries of a key in order, and the possible fallback replicas.
    pub fn roles(&self, key: KeyIndex) -> (Vec<usize>, Vec<usize>) {
        let ids = self.world.primaries(key);
        let primaries: Vec<usize> = ids.iter().filter_map(|id| self.world.node_of(*id)).collect();
        let others = (0..self.world.machines.len()).filter(|node| !primaries.contains(node)).collect();
        (primaries, others)
    }

    /// Sets the offset of a node's clock.
    pub fn set_clock(&mut self, node: usize, skew_ms: i64) {
        self.world.machines[node].skew_ms = skew_ms;
        self.world.rearm(node);
    }

    /// Returns whether any node still stores the key.
    pub fn is_on_a_disk(&self, key: KeyIndex) -> bool {
        let storage_key = &self.world.history.keys[key].storage_key;
        self.world.machines.iter().any(|machine| machine.keys_on_disk().contains(storage_key))
    }

    /// Checks that equal replicas stop sending states to each other.
    pub fn check_quiet(&mut self) -> Check {
        self.world.check_quiet()
    }

    /// Ends all faults, waits for convergence and checks all properties.
    pub fn end(&mut self) -> Check {
        self.world.heal()?;
        self.world.converge()
    }

    /// Returns the trace as text.
    pub fn trace(&self) -> String {
        self.world.trace.lines.as_deref().unwrap_or_default().join("\n")
    }
}
