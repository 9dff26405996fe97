//! A fixture for testing one component without a node.
//!
//! It provides the step context and placement, and returns each step's effects. It has no network or disk;
//! tests that need them use the in-memory `Cluster`.

use super::{NodeServices, StepContext};
use crate::base::id::{ActorId, DiskId, Dot, Millis, NodeId, Ticket};
use crate::base::ring::{RingNode, TokenFunction};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::placement::{Copies, Members, Placement};
use crate::model::boot::{DiskOwner, Identity};
use crate::model::catalog::Catalog;
use crate::model::config::{Config, Member};
use crate::model::layout::{Layout, Ledger, Metadata};
use crate::model::target::Target;
use crate::model::version::{Content, DotSet, KeyState, Siblings, Stamp, Version};
use crate::protocol::event::{Effect, Effects, ScanPage};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The services and cluster state that a component under test needs.
pub(crate) struct Fixture {
    pub(crate) now: Millis,
    pub(crate) node_services: NodeServices,
    pub(crate) members: Members,
    /// Keys that are being written.
    pub(crate) copies: BTreeMap<Bytes, KeyState>,
    metadata_service: MetadataService,
}

impl Copies for BTreeMap<Bytes, KeyState> {
    fn is_busy(&self, storage_key: &Bytes) -> bool {
        self.contains_key(storage_key)
    }

    fn state(&self, storage_key: &Bytes) -> Option<&KeyState> {
        self.get(storage_key)
    }
}

impl Fixture {
    /// Creates member `own` of the members 1 to `count`, with all others reachable. There is one keyspace,
    /// that of [`Fixture::target`].
    pub(crate) fn new(own: u64, count: u64) -> Fixture {
        let ring = |id| RingNode::new(NodeId(id), "", 1.0, 16);
        let member = |id| Member { name: format!("n{id}"), ring: ring(id) };
        let config = Config::new(NodeId(own), (1..=count).map(member).collect(), Vec::new());
        let mut catalog = Catalog::default();
        let entry = (*Fixture::target("").entry).clone();
        catalog.keyspaces.insert(entry.name.clone(), entry);
        let reachable = (1..=count).filter(|id| *id != own).map(NodeId).collect();
        Fixture {
            now: Millis(1_000_000),
            members: Members { reachable, is_serving: true, ..Members::default() },
            copies: BTreeMap::new(),
            metadata_service: MetadataService::new(Fixture::ledger(&config, catalog), &config),
            node_services: NodeServices::new(config, own),
        }
    }

    /// Returns the ledger of a new disk, with the initial metadata for these members.
    pub(crate) fn ledger(config: &Config, catalog: Catalog) -> Ledger {
        let layout = Layout::first(&config.members, TokenFunction::Nested);
        Ledger::new(Metadata::first(layout, catalog), DiskId(config.node.0))
    }

    /// Returns a key in the fixture's keyspace.
    pub(crate) fn target(key: &str) -> Target {
        crate::model::hot_keys::target(key)
    }

    /// Returns a state with one value.
    pub(crate) fn state() -> KeyState {
        let mut siblings = Siblings::default();
        let version = Version {
            content: Content::Value(Bytes::from_static(b"value")),
            stamp: Stamp::default(),
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        siblings.write(&DotSet::new(), Dot { actor: ActorId(1), counter: 1 }, 0, version);
        KeyState::Causal(siblings)
    }

    /// Returns the membership after a first boot on an empty disk, before any peer contact.
    pub(crate) fn booted(&mut self) -> Membership {
        let own = self.node_services.config.node.0;
        let identity = Identity::first(DiskOwner::default(), ActorId(own), DiskId(own));
        let mut membership = Membership::new(&self.node_services.config, identity, own);
        let ledger = Fixture::ledger(&self.node_services.config, Catalog::default());
        let asked = self.step(|ctx, _| membership.start(ctx, ledger.metadata(), Vec::new()));
        let [Effect::Scan { ticket, .. }] = asked[..] else { panic!("{asked:?}") };
        let joined = self.step(|ctx, _| membership.on_scanned(ctx, ticket, Ok(ScanPage::default())));
        for ticket in Fixture::tickets(&joined) {
            self.step(|ctx, _| membership.on_written(ctx, ticket, true));
        }
        membership.take_actions();
        membership
    }

    /// Returns the tickets of the reads and writes in `effects`.
    pub(crate) fn tickets(effects: &Effects) -> Vec<Ticket> {
        let ticket = |effect: &Effect| match effect {
            Effect::Read { ticket, .. } | Effect::ReadHead { ticket, .. } | Effect::Write { ticket, .. } => {
                Some(*ticket)
            }
            _ => None,
        };
        effects.iter().filter_map(ticket).collect()
    }

    /// Runs one step and returns its effects.
    pub(crate) fn step(&mut self, handler: impl FnOnce(&mut StepContext, &Placement)) -> Effects {
        let mut effects = Effects::new();
        let (own, members) = (self.node_services.config.node, self.members.clone());
        let place = Placement {
            own,
            ring: self.metadata_service.ring(),
            metadata_service: &self.metadata_service,
            copies: &self.copies,
            members,
        };
        handler(&mut self.node_services.step_context(self.now, &mut effects), &place);
        effects
    }
}
