//! The node: routes each event to its room, and keeps what the rooms share.
//!
//! In: [`Event`]s, the time. Out: [`Effects`]. Each file below opens one room's door, and carries out what that room asks of
//! others. Absent: decisions, which are the rooms'.

use crate::anti_entropy::AntiEntropy;
use crate::boot;
use crate::catalog::Catalog;
use crate::census::Census;
use crate::config::Config;
use crate::coordinator::Coordinator;
use crate::event::{Effects, Event};
use crate::fence::Fence;
use crate::handoff::Hints;
use crate::id::{Millis, NodeId, OpId};
use crate::keyspaces::Keyspaces;
use crate::layout::Ledger;
use crate::membership::Membership;
use crate::message::Message;
use crate::origin::Origin;
use crate::purge::Purge;
use crate::reads::Reads;
use crate::replica::{Neighbours, PeerRead, Replica, Sent};
use crate::ring::Ring;
use crate::scan::Scans;
use crate::scrub::Scrub;
use crate::transfer::Transfers;
use crate::turn::Desk;
use crate::writes::Writes;

mod anti_entropy;
mod census;
mod coordinator;
mod fence;
mod frames;
mod handoff;
mod keyspaces;
mod maintenance;
mod membership;
mod plan;
mod purge;
mod reads;
mod replica;
mod scan;
mod scrub;
mod status;
mod tickets;
mod timers;
mod transfer;
mod writes;

pub use status::Status;

/// One member of a cluster: all of its decisions.
pub struct Node {
    pub(crate) desk: Desk,
    pub(crate) keyspaces: Keyspaces,
    coordinator: Coordinator,
    pub(crate) reads: Reads,
    writes: Writes,
    replica: Replica,
    pub(crate) hints: Hints,
    scans: Scans<OpId>,
    census: Census,
    purge: Purge,
    transfers: Transfers,
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) scrub: Scrub,
    pub(crate) fence: Fence,
    pub(crate) membership: Membership,
}

impl Node {
    /// A node that has not started: see [`crate::boot`] for what must be durable before.
    pub fn new(mut config: Config, identity: boot::Identity, ledger: Ledger, seed: u64) -> Node {
        config.members.clone_from(&ledger.document().layout.members);
        // A heart that beats without end leaves no time for anything else.
        config.gossip_period_ms = config.gossip_period_ms.max(1);
        let mut desk = Desk::new(config, seed);
        desk.plan = ledger.document().layout.plan;
        // Clients echo the session, and a JavaScript number holds only 53 bits.
        let session = desk.numbers.random() >> 11;
        Node {
            keyspaces: Keyspaces::new(ledger, &desk.config),
            coordinator: Coordinator::default(),
            reads: Reads::default(),
            writes: Writes::default(),
            replica: Replica::default(),
            hints: Hints::default(),
            scans: Scans::default(),
            census: Census::default(),
            purge: Purge::default(),
            transfers: Transfers::default(),
            anti_entropy: AntiEntropy::default(),
            scrub: Scrub::default(),
            fence: Fence::default(),
            membership: Membership::new(&desk.config, identity, session),
            desk,
        }
    }

    /// Begins its own work: call once, before any event.
    pub fn start(&mut self, now: Millis, effects: &mut Effects) {
        let turn = &mut self.desk.turn(now, effects);
        self.membership.start(turn, self.keyspaces.document(), self.keyspaces.ready());
        self.keyspaces.follow_identity(&self.membership);
        self.keyspaces.start(turn);
        self.anti_entropy.finalized_for(self.keyspaces.catalog().protocol());
        self.enter_anti_entropy(now, effects, |trees, turn, _| trees.load(turn));
        self.enter_hints(now, effects, |hints, turn, _| hints.count(turn, None));
        let first = self.desk.numbers.random_below(self.desk.config.anti_entropy_period_ms);
        self.round_at(now.after(first));
        self.enter_scrub(now, effects, |scrub, turn, _| scrub.start(turn));
        self.enter_fence(now, effects, |fence, turn, _| fence.start(turn));
        self.enter_purge(now, effects, |purge, turn| purge.start(turn));
    }

    /// Takes in one event and says what to do.
    pub fn handle(&mut self, now: Millis, event: Event, effects: &mut Effects) {
        let turn = &mut self.desk.turn(now, effects);
        self.membership.look_at_clock(turn);
        if !self.membership.admits(turn, &event) {
            return;
        }
        let first = effects.len();
        self.take(now, event, effects);
        self.deliver_mail(now, effects);
        self.anti_entropy_goes_on(now, effects);
        self.membership.hold_tongue(&mut self.desk.turn(now, effects), first);
        self.fence.graves.gate(effects, first);
        self.keep_to_frames(now, first, effects);
    }

    fn take(&mut self, now: Millis, event: Event, effects: &mut Effects) {
        match event {
            Event::Client { ticket, request } => {
                self.desk.client_work.note(now);
                let origin = Origin::Client { ticket, cost: None, thin: None };
                self.enter_coordinator(now, effects, |room, turn, sight| {
                    room.begin(turn, sight, origin, request)
                })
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
                    self.reads.link_is_new(peer);
                }
                self.desk.mail.forget(peer);
                self.keyspaces.link_changed(peer);
                self.enter_membership(now, effects, |room, turn| room.link_changed(turn, peer, up));
            }
            Event::ReadDone { ticket, result } => self.room_read(now, ticket, result, effects),
            Event::Damaged { ranges } => self.damage_told(now, ranges, effects),
            Event::ScanDone { ticket, result } => self.room_scanned(now, ticket, result, effects),
            Event::WritesDone { tickets, result } => {
                if result.is_err() {
                    self.membership.stamp_bound_may_be_lost();
                }
                for ticket in tickets {
                    self.room_stored(now, ticket, result.is_ok(), effects);
                }
            }
            Event::Exported { ticket, result } => {
                self.desk.numbers.take_owner(ticket);
                self.enter_transfers(now, effects, |room, turn, place, _| {
                    room.exported(turn, place, ticket, result)
                })
            }
            Event::ChunkStaged(chunk) => self.chunk_staged(now, *chunk, effects),
            Event::PluginDone { ticket, answer } => self.room_answered(now, ticket, answer, effects),
            Event::PluginLoaded { hash, result } => {
                self.enter_keyspaces(now, effects, |room, turn, membership| {
                    room.plugin_loaded(turn, membership, hash, result)
                })
            }
            Event::TimerFired => self.timers_fired(now, effects),
        }
    }

    fn message(&mut self, now: Millis, from: NodeId, message: Message, effects: &mut Effects) {
        let Some(message) = self.under_plan(now, from, message, effects) else { return };
        if from != self.desk.config.node && !self.membership.listens_to(from, &message) {
            return;
        }
        if matches!(message, Message::Replicate { .. } | Message::Read { .. } | Message::Forward { .. }) {
            self.desk.client_work.note(now);
        }
        match message {
            Message::Replicate { op, keyspace, key, record, .. } => {
                let sent = Sent { from, keyspace, key, record };
                self.enter_replica(now, effects, |room, turn, rooms| room.replicate(turn, rooms, sent, op));
            }
            Message::Replicated { op, result, .. } => self.replicated(now, from, op, result, effects),
            Message::Hint { op, target, keyspace, key, record, .. } => {
                let sent = Sent { from, keyspace, key, record };
                self.enter_replica(now, effects, |room, turn, rooms| {
                    room.stand_in(turn, rooms, sent, op, target)
                });
            }
            Message::Read { op, keyspace, key, unless, as_stand_in, .. } => {
                let read = PeerRead { from, op, unless };
                self.enter_replica(now, effects, |room, turn, rooms| {
                    room.show(turn, &rooms.sight(), read, keyspace, &key, as_stand_in)
                });
            }
            Message::ReadReply { op, answer, .. } => self
                .enter_reads(now, effects, |room, turn, sight| room.replied(turn, sight, from, op, answer)),
            Message::Forward { plan, op, request } => {
                self.enter_coordinator(now, effects, |room, turn, sight| {
                    room.begin_for_peer(turn, sight, (from, op), plan, request)
                })
            }
            Message::Forwarded { op, outcome } => {
                self.enter_coordinator(now, effects, |room, turn, sight| {
                    room.forwarded(turn, sight, op, outcome)
                })
            }
            Message::Tree(_, exchange) => {
                self.enter_anti_entropy(now, effects, |trees, turn, place| {
                    trees.message(turn, place, from, exchange)
                });
            }
            Message::Pages(_, pages) => {
                self.enter_scans(now, effects, |scans, turn, place| scans.message(turn, place, from, pages));
            }
            Message::Count(_, wanted) => {
                self.enter_anti_entropy(now, effects, |trees, turn, place| {
                    trees.count(turn, place, from, wanted)
                });
            }
            Message::Counted(_, answer) => {
                self.enter_census(now, effects, |room, turn, place| room.answered(turn, place, from, answer));
            }
            Message::Fence(_, message) => self.fence_message(now, from, message, effects),
            Message::Agreement(agreement) => self.enter_keyspaces(now, effects, |room, turn, membership| {
                room.agreement(turn, membership, from, agreement)
            }),
            Message::Gossip(gossip) => {
                self.enter_membership(now, effects, |room, turn| room.gossip(turn, from, gossip))
            }
            Message::Scrub(_, check) => {
                self.enter_scrub(now, effects, |scrub, turn, place| scrub.message(turn, place, from, check))
            }
            Message::Transfer(_, transfer) => self.enter_transfers(now, effects, |room, turn, place, _| {
                room.message(turn, place, from, transfer)
            }),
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
        self.keyspaces.ring()
    }
}

#[cfg(test)]
mod node_test;
