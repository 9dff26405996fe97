//! Who is who in the cluster: names, addresses, shares of the ring.
//!
//! In: the configured members. Out: names for ids, and the topology that ring-aware clients
//! follow. Absent: who is up, which the driver knows.

use crate::config::{Config, Member};
use crate::peers::{Finalized, Refusals};
use crate::tls::Tls;
use merganser_core::catalog::{Catalog, Protocol};
use merganser_core::id::NodeId;
use merganser_core::ring::{Ring, RingNode};
use merganser_proto::v1::{TopologyKeyspace, TopologyNode, TopologyReply};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

pub(crate) struct Directory {
    pub(crate) cluster: String,
    pub(crate) this: NodeId,
    pub(crate) started: Instant,
    /// The newest that this node speaks.
    pub(crate) protocol: Protocol,
    /// Why members are not linked.
    pub(crate) refusals: Arc<Refusals>,
    /// What handshakes go by.
    pub(crate) finalized: Arc<Finalized>,
    /// None: this node speaks plaintext.
    pub(crate) tls: Option<Arc<Tls>>,
    entries: BTreeMap<NodeId, Entry>,
}

/// A member.
pub(crate) struct Entry {
    pub(crate) member: Member,
    /// Of all keys, those of which it is the first primary.
    pub(crate) share: f64,
}

impl Directory {
    pub(crate) fn new(config: &Config, ring: &Ring, tls: Option<Arc<Tls>>) -> Directory {
        let entry = |member: &Member| {
            let id = NodeId::from_name(&member.name);
            (id, Entry { member: member.clone(), share: ring.share(id) })
        };
        Directory {
            cluster: config.cluster.name.clone(),
            this: NodeId::from_name(&config.node.name),
            started: Instant::now(),
            protocol: config.protocol(),
            refusals: Arc::default(),
            finalized: Arc::default(),
            tls,
            entries: config.cluster.members.iter().map(entry).collect(),
        }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (NodeId, &Entry)> {
        self.entries.iter().map(|(id, entry)| (*id, entry))
    }

    /// The name of a node; of one that is no member, its id.
    pub(crate) fn name(&self, id: NodeId) -> String {
        self.entries.get(&id).map_or_else(|| format!("{id:?}"), |entry| entry.member.name.clone())
    }

    pub(crate) fn names(&self, ids: &[NodeId]) -> Vec<String> {
        ids.iter().map(|id| self.name(*id)).collect()
    }

    /// As clients see it. `linked`: whether the link to a peer is up.
    pub(crate) fn topology(
        &self,
        ring: &Ring,
        catalog: &Catalog,
        linked: impl Fn(NodeId) -> bool,
    ) -> TopologyReply {
        let node = |((id, Entry { member, .. }), placed): ((NodeId, &Entry), &RingNode)| TopologyNode {
            name: member.name.clone(),
            client_address: member.client_address.clone(),
            zone: member.zone.clone(),
            weight: placed.weight,
            vnodes: placed.vnodes,
            up: id == self.this || linked(id),
        };
        let keyspaces = catalog.keyspaces.values().map(|entry| TopologyKeyspace {
            name: entry.name.clone(),
            n: entry.settings.n,
            id: entry.id.0,
        });
        TopologyReply {
            layout_version: ring.version().0,
            // Both are in the order of ids.
            nodes: self.entries().zip(ring.nodes()).map(node).collect(),
            keyspaces: keyspaces.collect(),
        }
    }
}
