//! The node: routes each event to its room, and keeps what the rooms share.
//!
//! In: [`Event`]s, the time. Out: [`Effects`]. Shared here: who this node is, links, counters; in files of their own tickets
//! and timers. Absent: every decision about keys; see `coordinator` and `replica`.

use crate::anti_entropy::AntiEntropy;
use crate::boot;
use crate::catalog::Catalog;
use crate::config::Config;
use crate::coordinator::{
    Flights, Forwarding, Load, Paces, Reading, Replication, Route, ScanPages, ViewCache, WriteBacks, Writing,
};
use crate::counters::Counters;
use crate::event::{Effects, Event};
use crate::fence::Fence;
use crate::handoff::Hints;
use crate::hot_keys::HotKeys;
use crate::id::{Millis, NodeId, OpId, Ticket};
use crate::keyspaces::Keyspaces;
use crate::membership::Membership;
use crate::message::Message;
use crate::purge::Purge;
use crate::recent::{ForwardedHere, Recent};
use crate::replica::{ActiveKey, Tending};
use crate::ring::Ring;
use crate::scan::Scans;
use crate::scrub::Scrub;
use crate::turn::Desk;
use bytes::Bytes;
use std::collections::BTreeMap;

mod anti_entropy;
mod fence;
mod forwarders;
mod frames;
mod handoff;
mod keyspaces;
mod maintenance;
mod membership;
mod origin;
mod purge;
mod scan;
mod scrub;
mod status;
mod tickets;
mod timers;

pub(crate) use origin::Origin;
pub use status::Status;
pub(crate) use tickets::Purpose;
// For rooms that are not apart yet.
pub(crate) use crate::turn::Timer;

/// One member of a cluster: all of its decisions.
pub struct Node {
    pub(crate) config: Config,
    pub(crate) ring: Ring,
    pub(crate) keyspaces: Keyspaces,
    // Boxed, here and below: these are large, and a map moves its values to make and close gaps.
    pub(crate) writing: BTreeMap<OpId, Box<Writing>>,
    pub(crate) replications: BTreeMap<OpId, Box<Replication>>,
    pub(crate) hints: Hints,
    pub(crate) reading: BTreeMap<OpId, Box<Reading>>,
    pub(crate) forwarding: BTreeMap<OpId, Forwarding>,
    pub(crate) recent: Recent,
    forwarded_here: ForwardedHere,
    pub(crate) write_backs: WriteBacks,
    pub(crate) active: BTreeMap<Bytes, Box<ActiveKey>>,
    pub(crate) tending: Tending,
    pub(crate) load: Load,
    pub(crate) hot_keys: HotKeys,
    pub(crate) flights: Flights<Route>,
    scans: Scans<OpId>,
    pub(crate) pages: ScanPages,
    purge: Purge,
    pub(crate) view_cache: ViewCache,
    pub(crate) paces: Paces,
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) scrub: Scrub,
    pub(crate) fence: Fence,
    pub(crate) counters: Counters,
    pub(crate) desk: Desk,
    pub(crate) membership: Membership,
    tickets: BTreeMap<Ticket, Purpose>,
}

impl Node {
    /// A node that has not started: see [`crate::boot`] for what must be durable before.
    ///
    /// Panics if the configuration does not name the node among its members.
    pub fn new(mut config: Config, identity: boot::Identity, catalog: Catalog, seed: u64) -> Node {
        assert!(
            config.members.iter().any(|member| member.ring.id == config.node),
            "the node is one of the members"
        );
        // A heart that beats without end leaves no time for anything else.
        config.gossip_period_ms = config.gossip_period_ms.max(1);
        let ring = Ring::new(config.members.iter().map(|member| member.ring.clone()).collect());
        let mut desk = Desk::new(seed);
        let session = desk.random();
        Node {
            keyspaces: Keyspaces::new(catalog, &config),
            ring,
            writing: BTreeMap::new(),
            replications: BTreeMap::new(),
            hints: Hints::default(),
            reading: BTreeMap::new(),
            forwarding: BTreeMap::new(),
            recent: Recent::default(),
            forwarded_here: ForwardedHere::default(),
            write_backs: WriteBacks::default(),
            active: BTreeMap::new(),
            tending: Tending::default(),
            load: Load::default(),
            hot_keys: HotKeys::default(),
            flights: Flights::default(),
            scans: Scans::default(),
            pages: ScanPages::default(),
            purge: Purge::default(),
            view_cache: ViewCache::default(),
            paces: Paces::default(),
            anti_entropy: AntiEntropy::default(),
            scrub: Scrub::default(),
            fence: Fence::default(),
            counters: Counters::default(),
            desk,
            membership: Membership::new(&config, identity, session),
            tickets: BTreeMap::new(),
            config,
        }
    }

    /// Begins its own work: call once, before any event.
    pub fn start(&mut self, now: Millis, effects: &mut Effects) {
        let turn = &mut self.desk.turn(now, &self.config, &mut self.counters, effects);
        self.membership.start(turn, self.keyspaces.catalog(), self.keyspaces.ready());
        self.keyspaces.start(turn);
        self.enter_anti_entropy(now, effects, |trees, turn, _| trees.load(turn));
        self.enter_hints(now, effects, |hints, turn, _| hints.count(turn, None));
        let first = self.random_below(self.config.anti_entropy_period_ms);
        self.round_at(now.after(first));
        self.enter_scrub(now, effects, |scrub, turn, _| scrub.start(turn));
        self.enter_fence(now, effects, |fence, turn, _| fence.start(turn));
        self.enter_purge(now, effects, |purge, turn| purge.start(turn));
    }

    /// Takes in one event and says what to do.
    pub fn handle(&mut self, now: Millis, event: Event, effects: &mut Effects) {
        let turn = &mut self.desk.turn(now, &self.config, &mut self.counters, effects);
        self.membership.look_at_clock(turn);
        if !self.membership.admits(turn, &event) {
            return;
        }
        let first = effects.len();
        self.take(now, event, effects);
        self.membership
            .hold_tongue(&mut self.desk.turn(now, &self.config, &mut self.counters, effects), first);
        self.fence.graves.gate(effects, first);
        self.keep_to_frames(now, first, effects);
    }

    fn take(&mut self, now: Millis, event: Event, effects: &mut Effects) {
        match event {
            Event::Client { ticket, request } => {
                self.desk.client_work.note(now);
                self.begin(now, Origin::Client { ticket, cost: None }, request, effects)
            }
            Event::Admin { ticket, request } => {
                self.enter_keyspaces(now, effects, |room, turn, membership| {
                    room.admin(turn, membership, ticket, request)
                })
            }
            Event::Order(order) => self.obey(now, order),
            Event::Message { from, message } => self.message(now, from, message, effects),
            Event::Link { peer, up } => {
                if up {
                    self.paces.forget(peer);
                }
                self.enter_membership(now, effects, |room, turn| room.link_changed(turn, peer, up));
            }
            Event::ReadDone { ticket, result } => match self.tickets.remove(&ticket) {
                Some(Purpose::ActiveRead(active)) => self.active_loaded(now, active, result, effects),
                Some(Purpose::LocalRead(op)) => self.local_read_done(now, op, result, effects),
                Some(Purpose::PeerRead { to, op, unless }) => {
                    self.peer_read_done(to, op, unless, result, effects)
                }
                Some(_) => {}
                None => self.room_read(now, ticket, result, effects),
            },
            Event::Damaged { ranges } => self.damage_told(now, ranges, effects),
            Event::ScanDone { ticket, result } => self.room_scanned(now, ticket, result, effects),
            Event::WritesDone { tickets, result } => {
                if result.is_err() {
                    self.membership.stamp_bound_may_be_lost();
                }
                for ticket in tickets {
                    match self.tickets.remove(&ticket) {
                        Some(Purpose::Write { active, completions, leaf, .. }) => {
                            self.membership.state_stored();
                            if let Some(leaf) = leaf {
                                self.anti_entropy.written(&self.config, leaf, result.is_ok());
                            }
                            self.written(now, active, completions, &result, effects);
                        }
                        Some(_) => {}
                        None => self.room_stored(now, ticket, result.is_ok(), effects),
                    }
                }
            }
            Event::PluginDone { ticket, answer } => match self.tickets.remove(&ticket) {
                Some(Purpose::Validate(op)) => self.validated(now, op, answer, effects),
                Some(Purpose::Active { key, ask }) => self.active_plugin_done(now, key, ask, answer, effects),
                Some(Purpose::View(op)) => self.view_done(now, op, answer, effects),
                _ => {}
            },
            Event::PluginLoaded { hash, result } => {
                self.enter_keyspaces(now, effects, |room, turn, membership| {
                    room.plugin_loaded(turn, membership, hash, result)
                })
            }
            Event::TimerFired => self.timers_fired(now, effects),
        }
        self.anti_entropy_goes_on(now, effects);
    }

    fn message(&mut self, now: Millis, from: NodeId, message: Message, effects: &mut Effects) {
        if !self.membership.listens_to(from, &message) {
            return;
        }
        if matches!(message, Message::Replicate { .. } | Message::Read { .. } | Message::Forward { .. }) {
            self.desk.client_work.note(now);
        }
        match message {
            Message::Replicate { op, keyspace, key, record } => {
                self.replicate(now, from, op, keyspace, key, record, effects);
            }
            Message::Replicated { op, result } => self.replicated(now, from, op, result, effects),
            Message::Hint { op, target, keyspace, key, record } => {
                self.hint_received(now, from, op, target, keyspace, key, record, effects);
            }
            Message::Read { op, keyspace, key, unless, as_stand_in } => {
                self.peer_read(now, from, op, keyspace, key, unless, as_stand_in, effects)
            }
            Message::ReadReply { op, answer } => self.read_replied(now, from, op, answer, effects),
            Message::Forward { op, request } => {
                let is_first = self.forwarded_here.is_first(from, op);
                if is_first || self.mutant(crate::mutant::Mutant::RepeatedForwardIsDone) {
                    self.begin(now, Origin::Peer { node: from, op, cost: None }, request, effects);
                }
            }
            Message::Forwarded { op, outcome } => self.forwarded(op, outcome, effects),
            Message::Tree(exchange) => {
                self.enter_anti_entropy(now, effects, |trees, turn, place| {
                    trees.message(turn, place, from, exchange)
                });
            }
            Message::Pages(pages) => {
                self.enter_scans(now, effects, |scans, turn, place| scans.message(turn, place, from, pages));
            }
            Message::Fence(message) => self.fence_message(now, from, message, effects),
            Message::CatalogPush { catalog } => {
                self.enter_keyspaces(now, effects, |room, turn, membership| {
                    room.catalog_pushed(turn, membership, from, catalog)
                })
            }
            Message::Agreement(agreement) => self.enter_keyspaces(now, effects, |room, turn, membership| {
                room.agreement(turn, membership, from, agreement)
            }),
            Message::Gossip(gossip) => {
                self.enter_membership(now, effects, |room, turn| room.gossip(turn, from, gossip))
            }
            Message::Scrub(check) => {
                self.enter_scrub(now, effects, |scrub, turn, place| scrub.message(turn, place, from, check))
            }
            Message::PluginFetch { hash, offset } => self
                .enter_keyspaces(now, effects, |room, turn, _| room.plugin_fetch(turn, from, hash, offset)),
            Message::PluginChunk { hash, offset, size_bytes, bytes } => {
                self.enter_keyspaces(now, effects, |room, turn, membership| {
                    room.plugin_chunk(turn, membership, hash, offset, size_bytes, bytes)
                });
            }
        }
    }

    /// The catalog as this node knows it.
    pub fn catalog(&self) -> &Catalog {
        self.keyspaces.catalog()
    }

    /// The ring.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    pub(crate) fn op(&mut self) -> OpId {
        self.desk.op()
    }

    /// A number from 0 to below `bound`; 0 if that is 0.
    pub(crate) fn random_below(&mut self, bound: u64) -> u64 {
        self.desk.random_below(bound)
    }

    /// Whether to behave as this bug does. Always false outside of simulations.
    pub(crate) fn mutant(&self, mutant: crate::mutant::Mutant) -> bool {
        self.config.has(mutant)
    }
}

#[cfg(test)]
mod node_test;
