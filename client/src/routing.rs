//! Which nodes to ask about a key, in which order. Pure.
//!
//! In: the topology as a node told it, the addresses the user gave, and which addresses failed
//! lately. Out: addresses, best first: live primaries of the key, then live others (a node that
//! is not a replica passes the request on, one hop more), then those thought down, because the
//! one who thinks so may be wrong. Whoever is asked second has answered before, if anybody has: a request waits for one
//! address at most that is not ours to reach. Absent: connections, time.

use crate::reach::Reach;
use merganser_core::{
    id::{KeyspaceId, NodeId},
    ring::{self, Arcs, Passage, Ring, RingNode},
};
use merganser_proto::v1;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// Virtual nodes that this client lays out for one member at most: what comes from the wire must
/// not decide how much memory we take.
const POINTS_MAX: f64 = 65_536.0;

/// A node of the cluster as the topology tells it.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Where it listens for clients.
    pub address: Arc<str>,
    /// Nodes of one zone fail together; empty = no zones.
    pub zone: String,
    /// Share of the keys relative to the others.
    pub weight: f64,
    /// Whether the node that told us could reach it.
    pub up: bool,
}

/// The ring as this client knows it.
#[derive(Clone, Debug)]
pub struct Topology {
    layout_version: u64,
    members: BTreeMap<NodeId, Member>,
    keyspaces: HashMap<String, (KeyspaceId, usize)>,
    ring: Ring,
}

fn ring_of(nodes: &[v1::TopologyNode]) -> Ring {
    // Written so that a weight that is not a number fails it too.
    let bounded = nodes.iter().filter(|node| node.weight * f64::from(node.vnodes) <= POINTS_MAX);
    let placed = bounded.map(|node| {
        let named = RingNode::new(NodeId::from_name(&node.name), &node.zone, node.weight, node.vnodes);
        RingNode { seed: node.seed.unwrap_or(named.seed), ..named }
    });
    Ring::new(placed.collect())
}

impl Topology {
    /// Before any node answered.
    pub(crate) fn empty() -> Topology {
        Topology {
            layout_version: 0,
            members: BTreeMap::new(),
            keyspaces: HashMap::new(),
            ring: Ring::new(Vec::new()),
        }
    }

    pub(crate) fn from_wire(reply: v1::TopologyReply) -> Topology {
        let mut ring = ring_of(&reply.nodes);
        if let Ok(reads_next) = reply.next_sectors[..].try_into().map(Arcs) {
            ring = ring.beside(ring_of(&reply.next_nodes), Passage { reads_next, ..Passage::default() });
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
        Topology { layout_version: reply.layout_version, members, keyspaces, ring }
    }

    /// Which layout it describes.
    pub fn layout_version(&self) -> u64 {
        self.layout_version
    }

    /// All nodes.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The primaries of a key, first one first; none if the keyspace is not known here yet.
    pub fn primaries(&self, keyspace: &str, key: &[u8]) -> Vec<&Member> {
        let Some(&(id, n)) = self.keyspaces.get(keyspace) else { return Vec::new() };
        let primaries = self.ring.primaries(ring::token(id, key), n);
        primaries.iter().filter_map(|id| self.members.get(id)).collect()
    }

    /// Everybody whom a request for `key` may be sent to, best first, each address once.
    pub(crate) fn candidates(
        &self,
        target: Option<(&str, &[u8])>,
        seeds: &[Arc<str>],
        reach: impl Fn(&str) -> Reach,
    ) -> Vec<Arc<str>> {
        let walk = match target.and_then(|(keyspace, key)| Some((*self.keyspaces.get(keyspace)?, key))) {
            Some(((id, n), key)) => {
                let token = ring::token(id, key);
                [&self.ring.primaries(token, n)[..], self.ring.stand_ins(token, n)]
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
        candidates.sort_by_key(|(_, up, reach)| (*reach == Reach::Fails, !up));
        if let Some((_, others)) = candidates.split_first_mut() {
            others.sort_by_key(|(_, up, reach)| (*reach == Reach::Fails, !up, *reach));
        }
        candidates.into_iter().map(|(address, ..)| address).collect()
    }
}

#[cfg(test)]
#[path = "routing_test.rs"]
mod routing_test;
