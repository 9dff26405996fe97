//! For tests of one room: what it is handed and may look at, with no node around it.
//!
//! In: who the room's node is, and among how many. Out: turns, with the effects that came of them. Absent: a network and a disk;
//! stories of whole clusters have them (`story`).

use super::{Desk, Turn};
use crate::boot::{Identity, Owner};
use crate::catalog::Catalog;
use crate::config::{Config, Member};
use crate::event::{Effect, Effects, ScanPage};
use crate::id::{ActorId, DiskId, Dot, Millis, NodeId, Ticket};
use crate::keyspaces::Keyspaces;
use crate::layout::{Document, Layout, Ledger};
use crate::membership::Membership;
use crate::placement::{Copies, Members, Placement};
use crate::ring::{RingNode, TokenFunction};
use crate::target::Target;
use crate::version::{Content, DotSet, KeyState, Siblings, Stamp, Version};
use bytes::Bytes;
use std::collections::BTreeMap;

/// See the head of this file.
pub(crate) struct Alone {
    pub(crate) now: Millis,
    pub(crate) desk: Desk,
    pub(crate) members: Members,
    /// Keys that are being written.
    pub(crate) copies: BTreeMap<Bytes, KeyState>,
    keyspaces: Keyspaces,
}

impl Copies for BTreeMap<Bytes, KeyState> {
    fn is_busy(&self, storage_key: &Bytes) -> bool {
        self.contains_key(storage_key)
    }

    fn state(&self, storage_key: &Bytes) -> Option<&KeyState> {
        self.get(storage_key)
    }
}

impl Alone {
    /// One of the members 1 to `count`, who can reach all others. There is one keyspace, that of [`Alone::target`].
    pub(crate) fn new(own: u64, count: u64) -> Alone {
        let ring = |id| RingNode::new(NodeId(id), "", 1.0, 16);
        let member = |id| Member { name: format!("n{id}"), ring: ring(id) };
        let config = Config::new(NodeId(own), (1..=count).map(member).collect(), Vec::new());
        let mut catalog = Catalog::default();
        let entry = (*Alone::target("").entry).clone();
        catalog.keyspaces.insert(entry.name.clone(), entry);
        let reachable = (1..=count).filter(|id| *id != own).map(NodeId).collect();
        Alone {
            now: Millis(1_000_000),
            members: Members { reachable, is_serving: true, ..Members::default() },
            copies: BTreeMap::new(),
            keyspaces: Keyspaces::new(Alone::ledger(&config, catalog), &config),
            desk: Desk::new(config, own),
        }
    }

    /// The ledger of a first disk, with the first document of these members.
    pub(crate) fn ledger(config: &Config, catalog: Catalog) -> Ledger {
        let layout = Layout::first(&config.members, TokenFunction::Nested);
        Ledger::new(Document::first(layout, catalog), DiskId(config.node.0))
    }

    /// A key of that keyspace.
    pub(crate) fn target(key: &str) -> Target {
        crate::hot_keys::target(key)
    }

    /// What such a key may hold: one value.
    pub(crate) fn state() -> KeyState {
        let mut siblings = Siblings::default();
        let version = Version {
            content: Content::Value(Bytes::from_static(b"value")),
            stamp: Stamp::default(),
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
        };
        siblings.write(&DotSet::new(), Dot { actor: ActorId(1), counter: 1 }, 0, version);
        KeyState::Causal(siblings)
    }

    /// The membership of a first boot, which has found its disk empty and has heard of nobody.
    pub(crate) fn booted(&mut self) -> Membership {
        let own = self.desk.config.node.0;
        let identity = Identity::first(Owner::default(), ActorId(own), DiskId(own));
        let mut membership = Membership::new(&self.desk.config, identity, own);
        let ledger = Alone::ledger(&self.desk.config, Catalog::default());
        let asked = self.turn(|turn, _| membership.start(turn, ledger.document(), Vec::new()));
        let [Effect::Scan { ticket, .. }] = asked[..] else { panic!("{asked:?}") };
        let joined = self.turn(|turn, _| membership.scanned(turn, ticket, Ok(ScanPage::default())));
        for ticket in Alone::tickets(&joined) {
            self.turn(|turn, _| membership.written(turn, ticket, true));
        }
        membership.asks();
        membership
    }

    /// The tickets of the reads and writes among `effects`.
    pub(crate) fn tickets(effects: &Effects) -> Vec<Ticket> {
        let ticket = |effect: &Effect| match effect {
            Effect::Read { ticket, .. } | Effect::Write { ticket, .. } => Some(*ticket),
            _ => None,
        };
        effects.iter().filter_map(ticket).collect()
    }

    /// A turn: what came of it.
    pub(crate) fn turn(&mut self, visit: impl FnOnce(&mut Turn, &Placement)) -> Effects {
        let mut effects = Effects::new();
        let (own, members) = (self.desk.config.node, self.members.clone());
        let place = Placement {
            own,
            ring: self.keyspaces.ring(),
            keyspaces: &self.keyspaces,
            copies: &self.copies,
            members,
        };
        visit(&mut self.desk.turn(self.now, &mut effects), &place);
        effects
    }
}
