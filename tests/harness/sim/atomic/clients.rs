//! The clients of atomic keys. Each waits for one request at a time, through any node, and may retry a write whose
//! outcome is unknown.

use super::TICKET_BIT;
use crate::atomic_history::{Answer, AtomicHistory, Attempt, Condition, Write, WriteIndex};
use crate::history::History;
use crate::properties::c37_watches::Mirror;
use crate::sim::workload::ATOMIC_NAME;
use crate::sim::world::{Due, World};
use bytes::Bytes;
use merganser_core::base::id::ClientTicket;
use merganser_core::base::key;
use merganser_core::base::uptime::Uptime;
use merganser_core::model::request::{
    Basis, Item, Level, MergeOptions, Operation, Request, SCAN_KEYS_MAX, Scan, Show, Want, Watch,
};
use merganser_core::protocol::event::Event;

/// The timeout of a request that must succeed.
const HEALTHY_TIMEOUT_MS: u64 = 5_000;
/// The longest time for which a watch waits for a change.
const WATCH_MS_MAX: u64 = 50;
/// How much longer than the request's timeout a client waits for the reply.
const REPLY_US: u64 = 200_000;

/// A time after the end of every run.
const NEVER_US: u64 = 1 << 60;

/// What a client remembers.
pub(super) struct Client {
    /// For each key, a context and the condition for which it stands.
    pub(super) contexts: Vec<Option<(Bytes, Condition)>>,
    /// The request that the client will send again.
    pub(super) retry: Option<usize>,
    /// Its watch of the first key's partition.
    pub(super) cursor: Bytes,
    pub(super) mirror: Mirror,
    /// The items of its last scan.
    pub(super) scanned: Vec<Item>,
}

impl Client {
    pub(super) fn new(keys: usize) -> Client {
        let (cursor, mirror, scanned) = Default::default();
        Client { contexts: vec![None; keys], retry: None, cursor, mirror, scanned }
    }
}

/// What a client does next.
#[derive(Clone, Copy)]
pub(super) enum Task {
    Get(usize),
    /// A put, with any condition.
    Put(usize),
    /// A delete, with any condition.
    Delete(usize),
    /// A blind delete, or a blind put that expires. If all writes are checked, a conditional delete.
    End(usize),
    /// A scan of all keys.
    Scan,
    /// A scan of the watched keys, with their values.
    ScanWatched,
    Watch,
}

/// A request that was sent.
pub(super) struct Sent {
    pub(super) client: usize,
    pub(super) node: usize,
    pub(super) request: Request,
    /// The write of which this is an attempt.
    pub(super) write: Option<WriteIndex>,
    pub(super) begun_us: u64,
    /// Whether the client is still waiting for the reply.
    pub(super) is_awaited: bool,
    pub(super) is_answered: bool,
    pub(super) begun_in_health: bool,
    pub(super) begun_with_rot: bool,
}

impl World {
    /// Sends a client's next request, or retries its last write.
    pub(in crate::sim) fn step_atomic_client(&mut self, client: usize) {
        if let Some(number) = self.atomic.clients[client].retry.take() {
            self.count("atomic retry");
            let Sent { request, write, .. } = &self.atomic.sent[number];
            return self.send_atomic(client, request.clone(), *write);
        }
        if self.ops_left == 0 {
            self.clients[client].finished = true;
            return;
        }
        self.ops_left -= 1;
        let (rng, options) = (&mut self.atomic.rng, &self.options);
        let key = rng.below(options.keys) as usize;
        let task = match rng.below(100) {
            roll if roll >= options.type_reads_percent && rng.chance(options.delete_permille) => {
                Task::Delete(key)
            }
            roll if roll >= options.type_reads_percent => Task::Put(key),
            _ if rng.chance(options.scan_permille) => Task::Scan,
            _ if rng.chance(options.scan_permille) => Task::Watch,
            _ => Task::Get(key),
        };
        self.begin_task(client, task);
    }

    pub(super) fn begin_task(&mut self, client: usize, task: Task) {
        let super::Atomic { keys, clients, rng, .. } = &mut self.atomic;
        let watched = Bytes::copy_from_slice(key::parts(&keys[0]).0);
        let values =
            Scan { limit: SCAN_KEYS_MAX, show: Show::Values { bytes_max: 4_000 }, ..Scan::default() };
        let (key, operation) = match task {
            Task::Get(key) => {
                (keys[key].clone(), Operation::Get { want: Want::Resolved, at_least: Vec::new() })
            }
            Task::Scan if rng.chance(300) => {
                (Bytes::new(), Operation::Scan(Scan { show: Show::Keys, ..values }))
            }
            Task::Scan => (Bytes::new(), Operation::Scan(values)),
            Task::ScanWatched => (watched, Operation::Scan(values)),
            Task::Watch => {
                let (cursor, wait_ms) = (clients[client].cursor.clone(), rng.below(WATCH_MS_MAX) as u32);
                (watched, Operation::Watch(Watch { cursor, wait_ms, ..Watch::default() }))
            }
            Task::Put(key) | Task::Delete(key) | Task::End(key) => {
                return self.begin_write(client, key, task);
            }
        };
        self.send_atomic(client, Request::strict(ATOMIC_NAME.into(), key, Level::Keyspace, operation), None);
    }

    fn begin_write(&mut self, client: usize, key: usize, task: Task) {
        let (super::Atomic { keys, clients, rng, history, .. }, options) = (&mut self.atomic, &self.options);
        let is_end = matches!(task, Task::End(_));
        let is_delete = matches!(task, Task::Delete(_)) || (is_end && rng.chance(500));
        let is_checked = options.checked_policy != 0;
        let is_delete = is_delete || (is_end && is_checked);
        let (basis, condition) = match clients[client].contexts[key].clone() {
            None if is_checked && is_delete => return self.begin_task(client, Task::Get(key)),
            None if is_checked => (Basis::Absent, Condition::Absent),
            Some((token, condition @ Condition::Revision(_)))
                if options.checks_documents() && !is_delete && rng.chance(700) =>
            {
                (Basis::Context(token), condition)
            }
            Some((token, condition))
                if is_checked && (is_delete || !rng.chance(options.condition_permille)) =>
            {
                (Basis::Unchanged(token), condition)
            }
            Some(_) if is_checked => (Basis::Absent, Condition::Absent),
            _ if is_end || rng.chance(options.blind_permille) => (Basis::Blind, Condition::Always),
            _ if !is_delete && rng.chance(options.condition_permille) => (Basis::Absent, Condition::Absent),
            Some((token, condition)) if rng.chance(500) => (Basis::Context(token), condition),
            Some((token, condition)) => (Basis::Unchanged(token), condition),
            None => (Basis::Blind, Condition::Always),
        };
        let expires = !is_delete && (is_end || rng.chance(options.ttl_permille));
        let ttl_ms = expires.then(|| rng.between(1, options.ttl_ms_max));
        let write = history.writes.len();
        history.writes.push(Write { key, is_delete, condition, ttl_ms, attempts: Vec::new() });
        let (value, request_id) = (AtomicHistory::value_of(write), History::request_id(write));
        let operation = if is_delete {
            Operation::Delete { basis, request_id }
        } else {
            let refuse_overlap = is_checked && matches!(basis, Basis::Context(_));
            let merge = MergeOptions { refuse_overlap, ..MergeOptions::default() };
            Operation::Put { value, content_type: None, basis, request_id, ttl_ms, base: None, merge }
        };
        let request = Request::strict(ATOMIC_NAME.into(), keys[key].clone(), Level::Keyspace, operation);
        self.send_atomic(client, request, Some(write));
    }

    /// Sends a request to any member.
    fn send_atomic(&mut self, client: usize, mut request: Request, write: Option<WriteIndex>) {
        let members = Vec::from_iter((0..self.machines.len()).filter(|it| !self.machines[*it].is_outside));
        let node = *self.atomic.rng.pick(&members).expect("there is a member");
        let node = self.client_target(node);
        let (super::Atomic { rng, history, sent, .. }, options) = (&mut self.atomic, &self.options);
        let is_disturbed = !self.healthy && options.calm == 0;
        let timeout_ms =
            if is_disturbed { rng.between(20, 600) + 4 * options.wan_ms } else { HEALTHY_TIMEOUT_MS };
        let until_us = self.now_us + timeout_ms * 1_000;
        request.timeout_ms = Some(timeout_ms);
        if let Some(write) = write.map(|write| &mut history.writes[write]) {
            let first_us = write.effective_attempts().next().map(|first| first.begun_us);
            request.retry_of_ms_ago = first_us.map(|first_us| (self.now_us - first_us).div_ceil(1_000));
            // A client that continues with a saved request id does not know when its first attempt was sent.
            let has_revision = matches!(write.condition, Condition::Revision(_));
            request.may_be_retry = first_us.is_some_and(|first_us| has_revision && first_us % 2 == 0);
            if request.may_be_retry {
                request.retry_of_ms_ago = None;
            }
            write.attempts.push(Attempt {
                begun_us: self.now_us,
                // Gets do not cancel the proposal of a checked write, so a later round may still choose it.
                ended_us: if options.checked_policy == 0 { until_us } else { NEVER_US },
                answer: Answer::Unknown,
            });
        }
        let process = self.machines[node].process.as_ref();
        request.until = process.filter(|_| write.is_some()).map(|process| Uptime {
            running_ms: (until_us - process.begun_us) / 1_000,
            ..process.node.uptime()
        });
        let is_late = is_disturbed && rng.chance(options.late_request_permille);
        let delay_us = if is_late { rng.below(2_000 * timeout_ms) } else { 1 };
        let abandons = is_disturbed && rng.chance(options.abandon_permille);
        let wait_us =
            if abandons { rng.below(4 * options.delay_us_max) } else { timeout_ms * 1_000 + REPLY_US };
        let (number, name) = (sent.len(), &self.machines[node].name);
        self.trace.note(self.now_us, "a>", [client as u64, number as u64, node as u64], || {
            format!("c{client} request {number} at {name}: write {write:?} {request:?}")
        });
        sent.push(Sent {
            client,
            node,
            request: request.clone(),
            write,
            begun_us: self.now_us,
            is_awaited: true,
            is_answered: false,
            begun_in_health: self.healthy,
            begun_with_rot: self.machines.iter().any(|machine| machine.rot.is_some()),
        });
        let Some(boot) = process.map(|process| process.boot) else {
            // The connection is refused at once.
            return self.end_request(number, Answer::Refused);
        };
        let event = Box::new(Event::Client { ticket: ClientTicket(TICKET_BIT | number as u64), request });
        self.schedule(delay_us, Due::NodeEvent { node, boot, event });
        self.schedule(wait_us, Due::AtomicGiveUp { request: number });
    }
}
