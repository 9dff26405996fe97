//! The newtypes by which nodes, writes and requests are told apart.
//!
//! In: names, random numbers, counters. Out: values that the compiler does not mix up. Absent:
//! where any of them comes from.

use std::fmt;

/// Milliseconds since the Unix epoch, as the shell's clock (or the simulator) tells them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub u64);

impl Millis {
    /// This many milliseconds later.
    pub fn after(self, millis: u64) -> Millis {
        Millis(self.0.saturating_add(millis))
    }

    /// Milliseconds from `earlier` to here; 0 if `earlier` is later.
    pub fn since(self, earlier: Millis) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// A node of the cluster for as long as it keeps its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// The id of the node with this name: the first eight bytes of the name's BLAKE3. Two names
    /// of one cluster with equal ids are refused when the configuration is read.
    pub fn from_name(name: &str) -> NodeId {
        let hash = blake3::hash(name.as_bytes());
        let mut first = [0; 8];
        first.copy_from_slice(&hash.as_bytes()[..8]);
        NodeId(u64::from_be_bytes(first))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node:{:08x}", self.0 >> 32)
    }
}

/// One incarnation of a node: random, fresh at every boot that cannot prove its last counter.
/// Never derived from a name or the time (semantics §3; riak_kv#1865).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorId(pub u64);

impl fmt::Debug for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A data directory: random, drawn when it is made. A node whose disk was replaced is told from one
/// that was away, and an older disk that comes back from the one that took its place.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskId(pub u64);

impl DiskId {
    /// The bits that a restored copy shares with its original. Logs show only the others.
    const LINEAGE: u64 = u32::MAX as u64;

    /// The id under which a restored copy of this directory goes on.
    pub fn of_copy(self, random: u64) -> DiskId {
        DiskId(random & !DiskId::LINEAGE | self.0 & DiskId::LINEAGE)
    }

    /// Whether this id was made by [`DiskId::of_copy`] from `other`, or from a common original.
    pub fn is_copy_of(self, other: DiskId) -> bool {
        self.0 & DiskId::LINEAGE == other.0 & DiskId::LINEAGE
    }
}

impl fmt::Debug for DiskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "disk:{:08x}", self.0 >> 32)
    }
}

/// One write: the `counter`-th that an actor issued.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// Who issued it.
    pub actor: ActorId,
    /// 1 for the actor's first; one sequence for all keys of an actor.
    pub counter: u64,
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:{}", self.actor, self.counter)
    }
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A keyspace, for storage keys and tokens; given out once and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyspaceId(pub u32);

/// BLAKE3 of a plugin's uploaded bytes: its identity everywhere.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PluginHash(pub [u8; 32]);

impl fmt::Debug for PluginHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..6].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Display for PluginHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Chosen by the client for one logical write and repeated with its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub [u8; 16]);

impl RequestId {
    /// The session of ids that nodes assign.
    const ASSIGNED: u64 = u64::from_be_bytes(*b"\xffno-id\x00\xff");

    /// The id that a node assigns to a write that came without one.
    pub fn assigned(number: u64) -> RequestId {
        RequestId((u128::from(Self::ASSIGNED) << 64 | u128::from(number)).to_be_bytes())
    }

    /// Whether a node assigned this id. No client knows it, so no retry can carry it.
    pub fn is_assigned(self) -> bool {
        self.0[..8] == Self::ASSIGNED.to_be_bytes()
    }
}

/// By which the shell finds the client that waits for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientTicket(pub u64);

/// By which core finds what it was doing when an answer of storage or of a plugin comes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A round trip between two nodes, unique to the node and boot that began it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);
