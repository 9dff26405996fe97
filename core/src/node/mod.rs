//! [`Node`] owns all components and their shared services, and dispatches each [`Event`] to the component
//! that handles it.
//!
//! Each submodule wires up one component: its `enter_*` method builds the component's view of the cluster,
//! calls a handler, and then runs the follow-up actions that the handler queued for other components.
//! Decisions belong in the components, not here.
//!
//! A component borrows others for one call where a queued action would come too late: a write needs its dot in
//! mid-update, and a replica must store its Merkle leaf and hints in the key's batch. Sharding a node across cores
//! would therefore have to share or copy `membership` and `metadata`.

use crate::base::id::{Millis, NodeId, OpId};
use crate::base::ring::{ReplicaMap, Ring};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::purge::Purge;
use crate::model::boot;
use crate::model::catalog::{Catalog, KeyspaceEntry};
use crate::model::config::Config;
use crate::model::layout::Ledger;
use crate::protocol::event::{Effects, Event};
use crate::protocol::message::Message;
use crate::request_path::atomic::Proposer;
use crate::request_path::coordinator::Coordinator;
use crate::request_path::origin::Origin;
use crate::request_path::reads::Reads;
use crate::request_path::replica::{Neighbours, PeerRead, PeerState, Replica};
use crate::request_path::writes::Writes;
use crate::runtime::step::NodeServices;
use crate::services::anti_entropy::AntiEntropy;
use crate::services::census::Census;
use crate::services::change_log::ChangeLogs;
use crate::services::handoff::Hints;
use crate::services::scan::Scans;
use crate::services::scrub::Scrub;
use crate::services::tombstone_gc::TombstoneGc;
use crate::services::transfer::Transfers;

mod anti_entropy;
mod atomic;
mod census;
mod change_log;
mod coordinator;
mod datacenters;
mod frames;
mod handoff;
mod maintenance;
mod membership;
mod metadata;
mod metrics;
mod plan;
mod purge;
mod reads;
mod replica;
mod scan;
mod scrub;
mod status;
mod tickets;
mod timers;
mod tombstone_gc;
mod transfer;
mod writes;

pub use datacenters::DatacenterView;
pub use status::Status;

/// The state machine of one cluster member.
pub struct Node {
    pub(crate) node_services: NodeServices,
    pub(crate) metadata_service: MetadataService,
    coordinator: Coordinator,
    pub(crate) reads: Reads,
    writes: Writes,
    proposer: Proposer,
    replica: Replica,
    pub(crate) hints: Hints,
    scans: Scans<OpId>,
    census: Census,
    change_logs: ChangeLogs,
    purge: Purge,
    transfers: Transfers,
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) scrub: Scrub,
    pub(crate) tombstone_gc: TombstoneGc,
    pub(crate) membership: Membership,
}

impl Node {
    /// Creates a node that has not started yet. See [`crate::model::boot`] for what must be durable first.
    pub fn new(mut config: Config, identity: boot::Identity, ledger: Ledger, seed: u64) -> Node {
        config.members.clone_from(&ledger.metadata().layout.members);
        // With a period of 0, gossip would starve all other work.
        config.gossip_period_ms = config.gossip_period_ms.max(1);
        let mut node_services = NodeServices::new(config, seed);
        node_services.plan = ledger.metadata().layout.plan;
        // Clients echo the boot id, and a JavaScript number holds only 53 bits.
        let boot_id = node_services.numbers.random() >> 11;
        Node {
            metadata_service: MetadataService::new(ledger, &node_services.config),
            coordinator: Coordinator::default(),
            reads: Reads::default(),
            writes: Writes::default(),
            proposer: Proposer::default(),
            replica: Replica::default(),
            hints: Hints::default(),
            scans: Scans::default(),
            census: Census::default(),
            change_logs: ChangeLogs::default(),
            purge: Purge::default(),
            transfers: Transfers::default(),
            anti_entropy: AntiEntropy::default(),
            scrub: Scrub::default(),
            tombstone_gc: TombstoneGc::default(),
            membership: Membership::new(&node_services.config, identity, boot_id),
            node_services,
        }
    }

    /// Starts the node's background work. Call it once, before any event.
    pub fn start(&mut self, now: Millis, effects: &mut Effects) {
        let ctx = &mut self.node_services.step_context(now, effects);
        self.membership.start(ctx, self.metadata_service.metadata(), self.metadata_service.ready());
        self.metadata_service.follow_identity(&self.membership);
        self.metadata_service.start(ctx);
        self.enter_change_logs(now, effects, ChangeLogs::follow_metadata);
        self.fence_rebuild();
        self.enter_anti_entropy(now, effects, |trees, ctx, _| trees.load(ctx));
        self.enter_hints(now, effects, |hints, ctx, _| hints.count(ctx, None));
        let first = self.node_services.numbers.random_below(self.node_services.config.anti_entropy_period_ms);
        self.round_at(now.after(first));
        self.enter_scrub(now, effects, |scrub, ctx, _| scrub.start(ctx));
        self.enter_tombstone_gc(now, effects, |tombstone_gc, ctx, _| tombstone_gc.start(ctx));
        self.enter_purge(now, effects, |purge, ctx| purge.start(ctx));
        self.request_conflict_sweep(now, effects);
    }

    /// Handles one event and appends the resulting effects.
    pub fn handle(&mut self, now: Millis, event: Event, effects: &mut Effects) {
        let ctx = &mut self.node_services.step_context(now, effects);
        self.membership.observe_clock(ctx);
        if !self.membership.admits(ctx, &event) {
            return;
        }
        let first = effects.len();
        self.dispatch(now, event, effects);
        self.deliver_pending_messages(now, effects);
        self.resume_anti_entropy(now, effects);
        self.membership.drop_data_messages(&mut self.node_services.step_context(now, effects), first);
        self.tombstone_gc.gc_markers.gate(effects, first);
        self.enforce_message_limit(now, first, effects);
        self.count_wan_states(first, effects);
    }

    fn dispatch(&mut self, now: Millis, event: Event, effects: &mut Effects) {
        match event {
            Event::Client { ticket, request } => {
                if !request.operation.is_long_poll() {
                    self.node_services.client_work.note(now);
                }
                let is_early = self.metadata_service.awaits_plugin_of(&request.keyspace);
                let origin = Origin::Client {
                    ticket,
                    is_early,
                    was_proposed: false,
                    cost: None,
                    under_replicated: None,
                };
                self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.begin(ctx, cluster_view, origin, request)
                })
            }
            Event::Admin { ticket, request } => {
                self.enter_metadata(now, effects, |component, ctx, membership| {
                    component.admin(ctx, membership, ticket, request)
                })
            }
            Event::Order(order) => self.on_order(now, order, effects),
            Event::Message { from, message } => self.on_message(now, from, message, effects),
            Event::Link { peer, up } => {
                if up {
                    self.reads.on_link_up(peer);
                }
                self.node_services.parked.forget(peer);
                self.metadata_service.link_changed(peer);
                self.enter_membership(now, effects, |component, ctx| component.link_changed(ctx, peer, up));
                self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.watch_link_changed(ctx, cluster_view, peer);
                    component.feed_link_changed(ctx, cluster_view, peer);
                    component.forward_link_changed(ctx, cluster_view, peer);
                });
                self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                    component.link_changed(ctx, cluster_view, peer)
                });
            }
            Event::ReadDone { ticket, result } => self.on_read_done(now, ticket, result, effects),
            Event::Damaged { ranges } => self.on_damage(now, ranges, effects),
            Event::ScanDone { ticket, result } => self.on_scan_done(now, ticket, result, effects),
            Event::WritesDone { tickets, result } => {
                if result.is_err() {
                    self.membership.stamp_bound_may_be_lost();
                }
                for ticket in tickets {
                    self.on_write_done(now, ticket, result.is_ok(), effects);
                }
            }
            Event::Exported { ticket, result } => {
                self.node_services.numbers.take_component(ticket);
                self.enter_transfers(now, effects, |component, ctx, place, _| {
                    component.exported(ctx, place, ticket, result)
                })
            }
            Event::ChunkStaged(chunk) => self.chunk_staged(now, *chunk, effects),
            Event::PluginDone { ticket, answer } => self.on_plugin_done(now, ticket, answer, effects),
            Event::PluginLoaded { hash, result } => {
                self.enter_metadata(now, effects, |component, ctx, membership| {
                    component.on_plugin_loaded(ctx, membership, hash, result)
                })
            }
            Event::TimerFired => self.timers_fired(now, effects),
        }
    }

    fn on_message(&mut self, now: Millis, from: NodeId, message: Message, effects: &mut Effects) {
        let Some(message) = self.check_plan(now, from, message, effects) else { return };
        if from != self.node_services.config.node && !self.membership.accepts_message(from, &message) {
            return;
        }
        self.membership.note_message(from, now);
        if matches!(
            message,
            Message::Replicate { .. }
                | Message::Relay { .. }
                | Message::Read { .. }
                | Message::Forward { .. }
        ) {
            self.node_services.client_work.note(now);
        }
        match message {
            Message::Replicate { op, keyspace, key, record, .. } => {
                let sent = PeerState { from, keyspace, key, record };
                self.enter_replica(now, effects, |component, ctx, components| {
                    component.replicate(ctx, components, sent, op)
                });
            }
            Message::Relay { op, coordinator, keyspace, key, record, .. } => {
                let sent = PeerState { from, keyspace, key, record };
                self.enter_replica(now, effects, |component, ctx, components| {
                    component.relay(ctx, components, sent, op, coordinator)
                });
            }
            Message::Replicated { op, result, .. } => self.on_replicated(now, from, op, result, effects),
            Message::Hint { op, target, keyspace, key, record, .. } => {
                let sent = PeerState { from, keyspace, key, record };
                self.enter_replica(now, effects, |component, ctx, components| {
                    component.on_hint(ctx, components, sent, op, target)
                });
            }
            Message::Read { op, keyspace, key, unless, as_fallback, is_local, is_durable, .. } => {
                let read = PeerRead { from, op, unless, is_local, is_durable, began_incomplete: false };
                self.enter_replica(now, effects, |component, ctx, components| {
                    component.serve_read(ctx, &components.cluster_view(), read, keyspace, &key, as_fallback)
                });
            }
            Message::Import { op, keyspace, key, record, .. } => {
                let sent = PeerState { from, keyspace, key, record };
                self.enter_replica(now, effects, |component, ctx, components| {
                    component.import(ctx, components, sent, op)
                });
            }
            Message::ReadReply { op, answer, .. } if self.coordinator.is_gathering(op) => self
                .enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.on_copy(ctx, cluster_view, (op, from), answer)
                }),
            Message::ReadReply { op, answer, .. } => {
                if self.writes.wants_read_reply(op) {
                    self.enter_writes(now, effects, |component, ctx, cluster_view| {
                        component.on_read_reply(ctx, cluster_view, from, op, &answer)
                    });
                }
                self.enter_reads(now, effects, |component, ctx, cluster_view| {
                    component.on_reply(ctx, cluster_view, from, op, answer)
                })
            }
            Message::Forward { plan, op, request } => {
                self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.begin_for_peer(ctx, cluster_view, (from, op), plan, request)
                })
            }
            Message::Forwarded { op, outcome } => {
                self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.on_forward_reply(ctx, cluster_view, op, outcome)
                })
            }
            Message::Atomic(plan, message) => self.on_atomic_message(now, (from, plan), message, effects),
            Message::Tree(..) | Message::Scrub(..) if !self.metadata_service.may_serve_rebuild() => {}
            Message::Tree(_, exchange) => {
                self.enter_anti_entropy(now, effects, |trees, ctx, place| {
                    trees.message(ctx, place, from, exchange)
                });
            }
            Message::Pages(_, pages) => {
                self.enter_scans_with_trees(now, effects, |scans, ctx, place, trees| {
                    scans.message(ctx, place, trees, from, pages)
                });
            }
            Message::Count(_, wanted) => {
                self.enter_anti_entropy(now, effects, |trees, ctx, place| {
                    trees.count(ctx, place, from, wanted)
                });
            }
            Message::Counted(_, answer) => {
                self.enter_census(now, effects, |component, ctx, place| {
                    component.answered(ctx, place, from, answer)
                });
            }
            Message::Log(_, message) => self.on_log_message(now, from, message, effects),
            Message::TombstoneGc(_, message) => self.tombstone_gc_message(now, from, message, effects),
            Message::Consensus(agreement) => {
                self.enter_metadata(now, effects, |component, ctx, membership| {
                    component.on_consensus_message(ctx, membership, from, agreement)
                })
            }
            Message::Gossip(gossip) => {
                self.enter_membership(now, effects, |component, ctx| component.on_gossip(ctx, from, gossip))
            }
            Message::Scrub(_, check) => {
                self.enter_scrub(now, effects, |scrub, ctx, place| scrub.message(ctx, place, from, check))
            }
            Message::Transfer(_, transfer) => {
                self.enter_transfers(now, effects, |component, ctx, place, _| {
                    component.message(ctx, place, from, transfer)
                })
            }
            Message::PluginFetch { hash, offset } => {
                self.enter_metadata(now, effects, |component, ctx, _| {
                    component.on_plugin_fetch(ctx, from, hash, offset)
                })
            }
            Message::PluginChunk { hash, offset, size_bytes, bytes } => {
                self.enter_metadata(now, effects, |component, ctx, membership| {
                    component.on_plugin_chunk(ctx, membership, hash, offset, size_bytes, bytes)
                });
            }
        }
    }

    /// Returns whether a keyspace has a plugin that this node has yet to compile.
    pub fn awaits_plugin(&self) -> bool {
        self.catalog().keyspaces.keys().any(|name| self.metadata_service.awaits_plugin_of(name))
    }

    /// Returns this node's copy of the catalog.
    pub fn catalog(&self) -> &Catalog {
        self.metadata_service.catalog()
    }

    /// Returns the current ring.
    pub fn ring(&self) -> &Ring {
        self.metadata_service.ring()
    }

    /// Returns the current replicas of a keyspace.
    pub fn replica_map(&self, entry: &KeyspaceEntry) -> &ReplicaMap {
        self.metadata_service.replica_map(entry)
    }
}

#[cfg(test)]
mod node_test;
