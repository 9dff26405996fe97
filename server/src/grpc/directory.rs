//! Who is who in the cluster: names, addresses, shares of the ring.
//!
//! In: layouts, as the driver learns of them. Out: names for ids, and the topology that ring-aware clients
//! follow. Absent: who is up, which the driver knows.

use crate::addresses::AddressBook;
use crate::config::Config;
use crate::peers::{Finalized, Pairs, Refusals};
use crate::roster::Roster;
use crate::tls::Tls;
use merganser_core::Node;
use merganser_core::catalog::Protocol;
use merganser_core::id::NodeId;
use merganser_core::layout::{Admission, Layout};
use merganser_core::ring::{Arcs, RingNode};
use merganser_proto::v1::{TopologyKeyspace, TopologyNode, TopologyReply};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::watch;

pub(crate) struct Directory {
    pub(crate) cluster: String,
    pub(crate) this: NodeId,
    pub(crate) started: Instant,
    /// The newest that this node speaks.
    pub(crate) protocol: Protocol,
    /// Why members are not linked.
    pub(crate) refusals: Arc<Refusals>,
    /// Where members say that they are.
    pub(crate) addresses: Arc<AddressBook>,
    /// What is known of the connections with each peer.
    pub(crate) pairs: Arc<Pairs>,
    /// What handshakes go by.
    pub(crate) finalized: Arc<Finalized>,
    /// None: this node speaks plaintext.
    pub(crate) tls: Option<Arc<Tls>>,
    /// As the node was started.
    config: Config,
    roster: watch::Sender<Arc<Roster>>,
}

impl Directory {
    pub(crate) fn new(
        config: &Config,
        node: &Node,
        tls: Option<Arc<Tls>>,
        addresses: AddressBook,
    ) -> Directory {
        let layout = &node.document().layout;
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
            config: config.clone(),
            roster: watch::Sender::new(Arc::new(roster)),
        }
    }

    /// The node has another layout, or a member has moved.
    pub(crate) fn follow(&self, node: &Node) {
        let layout = &node.document().layout;
        self.addresses.follow(layout);
        self.roster.send_replace(Arc::new(Roster::new(
            &self.config,
            layout,
            node.ring(),
            &self.addresses.all(),
        )));
    }

    /// The members as they are now.
    pub(crate) fn roster(&self) -> Arc<Roster> {
        Arc::clone(&self.roster.borrow())
    }

    /// The members as they change.
    pub(crate) fn rosters(&self) -> watch::Receiver<Arc<Roster>> {
        self.roster.subscribe()
    }

    /// The members of a layout that the driver may not have told of yet.
    pub(crate) fn roster_of(&self, layout: &Layout) -> Roster {
        Roster::new(&self.config, layout, &layout.ring(), &self.addresses.all())
    }

    /// The name of a node; of one that is not known, its id.
    pub(crate) fn name(&self, id: NodeId) -> String {
        self.roster.borrow().name(id).map_or_else(|| format!("{id:?}"), str::to_owned)
    }

    pub(crate) fn names(&self, ids: &[NodeId]) -> Vec<String> {
        ids.iter().map(|id| self.name(*id)).collect()
    }

    /// As clients see it. `linked`: whether the link to a peer is up.
    pub(crate) fn topology(&self, node: &Node, linked: impl Fn(NodeId) -> bool) -> TopologyReply {
        let (ring, catalog, roster) = (node.ring(), node.catalog(), self.roster());
        let node = |placed: &RingNode| {
            let member =
                &roster.entry(placed.id).filter(|entry| entry.admission != Admission::Invited)?.member;
            let up = placed.id == self.this || linked(placed.id);
            // Clients also try members that are down, and would read and write the keys of another cluster.
            let is_withheld = !up && !roster.awaits_invitation && self.pairs.is_foreign(placed.id);
            Some(TopologyNode {
                name: member.name.clone(),
                client_address: if is_withheld { String::new() } else { member.client_address.clone() },
                zone: placed.zone.clone(),
                weight: placed.trimmed_weight(),
                vnodes: placed.vnodes,
                seed: (placed.seed != placed.id.0).then_some(placed.seed),
                up,
            })
        };
        let keyspaces = catalog.keyspaces.values().map(|entry| TopologyKeyspace {
            name: entry.name.clone(),
            n: entry.settings.n,
            id: entry.id.0,
        });
        let next = ring.next().filter(|(_, passage)| passage.reads_next != Arcs::NONE);
        TopologyReply {
            layout_version: ring.version().0,
            nodes: ring.nodes().iter().filter_map(node).collect(),
            keyspaces: keyspaces.collect(),
            next_nodes: next.iter().flat_map(|(next, _)| next.nodes()).filter_map(node).collect(),
            next_sectors: next.iter().flat_map(|(_, passage)| passage.reads_next.0).collect(),
        }
    }
}
