//! The runs of `--profile feed`: consumers that follow change feeds through changing nodes, at different paces.
//!
//! Each delivered state is checked like the reply to a get, and each reset by C55. `checks` has the stages at the end
//! of a run, and `options` draws the runs.

mod checks;
mod options;

use super::options::Options;
use super::rng::SeededRng;
use super::workload::ATOMIC_NAME;
use super::world::{Due, World};
use crate::properties::c37_watches::Mirror;
use crate::properties::c54_feeds::{self, Causes};
use crate::properties::{Check, violated};
use crate::quorums::Quorum;
use bytes::Bytes;
use merganser_core::base::id::ClientTicket;
use merganser_core::base::ring::Datacenter;
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::request::{
    Changes, ChangesReply, Level, Operation, Outcome, Problem, Request, Segment,
};
use merganser_core::model::version::{DotSet, KeyState};
use merganser_core::protocol::event::Event;
use std::collections::BTreeMap;

/// The bit that distinguishes the tickets of consumers. Without a number, it is the ticket of the final scans.
pub(super) const TICKET_BIT: u64 = 1 << 57;
const TIMEOUT_MS: u64 = 800;
/// A retention that outlasts every run.
const LONG_RETENTION_MS: u64 = 86_400_000;

/// All consumers of a run.
pub(super) struct Consumers {
    all: Vec<Consumer>,
    requests: u64,
    /// The outcome of the latest scan.
    scanned: Option<Outcome>,
    /// While disks are replaced in a quiet cluster, the states that keys had before, by their storage keys.
    quiet_states: Option<BTreeMap<Bytes, KeyState>>,
    /// When those replacements began. They must reset nobody.
    replacing_us: Option<u64>,
    rng: SeededRng,
}

struct Consumer {
    keyspace: String,
    changes: Changes,
    /// Its longest pause between two requests.
    pause_us_max: u64,
    /// Whether it stops once it has caught up, until the end of the run. It then needs the entries of disks that are
    /// long gone.
    is_sleepy: bool,
    node: usize,
    /// The datacenter of its cursor.
    datacenter: Option<Datacenter>,
    /// The number of its latest request, and when that was sent.
    request: (u64, u64),
    /// When it sent the latest request whose reply had nothing more to announce.
    caught_up_us: Option<u64>,
    /// When it last caught up in a healthy cluster, and so had read every log.
    read_all_us: u64,
    /// When it was last found to equal a scan. Earlier faults must not reset it any more.
    verified_us: u64,
    /// When it was last reset.
    reset_us: u64,
    /// The context with which each key was last delivered.
    contexts: BTreeMap<Bytes, Bytes>,
    /// If it started from now, the writes that each replica of each key had then. It need not get those.
    skipped: BTreeMap<Bytes, Vec<DotSet>>,
    mirror: Mirror,
}

impl Consumers {
    pub(super) fn new(options: &Options) -> Consumers {
        let rng = SeededRng::new(options.seed).fork(18);
        Consumers { all: Vec::new(), requests: 0, scanned: None, quiet_states: None, replacing_us: None, rng }
    }
}

impl World {
    /// Creates the consumers, which begin at different times.
    pub(super) fn start_consumers(&mut self) {
        let keyspaces: Vec<String> = match self.options.is_atomic() {
            true => vec![ATOMIC_NAME.to_owned()],
            false => self.history.keys.iter().map(|key| key.keyspace.clone()).collect(),
        };
        for consumer in 0..self.options.consumers as usize {
            let rng = &mut self.consumers.rng;
            let count = rng.below(4).max(1);
            let segment = Segment { index: rng.below(count) as u32, count: count as u32 };
            let limit = [2, 8, 100][rng.below(3) as usize];
            let from_now = consumer % 2 == 1 && self.options.bug.is_none() && rng.chance(400);
            // A later start is more likely to find a node down.
            let after = rng.below(if from_now { 2_000_000 } else { 500_000 });
            self.consumers.all.push(Consumer {
                keyspace: keyspaces[rng.below(keyspaces.len() as u64) as usize].clone(),
                changes: Changes { segment, limit, from_now, ..Changes::default() },
                pause_us_max: [2_000, 50_000, 1_500_000][consumer % 3],
                is_sleepy: consumer % 4 == 3,
                node: rng.below(self.machines.len() as u64) as usize,
                datacenter: None,
                request: (0, 0),
                caught_up_us: None,
                read_all_us: 0,
                verified_us: 0,
                reset_us: 0,
                contexts: BTreeMap::new(),
                skipped: BTreeMap::new(),
                mirror: Mirror::default(),
            });
            self.schedule(after, Due::Consume { consumer, after: 0, fails_over: false });
        }
    }

    /// Sends a consumer's next request, unless it has sent one since request number `after`.
    pub(super) fn consume(&mut self, index: usize, after: u64, fails_over: bool) -> Check {
        let Consumers { all, requests, rng, .. } = &mut self.consumers;
        let consumer = &mut all[index];
        if consumer.request.0 != after {
            return Ok(());
        }
        if fails_over || rng.chance(200) {
            let is_local =
                |node: &usize| consumer.datacenter.is_none_or(|it| it == self.machines[*node].datacenter);
            // A consumer stays in its datacenter if it can.
            let travels = fails_over && rng.chance(50);
            let nodes = Vec::from_iter((0..self.machines.len()).filter(|node| travels || is_local(node)));
            consumer.node = *rng.pick(&nodes).unwrap_or(&0);
        }
        *requests += 1;
        consumer.request = (*requests, self.now_us);
        let wait_ms = if self.faults_enabled && rng.chance(700) { rng.below(400) } else { 0 };
        let (number, node) = (*requests, consumer.node);
        let operation = Operation::Changes(Changes { wait_ms: wait_ms as u32, ..consumer.changes.clone() });
        let request = Request::strict(consumer.keyspace.clone(), Bytes::new(), Level::Keyspace, operation);
        let request = Request { timeout_ms: Some(TIMEOUT_MS), ..request };
        self.trace.note(self.now_us, "f>", [index as u64, number, node as u64], || {
            format!("consumer {index} at node {node}: {request:?}")
        });
        let boot = self.boot_of(node);
        let event = Box::new(Event::Client { ticket: ClientTicket(TICKET_BIT | number), request });
        self.schedule(1, Due::NodeEvent { node, boot, event });
        let timeout_ms = if boot == 0 { 20 } else { wait_ms + 3 * TIMEOUT_MS };
        self.schedule(timeout_ms * 1_000, Due::Consume { consumer: index, after: number, fails_over: true });
        Ok(())
    }

    /// Handles the outcome of a request, unless its consumer has given up on it.
    pub(super) fn on_feed_outcome(&mut self, ticket: ClientTicket, outcome: Outcome) -> Check {
        let number = ticket.0 ^ TICKET_BIT;
        if number == 0 {
            self.consumers.scanned = Some(outcome);
            return Ok(());
        }
        let Some(index) = self.consumers.all.iter().position(|it| it.request.0 == number) else {
            return Ok(());
        };
        self.trace
            .note(self.now_us, "<f", [index as u64, number, 0], || format!("consumer {index}: {outcome:?}"));
        let Consumers { all, requests, rng, .. } = &mut self.consumers;
        // The request's timeout must not fire any more.
        *requests += 1;
        all[index].request.0 = *requests;
        let (after, consumer) = (*requests, &all[index]);
        match outcome {
            Outcome::Changes(reply) => {
                let pause_us_max = match self.faults_enabled {
                    true if reply.more => consumer.pause_us_max / 10,
                    true => consumer.pause_us_max,
                    false if reply.more => 1_000,
                    false => 2_000_000,
                };
                let pause_us = rng.below(pause_us_max);
                if reply.more || !consumer.is_sleepy {
                    self.schedule(pause_us, Due::Consume { consumer: index, after, fails_over: false });
                }
                self.on_changes(index, reply)
            }
            Outcome::Failed(Problem::InvalidArgument { field: "cursor" | "segment", reason }) => {
                violated("C55", format!("the cursor of consumer {index} is refused: {reason}"))
            }
            Outcome::Failed(_) => {
                let pause_us = rng.below(100_000);
                self.schedule(pause_us, Due::Consume { consumer: index, after, fails_over: true });
                Ok(())
            }
            other => violated("C14", format!("a consumer is answered by {other:?}")),
        }
    }

    fn on_changes(&mut self, index: usize, reply: ChangesReply) -> Check {
        c54_feeds::on_reply(index, reply.reset, &self.causes(&self.consumers.all[index]))?;
        if reply.reset.is_some() {
            self.consumers.all[index].reset_us = self.now_us;
            self.note_start(index);
        }
        self.check_repeats(index, &reply)?;
        match reply.reset {
            Some(cause) => self.count(&format!("feed reset: {cause:?}")),
            None if reply.items.is_empty() => {}
            None => self.count("feed reply with items"),
        }
        let consumer = &mut self.consumers.all[index];
        consumer.mirror.apply(reply.reset.is_some(), &reply.items, reply.listing_done);
        let begun_us = consumer.request.1;
        (consumer.changes.cursor, consumer.datacenter) =
            (reply.cursor, Some(self.machines[consumer.node].datacenter));
        consumer.caught_up_us = (!reply.more).then_some(begun_us);
        if self.healthy && !reply.more {
            consumer.read_all_us = begun_us;
        }
        for item in &reply.items {
            consumer.skipped.remove(&item.key);
            if let Some(Ok(got)) = item.got.as_deref() {
                consumer.contexts.insert(item.key.clone(), got.context.clone());
            }
        }
        let Some(of) = self.history.keys.iter().position(|key| key.keyspace == consumer.keyspace) else {
            return Ok(());
        };
        reply.items.iter().try_for_each(|item| self.check_item(of, true, item, Quorum::Count(1), begun_us))
    }

    /// Returns the events that could justify a reset of a consumer.
    fn causes(&self, consumer: &Consumer) -> Causes {
        let (losses, datacenter) = (&self.history.losses, self.machines[consumer.node].datacenter);
        let mut processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let keyspace = KeyspaceEntry::id_of(&consumer.keyspace);
        let replications = self.history.replications.since(keyspace, consumer.verified_us);
        let copies_min = replications.map(|it| it.factor.copies_in(datacenter)).min();
        let mut causes = Causes {
            is_new: consumer.datacenter.is_none(),
            has_moved: consumer.datacenter.is_some_and(|it| it != datacenter),
            is_recovered: consumer.verified_us == 0
                && processes.any(|it| it.node.metadata().head.generation != self.first.head.generation),
            is_behind: self.now_us - consumer.read_all_us >= self.options.feed_ms * 1_000,
            is_damaged: false,
            may_lose_logs: copies_min == Some(0),
        };
        let faults_us = consumer.verified_us..self.consumers.replacing_us.unwrap_or(u64::MAX);
        for (at_us, node) in losses.disk_losses().filter(|(at_us, _)| faults_us.contains(at_us)) {
            let is_local = self.machines[node].datacenter == datacenter || node == self.machines.spare();
            let was_last_copy =
                self.has_single_copy(&consumer.keyspace) || self.disaster.destroyed.contains(&node);
            causes.is_damaged |= is_local && losses.has_aged(node);
            // With fixed members and a second copy, a lost disk must reset nobody.
            causes.may_lose_logs |= (is_local && was_last_copy) || !self.moves.is_still_since(at_us);
        }
        causes
    }

    /// Returns whether a keyspace has only one copy in some datacenter.
    fn has_single_copy(&self, keyspace: &str) -> bool {
        let members = |datacenter| self.machines.inside().filter(|it| it.datacenter == datacenter).count();
        self.moves.factors[keyspace]
            .iter()
            .any(|(datacenter, copies)| copies == 1 || members(datacenter) == 1)
    }
}
