//! Chooses which nodes to try for a key, and in which order. It does no I/O.
//!
//! The candidates are the members in the topology and the seed addresses. Live primaries of the key come
//! first, then other live nodes (which forward the request, at the cost of one hop), then nodes that are
//! reported down, because that report may be wrong. Addresses that failed recently come last. The second
//! candidate is one that has responded before, if there is one, so that a request waits for at most one
//! unreachable address.

use merganser_primitives::id::{KeyspaceId, NodeId};
use merganser_primitives::ring::{self, Arcs, Ring, RingNode, Transition};
use merganser_proto::v1;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// The most virtual nodes that the client creates for one member, so that a reply cannot cause unbounded
/// allocation.
const POINTS_MAX: f64 = 65_536.0;

/// A keyspace and a key in it.
pub(crate) type Target<'a> = (&'a str, &'a [u8]);

/// How reachable an address has been, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// The node has responded and has not failed recently.
    Responsive,
    /// The node has not responded yet, but there is no reason to suspect it.
    Untried,
    /// The node failed recently, or has never responded while another member is known to be unreachable.
    Failing,
}

/// A member of the cluster, as reported in the [`Topology`].
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// The node's name.
    pub name: String,
    /// The address on which the node serves clients.
    pub address: Arc<str>,
    /// The node's failure domain. Empty if zones are not used.
    pub zone: String,
    /// The node's share of the keys relative to the other members.
    pub weight: f64,
    /// Whether the node that reported the topology could reach this member.
    pub up: bool,
}

/// The client's view of the members and the ring of its datacenter.
#[derive(Clone, Debug)]
pub struct Topology {
    layout_version: u64,
    datacenter: String,
    /// The client addresses of the members of each other datacenter.
    others: BTreeMap<String, Vec<Arc<str>>>,
    members: BTreeMap<NodeId, Member>,
    keyspaces: HashMap<String, (KeyspaceId, usize)>,
    ring: Ring,
}

fn ring_of(nodes: &[v1::TopologyNode]) -> Ring {
    // This comparison also rejects a NaN weight.
    let bounded = nodes.iter().filter(|node| node.weight * f64::from(node.vnodes) <= POINTS_MAX);
    let placed = bounded.map(|node| {
        let named = RingNode::new(NodeId::from_name(&node.name), &node.zone, node.weight, node.vnodes);
        RingNode { seed: node.seed.unwrap_or(named.seed), ..named }
    });
    Ring::new(placed.collect())
}

impl Topology {
    /// Returns the topology to use before any node has responded.
    pub(crate) fn empty() -> Topology {
        Topology {
            layout_version: 0,
            datacenter: String::new(),
            others: BTreeMap::new(),
            members: BTreeMap::new(),
            keyspaces: HashMap::new(),
            ring: Ring::new(Vec::new()),
        }
    }

    pub(crate) fn from_wire(reply: v1::TopologyReply) -> Topology {
        let datacenter = reply.datacenter.clone();
        let others = reply
            .others
            .into_iter()
            .map(|other| (other.name, other.client_addresses.into_iter().map(Arc::from).collect()))
            .collect();
        let mut ring = ring_of(&reply.nodes);
        if let Ok(reads_next) = reply.next_sectors[..].try_into().map(Arcs) {
            ring = ring
                .with_next(ring_of(&reply.next_nodes), Transition { reads_next, ..Transition::default() });
        }
        let mut members = BTreeMap::new();
        for node in reply.nodes {
            let id = NodeId::from_name(&node.name);
            let member = Member {
                name: node.name,
                address: node.client_address.into(),
                zone: node.zone,
                weight: node.weight,
                up: node.up,
            };
            members.insert(id, member);
        }
        let keyspaces = reply
            .keyspaces
            .into_iter()
            .map(|keyspace| (keyspace.name, (KeyspaceId(keyspace.id), keyspace.n as usize)))
            .collect();
        Topology { layout_version: reply.layout_version, datacenter, others, members, keyspaces, ring }
    }

    /// Returns the version of the cluster layout that this topology describes.
    pub fn layout_version(&self) -> u64 {
        self.layout_version
    }

    /// Returns the name of the datacenter that this topology describes. Empty if the client does not follow
    /// the topology.
    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    /// Returns the name of each other datacenter, and the client addresses of its members.
    pub fn other_datacenters(&self) -> impl Iterator<Item = (&str, &[Arc<str>])> {
        self.others.iter().map(|(name, addresses)| (name.as_str(), addresses.as_slice()))
    }

    /// Returns the client addresses of the members of all datacenters, beginning with this one.
    pub fn all_addresses(&self) -> impl Iterator<Item = &Arc<str>> {
        self.members.values().map(|member| &member.address).chain(self.others.values().flatten())
    }

    /// Returns all members of this datacenter.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// Returns the primaries of a key in this datacenter, in preference order, or none if the client does not
    /// know the keyspace yet.
    pub fn primaries(&self, keyspace: &str, key: &[u8]) -> Vec<&Member> {
        let Some(&(id, n)) = self.keyspaces.get(keyspace) else { return Vec::new() };
        let primaries = self.ring.primaries(ring::token(id, key), n);
        primaries.iter().filter_map(|id| self.members.get(id)).collect()
    }

    /// Returns all addresses that a request for `target` may be sent to, best first and without duplicates.
    pub(crate) fn candidates(
        &self,
        target: Option<Target<'_>>,
        seeds: &[Arc<str>],
        reach: impl Fn(&str) -> Reach,
    ) -> Vec<Arc<str>> {
        let walk = match target.and_then(|(keyspace, key)| Some((*self.keyspaces.get(keyspace)?, key))) {
            Some(((id, n), key)) => {
                let token = ring::token(id, key);
                [&self.ring.primaries(token, n)[..], self.ring.fallbacks(token, n)]
            }
            None => [&[][..]; 2],
        };
        let on_walk = walk.into_iter().flatten().filter_map(|id| self.members.get(id));
        let known =
            on_walk.chain(self.members.values()).map(|member| (Arc::clone(&member.address), member.up));
        let all = known.chain(seeds.iter().map(|seed| (Arc::clone(seed), true)));
        let mut candidates: Vec<(Arc<str>, bool, Reach)> = Vec::new();
        for (address, up) in all {
            if !address.is_empty() && candidates.iter().all(|(taken, ..)| *taken != address) {
                let reach = reach(&address);
                candidates.push((address, up, reach));
            }
        }
        candidates.sort_by_key(|(_, up, reach)| (*reach == Reach::Failing, !up));
        if let Some((_, others)) = candidates.split_first_mut() {
            others.sort_by_key(|(_, up, reach)| (*reach == Reach::Failing, !up, *reach));
        }
        candidates.into_iter().map(|(address, ..)| address).collect()
    }
}

#[cfg(test)]
#[path = "routing_test.rs"]
mod routing_test;
