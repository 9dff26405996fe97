//! Simulated clients. Each sends one request at a time and remembers what was returned. If an outcome is
//! unknown, it retries with the same request id through any node. Plain gRPC stubs send no id, so each of
//! their requests is new.
//!
//! `workload.rs` chooses the requests, and `answers.rs` checks the replies.

use super::levels::Entry;
use super::workload::{self, Memory};
use super::world::{Due, World};
use crate::history::{History, KeyIndex, Op, OpIndex, What};
use crate::properties::{Check, c14_progress};
use bytes::Bytes;
use merganser_core::base::id::ClientTicket;
use merganser_core::base::uptime::Uptime;
use merganser_core::model::plugin::PatchFormat;
use merganser_core::model::request::{Basis, Level, Operation, Outcome, Request, Sloppiness, Want};
use merganser_core::protocol::event::Event;

/// The maximum number of times that a request is sent.
const ATTEMPTS_MAX: u32 = 6;
/// The maximum delay before a client resends an acknowledged request.
const REPEAT_US_MAX: u64 = 500_000;
/// How much longer than the request's timeout a client waits.
const TIMEOUT_US: u64 = 200_000;
/// The most round trips between datacenters that a request takes without faults, even while members change.
const ROUND_TRIPS_MAX: u64 = 10;
/// The round trips that Paxos adds to a checked write: the round ahead of it, its own, and one repetition of each.
const CHECK_ROUND_TRIPS_MAX: u64 = 8;
/// The shortest timeout without faults. A write turns to fallback replicas after a third of its timeout, which a
/// healthy replica with slow reads must not exceed.
const CALM_TIMEOUT_MS_MIN: u64 = 90;

/// A client.
pub(super) struct Client {
    /// The last context that the client received for each key.
    pub(super) remembers: Vec<Option<Memory>>,
    /// The ticket of the attempt that the client is waiting for.
    pub(super) waits_for: Option<u64>,
    /// The request that the client will retry.
    again: Option<(OpIndex, Request)>,
    /// Whether no write to the client's private keys had an unknown outcome, so that each must have one
    /// value.
    pub(super) certain: bool,
    pub(super) finished: bool,
}

impl Client {
    pub(super) fn new(keys: usize) -> Client {
        Client { remembers: vec![None; keys], waits_for: None, again: None, certain: true, finished: false }
    }
}

/// Whether a client waits for the reply to a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    ForReply,
    /// The client waits for another request, or proceeds.
    No,
}

/// One attempt of a request. Its ticket is its index.
pub(super) struct Attempt {
    pub(super) op: OpIndex,
    /// The client, or `None` for a final read by the simulator itself.
    pub(super) client: Option<usize>,
    pub(super) entry: Entry,
    pub(super) answered: bool,
    /// The outcome, for attempts without a client.
    pub(super) outcome: Option<(Outcome, Option<Memory>)>,
    /// Whether the cluster was healthy when the attempt began, so that it must succeed (C14).
    pub(super) begun_in_health: bool,
    /// Whether a disk was corrupted when the attempt began.
    pub(super) begun_with_rot: bool,
    /// Whether the attempt must succeed, but began while its replicas lacked a write that its session had seen.
    pub(super) begun_ahead: bool,
    pub(super) request: Request,
}

impl World {
    /// Starts the clients with a budget of `ops` requests.
    pub(super) fn start_clients(&mut self, ops: u64) {
        self.ops_left = ops;
        for client in 0..self.clients.len() {
            self.clients[client].finished = false;
            self.schedule(client as u64, Due::Client { client });
        }
    }

    /// Returns whether a client is a plain gRPC stub. The id in its requests represents the one that a node
    /// would assign.
    pub(super) fn is_stub(&self, client: Option<usize>) -> bool {
        client.is_some_and(|client| (client as u64) < self.options.stubs)
    }

    pub(super) fn clients_are_done(&self) -> bool {
        self.clients.iter().all(|client| client.finished)
    }

    /// Sends a client's next request, or retries its last one.
    pub(super) fn step_client(&mut self, client: usize) -> Check {
        if let Some((mut op, mut request)) = self.clients[client].again.take() {
            self.count("retry");
            let permille = self.options.resend_permille;
            if permille > 0 && self.history.ledger.sent.contains_key(&op) && self.client_rng.chance(permille)
            {
                op = self.resend_with_new_id(op, &mut request);
            }
            return self.attempt(Some(client), op, request);
        }
        if self.ops_left == 0 {
            self.clients[client].finished = true;
            return Ok(());
        }
        let key = self.usual_document(client);
        let (op, request) = self.next_request(client, key, None);
        let back_us = self.back_us;
        self.attempt(Some(client), op, request)?;
        if let Some(node) = self.isolated.filter(|_| self.back_us != back_us) {
            self.burst(client, self.history.ops[op].key, node)?;
        }
        self.pipeline(client, op)
    }

    /// Sends many patches to a coordinator that has just been isolated, and schedules their retries.
    fn burst(&mut self, client: usize, key: KeyIndex, node: usize) -> Check {
        if !self.history.is_document(key) || self.is_stub(Some(client)) {
            return Ok(());
        }
        for _ in 0..self.options.burst.min(self.ops_left) {
            self.count("patch in a burst");
            let (op, request) = self.next_request(client, Some(key), Some(PatchFormat::MergePatch));
            let (ticket, after) = (self.attempts.len() as u64, self.client_rng.below(REPEAT_US_MAX));
            self.schedule(after, Due::Repeat { client, ticket });
            self.send_to(node, Some(client), Wait::No, op, Request { level: Level::Keyspace, ..request })?;
        }
        Ok(())
    }

    /// Sends more requests for the same key through any nodes, without waiting for the first reply.
    fn pipeline(&mut self, client: usize, first: OpIndex) -> Check {
        let key = self.history.ops[first].key;
        let may = self.faults_enabled && self.history.keys[key].solo.is_none();
        while may
            && self.options.pipeline_permille > 0
            && self.ops_left > 0
            && self.client_rng.chance(self.options.pipeline_permille)
        {
            self.count("request beside another");
            let (op, request) = self.next_request(client, Some(key), None);
            self.attempt_async(client, op, request)?;
        }
        Ok(())
    }

    /// Creates a client's next request, for `key` or for a random key. With a format, it is a `patch` of a document.
    fn next_request(
        &mut self,
        client: usize,
        key: Option<KeyIndex>,
        patch: Option<PatchFormat>,
    ) -> (OpIndex, Request) {
        self.ops_left -= 1;
        let remembers = &self.clients[client].remembers;
        let mut plan =
            workload::plan(&self.options, &mut self.client_rng, &self.history, (client, key), remembers);
        if self.history.is_document(plan.key) {
            plan.merge.patch = patch;
            self.plan_edit(client, &mut plan);
        }
        let op = self.history.begin(Op {
            is_conditional: matches!(plan.what, What::Put(..) | What::Delete)
                && matches!(plan.basis, Basis::Unchanged(_) | Basis::Absent),
            ttl_ms: plan.ttl_ms,
            ..Op::new(client, plan.key, plan.what.clone(), plan.seen, self.now_us)
        });
        if plan.ttl_ms.is_some() {
            self.count("put that expires");
        }
        let request_id = History::request_id(op);
        let operation = match plan.what {
            What::Get => Operation::Get {
                want: if plan.siblings { Want::Siblings } else { Want::Resolved },
                at_least: plan.at_least,
            },
            What::Put(value, _) => Operation::Put {
                value,
                content_type: None,
                basis: plan.basis,
                request_id,
                ttl_ms: plan.ttl_ms,
                base: plan.base,
                merge: plan.merge,
            },
            What::Delete => Operation::Delete { basis: plan.basis, request_id },
            What::Apply(type_op) => {
                let options = super::workload::apply_options(&self.options, &mut self.client_rng);
                self.history.ops[op].options = options.clone();
                Operation::Apply { op: type_op.bytes(), context: None, request_id, options }
            }
            What::Query => Operation::Query { path: Bytes::new(), at_least: plan.at_least },
        };
        let timeout_ms = if self.healthy { 5_000 } else { self.client_rng.between(20, 800) };
        // Without faults, requests between datacenters must have time to succeed.
        let round_trips = ROUND_TRIPS_MAX + u64::from(operation.is_checked()) * CHECK_ROUND_TRIPS_MAX;
        let timeout_ms = timeout_ms + self.options.calm * round_trips * self.options.wan_ms;
        let timeout_ms = timeout_ms.max(self.options.calm * CALM_TIMEOUT_MS_MIN);
        let mut request = self.request(plan.key, plan.level, timeout_ms, operation);
        request.sloppiness = plan.sloppiness;
        (op, request)
    }

    /// Builds a request with a strict quorum. Clients may change it to a sloppy one.
    pub(super) fn request(
        &self,
        key: KeyIndex,
        level: Level,
        timeout_ms: u64,
        operation: Operation,
    ) -> Request {
        let facts = &self.history.keys[key];
        Request {
            keyspace: facts.keyspace.clone(),
            key: facts.key.clone(),
            level,
            sloppiness: Sloppiness::Strict,
            timeout_ms: Some(timeout_ms),
            until: None,
            retry_of_ms_ago: None,
            may_be_retry: false,
            lead_ms: None,
            store_by_ms: None,
            entry: None,
            session: None,
            operation,
        }
    }

    /// Sends a request to any node.
    fn attempt(&mut self, client: Option<usize>, op: OpIndex, request: Request) -> Check {
        let node = self.random_node(client);
        // Clients do not contact machines that are not members.
        let mut from_there = (node..node + self.machines.len()).map(|node| node % self.machines.len());
        let node = from_there.find(|node| !self.machines[*node].is_outside).unwrap_or(node);
        let node = self.route_with_isolations(op, node);
        let node = self.client_target(node);
        self.attempt_at(node, client, op, request)
    }

    /// Sends a request to any node without making the client wait for it.
    fn attempt_async(&mut self, client: usize, op: OpIndex, request: Request) -> Check {
        let node = self.random_node(Some(client));
        self.send_to(node, Some(client), Wait::No, op, request)
    }

    /// Returns any machine that a client uses.
    fn random_node(&mut self, client: Option<usize>) -> usize {
        let mut nodes: Vec<usize> = (0..self.machines.len()).collect();
        if let Some(client) = client.filter(|_| self.options.local_clients == 1) {
            nodes.retain(|node| self.options.site_of(*node) == client % self.options.datacenters as usize);
        }
        nodes[self.client_rng.below(nodes.len() as u64) as usize]
    }

    /// May schedule a resend of an acknowledged request, as if the client had missed the reply.
    pub(super) fn may_repeat(&mut self, ticket: u64) {
        let Attempt { op, client: Some(client), .. } = self.attempts[ticket as usize] else { return };
        let (permille, solo) =
            (self.options.repeat_permille, self.history.keys[self.history.ops[op].key].solo);
        let may = self.faults_enabled && solo.is_none() && !self.is_stub(Some(client));
        if permille > 0 && may && self.client_rng.chance(permille) {
            let after = self.client_rng.below(REPEAT_US_MAX);
            self.schedule(after, Due::Repeat { client, ticket });
        }
    }

    /// Resends an acknowledged write, or a patch of a burst.
    pub(super) fn repeat(&mut self, client: usize, ticket: u64) -> Check {
        if !self.faults_enabled {
            return Ok(());
        }
        self.count("repeat of what was acknowledged");
        let Attempt { op, request, .. } = &self.attempts[ticket as usize];
        let (mut op, mut request) = (*op, request.clone());
        if self.history.ledger.sent.contains_key(&op) && self.client_rng.chance(500) {
            op = self.resend_with_new_id(op, &mut request);
        }
        if self.history.ops[op].acknowledged || self.history.ops[op].attempts == 0 {
            return self.attempt_async(client, op, request);
        }
        let node = self.random_node(Some(client));
        let node = self.route_with_isolations(op, node);
        self.send_to(node, Some(client), Wait::No, op, request)
    }

    pub(super) fn attempt_at(
        &mut self,
        node: usize,
        client: Option<usize>,
        op: OpIndex,
        request: Request,
    ) -> Check {
        self.send_to(node, client, Wait::ForReply, op, request)
    }

    fn send_to(
        &mut self,
        node: usize,
        client: Option<usize>,
        wait: Wait,
        op: OpIndex,
        mut request: Request,
    ) -> Check {
        let ticket = self.attempts.len() as u64;
        let timeout_us = request.timeout_ms.unwrap_or(1_000) * 1000 + TIMEOUT_US;
        let until_us = self.now_us + timeout_us;
        let is_edit = self.history.ledger.sent.contains_key(&op);
        let marks_retry = is_edit || (self.options.marks_retries == 1 && self.is_write(op));
        let facts = &mut self.history.ops[op];
        let has_new_id = self.history.ledger.sent.get(&op).is_some_and(|edit| *edit != History::write_id(op));
        if facts.acknowledged || has_new_id {
            self.crossings.on_resend(facts.key, ticket);
        }
        if marks_retry && facts.attempts > facts.refused {
            request.retry_of_ms_ago = Some((self.now_us - facts.begun_us).div_ceil(1000));
            facts.retried_us.get_or_insert(self.now_us);
        }
        facts.attempts += 1;
        facts.awaited_until_us = facts.awaited_until_us.max(until_us);
        let name = &self.machines[node].name;
        self.trace.note(self.now_us, "->", [client.unwrap_or(99) as u64, op as u64, node as u64], || {
            let who = client.map_or("audit".to_string(), |client| format!("c{client}"));
            format!("{who} op{op} at {name}: {} {:?} {:?}", request.keyspace, request.key, request.operation)
        });
        let entry = self.entry(node, self.history.ops[op].key);
        self.attempts.push(Attempt {
            op,
            client,
            entry,
            answered: false,
            outcome: None,
            begun_in_health: self.healthy,
            begun_with_rot: self.machines.iter().any(|machine| machine.rot.is_some()),
            begun_ahead: (self.healthy
                || (self.options.calm == 1 && self.local_datacenters(entry, request.level).is_some()))
                && self.is_session_ahead(op, entry, &request),
            request: request.clone(),
        });
        if let (Some(client), Wait::ForReply) = (client, wait) {
            self.clients[client].waits_for = Some(ticket);
            self.schedule(timeout_us, Due::GiveUp { client, ticket });
        }
        match &self.machines[node].process {
            Some(process) => {
                let boot = process.boot;
                let target_boot_id = process.node.uptime().boot_id;
                let running_ms = (until_us - process.begun_us) / 1000;
                let is_stub = self.is_stub(client);
                request.until = (!is_stub).then_some(Uptime { boot_id: target_boot_id, running_ms });
                if self.faults_enabled && self.options.calm == 0 && !is_stub && request.operation.is_write() {
                    self.vary_deadlines(&mut request, ticket, until_us);
                }
                // Only `until` protects against a delay in the network (api.md, "Writes without `until`").
                let late = self.faults_enabled
                    && !is_stub
                    && self.options.late_request_permille > 0
                    && self.client_rng.chance(self.options.late_request_permille);
                let mut after_us = 1;
                if late {
                    // Delay the request in the network by up to twice the client's timeout.
                    after_us = self.client_rng.below(2 * timeout_us);
                    self.count("request late");
                }
                let event = Event::Client { ticket: ClientTicket(ticket), request };
                self.schedule(after_us, Due::NodeEvent { node, boot, event: Box::new(event) });
                Ok(())
            }
            // The connection is refused immediately, so nothing was stored.
            None => {
                self.count("connection refused");
                self.attempts[ticket as usize].answered = true;
                self.history.ops[op].refused += 1;
                self.proceed(ticket, false);
                Ok(())
            }
        }
    }

    /// Handles a client's timeout, which leaves the outcome of its request unknown.
    pub(super) fn client_gives_up(&mut self, client: usize, ticket: u64) -> Check {
        if self.clients[client].waits_for != Some(ticket) {
            return Ok(());
        }
        let op = self.attempts[ticket as usize].op;
        self.trace.note(self.now_us, "??", [client as u64, op as u64, 0], || format!("c{client} op{op}"));
        self.count("gave up");
        if self.healthy && self.attempts[ticket as usize].begun_in_health {
            c14_progress::on_silence_in_health(op)?;
        }
        self.mark_uncertain(op);
        self.proceed(ticket, true);
        Ok(())
    }

    /// Records that a write by a key's only client has an unknown outcome, so that the key may now have
    /// siblings.
    pub(super) fn mark_uncertain(&mut self, op: OpIndex) {
        let Op { client, key, .. } = self.history.ops[op];
        if self.history.keys[key].solo == Some(client) && self.is_write(op) {
            self.clients[client].certain = false;
        }
    }

    pub(super) fn is_write(&self, op: OpIndex) -> bool {
        !matches!(self.history.ops[op].what, What::Get | What::Query)
    }

    /// Schedules the client of a finished attempt to retry or to send its next request.
    pub(super) fn proceed(&mut self, ticket: u64, try_again: bool) {
        let attempt = &self.attempts[ticket as usize];
        let (op, Some(client)) = (attempt.op, attempt.client) else { return };
        if self.clients[client].waits_for != Some(ticket) {
            return;
        }
        self.clients[client].waits_for = None;
        let tries = self.history.ops[op].attempts;
        let may = try_again && tries < ATTEMPTS_MAX && !self.is_stub(Some(client));
        let again = may && self.client_rng.chance(self.options.retry_permille);
        if again {
            let request = self.attempts[ticket as usize].request.clone();
            self.clients[client].again = Some((op, request));
        }
        let think = self.client_rng.below(self.options.think_us_max);
        self.schedule(think, Due::Client { client });
    }
}

impl World {
    /// Puts some deadlines on another node's clock, as behind a load balancer, and gives some writes only half of
    /// their time to be stored.
    fn vary_deadlines(&self, request: &mut Request, ticket: u64, until_us: u64) {
        if ticket.is_multiple_of(4)
            && let Some(other) = &self.machines[(ticket / 4) as usize % self.machines.len()].process
        {
            request.until =
                Some(Uptime { running_ms: (until_us - other.begun_us) / 1000, ..other.node.uptime() });
        }
        if ticket.is_multiple_of(3) {
            request.store_by_ms =
                request.until.map(|until| until.running_ms - (until_us - self.now_us) / 2000);
        }
    }
}
