//! One iteration of the event loop: turns inputs into events, and performs the resulting effects in batches.
//!
//! Reads that storage can serve without blocking are answered at once, and their events are handled in the
//! same iteration until none is left. Writes are submitted in the order in which core decided them.

use super::{Driver, Link, LoopState, PRESSURE_PERIOD_MS};
use crate::net::frames::Incoming;
use crate::node::inbox::{Drain, Input, Rearmed};
use crate::node::store;
use merganser_core::base::id::{ClientTicket, Millis, Ticket};
use merganser_core::base::maintenance::Order;
use merganser_core::base::uptime::Uptime;
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::chunk::{ChunkFailure, ChunkId, StagedChunk};
use merganser_core::model::request::{Outcome, Problem, UnresolvedCause};
use merganser_core::protocol::admin::{AdminProblem, AdminReply};
use merganser_core::protocol::event::{Effect, Event, StorageFailure};
use merganser_proto::v1::{Moment, NowReply};
use merganser_storage::KeySpan;
use std::sync::Arc;
use std::time::Instant;

/// Storage pressure above which client writes are refused, to leave capacity for replication.
const PRESSURE_MAX: f32 = 0.95;
const SHED_RETRY_MS: u32 = 50;
const COMPILING_RETRY_MS: u32 = 500;

impl Driver {
    /// Turns an input into events for core.
    pub(super) fn handle_input(&mut self, now: Millis, input: Input) {
        match input {
            Input::Client { mut request, reply, at, trace, fails_over } => {
                self.metrics.requests.add((!KeyspaceEntry::is_log_name(&request.keyspace)).into());
                let keyspaces = &self.node.catalog().keyspaces;
                let exists = |name: &str| keyspaces.contains_key(name);
                let all = &self.metrics.requests_by_keyspace;
                let asked = self.state.requests.start(&request, at, all, exists);
                let is_drained = self.node.is_drained();
                if request.operation.is_write() && reply.is_gone() {
                    // A write that was delayed in the network often arrives together with its cancellation.
                    // Treat it as expired.
                    request.until = Some(Uptime { running_ms: 0, ..self.node.uptime() });
                }
                let refusal = if is_drained && fails_over {
                    Some(Problem::NotServing { node: self.directory.name(self.directory.this) })
                } else if request.operation.brings_value() && self.db.is_full() {
                    Some(Problem::DiskFull { node: self.directory.name(self.directory.this) })
                } else if self.is_unverified(at)
                    || (request.operation.is_write() && self.storage_is_behind(now))
                {
                    Some(Problem::Overloaded { retry_after_ms: SHED_RETRY_MS })
                } else {
                    None
                };
                if let Some(problem) = refusal {
                    let is_shed = !matches!(problem, Problem::NotServing { .. });
                    self.metrics.requests_shed.add(is_shed.into());
                    let outcome = Outcome::Failed(problem);
                    asked.finish(&outcome, Instant::now());
                    return self.state.replies.push((reply, outcome));
                }
                let ticket = self.next_ticket();
                if !is_drained {
                    self.state.last_before_drain = ticket.0;
                }
                self.spans.on_request(ticket, &asked, trace.as_ref());
                self.state.clients.insert(ticket, (reply, asked));
                self.handle(now, Event::Client { ticket, request });
            }
            Input::Admin { reply, since, .. } if self.is_unverified(since) => {
                // The requester may have disconnected.
                let _ = reply.send(AdminReply::Failed(AdminProblem::Unverified));
            }
            Input::Admin { request, reply, .. } => {
                let ticket = self.next_ticket();
                self.state.operators.insert(ticket, reply);
                self.handle(now, Event::Admin { ticket, request });
            }
            Input::Order(order) => {
                tracing::info!(?order, "order");
                if let (Order::Pace { scrub_bytes_per_s, .. }, Some(verifier)) = (&order, &self.verifier) {
                    verifier.set_pace(*scrub_bytes_per_s);
                }
                self.handle(now, Event::Order(order));
                self.publish_health(now);
            }
            Input::Drain(reply) => {
                // Forwarded requests keep arriving for as long as the node runs.
                let LoopState { clients, last_before_drain, .. } = &self.state;
                let requests = clients.keys().filter(|ticket| ticket.0 <= *last_before_drain).count() as u64;
                let drain = self.node.drain(now).map(|view| Drain { requests, view });
                let _ = reply.send(drain);
            }
            Input::Rearm { keyspace, reply } => {
                let breakers = self.plugins.rearm(&keyspace);
                let keys = self.node.stopped_resolutions(&keyspace) as u64;
                tracing::info!(keyspace, breakers, keys, "rearmed");
                self.handle(now, Event::Order(Order::Rearm { keyspace }));
                let _ = reply.send(Rearmed { breakers, keys });
            }
            Input::Now(reply) => {
                let Uptime { boot_id, running_ms } = self.node.uptime();
                let catalog = self.node.catalog();
                let _ = reply.send(NowReply {
                    moment: Some(Moment { session: boot_id, running_ms, store_by_ms: 0 }),
                    heeds_store_by: true,
                    disk_stalled: self.state.disks.is_stalled(now),
                    cancels_duplicate_operations: self.plugins.cancels_duplicate_operations(catalog),
                });
            }
            Input::Snapshot(reply) => {
                let _ = reply.send(self.snapshot(now));
            }
            Input::LinkUp { peer, session: boot_id, protocol, link, outbox } => {
                let link = Link { number: link, boot_id, protocol, outbox, messages: Vec::new() };
                self.link_up(now, peer, link);
            }
            Input::LinkDown { peer, link } => self.link_down(now, peer, link),
            Input::Announced { from, link, addresses } => {
                // A duplicate process, whose link was refused, must not redirect peers and clients to itself.
                let counts = self.state.links.get(&from).is_some_and(|current| current.number == link);
                if counts && self.directory.addresses.learn(addresses) {
                    self.directory.follow(&self.node);
                    self.state.topology_changed = true;
                }
            }
            Input::StorageReported { from, link, report } => self.storage_reported(from, link, report),
            Input::AddressInDoubt => self.state.topology_changed = true,
            Input::Frame { from, link, incoming: Incoming { messages, parents, bodies }, permit } => {
                drop(permit);
                for body in bodies {
                    self.state.bodies.insert(body);
                }
                // Ignore frames from a link that was refused or replaced.
                let counts = self.state.links.get(&from).is_some_and(|current| current.number == link);
                let mut parents = parents.into_iter().peekable();
                for (index, message) in messages.into_iter().enumerate().filter(|_| counts) {
                    if let Some((_, parent)) = parents.next_if(|(of, _)| *of == index) {
                        self.spans.on_peer_request(from, &message, &parent);
                    }
                    self.state.encoder.subjects.on_received(from, &message);
                    self.handle(now, Event::Message { from, message });
                }
            }
            Input::Committed { tickets, result } => self.handle(now, Event::WritesDone { tickets, result }),
            Input::ReadDone { ticket, result } => self.handle(now, Event::ReadDone { ticket, result }),
            Input::ScanDone { ticket, result } => self.handle(now, Event::ScanDone { ticket, result }),
            Input::Exported { ticket, result } => self.handle(now, Event::Exported { ticket, result }),
            Input::ChunkStaged { from, boot_id, placed, survey, verdict } => {
                if self.state.links.get(&from).is_some_and(|link| link.boot_id == boot_id) {
                    let id = ChunkId(self.next_ticket().0);
                    self.state.chunks.insert(id, verdict);
                    self.handle(now, Event::ChunkStaged(Box::new(StagedChunk { id, from, placed, survey })));
                } else {
                    // The requester may have disconnected.
                    let _ = verdict.send(Err(ChunkFailure::Failed(
                        "the receiver has no connection to this process".into(),
                    )));
                }
            }
            Input::Damaged { ranges } => self.handle(now, Event::Damaged { ranges }),
            Input::PluginDone { ticket, answer } => self.handle(now, Event::PluginDone { ticket, answer }),
            Input::PluginLoaded { hash, result } => {
                self.handle(now, Event::PluginLoaded { hash, result });
                self.directory.follow_plugins(&self.node);
            }
            Input::StorageStopped(error) => self.storage_stopped(error),
            Input::Stop { drain_ms } => self.begin_stop(now, drain_ms),
        }
    }

    /// Publishes whether the node is drained and serving. An operator can drain a node, and a leaving node
    /// drains itself.
    pub(super) fn publish_health(&self, now: Millis) {
        for (told, is_so) in
            [(&self.drained, self.node.drain(now).is_some()), (&self.serving, self.node.accepts_requests())]
        {
            told.send_if_modified(|was| std::mem::replace(was, is_so) != is_so);
        }
    }

    /// Returns whether a request was admitted at time `at` only because this node did not yet know of any
    /// principal.
    fn is_unverified(&self, at: Instant) -> bool {
        self.node.catalog().principals.is_some() && self.access.was_open(at)
    }

    /// Performs the pending effects.
    pub(super) fn apply(&mut self, now: Millis) {
        let mut effects = std::mem::take(&mut self.state.effects);
        let mut again = std::mem::take(&mut self.state.pending_events);
        // Read the clock once for all replies of an iteration.
        let mut replied_at = None;
        let mut admin_replies = Vec::new();
        loop {
            for (index, effect) in effects.drain(..).enumerate() {
                let within = self.spans.of_effect(index);
                match effect {
                    Effect::Read { ticket, key } => {
                        self.spans.storage(within, ticket, "read");
                        again.extend(self.read(now, store::Read { ticket, key, head_only: false }));
                    }
                    Effect::ReadHead { ticket, key } => {
                        self.spans.storage(within, ticket, "read");
                        again.extend(self.read(now, store::Read { ticket, key, head_only: true }));
                    }
                    Effect::Scan { ticket, page } => {
                        self.spans.storage(within, ticket, "scan");
                        if !self.readers.scan(ticket, page) {
                            let result = Err(StorageFailure::Overloaded);
                            again.push(Event::ScanDone { ticket, result });
                        }
                    }
                    Effect::Excise { from, to, seen } => self.readers.excise(KeySpan { from, to }, seen),
                    Effect::RemoveSpans { ticket, spans } => {
                        if !self.readers.remove(ticket, store::spans(spans)) {
                            again.push(not_written(ticket));
                        }
                    }
                    Effect::Export { ticket, order } => {
                        // The receiver is gone once the node is stopping.
                        let _ = self.exports.send((ticket, *order));
                    }
                    Effect::Import { chunk, verdict } => {
                        let told = self.state.chunks.remove(&chunk).map(|to| to.send(verdict));
                        if let Some(Err(Ok(ticket))) = told {
                            again.push(not_written(ticket));
                        }
                    }
                    Effect::Write { ticket, ops, durability } => {
                        self.metrics.effects_write.add(1);
                        self.state.disks.writes.begin(now, ticket);
                        self.spans.storage(within, ticket, "write");
                        self.state.writes.push(store::write(ticket, ops, durability));
                    }
                    Effect::Send { to, message } => match self.state.links.get_mut(&to) {
                        Some(link) => {
                            let peer = || self.directory.name(to);
                            let parent = self.spans.sent(within, to, &message, peer);
                            let bodies = &mut self.state.bodies;
                            link.messages.push(self.state.encoder.outgoing(to, message, parent, bodies));
                        }
                        None => self.metrics.peer_messages_dropped.add(1),
                    },
                    Effect::Reply { ticket, mut outcome } => {
                        // Clients do not retry `Unresolved`, but this cause passes by itself.
                        if let Outcome::Failed(Problem::Unresolved { cause, .. }) = &outcome
                            && *cause == UnresolvedCause::Compiling
                        {
                            outcome =
                                Outcome::Failed(Problem::Overloaded { retry_after_ms: COMPILING_RETRY_MS });
                        }
                        if let Some((reply, asked)) = self.state.clients.remove(&ticket) {
                            let now = *replied_at.get_or_insert_with(Instant::now);
                            asked.finish(&outcome, now);
                            self.spans.on_reply(ticket, &asked, &outcome, now);
                            self.state.replies.push((reply, outcome));
                        }
                    }
                    Effect::AdminReply { ticket, reply } => {
                        admin_replies.extend(self.state.operators.remove(&ticket).map(|to| (to, reply)));
                    }
                    Effect::Plugin { ticket, plugin, call } => {
                        self.spans.plugin(within, ticket, &plugin, &call);
                        again.extend(self.plugins.call(ticket, plugin, call));
                    }
                    Effect::LoadPlugin { hash, module } => self.plugins.load(hash, module),
                    Effect::KeepPlugins { hashes } => self.plugins.keep(hashes),
                    Effect::RejoinEmpty { reason } => {
                        tracing::error!(?reason, "rejoin_empty");
                        self.state.rejoin_empty = Some(reason);
                    }
                    Effect::StandDown(why) => self.state.stand_down = Some(why),
                    Effect::Left => self.state.has_left = true,
                    Effect::Notice(notice) => self.notice(notice),
                }
            }
            self.spans.all_done();
            if again.is_empty() {
                break;
            }
            for event in again.drain(..) {
                let (within, first) = (self.spans.on_event(&event), effects.len());
                self.node.handle(now, event, &mut effects);
                self.spans.assign_effects(within, first..effects.len());
            }
        }
        self.spans.sweep();
        self.state.effects = effects;
        self.state.pending_events = again;
        self.state.encoder.end_iteration();
        self.plugins.end_iteration();
        for link in self.state.links.values_mut() {
            if !link.messages.is_empty() {
                link.outbox.push(&mut link.messages);
            }
        }
        if !self.state.writes.is_empty() {
            self.db.submit_packed(std::mem::take(&mut self.state.writes), |raw| {
                self.state.bodies.take(raw).inspect(|_| self.metrics.values_shared.add(1))
            });
        }
        self.state.bodies.sweep(now);
        if std::mem::take(&mut self.state.topology_changed) {
            let keyspaces = self.node.catalog().keyspaces.values();
            for plugin in keyspaces.filter_map(|entry| entry.settings.policy.plugin()) {
                self.plugins.prepare(plugin.hash);
            }
            self.plugins.follow(self.node.catalog());
            self.directory.follow_policies(self.node.catalog());
            let keyspaces = &self.node.catalog().keyspaces;
            let all = &self.metrics.requests_by_keyspace;
            self.state.requests.keep(all, |name| keyspaces.contains_key(name));
            let topology = self.directory.topology(&self.node, |id| self.state.links.contains_key(&id));
            self.topology.send_replace(Arc::new(topology));
        }
        // Replies come last. Their receivers may run on other threads, and must see the rights and the
        // topology that this iteration has published.
        for (to, outcome) in self.state.replies.drain(..) {
            self.metrics.replies_dropped.add((!to.send(outcome)).into());
        }
        for (to, reply) in admin_replies {
            self.metrics.replies_dropped.add(to.send(reply).is_err().into());
        }
    }

    /// Starts a read, and returns its event if it completes or is refused at once.
    fn read(&mut self, now: Millis, read: store::Read) -> Option<Event> {
        let ticket = read.ticket;
        self.metrics.effects_read.add(1);
        if let Some(result) = read.try_now(&self.db) {
            return Some(Event::ReadDone { ticket, result });
        }
        self.metrics.reads_blocked.add(1);
        if self.readers.read(read) {
            self.state.disks.reads.begin(now, ticket);
            return None;
        }
        self.metrics.reads_refused.add(1);
        Some(Event::ReadDone { ticket, result: Err(StorageFailure::Overloaded) })
    }

    fn next_ticket(&mut self) -> ClientTicket {
        self.state.tickets += 1;
        ClientTicket(self.state.tickets)
    }

    fn storage_is_behind(&mut self, now: Millis) -> bool {
        if now.since(self.state.pressure_at) >= PRESSURE_PERIOD_MS {
            self.state.pressure_at = now;
            self.state.pressure = self.db.pressure();
        }
        self.state.pressure >= PRESSURE_MAX
    }
}

fn not_written(ticket: Ticket) -> Event {
    Event::WritesDone { tickets: vec![ticket], result: Err(StorageFailure::Overloaded) }
}
