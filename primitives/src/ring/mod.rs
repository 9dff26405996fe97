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
//! is as small as its list of members. During a membership change there are two rings (`overlap`). The ring
//! does not know which nodes are up.

mod arc;
mod balance;
mod overlap;
mod preference;

pub use arc::{Arcs, RingArc, SECTORS};
pub use balance::{Trim, balance};
pub use overlap::{Overlap, Transition, WriteRole};
use preference::Territories;
pub use preference::{FALLBACKS_MAX, Primaries, Scope, Territory};

use crate::id::{KeyspaceId, NodeId};
use crate::key;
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
    /// Its failure domain, or empty if zones are not used.
    pub zone: String,
    /// Its share of the keys, relative to the other nodes. With 0, it is a member that holds none.
    pub weight: f64,
    /// Virtual nodes for each unit of weight.
    pub vnodes: u32,
    /// A correction of the weight that compensates for unevenly hashed ring tokens.
    pub trim: Trim,
}

impl RingNode {
    /// Creates a node whose ring tokens are derived from its id.
    pub fn new(id: NodeId, zone: &str, weight: f64, vnodes: u32) -> RingNode {
        RingNode { id, seed: id.0, zone: zone.to_owned(), weight, vnodes, trim: Trim::NONE }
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

/// The ring: all virtual nodes in token order.
#[derive(Clone, Debug)]
pub struct Ring {
    nodes: Vec<RingNode>,
    /// Pairs of a ring token and an index into `nodes`, sorted by token. The tokens are unique.
    points: Arc<[(u64, u32)]>,
    /// The placement for each replication factor, computed on first use.
    by_copies: Arc<[OnceLock<Territories>]>,
    /// The number of nodes that have virtual nodes.
    holders: usize,
    /// Maximum number of fallback replicas of a key.
    fallbacks_max: usize,
    next: Option<Box<(Ring, Transition)>>,
    version: PlanVersion,
}

impl Ring {
    /// Builds the ring of these members. Their order does not matter.
    pub fn new(mut nodes: Vec<RingNode>) -> Ring {
        nodes.sort_by_key(|node| node.id);
        nodes.dedup_by_key(|node| node.id);
        let mut points = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            points.extend(vnode_tokens(node).map(|token| (token, index as u32)));
        }
        // If two nodes have the same ring token, the smaller id keeps it, so that all nodes agree.
        points.sort_unstable();
        points.dedup_by_key(|(token, _)| *token);
        let (points, by_copies) = (points.into(), vec![OnceLock::new(); nodes.len() + 1].into());
        let holders = nodes.iter().filter(|node| node.points() > 0).count();
        let (fallbacks_max, version) = (FALLBACKS_MAX, PlanVersion::FIRST);
        Ring { nodes, points, by_copies, holders, fallbacks_max, next: None, version }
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

    /// Returns the number of primaries for the replication factor `n`. It is lower if fewer nodes hold keys.
    pub fn copies(&self, n: usize) -> usize {
        n.min(self.holders)
    }

    /// Returns the members, sorted by id.
    pub fn nodes(&self) -> &[RingNode] {
        &self.nodes
    }

    /// Returns the fraction of all slots for which `node` is the first primary.
    pub fn share(&self, node: NodeId) -> f64 {
        let slot = |token: u64| u64::from(RingToken(token).slot().0);
        let Some((last, _)) = self.points.last() else { return 0.0 };
        // A point owns the slots that begin after the previous point and not after itself.
        let mut previous = None;
        let mut owned = 0;
        for (token, index) in self.points.iter() {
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
mod ring_test;
