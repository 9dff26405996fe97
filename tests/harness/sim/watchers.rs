//! Simulated clients that watch a key, a partition or a prefix, through changing nodes. Each delivered state is
//! checked like the reply to a get, and the final states by `properties/c37_watches.rs`.

use super::rng::SeededRng;
use super::world::{Due, World};
use crate::history::KeyIndex;
use crate::properties::c37_watches::Mirror;
use crate::properties::{Check, violated};
use crate::quorums::Quorum;
use bytes::Bytes;
use merganser_core::base::id::ClientTicket;
use merganser_core::base::key::{self, SortRange};
use merganser_core::model::request::{Level, Operation, Outcome, Watch};
use merganser_core::protocol::event::Event;

/// The bit that distinguishes the tickets of watches.
pub(super) const WATCH_TICKET_BIT: u64 = 1 << 59;
const TIMEOUT_MS: u64 = 800;
/// How many seconds a watcher has to catch up at the end.
const CATCH_UP_S_MAX: usize = 15;

/// All watchers of a run.
pub(super) struct Watchers {
    all: Vec<Watcher>,
    requests: u64,
    rng: SeededRng,
}

struct Watcher {
    /// Any key of the watched partition.
    of: KeyIndex,
    partition: Bytes,
    watch: Watch,
    node: usize,
    /// The number of its latest request, and when that was sent.
    request: (u64, u64),
    mirror: Mirror,
}

impl Watchers {
    pub(super) fn new(rng: SeededRng) -> Watchers {
        Watchers { all: Vec::new(), requests: 0, rng }
    }
}

impl World {
    /// Creates the watchers, which begin at different times.
    pub(super) fn start_watchers(&mut self) {
        for watcher in 0..self.options.watchers as usize {
            let rng = &mut self.watchers.rng;
            let of = rng.below(self.history.keys.len() as u64) as usize;
            let (partition, sort_key) = key::parts(&self.history.keys[of].key);
            let sort = match rng.below(5) {
                0 => SortRange::only(sort_key),
                1 => SortRange::of_prefix(sort_key),
                _ => SortRange::default(),
            };
            let (after, node) = (rng.below(300_000), rng.below(self.machines.len() as u64) as usize);
            let (partition, watch) = (Bytes::copy_from_slice(partition), Watch { sort, ..Watch::default() });
            self.watchers.all.push(Watcher {
                of,
                partition,
                watch,
                node,
                request: (0, 0),
                mirror: Mirror::default(),
            });
            self.schedule(after, Due::Watch { watcher, after: 0, fails_over: false });
        }
    }

    /// Sends a watcher's next request, unless it has sent one since request number `after`.
    pub(super) fn poll(&mut self, index: usize, after: u64, fails_over: bool) -> Check {
        let Watchers { all, requests, rng } = &mut self.watchers;
        let watcher = &mut all[index];
        if watcher.request.0 != after {
            return Ok(());
        }
        if fails_over || (self.faults_enabled && rng.chance(100)) {
            watcher.node = rng.below(self.machines.len() as u64) as usize;
        }
        *requests += 1;
        watcher.request = (*requests, self.now_us);
        let wait_ms = if self.faults_enabled { rng.below(500) } else { 3_000 };
        let (number, of, node, partition) = (*requests, watcher.of, watcher.node, watcher.partition.clone());
        let operation = Operation::Watch(Watch { wait_ms: wait_ms as u32, ..watcher.watch.clone() });
        let mut request = self.request(of, Level::Keyspace, TIMEOUT_MS, operation);
        request.key = partition;
        self.trace.note(self.now_us, "w>", [index as u64, number, node as u64], || {
            format!("watcher {index} at node {node}: {request:?}")
        });
        let boot = self.boot_of(node);
        let event = Box::new(Event::Client { ticket: ClientTicket(WATCH_TICKET_BIT | number), request });
        self.schedule(1, Due::NodeEvent { node, boot, event });
        let timeout_ms = if boot == 0 { 20 } else { wait_ms + TIMEOUT_MS };
        self.schedule(timeout_ms * 1_000, Due::Watch { watcher: index, after: number, fails_over: true });
        Ok(())
    }

    /// Applies a reply, unless its watcher has given up on it.
    pub(super) fn on_watch_reply(&mut self, ticket: ClientTicket, outcome: Outcome) -> Check {
        let number = ticket.0 ^ WATCH_TICKET_BIT;
        let Some(index) = self.watchers.all.iter().position(|it| it.request.0 == number) else {
            return Ok(());
        };
        self.trace
            .note(self.now_us, "<w", [index as u64, number, 0], || format!("watcher {index}: {outcome:?}"));
        let fails_over = matches!(outcome, Outcome::Failed(_));
        let pause_us = self.watchers.rng.below(if fails_over { 200_000 } else { self.options.think_us_max });
        self.schedule(pause_us, Due::Watch { watcher: index, after: number, fails_over });
        let reply = match outcome {
            Outcome::Watched(reply) => reply,
            Outcome::Failed(_) => return Ok(()),
            other => return violated("C14", format!("a watch is answered by {other:?}")),
        };
        let watcher = &mut self.watchers.all[index];
        watcher.mirror.on_reply(&reply);
        let (of, begun_us) = (watcher.of, watcher.request.1);
        let had_cursor = !std::mem::replace(&mut watcher.watch.cursor, reply.cursor).is_empty();
        self.count(if reply.reset && had_cursor { "watch reset" } else { "watch reply" });
        reply.items.iter().try_for_each(|item| self.check_item(of, true, item, Quorum::Count(1), begun_us))
    }

    /// Checks C37. A write-back or an expiry may still be due, so a difference must last to count.
    pub(super) fn check_watchers(&mut self) -> Check {
        for index in 0..self.watchers.all.len() {
            for seconds_left in (0..CATCH_UP_S_MAX).rev() {
                let Watcher { of, partition, watch, .. } = &self.watchers.all[index];
                let scanned = self.scan_partition(*of, partition.clone(), watch.sort.clone())?;
                match self.watchers.all[index].mirror.at_end(index, &scanned) {
                    Ok(()) => break,
                    Err(_) if seconds_left > 0 => self.run_for(1_000_000)?,
                    differs => return differs,
                }
            }
        }
        Ok(())
    }
}
