//! Newtypes that identify nodes, disks, writes and requests, so that the compiler keeps them distinct.

use std::fmt;

/// Milliseconds since the Unix epoch, by the clock of the server or the simulator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub u64);

impl Millis {
    /// Returns the time `millis` milliseconds later.
    pub fn after(self, millis: u64) -> Millis {
        Millis(self.0.saturating_add(millis))
    }

    /// Returns the milliseconds since `earlier`, or 0 if `earlier` is later.
    pub fn since(self, earlier: Millis) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Identifies a node. It is derived from the node's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// Returns the id for a node name: the first eight bytes of the name's BLAKE3 hash. A configuration in
    /// which two names have the same id is rejected.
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

/// Identifies one incarnation of a node, which issues dots. A node draws a new random id at every boot that
/// cannot prove its last counter. The id is never derived from a name or the time, which could repeat
/// (riak_kv#1865).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorId(pub u64);

impl fmt::Debug for ActorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Identifies a data directory. It is drawn at random when the directory is created, and distinguishes a
/// replaced disk from one that was offline, and an old disk from its replacement.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskId(pub u64);

impl DiskId {
    /// The bits that a restored copy shares with its original. Logs show only the others.
    const LINEAGE: u64 = u32::MAX as u64;

    /// Returns the id for a restored copy of this directory.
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

/// The unique name of a write: an actor and a counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The actor that issued the dot.
    pub actor: ActorId,
    /// Starts at 1. An actor has one sequence for all keys.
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

/// Identifies a keyspace in storage keys and ring tokens. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyspaceId(pub u32);

/// Identifies a plugin: the BLAKE3 hash of its uploaded bytes.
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

/// Identifies one logical write. The client chooses it and repeats it in retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub [u8; 16]);

impl RequestId {
    /// The first eight bytes of every id that a node assigns.
    const ASSIGNED: u64 = u64::from_be_bytes(*b"\xffno-id\x00\xff");

    /// Returns the id that a node assigns to a write that came without one.
    pub fn assigned(number: u64) -> RequestId {
        RequestId((u128::from(Self::ASSIGNED) << 64 | u128::from(number)).to_be_bytes())
    }

    /// Whether a node assigned this id. No client knows it, so no retry can carry it.
    pub fn is_assigned(self) -> bool {
        self.0[..8] == Self::ASSIGNED.to_be_bytes()
    }
}

/// Lets the driver match a reply to the client request that awaits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientTicket(pub u64);

/// Matches the result of a storage operation or plugin call to the work that requested it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Identifies a round trip between two nodes. It is unique within the boot of the node that started it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

/// Most contexts that a read may require its result to cover.
pub const AT_LEAST_MAX: usize = 8;

/// Identifies a write to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteId {
    /// By the client's request id. Not supported in lattice keyspaces.
    Request(RequestId),
    /// By the dot that its coordinator issued.
    Dot(Dot),
}

/// Whether a write took effect, and with which dot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteEffect {
    /// The write was not found. It may never have happened, may still arrive from another replica, or may no
    /// longer be recorded.
    Unknown,
    /// The write is a present version of its key, or a part of the lattice's state.
    Live(Dot),
    /// The write has been replaced or deleted since, or has expired.
    Replaced(Dot),
}
