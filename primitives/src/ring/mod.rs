//! The consistent-hashing ring, which decides which nodes hold a key.
//!
//! ```text
//!      ring token = BLAKE3(keyspace, partition key)[..8]
//!        │
//!   ─────●──▶─┬───────┬──┬──────────┬─── … a circle of 2^64 ring tokens
//!            b.17    a.3 c.201     b.44      virtual nodes: a walk clockwise meets b, a, c
//! ```
//!
//! The order in which the walk from a ring token meets distinct nodes is its preference list (DeCandia et
//! al., Dynamo, SOSP 2007, sections 4.2 and 4.3). A node's ring tokens are derived from its seed, so a layout
//! is as small as its list of members. Each datacenter has a ring of its own, and during a change there
//! are two; `replica_map` combines them for a keyspace. The ring does not know which nodes are up.

mod arc;
mod balance;
mod datacenter;
mod preference;
mod replica_map;

pub use arc::{Arcs, RingArc, SECTORS};
pub use balance::{Trim, balance};
pub use datacenter::{DATACENTERS_MAX, Datacenter, N_MAX, ReplicationFactor};
use preference::Territories;
pub use preference::{FALLBACKS_MAX, Primaries, Scope, Territory};
pub use replica_map::{Factors, LocalReplicas, Overlap, ReplicaMap, ReplicaSet, Transition, WriteRole};

use crate::id::{KeyspaceId, NodeId};
use crate::key;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The default number of virtual nodes for each unit of weight.
pub const VNODES_DEFAULT: u32 = 256;

/// Maximum weight of a node.
pub const WEIGHT_MAX: f64 = 1024.0;

/// Identifies a placement of keys by the metadata version that created it. A data message carries its
/// sender's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlanVersion(pub u64);

impl PlanVersion {
    /// The plan of a cluster's founders.
    pub const FIRST: PlanVersion = PlanVersion(1);
}

/// A position on the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingToken(pub u64);

impl RingToken {
    /// Returns the slot that contains this ring token.
    pub fn slot(self) -> Slot {
        Slot((self.0 >> (64 - SLOT_BITS)) as u16)
    }
}

/// The number of leading bits of a ring token that identify its slot.
pub const SLOT_BITS: u32 = 16;

/// One of 2^16 equal parts of the ring: the unit of placement, repair and tombstone GC. All keys of a slot
/// have the same preference list in any layout, so data that is kept by slot stays valid when the layout
/// changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u16);

impl Slot {
    /// Returns all slots, in ring order.
    pub fn all() -> impl Iterator<Item = Slot> {
        (0..=u16::MAX).map(Slot)
    }

    /// Returns the slot's first ring token.
    pub fn first_token(self) -> RingToken {
        RingToken(u64::from(self.0) << (64 - SLOT_BITS))
    }

    /// Returns the slot's last ring token.
    pub fn last_token(self) -> RingToken {
        RingToken(self.first_token().0 | (u64::MAX >> SLOT_BITS))
    }
}

/// Returns a key's position on the ring. All keys of a partition have the same position.
pub fn token(keyspace: KeyspaceId, key: &[u8]) -> RingToken {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&keyspace.0.to_be_bytes());
    hasher.update(key::parts(key).0);
    let mut first = [0; 8];
    first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
    RingToken(u64::from_be_bytes(first))
}

/// A member of the cluster as the ring sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct RingNode {
    /// Its id.
    pub id: NodeId,
    /// The seed of its ring tokens. It is derived from the id, except that a replacement takes the seed of
    /// the node that it replaces, so that no other keys move.
    pub seed: u64,
    /// Its datacenter, which never changes.
    pub datacenter: Datacenter,
    /// Its failure domain within the datacenter, or empty if zones are not used.
    pub zone: String,
    /// Its share of the keys, relative to the other nodes. With 0, it is a member that holds none.
    pub weight: f64,
    /// Virtual nodes for each unit of weight.
    pub vnodes: u32,
    /// A correction of the weight that compensates for unevenly hashed ring tokens.
    pub trim: Trim,
}

impl RingNode {
    /// Creates a node in the default datacenter, whose ring tokens are derived from its id.
    pub fn new(id: NodeId, zone: &str, weight: f64, vnodes: u32) -> RingNode {
        let (datacenter, zone) = (Datacenter::DEFAULT, zone.to_owned());
        RingNode { id, seed: id.0, datacenter, zone, weight, vnodes, trim: Trim::NONE }
    }

    /// Returns the weight after trimming, which determines the number of ring tokens.
    pub fn trimmed_weight(&self) -> f64 {
        (self.weight * self.trim.factor()).clamp(0.0, WEIGHT_MAX)
    }

    /// Returns the number of virtual nodes.
    fn points(&self) -> u32 {
        let points = (self.trimmed_weight() * f64::from(self.vnodes)).round() as u32;
        if self.weight > 0.0 { points.max(1) } else { 0 }
    }
}

/// How a member's ring tokens are derived from its weight. The two functions agree for weights of 0 and 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenFunction {
    /// Divides the ring into one equal part for each token, so a change of weight moves every token. Only for
    /// clusters whose keys were placed this way.
    EqualParts = 1,
    /// More weight only adds ring tokens.
    Nested = 2,
}

impl TokenFunction {
    /// Returns an equivalent node to which a [`Ring`] gives the tokens of this function.
    pub fn apply(self, node: &RingNode) -> RingNode {
        match self {
            TokenFunction::EqualParts if node.weight > 0.0 => {
                RingNode { weight: 1.0, vnodes: node.points(), trim: Trim::NONE, ..node.clone() }
            }
            _ => node.clone(),
        }
    }
}

/// The members of a cluster, and the ring of each datacenter.
#[derive(Clone, Debug)]
pub struct Ring {
    nodes: Vec<RingNode>,
    /// The rings of the datacenters, by name. Never empty.
    locals: Vec<Arc<LocalRing>>,
    /// Maximum number of fallback replicas of a key in one datacenter.
    fallbacks_max: usize,
    next: Option<Box<(Ring, Transition)>>,
    version: PlanVersion,
}

/// The ring of one datacenter: all its virtual nodes in token order.
#[derive(Debug)]
struct LocalRing {
    datacenter: Datacenter,
    /// The members, sorted by id.
    nodes: Vec<RingNode>,
    /// Their ids.
    ids: Arc<[NodeId]>,
    /// Pairs of a ring token and an index into `nodes`, sorted by token. The tokens are unique.
    points: Vec<(u64, u32)>,
    /// The placement for each number of copies, computed on first use.
    by_copies: Vec<OnceLock<Territories>>,
    /// The number of nodes that have virtual nodes.
    holders: usize,
}

impl LocalRing {
    fn new(datacenter: Datacenter, mut nodes: Vec<RingNode>) -> LocalRing {
        nodes.sort_by_key(|node| node.id);
        let mut points = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            points.extend(vnode_tokens(node).map(|token| (token, index as u32)));
        }
        // If two nodes have the same ring token, the smaller id keeps it, so that all nodes agree.
        points.sort_unstable();
        points.dedup_by_key(|(token, _)| *token);
        let holders = nodes.iter().filter(|node| node.points() > 0).count();
        let (ids, by_copies) =
            (nodes.iter().map(|node| node.id).collect(), vec![OnceLock::new(); holders + 1]);
        LocalRing { datacenter, nodes, ids, points, by_copies, holders }
    }
}

/// Groups nodes by datacenter.
fn by_datacenter(nodes: &[RingNode]) -> BTreeMap<Datacenter, Vec<RingNode>> {
    let mut groups: BTreeMap<Datacenter, Vec<RingNode>> = BTreeMap::new();
    nodes.iter().for_each(|node| groups.entry(node.datacenter).or_default().push(node.clone()));
    groups
}

impl Ring {
    /// Builds the ring of these members. Their order does not matter.
    pub fn new(mut nodes: Vec<RingNode>) -> Ring {
        nodes.sort_by_key(|node| node.id);
        nodes.dedup_by_key(|node| node.id);
        let mut groups = by_datacenter(&nodes);
        if groups.is_empty() {
            groups.insert(Datacenter::DEFAULT, Vec::new());
        }
        let locals = groups.into_iter().map(|(name, nodes)| Arc::new(LocalRing::new(name, nodes))).collect();
        Ring { nodes, locals, fallbacks_max: FALLBACKS_MAX, next: None, version: PlanVersion::FIRST }
    }

    /// Like [`Ring::new`], but reuses this ring or its next one if that has the same members. A change has
    /// two plans for each arc, so this is frequent.
    pub fn rebuild(&self, mut nodes: Vec<RingNode>) -> Ring {
        nodes.sort_by_key(|node| node.id);
        let mut known = [self].into_iter().chain(self.next().map(|(next, _)| next));
        match known.find(|ring| ring.nodes == nodes) {
            Some(ring) => Ring { next: None, fallbacks_max: FALLBACKS_MAX, ..ring.clone() },
            None => Ring::new(nodes),
        }
    }

    /// Limits the number of fallback replicas of a key. It never exceeds [`FALLBACKS_MAX`].
    pub fn with_fallbacks(self, fallbacks_max: usize) -> Ring {
        Ring { fallbacks_max, ..self }
    }

    /// Sets the ring's plan version.
    pub fn with_version(self, version: PlanVersion) -> Ring {
        Ring { version, ..self }
    }

    /// Returns the ring's plan version.
    pub fn version(&self) -> PlanVersion {
        self.version
    }

    /// Returns this ring in transition to `next`.
    pub fn with_next(self, next: Ring, passage: Transition) -> Ring {
        Ring { next: Some(Box::new((next, passage))), ..self }
    }

    /// Returns the ring that the keys are moving to, and their progress.
    pub fn next(&self) -> Option<&(Ring, Transition)> {
        self.next.as_deref()
    }

    /// Returns the members, sorted by id.
    pub fn nodes(&self) -> &[RingNode] {
        &self.nodes
    }

    /// Returns the datacenters that have members, by name.
    pub fn datacenters(&self) -> impl ExactSizeIterator<Item = Datacenter> + '_ {
        self.locals.iter().map(|local| local.datacenter)
    }

    /// Returns the datacenter of a member.
    pub fn datacenter_of(&self, node: NodeId) -> Option<Datacenter> {
        let index = self.nodes.binary_search_by_key(&node, |role| role.id).ok()?;
        Some(self.nodes[index].datacenter)
    }

    /// Returns whether two members are in different datacenters.
    pub fn are_remote(&self, one: NodeId, other: NodeId) -> bool {
        self.locals.len() > 1 && self.datacenter_of(one) != self.datacenter_of(other)
    }

    /// Returns whether `node` has a share of this ring or the next one.
    pub fn holds_any(&self, node: NodeId) -> bool {
        self.nodes.iter().any(|role| role.id == node && role.weight > 0.0)
            || self.next().is_some_and(|(next, _)| next.holds_any(node))
    }

    /// Returns the fraction of all slots for which `node` is the first primary in its datacenter.
    pub fn share(&self, node: NodeId) -> f64 {
        self.locals.iter().find(|local| local.ids.contains(&node)).map_or(0.0, |local| local.share(node))
    }
}

impl LocalRing {
    fn share(&self, node: NodeId) -> f64 {
        let slot = |token: u64| u64::from(RingToken(token).slot().0);
        let Some((last, _)) = self.points.last() else { return 0.0 };
        // A point owns the slots that begin after the previous point and not after itself.
        let mut previous = None;
        let mut owned = 0;
        for (token, index) in &self.points {
            if self.nodes[*index as usize].id == node {
                owned += match previous {
                    Some(previous) => slot(*token) - slot(previous),
                    None => slot(*token) + (1 << SLOT_BITS) - slot(*last),
                };
            }
            previous = Some(*token);
        }
        owned as f64 / f64::from(1u32 << SLOT_BITS)
    }
}

/// Returns the ring tokens of a node's virtual nodes.
///
/// The ring is divided into `vnodes` equal parts, and each unit of weight puts one token at a hashed position
/// in each part. That spreads keys more evenly than hashing tokens to anywhere on the ring (see the tests). A
/// fractional unit fills the parts in bit-reversed order, which is even at any length, so more weight only
/// adds tokens.
fn vnode_tokens(node: &RingNode) -> impl Iterator<Item = u64> {
    let (seed, parts) = (node.seed, node.vnodes.max(1));
    let width = u64::MAX / u64::from(parts);
    let mut order: Vec<u32> = (0..parts).collect();
    order.sort_unstable_by_key(|part| part.reverse_bits());
    (0..node.points()).map(move |nth| {
        let part = order[(nth % parts) as usize];
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"merganser vnode");
        hasher.update(&seed.to_be_bytes());
        hasher.update(&(nth - nth % parts + part).to_be_bytes());
        let mut first = [0; 8];
        first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
        let place = (u128::from(u64::from_be_bytes(first)) * u128::from(width)) >> 64;
        u64::from(part) * width + place as u64
    })
}

#[cfg(test)]
mod replica_map_test;
#[cfg(test)]
mod ring_test;
