//! The cluster directory: members' names, addresses and shares of the ring.
//!
//! The driver updates it when the layout changes. It maps node ids to names, and builds the topology that
//! ring-aware clients follow. It does not track which members are up; the driver does.

use crate::base::config::{Config, Member};
use crate::cluster::addresses::AddressBook;
use crate::cluster::finalized::Finalized;
use crate::cluster::pairs::Pairs;
use crate::cluster::refusals::Refusals;
use crate::cluster::roster::{Entry, Roster};
use crate::net::tls::Tls;
use merganser_core::Node;
use merganser_core::base::id::NodeId;
use merganser_core::base::ring::{Arcs, Datacenter, RingNode};
use merganser_core::model::catalog::{Catalog, KeyspaceEntry, Policy, Protocol};
use merganser_core::model::layout::{Admission, Layout};
use merganser_proto::v1::{TopologyDatacenter, TopologyKeyspace, TopologyNode, TopologyReply};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use tokio::sync::watch;

pub(crate) struct Directory {
    pub(crate) cluster: String,
    pub(crate) this: NodeId,
    pub(crate) started: Instant,
    /// The newest protocol version that this node supports.
    pub(crate) protocol: Protocol,
    /// Why links to members were refused.
    pub(crate) refusals: Arc<Refusals>,
    /// The addresses that members have announced.
    pub(crate) addresses: Arc<AddressBook>,
    /// What is known of the connections with each peer.
    pub(crate) pairs: Arc<Pairs>,
    /// The finalized protocol version, which handshakes enforce.
    pub(crate) finalized: Arc<Finalized>,
    /// `None` if this node uses plaintext.
    pub(crate) tls: Option<Arc<Tls>>,
    /// Whether a keyspace has a plugin that this node has yet to compile.
    pub(crate) awaits_plugin: AtomicBool,
    /// The configuration at startup.
    config: Config,
    roster: watch::Sender<Arc<Roster>>,
    lww_keyspaces: Mutex<BTreeSet<String>>,
}

impl Directory {
    pub(crate) fn new(
        config: &Config,
        node: &Node,
        tls: Option<Arc<Tls>>,
        addresses: AddressBook,
    ) -> Directory {
        let layout = &node.metadata().layout;
        addresses.follow(layout);
        let roster = Roster::new(config, layout, node.ring(), &addresses.all());
        Directory {
            cluster: config.cluster.name.clone(),
            this: NodeId::from_name(&config.node.name),
            started: Instant::now(),
            protocol: config.protocol(),
            refusals: Arc::default(),
            addresses: Arc::new(addresses),
            pairs: Arc::default(),
            finalized: Arc::default(),
            tls,
            awaits_plugin: AtomicBool::new(false),
            config: config.clone(),
            roster: watch::Sender::new(Arc::new(roster)),
            lww_keyspaces: Mutex::default(),
        }
    }

    /// Rebuilds the roster after the layout has changed or a member has moved.
    pub(crate) fn follow(&self, node: &Node) {
        let layout = &node.metadata().layout;
        self.addresses.follow(layout);
        self.roster.send_replace(Arc::new(Roster::new(
            &self.config,
            layout,
            node.ring(),
            &self.addresses.all(),
        )));
    }

    /// Records whether a keyspace waits for its plugin.
    pub(crate) fn follow_plugins(&self, node: &Node) {
        self.awaits_plugin.store(node.awaits_plugin(), Ordering::Relaxed);
    }

    /// Records which keyspaces have the policy `lww`.
    pub(crate) fn follow_policies(&self, catalog: &Catalog) {
        let lww = catalog.keyspaces.values().filter(|entry| entry.settings.policy == Policy::Lww);
        *self.lww_keyspaces.lock() = lww.map(|entry| entry.name.clone()).collect();
    }

    pub(crate) fn is_lww(&self, keyspace: &str) -> bool {
        self.lww_keyspaces.lock().contains(keyspace)
    }

    /// Returns the current members.
    pub(crate) fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.roster.borrow())
    }

    /// Subscribes to changes of the members.
    pub(crate) fn rosters(&self) -> watch::Receiver<Arc<Roster>> {
        self.roster.subscribe()
    }

    /// Returns the members of a layout that the driver may not have published yet.
    pub(crate) fn roster_of(&self, layout: &Layout) -> Roster {
        Roster::new(&self.config, layout, &layout.ring(), &self.addresses.all())
    }

    /// Returns the name of a node, or its id if it is unknown.
    pub(crate) fn name(&self, id: NodeId) -> String {
        self.roster.borrow().name(id).map_or_else(|| format!("{id:?}"), str::to_owned)
    }

    pub(crate) fn names(&self, ids: &[NodeId]) -> Vec<String> {
        ids.iter().map(|id| self.name(*id)).collect()
    }

    /// Returns how many of these nodes are members in this node's datacenter.
    pub(crate) fn count_local(&self, ids: impl Iterator<Item = NodeId>) -> usize {
        let roster = self.roster.borrow();
        let datacenter_of = |id| roster.entry(id).map(|entry| &entry.member.datacenter);
        let Some(own) = datacenter_of(self.this) else { return 0 };
        ids.filter(|id| datacenter_of(*id) == Some(own)).count()
    }

    /// Returns this node's datacenter. A node that has left is still in the configured one.
    pub(crate) fn datacenter(&self) -> Datacenter {
        let roster = self.roster();
        let member = roster.entry(self.this).map(|entry| &entry.member).or(self.config.this_member().ok());
        member.map_or(Datacenter::DEFAULT, Member::datacenter)
    }

    /// Returns the topology for clients. Its rings are those of this node's datacenter, so that a client stays
    /// there and reads its own writes. `linked` reports whether the link to a peer is up.
    pub(crate) fn topology(&self, node: &Node, linked: impl Fn(NodeId) -> bool) -> TopologyReply {
        let (ring, roster, local) = (node.ring(), self.roster(), self.datacenter());
        let is_up = |id| id == self.this || linked(id);
        // Clients also try members that are down, and would read and write the keys of another cluster.
        let is_withheld = |id| !is_up(id) && !roster.awaits_invitation && self.pairs.is_foreign(id);
        let member = |placed: &RingNode| {
            let is_listed =
                |entry: &&Entry| entry.admission != Admission::Invited && placed.datacenter == local;
            let member = &roster.entry(placed.id).filter(is_listed)?.member;
            Some(TopologyNode {
                name: member.name.clone(),
                client_address: if is_withheld(placed.id) {
                    String::new()
                } else {
                    member.client_address.clone()
                },
                zone: placed.zone.clone(),
                weight: placed.trimmed_weight(),
                vnodes: placed.vnodes,
                seed: (placed.seed != placed.id.0).then_some(placed.seed),
                up: is_up(placed.id),
            })
        };
        let keyspace = |entry: &KeyspaceEntry| {
            let replicas = node.replica_map(entry);
            let now = replicas.factor().copies_in(local);
            let lower = replicas.next_factor().map_or(now, |next| now.min(next.copies_in(local)));
            TopologyKeyspace { name: entry.name.clone(), n: lower.max(1), id: entry.id.0 }
        };
        let mut others: BTreeMap<Datacenter, Vec<String>> = BTreeMap::new();
        for (id, Entry { member, .. }) in roster.entries().filter(|(_, it)| it.member.datacenter() != local) {
            let address = (!is_withheld(id)).then(|| member.client_address.clone());
            others.entry(member.datacenter()).or_default().extend(address);
        }
        let other = |(name, client_addresses): (Datacenter, _)| TopologyDatacenter {
            name: name.to_string(),
            client_addresses,
        };
        let next = ring.next().filter(|(_, passage)| passage.reads_next != Arcs::NONE);
        TopologyReply {
            layout_version: ring.version().0,
            nodes: ring.nodes().iter().filter_map(member).collect(),
            keyspaces: node.catalog().keyspaces.values().filter(|it| it.is_visible()).map(keyspace).collect(),
            next_nodes: next.iter().flat_map(|(next, _)| next.nodes()).filter_map(member).collect(),
            next_sectors: next.iter().flat_map(|(_, passage)| passage.reads_next.0).collect(),
            datacenter: local.to_string(),
            others: others.into_iter().map(other).collect(),
        }
    }
}
