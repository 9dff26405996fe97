//! One turn: inputs become events, effects are carried out, each kind once.
//!
//! Reads are answered at once where storage need not wait, and their events handled in the same
//! turn, until no read is left. Writes go to storage in the order in which they were decided.

use super::{Drain, Driver, Input, Link, PRESSURE_PERIOD_MS, Rearmed, ReplyTo, Snapshot, UnderWay};
use crate::metrics::{self, metric};
use crate::restored;
use crate::store;
use crate::traces::envelope;
use bytes::{Bytes, BytesMut};
use merganser_core::admin::{AdminProblem, AdminReply};
use merganser_core::catalog::Protocol;
use merganser_core::chunk::{ChunkFailure, ChunkId, StagedChunk};
use merganser_core::event::{Effect, Event, Notice, StorageFailure};
use merganser_core::id::{ClientTicket, Millis, NodeId, Ticket};
use merganser_core::maintenance::Order;
use merganser_core::message::Message;
use merganser_core::moment::Moment;
use merganser_core::request::{Outcome, Problem};
use merganser_proto::internal::v1::{Messages, frame};
use merganser_storage::KeySpan;
use std::sync::Arc;
use std::time::Instant;

/// Above this pressure of storage clients' writes are refused, to leave room for replication.
const PRESSURE_MAX: f32 = 0.95;
const SHED_RETRY_MS: u32 = 50;
/// Older peers do not know the envelope in which a message names a span.
const TRACED_SINCE: Protocol = Protocol::V4;

impl Driver {
    /// An input becomes events.
    pub(super) fn take(&mut self, now: Millis, input: Input) {
        match input {
            Input::Client { mut request, reply, at, trace, fails_over } => {
                self.metrics.requests.add(1);
                let keyspaces = &self.node.catalog().keyspaces;
                let exists = |name: &str| keyspaces.contains_key(name);
                let all = &self.metrics.requests_by_keyspace;
                let asked = self.under_way.requests.asked(&request, at, all, exists);
                let is_drained = self.node.is_drained();
                if request.operation.is_write() && reply.is_gone() {
                    // A write that was delayed in the network often arrives together with its cancellation. Its time is over.
                    request.until = Some(Moment { running_ms: 0, ..self.node.moment() });
                }
                let refusal = if is_drained && fails_over {
                    Some(Problem::NotServing { node: self.directory.name(self.directory.this) })
                } else if request.operation.brings_value() && self.db.is_full() {
                    Some(Problem::DiskFull { node: self.directory.name(self.directory.this) })
                } else if self.is_unjudged(at)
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
                    asked.answered(&outcome, Instant::now());
                    return self.reply(reply, outcome);
                }
                let ticket = self.next_ticket();
                if !is_drained {
                    self.under_way.last_before_drain = ticket.0;
                }
                self.spans.asked(ticket, &asked, trace.as_ref());
                self.under_way.clients.insert(ticket, (reply, asked));
                self.handle(now, Event::Client { ticket, request });
            }
            Input::Admin { reply, since, .. } if self.is_unjudged(since) => {
                // Whoever has gone need not hear it.
                let _ = reply.send(AdminReply::Failed(AdminProblem::Unjudged));
            }
            Input::Admin { request, reply, .. } => {
                let ticket = self.next_ticket();
                self.under_way.operators.insert(ticket, reply);
                self.handle(now, Event::Admin { ticket, request });
            }
            Input::Order(order) => {
                tracing::info!(?order, "order");
                if let (Order::Pace { scrub_bytes_per_s, .. }, Some(verifier)) = (&order, &self.verifier) {
                    verifier.set_pace(*scrub_bytes_per_s);
                }
                self.handle(now, Event::Order(order));
                self.tell_standing(now);
            }
            Input::Drain(reply) => {
                // Forwarded requests go on coming for as long as the node runs.
                let UnderWay { clients, last_before_drain, .. } = &self.under_way;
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
                let _ = reply.send(self.node.moment());
            }
            Input::Look(reply) => {
                let _ = reply.send(self.snapshot(now));
            }
            Input::LinkUp { peer, session, protocol, link, outbox } => {
                let link = Link { number: link, session, protocol, outbox, messages: Vec::new() };
                self.link_up(now, peer, link);
            }
            Input::LinkDown { peer, link } => self.link_down(now, peer, link),
            Input::Announced { from, link, addresses } => {
                // A second process of a name, whose link was refused, must not draw peers and clients to itself.
                let counts = self.under_way.links.get(&from).is_some_and(|current| current.number == link);
                if counts && self.directory.addresses.learn(addresses) {
                    self.directory.follow(&self.node);
                    self.under_way.topology_changed = true;
                }
            }
            Input::AddressInDoubt => self.under_way.topology_changed = true,
            Input::Frame { from, link, messages, parents, room } => {
                drop(room);
                // Of a link that was refused, or replaced by a newer one, nothing counts.
                let counts = self.under_way.links.get(&from).is_some_and(|current| current.number == link);
                let mut parents = parents.into_iter().peekable();
                for (place, message) in messages.into_iter().enumerate().filter(|_| counts) {
                    if let Some((_, parent)) = parents.next_if(|(of, _)| *of == place) {
                        self.spans.asked_by_peer(from, &message, &parent);
                    }
                    self.handle(now, Event::Message { from, message });
                }
            }
            Input::Committed { tickets, result } => self.handle(now, Event::WritesDone { tickets, result }),
            Input::ReadDone { ticket, result } => self.handle(now, Event::ReadDone { ticket, result }),
            Input::ScanDone { ticket, result } => self.handle(now, Event::ScanDone { ticket, result }),
            Input::Exported { ticket, result } => self.handle(now, Event::Exported { ticket, result }),
            Input::ChunkStaged { from, session, placed, survey, verdict } => {
                if self.under_way.links.get(&from).is_some_and(|link| link.session == session) {
                    let id = ChunkId(self.next_ticket().0);
                    self.under_way.chunks.insert(id, verdict);
                    self.handle(now, Event::ChunkStaged(Box::new(StagedChunk { id, from, placed, survey })));
                } else {
                    // Whoever has gone need not hear it.
                    let _ = verdict
                        .send(Err(ChunkFailure::Failed("the receiver has no link with this process".into())));
                }
            }
            Input::Damaged { ranges } => self.handle(now, Event::Damaged { ranges }),
            Input::PluginDone { ticket, answer } => self.handle(now, Event::PluginDone { ticket, answer }),
            Input::PluginLoaded { hash, result } => self.handle(now, Event::PluginLoaded { hash, result }),
            Input::StorageStopped(error) => self.storage_stopped(error),
            Input::Stop { drain_ms } => self.begin_stop(now, drain_ms),
        }
    }

    /// Health follows the node: an operator may drain it, and a node that leaves drains itself.
    pub(super) fn tell_standing(&self, now: Millis) {
        for (told, is_so) in
            [(&self.drained, self.node.drain(now).is_some()), (&self.serving, self.node.takes_requests())]
        {
            told.send_if_modified(|was| std::mem::replace(was, is_so) != is_so);
        }
    }

    /// Whether somebody was let in then because this node had not heard of principals.
    fn is_unjudged(&self, at: Instant) -> bool {
        self.node.catalog().principals.is_some() && self.access.was_open(at)
    }

    /// Carries the effects out.
    pub(super) fn apply(&mut self, now: Millis) {
        let mut effects = std::mem::take(&mut self.under_way.effects);
        let mut again = std::mem::take(&mut self.under_way.again);
        // One look at the clock for all replies of a turn.
        let mut replied_at = None;
        let mut sent = Encoded { last: None, buffer: std::mem::take(&mut self.under_way.encoding) };
        loop {
            for (place, effect) in effects.drain(..).enumerate() {
                let within = self.spans.of_effect(place);
                match effect {
                    Effect::Read { ticket, key } => {
                        self.spans.storage(within, ticket, "read");
                        again.extend(self.read(ticket, key));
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
                        // Nobody takes orders once the node stops.
                        let _ = self.exports.send((ticket, *order));
                    }
                    Effect::Import { chunk, verdict } => {
                        let told = self.under_way.chunks.remove(&chunk).map(|to| to.send(verdict));
                        if let Some(Err(Ok(ticket))) = told {
                            again.push(not_written(ticket));
                        }
                    }
                    Effect::Write { ticket, ops, durability } => {
                        self.metrics.effects_write.add(1);
                        self.spans.storage(within, ticket, "write");
                        self.under_way.writes.push(store::write(ticket, ops, durability));
                    }
                    Effect::Send { to, message } => match self.under_way.links.get_mut(&to) {
                        Some(link) => {
                            let peer = || self.directory.name(to);
                            let parent = self.spans.sent(within, to, &message, peer);
                            let bytes = sent.bytes(message);
                            link.messages.push(match parent {
                                Some(parent) if link.protocol >= TRACED_SINCE => envelope(&parent, &bytes),
                                _ => bytes,
                            });
                        }
                        None => self.metrics.peer_messages_dropped.add(1),
                    },
                    Effect::Reply { ticket, outcome } => {
                        if let Some((reply, asked)) = self.under_way.clients.remove(&ticket) {
                            let now = *replied_at.get_or_insert_with(Instant::now);
                            asked.answered(&outcome, now);
                            self.spans.replied(ticket, &asked, &outcome, now);
                            self.reply(reply, outcome);
                        }
                    }
                    Effect::AdminReply { ticket, reply } => {
                        if let Some(operator) = self.under_way.operators.remove(&ticket)
                            && operator.send(reply).is_err()
                        {
                            self.metrics.replies_dropped.add(1);
                        }
                    }
                    Effect::Plugin { ticket, plugin, call } => {
                        self.spans.plugin(within, ticket, &plugin, &call);
                        again.extend(self.plugins.call(ticket, plugin, call));
                    }
                    Effect::LoadPlugin { hash, module } => self.plugins.load(hash, module),
                    Effect::KeepPlugins { hashes } => self.plugins.keep(hashes),
                    Effect::RejoinEmpty { reason } => {
                        tracing::error!(?reason, "rejoin_empty");
                        self.under_way.rejoin_empty = Some(reason);
                    }
                    Effect::StandDown(why) => self.under_way.stand_down = Some(why),
                    Effect::Left => self.under_way.has_left = true,
                    Effect::Notice(notice) => self.notice(notice),
                }
            }
            self.spans.all_done();
            if again.is_empty() {
                break;
            }
            for event in again.drain(..) {
                let (within, first) = (self.spans.within(&event), effects.len());
                self.node.handle(now, event, &mut effects);
                self.spans.brought(within, first..effects.len());
            }
        }
        self.spans.sweep();
        self.under_way.effects = effects;
        self.under_way.again = again;
        self.under_way.encoding = sent.buffer;
        for link in self.under_way.links.values_mut() {
            if !link.messages.is_empty() {
                link.outbox.push(&mut link.messages);
            }
        }
        if !self.under_way.writes.is_empty() {
            self.db.submit(std::mem::take(&mut self.under_way.writes));
        }
        if std::mem::take(&mut self.under_way.topology_changed) {
            let keyspaces = self.node.catalog().keyspaces.values();
            for plugin in keyspaces.filter_map(|entry| entry.settings.policy.plugin()) {
                self.plugins.prepare(plugin.hash);
            }
            self.plugins.follow(self.node.catalog());
            let keyspaces = &self.node.catalog().keyspaces;
            let all = &self.metrics.requests_by_keyspace;
            self.under_way.requests.keep(all, |name| keyspaces.contains_key(name));
            let topology = self.directory.topology(&self.node, |id| self.under_way.links.contains_key(&id));
            self.topology.send_replace(Arc::new(topology));
        }
    }

    /// The answer, if it need not wait.
    fn read(&mut self, ticket: Ticket, key: Bytes) -> Option<Event> {
        self.metrics.effects_read.add(1);
        if let Some(result) = store::try_get(&self.db, &key) {
            return Some(Event::ReadDone { ticket, result });
        }
        self.metrics.reads_blocked.add(1);
        if self.readers.read(ticket, key) {
            return None;
        }
        self.metrics.reads_refused.add(1);
        Some(Event::ReadDone { ticket, result: Err(StorageFailure::Overloaded) })
    }

    pub(super) fn reply(&self, to: ReplyTo, outcome: Outcome) {
        let gone = match to {
            ReplyTo::Call(reply) => reply.send(outcome).is_err(),
            ReplyTo::Pipeline { id, outcomes } => outcomes.send((id, outcome)).is_err(),
        };
        self.metrics.replies_dropped.add(gone.into());
    }

    fn next_ticket(&mut self) -> ClientTicket {
        self.under_way.tickets += 1;
        ClientTicket(self.under_way.tickets)
    }

    fn storage_is_behind(&mut self, now: Millis) -> bool {
        if now.since(self.under_way.pressure_at) >= PRESSURE_PERIOD_MS {
            self.under_way.pressure_at = now;
            self.under_way.pressure = self.db.pressure();
        }
        self.under_way.pressure >= PRESSURE_MAX
    }

    fn link_up(&mut self, now: Millis, peer: NodeId, link: Link) {
        let session = link.session;
        if self.under_way.stopping.as_ref().is_some_and(|stopping| stopping.links_closed) {
            return link.outbox.close(None);
        }
        if let Err(told) = self.node.may_link(peer, session, link.protocol) {
            self.metrics.links_refused_in_use.add(1);
            let reason = "another process of that name is heard; two nodes must not share a name".to_owned();
            if self.directory.refusals.note(Some(peer), &reason) {
                let peer = self.directory.name(peer);
                tracing::error!(peer, session, reason, "second_process");
            }
            let messages = Messages { messages: vec![told.encode()], announcements: None };
            link.outbox.push_first(frame::Frame::Messages(messages));
            return link.outbox.close(Some(reason));
        }
        self.directory.refusals.linked(peer);
        if let Some(older) = self.under_way.links.insert(peer, link) {
            older.outbox.close(None);
            self.handle(now, Event::Link { peer, up: false });
        }
        self.under_way.topology_changed = true;
        self.handle(now, Event::Link { peer, up: true });
    }

    /// Whoever speaks only what the cluster has left behind is linked no more. It was away when the cluster was finalized.
    fn finalized(&self) {
        let protocol = self.node.catalog().protocol();
        self.directory.finalized.set(protocol);
        for (peer, link) in self.under_way.links.iter().filter(|(_, link)| link.protocol < protocol) {
            let peer = self.directory.name(*peer);
            tracing::warn!(peer, speaks = %link.protocol, finalized = %protocol, "peer_too_old");
            link.outbox.close(None);
        }
    }

    /// Links and views follow the members.
    fn follow_layout(&mut self) {
        let layout = &self.node.document().layout;
        if self.under_way.layout.as_ref() != Some(layout) {
            if let Some(moving) = &layout.moving {
                tracing::info!(plan = %moving.record.digest, edits = moving.record.summary, phase = ?moving.phase, arrived = moving.arrived().share(), "members_change");
            }
            // A change that begins is divided by what the disk holds now.
            (self.under_way.layout, self.under_way.disk_told_at) = (Some(layout.clone()), Millis(0));
            self.directory.follow(&self.node);
        }
    }

    fn link_down(&mut self, now: Millis, peer: NodeId, number: u64) {
        // An older link of a peer that has a newer one says nothing.
        if self.under_way.links.get(&peer).is_some_and(|link| link.number == number) {
            self.under_way.links.remove(&peer);
            self.under_way.topology_changed = true;
            self.handle(now, Event::Link { peer, up: false });
        }
    }

    fn notice(&mut self, notice: Notice) {
        let m = &self.metrics;
        match &notice {
            Notice::CatalogChanged => {
                self.under_way.topology_changed = true;
                self.access.follow(self.node.catalog());
                self.finalized();
                self.follow_layout();
                tracing::info!(version = self.node.document().head.version, "catalog_changed");
            }
            Notice::Forked { node, version } => tracing::error!(
                peer = self.directory.name(*node),
                version,
                "the chain has forked; run `merganser cluster recover` through a node of the side that is to hold"
            ),
            Notice::HintsHome { target } => tracing::info!(target = ?target, "hints_home"),
            Notice::ReadRepair { .. } => m.notices_read_repair.add(1),
            Notice::Joined { recognised } => {
                self.serving.send_replace(self.node.takes_requests());
                tracing::info!(recognised, "joined");
            }
            Notice::Refilled => tracing::info!("refilled"),
            Notice::NameInUse { by, rival } => {
                self.serving.send_replace(false);
                let (by, address) = (self.directory.name(*by), &rival.address);
                tracing::error!(
                    by,
                    address,
                    session = rival.session,
                    heard_ms_ago = rival.heard_ms_ago,
                    "another process of this node's name is heard; this one does not serve, and ends if that goes on"
                );
            }
            Notice::SaidToBeOld { by, said, needed } => {
                let by = self.directory.name(*by);
                tracing::error!(
                    by,
                    said,
                    needed,
                    "a member knows a later state of this node than its data directory holds; if the directory was restored \
                     from a copy, stop the node, create the empty file RESTORED in it and start the node again"
                );
            }
            Notice::Outlived { disk } => {
                tracing::warn!(
                    ?disk,
                    "another process had this node's name for a while; this one goes on, and is refilled"
                );
            }
            Notice::ClockOff { ahead_ms } => {
                tracing::warn!(
                    ahead_ms,
                    "this node's clock is off those of the other members; it takes no writes that a clock orders or ends"
                );
            }
            Notice::ClockRight => tracing::info!("this node's clock is right again"),
            Notice::Member { node, state } => tracing::info!(?node, ?state, "member"),
            Notice::AddressChanged { node, address } => {
                tracing::warn!(?node, address, "member_address_changed");
            }
            Notice::EmptyDisk { node, disk } => tracing::warn!(?node, ?disk, "member_disk_is_empty"),
            Notice::AllReplicasEmpty { nodes, keyspaces } => {
                m.notices_range_lost.add(1);
                let nodes: Vec<String> = nodes.iter().map(|node| self.directory.name(*node)).collect();
                let cause = "all replicas of some keys came back with empty data directories";
                tracing::error!(?nodes, ?keyspaces, cause, "keys_may_be_lost");
            }
            Notice::OutdatedDiskKept { reason, waits_for, has_single_copies } => {
                let members: Vec<String> = waits_for.iter().map(|node| self.directory.name(*node)).collect();
                tracing::error!("{}", restored::advice(*reason, &members, *has_single_copies, self.db.dir()));
            }
            Notice::OldDisk { node, disk } => tracing::error!(?node, ?disk, "member_disk_is_old"),
            Notice::Forgotten { node, disk } => tracing::warn!(?node, ?disk, "member_disk_is_forgotten"),
            Notice::WroteBack { keyspace, key } => {
                m.notices_wrote_back.add(1);
                tracing::debug!(keyspace, key = %key.escape_ascii(), "resolution_stored");
            }
            Notice::PluginFailed { plugin, keyspace, reason } => {
                tracing::warn!(%plugin, keyspace, reason, "plugin_failed");
            }
            Notice::SetAside { keyspace, key, reason } => {
                tracing::warn!(keyspace, key = %key.escape_ascii(), reason, "operand_set_aside");
            }
            Notice::BreakerTripped { keyspace, key } => {
                m.notices_breaker.add(1);
                tracing::warn!(keyspace, key = %key.escape_ascii(), "resolutions_stopped");
            }
            Notice::LargeContext { keyspace, key, spans } => {
                m.notices_large_context.add(1);
                tracing::warn!(keyspace, key = %key.escape_ascii(), spans, "large_context");
            }
            Notice::KeyTooLarge { keyspace, key, size_bytes } => {
                m.notices_key_too_large.add(1);
                tracing::warn!(keyspace, key = %key.escape_ascii(), size_bytes, "key_too_large");
            }
            Notice::CorruptRecord { key, reason } => {
                m.notices_corrupt_record.add(1);
                tracing::error!(storage_key = %key.escape_ascii(), reason, "corrupt_record");
            }
            Notice::RangeLost { keyspace, from, to, peers } => {
                m.notices_range_lost.add(1);
                let (from, to) = (from.escape_ascii(), to.escape_ascii());
                tracing::error!(keyspace, %from, %to, ?peers, "keys_may_be_lost");
            }
            Notice::Amnesia { seen, issued } => {
                m.notices_amnesia.add(1);
                tracing::error!(%seen, issued, "amnesia");
            }
            Notice::Divergence { keyspace, key, mine, theirs, peer, suspect } => {
                let key = key.escape_ascii();
                tracing::error!(keyspace, %key, ?mine, ?theirs, ?peer, ?suspect, "replicas_diverge");
            }
            Notice::LeafCorrected { keyspace, slot } => {
                tracing::error!(keyspace = keyspace.0, slot = slot.0, "leaf_corrected");
            }
            Notice::DotReused { dot, key } => {
                m.notices_dot_reused.add(1);
                tracing::error!(%dot, storage_key = %key.escape_ascii(), "dot_reused");
            }
        }
    }

    fn snapshot(&mut self, now: Millis) -> Snapshot {
        let status = self.node.status();
        let m = &self.metrics;
        let turns = m.driver_turns.get().max(1) as f64;
        let breakers = self.plugins.breakers();
        let mut metrics = vec![
            metric(
                "events_per_turn",
                "Events that one turn of the driver handles, on average.",
                m.driver_events.get() as f64 / turns,
            ),
            metric("in_flight", "Requests in flight.", status.in_flight as f64),
            metric("links", "Links to peers that are up.", self.under_way.links.len() as f64),
            metric(
                "plugin_queue_bytes",
                "Input of plugin calls that wait.",
                self.plugins.waiting_bytes() as f64,
            ),
            metric(
                "plugin_breakers_open",
                "Breakers of a keyspace and plugin that are open.",
                breakers.iter().filter(|(_, open)| *open).count() as f64,
            ),
        ];
        metrics.extend(m.list());
        let of_storage = self.db.metrics();
        metrics.extend(metrics::of_storage(&of_storage, self.db.pressure()));
        metrics.extend(status.metrics.iter().map(|(name, help, value)| metric(name, help, *value)));
        metrics::add_deprecated(&mut metrics);
        let (layout, mut members) = (self.node.document().layout.clone(), self.node.members(now));
        members.retain(|member| !layout.is_invited(member.node) || member.node == self.directory.this);
        Snapshot {
            layout,
            transfer: self.node.transfer(now),
            unreported: self.node.awaited().unwrap_or_default(),
            stored_bytes: of_storage.table_bytes + of_storage.memtable_bytes,
            actor: status.incarnation.actor.0,
            drained: self.node.drain(now).is_some(),
            members,
            chain: self.node.chain(),
            hints: self.node.hints(now),
            repair: self.node.repair_views(now),
            scrub: self.node.scrub(),
            collection: self.node.collection(now),
            hot_keys: self.node.hot_keys(now),
            metrics,
            damaged_pieces: of_storage.damaged_pieces,
            syncs: of_storage.sync_times,
            breakers,
        }
    }

    /// Closes all links; peers see it and go on without this node.
    pub(super) fn close_links(&mut self, now: Millis) {
        let links = std::mem::take(&mut self.under_way.links);
        for (peer, link) in links {
            link.outbox.close(None);
            self.handle(now, Event::Link { peer, up: false });
        }
    }
}

fn not_written(ticket: Ticket) -> Event {
    Event::WritesDone { tickets: vec![ticket], result: Err(StorageFailure::Overloaded) }
}

/// Messages share buffers of so many bytes …
const BUFFER_BYTES: usize = 64 << 10;
/// … but for larger ones than this: what waits for a slow peer pins the whole of what it shares.
const SHARING_BYTES_MAX: usize = 4 << 10;

/// A message that goes to several peers in a row is encoded once.
struct Encoded {
    last: Option<(Message, Bytes)>,
    buffer: BytesMut,
}

impl Encoded {
    fn bytes(&mut self, message: Message) -> Bytes {
        match &self.last {
            Some((last, bytes)) if same(last, &message) => bytes.clone(),
            _ => {
                let bytes = self.encode(&message);
                self.last = Some((message, bytes.clone()));
                bytes
            }
        }
    }

    fn encode(&mut self, message: &Message) -> Bytes {
        if message.size_hint_bytes() > SHARING_BYTES_MAX {
            return message.encode();
        }
        if self.buffer.capacity() == 0 {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        message.encode_into(&mut self.buffer)
    }
}

/// Whether both are one message, told without comparing values: false where that is not certain.
fn same(a: &Message, b: &Message) -> bool {
    let shared = |a: &Bytes, b: &Bytes| a.as_ptr() == b.as_ptr() && a.len() == b.len();
    match (a, b) {
        (
            Message::Replicate { plan, op, keyspace, key, record },
            Message::Replicate { plan: plan_b, op: op_b, keyspace: keyspace_b, key: key_b, record: record_b },
        ) => {
            (plan, op) == (plan_b, op_b)
                && keyspace == keyspace_b
                && shared(key, key_b)
                && shared(&record.head, &record_b.head)
                && shared(&record.body, &record_b.body)
        }
        (Message::Read { .. }, Message::Read { .. }) => a == b,
        _ => false,
    }
}
