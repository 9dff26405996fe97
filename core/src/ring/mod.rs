//! The ring: which nodes hold a key.
//!
//! ```text
//!      token = BLAKE3(keyspace, partition key)[..8]
//!        │
//!   ─────●──▶─┬───────┬──┬──────────┬─── … a circle of 2^64 tokens
//!            b.17    a.3 c.201     b.44      virtual nodes: a walk clockwise meets b, a, c
//! ```
//!
//! In: the members with zone and weight. Out: for each token, the order in which distinct nodes
//! are met: the preference list (DeCandia et al., Dynamo, SOSP 2007, §4.2–4.3). Tokens follow
//! from the node's seed alone, so a layout is as small as its list of members. While members change there are two rings (`overlap`).
//! Absent: who is up, and how a layout changes.

mod arc;
mod balance;
mod overlap;
mod preference;

pub use arc::{Arcs, RingArc, SECTORS};
pub use balance::{Trim, balance};
pub use overlap::{Duty, Overlap, Passage};
use preference::Territories;
pub use preference::{Primaries, STAND_INS_MAX, Scope, Territory};

use crate::id::{KeyspaceId, NodeId};
use crate::key;
use std::sync::{Arc, OnceLock};

/// Virtual nodes for each unit of weight.
pub const VNODES_DEFAULT: u32 = 256;

/// The greatest weight of a node.
pub const WEIGHT_MAX: f64 = 1024.0;

/// Names a placement: the version of the chain that made it. A message about keys carries that of its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlanVersion(pub u64);

impl PlanVersion {
    /// Of the members with which a cluster begins.
    pub const FIRST: PlanVersion = PlanVersion(1);
}

/// A position on the circle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

impl Token {
    /// The slot that it lies in.
    pub fn slot(self) -> Slot {
        Slot((self.0 >> (64 - SLOT_BITS)) as u16)
    }
}

/// Leading bits of a token that name its slot.
pub const SLOT_BITS: u32 = 16;

/// One of 2^16 equal parts of the circle: the unit of placement, of repair and of collection. All
/// keys of a slot have the same preference list, whatever the layout, so that what is kept
/// by slot outlives a change of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u16);

impl Slot {
    /// All of them, in token order.
    pub fn all() -> impl Iterator<Item = Slot> {
        (0..=u16::MAX).map(Slot)
    }

    /// Its first token.
    pub fn first_token(self) -> Token {
        Token(u64::from(self.0) << (64 - SLOT_BITS))
    }

    /// Its last token.
    pub fn last_token(self) -> Token {
        Token(self.first_token().0 | (u64::MAX >> SLOT_BITS))
    }
}

/// Where a key stands on the circle: all keys of a partition stand at one place.
pub fn token(keyspace: KeyspaceId, key: &[u8]) -> Token {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&keyspace.0.to_be_bytes());
    hasher.update(key::parts(key).0);
    let mut first = [0; 8];
    first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
    Token(u64::from_be_bytes(first))
}

/// A member of the cluster as the ring sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct RingNode {
    /// Its id.
    pub id: NodeId,
    /// Its tokens follow from it: the id's number, or the seed of the node that this one has replaced (E12).
    pub seed: u64,
    /// Nodes of one zone fail together; empty = no zones.
    pub zone: String,
    /// Share of the keys relative to the others; 0 takes part without holding any.
    pub weight: f64,
    /// Virtual nodes for each unit of weight.
    pub vnodes: u32,
    /// Makes up for the luck of its tokens.
    pub trim: Trim,
}

impl RingNode {
    /// A node whose tokens follow from its id.
    pub fn new(id: NodeId, zone: &str, weight: f64, vnodes: u32) -> RingNode {
        RingNode { id, seed: id.0, zone: zone.to_owned(), weight, vnodes, trim: Trim::NONE }
    }

    /// The weight from which its tokens follow.
    pub fn trimmed_weight(&self) -> f64 {
        (self.weight * self.trim.factor()).clamp(0.0, WEIGHT_MAX)
    }

    /// How many virtual nodes it has.
    fn points(&self) -> u32 {
        let points = (self.trimmed_weight() * f64::from(self.vnodes)).round() as u32;
        if self.weight > 0.0 { points.max(1) } else { 0 }
    }
}

/// How the tokens of a member follow from its weight. The two functions agree for weights of 0 and 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenFunction {
    /// As many equal parts as tokens, so that another weight moves every token. For clusters whose keys were placed so.
    EqualParts = 1,
    /// More weight only adds tokens.
    Nested = 2,
}

impl TokenFunction {
    /// The node to which a [`Ring`] gives the tokens of this function.
    pub fn apply(self, node: &RingNode) -> RingNode {
        match self {
            TokenFunction::EqualParts if node.weight > 0.0 => {
                RingNode { weight: 1.0, vnodes: node.points(), trim: Trim::NONE, ..node.clone() }
            }
            _ => node.clone(),
        }
    }
}

/// All virtual nodes in token order.
#[derive(Clone, Debug)]
pub struct Ring {
    nodes: Vec<RingNode>,
    /// (token, index into `nodes`), sorted by token; unique tokens.
    points: Arc<[(u64, u32)]>,
    /// By the number of copies of a key: worked out when it is first asked for.
    by_copies: Arc<[OnceLock<Territories>]>,
    /// How many nodes have virtual nodes.
    holders: usize,
    /// How many stand-ins a key has at most.
    stand_ins_max: usize,
    next: Option<Box<(Ring, Passage)>>,
    version: PlanVersion,
}

impl Ring {
    /// The ring of these members; the order in which they are given does not matter.
    pub fn new(mut nodes: Vec<RingNode>) -> Ring {
        nodes.sort_by_key(|node| node.id);
        nodes.dedup_by_key(|node| node.id);
        let mut points = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            points.extend(vnode_tokens(node).map(|token| (token, index as u32)));
        }
        // Equal tokens of two nodes: the smaller id keeps it, on every node alike.
        points.sort_unstable();
        points.dedup_by_key(|(token, _)| *token);
        let (points, by_copies) = (points.into(), vec![OnceLock::new(); nodes.len() + 1].into());
        let holders = nodes.iter().filter(|node| node.points() > 0).count();
        let (stand_ins_max, version) = (STAND_INS_MAX, PlanVersion::FIRST);
        Ring { nodes, points, by_copies, holders, stand_ins_max, next: None, version }
    }

    /// As [`Ring::new`], and at once where this ring or its next one has the same members: a change has two plans for each arc.
    pub(crate) fn anew(&self, mut nodes: Vec<RingNode>) -> Ring {
        nodes.sort_by_key(|node| node.id);
        let mut known = [self].into_iter().chain(self.next().map(|(next, _)| next));
        match known.find(|ring| ring.nodes == nodes) {
            Some(ring) => Ring { next: None, stand_ins_max: STAND_INS_MAX, ..ring.clone() },
            None => Ring::new(nodes),
        }
    }

    /// The same ring, in which a key has at most so many stand-ins, and never more than [`STAND_INS_MAX`].
    pub fn with_stand_ins(self, stand_ins_max: usize) -> Ring {
        Ring { stand_ins_max, ..self }
    }

    /// The same ring, as that of a later plan.
    pub(crate) fn of_plan(self, version: PlanVersion) -> Ring {
        Ring { version, ..self }
    }

    /// The plan of which this is the ring.
    pub fn version(&self) -> PlanVersion {
        self.version
    }

    /// How many primaries a key has in a keyspace of `n` copies: fewer in a small cluster (E35).
    pub fn copies(&self, n: usize) -> usize {
        n.min(self.holders)
    }

    /// The members, by id.
    pub fn nodes(&self) -> &[RingNode] {
        &self.nodes
    }

    /// The share of all slots for which `node` is the first primary, 0 to 1.
    pub fn share(&self, node: NodeId) -> f64 {
        let slot = |token: u64| u64::from(Token(token).slot().0);
        let Some((last, _)) = self.points.last() else { return 0.0 };
        // A point has the slots that begin after the point before it, and not after itself.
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

/// The tokens of a node's virtual nodes. The circle has `vnodes` equal parts, and each unit of weight puts one token into each part, at
/// a hashed place. Against tokens hashed anywhere this takes the luck of the count out of the spread (see the test). A fraction of a
/// unit takes the parts in the order of their reversed bits, which is even at any length: more weight only adds tokens.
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
