//! The quorum rule: how many replicas a request needs, and which replies count.
//!
//! - Distinct nodes count, not messages.
//! - A primary and its fallback replicas count once in total.
//! - A fallback replica counts only for a sloppy request.
//! - A rebuilding replica counts like a fallback replica, and only while the read has a value (R17).
//! - During a membership change, a write may need a quorum in each of two sets of primaries.
//!
//! [`read`] and [`write`](mod@write) apply the rule as replies arrive, and choose the next node to contact.
//! `read_cases.txt` and `write_cases.txt` contain examples. Scans count replicas per range themselves, in
//! `scan`.

use crate::base::id::NodeId;
use crate::base::ring::Primaries;
use crate::model::catalog::Settings;
use crate::model::request::{Acks, Level, Problem};

#[cfg(test)]
mod quorum_test;
pub(crate) mod read;
pub(crate) mod write;

/// What to do after a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Keep waiting.
    Wait,
    /// Send the request to this node.
    Ask(NodeId),
    /// Enough replicas have replied.
    Met,
    /// A reply is missing, and there is no other node to try.
    Hopeless,
}

/// How many of a key's primaries must reply. Named levels scale with the number of primaries that exist, so
/// that a keyspace works on one node and grows with its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// `count` of `n`, or at least the same fraction if there are fewer primaries. Two shares that overlap in
    /// `n` also overlap in fewer.
    Share { count: u32, n: u32 },
    /// More than half: any two such sets have a node in common.
    Majority,
    /// A fixed number, even if there are fewer primaries.
    Exactly(u32),
}

impl Need {
    /// Returns the requirement for a request's consistency level.
    pub(crate) fn of_level(settings: &Settings, level: Level, is_write: bool) -> Result<Need, Problem> {
        let n = settings.n;
        match level {
            Level::Keyspace => Ok(Need::Share { count: if is_write { settings.w } else { settings.r }, n }),
            Level::One => Ok(Need::Exactly(1)),
            Level::Quorum => Ok(Need::Majority),
            Level::All => Ok(Need::Share { count: n, n }),
            Level::Count(count) if (1..=n).contains(&count) => Ok(Need::Exactly(count)),
            Level::Count(count) => {
                let reason = format!("must be 1 to n = {n}, got {count}");
                Err(Problem::InvalidArgument { field: "level", reason })
            }
        }
    }

    /// Returns how many of these primaries must reply.
    pub(crate) fn among(self, primaries: &[NodeId]) -> u32 {
        let there = primaries.len() as u32;
        match self {
            Need::Share { count, n } if there >= n => count,
            Need::Share { count, n } => (count * there).div_ceil(n).max(1),
            Need::Majority => there / 2 + 1,
            Need::Exactly(count) => count,
        }
    }

    /// Like `among`, for the second set during a membership change. The result is capped at the size of that
    /// set.
    pub(crate) fn among_second(self, primaries: &[NodeId]) -> u32 {
        self.among(primaries).min(primaries.len() as u32)
    }
}

/// Returns the smallest number of primaries that must overlap every write quorum: N - W + 1.
pub(crate) fn overlapping_writes(settings: &Settings) -> u32 {
    settings.n - settings.w.min(settings.n) + 1
}

/// One replica's reply, as counted toward a quorum.
#[derive(Clone, Copy, Debug)]
struct Ack {
    node: NodeId,
    /// The primary whose copy this reply represents. A fallback replica's hint is eventually replayed to it.
    place: NodeId,
    role: Role,
}

/// The role in which a replica replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Primary,
    Fallback,
    /// The replica may lack what it held before its disk was replaced.
    Rebuilding,
}

/// Counts the replies to one request.
#[derive(Clone, Debug)]
pub(crate) struct QuorumTracker {
    needed: u32,
    sloppy: bool,
    /// At most one reply per node, including those that do not count.
    acks: Vec<Ack>,
    joint: Option<Box<Joint>>,
    /// Whether the read currently has a live value. A later reply may contain a delete of it.
    pub(crate) has_value: bool,
    /// Enables `Mutant::DuplicateAcksCounted`.
    pub(crate) counts_messages: bool,
}

/// Two sets of primaries, in each of which a write needs a quorum.
#[derive(Clone, Debug)]
struct Joint {
    first: Primaries,
    second: Primaries,
    needed_of_second: u32,
}

impl QuorumTracker {
    /// Creates a tracker that needs `needed` replies.
    pub(crate) fn new(needed: u32, sloppy: bool) -> QuorumTracker {
        assert!(needed > 0, "a quorum needs at least one replica");
        QuorumTracker {
            needed,
            sloppy,
            acks: Vec::new(),
            joint: None,
            has_value: false,
            counts_messages: false,
        }
    }

    /// Makes the quorum joint: the original count applies to `first`, and `needed_of_second` to `second`.
    pub(crate) fn with_joint(
        self,
        first: Primaries,
        second: Primaries,
        needed_of_second: u32,
    ) -> QuorumTracker {
        QuorumTracker { joint: Some(Box::new(Joint { first, second, needed_of_second })), ..self }
    }

    fn counts(&self, role: Role) -> bool {
        match role {
            Role::Primary => true,
            Role::Fallback => self.sloppy,
            Role::Rebuilding => self.sloppy && self.has_value,
        }
    }

    fn counted(&self) -> impl Iterator<Item = &Ack> {
        self.acks.iter().filter(|ack| self.counts(ack.role))
    }

    fn add(&mut self, ack: Ack) {
        let is_duplicate = self.acks.iter().any(|other| other.node == ack.node)
            || self.counted().any(|other| other.place == ack.place);
        if !is_duplicate || self.counts_messages {
            self.acks.push(ack);
        }
    }

    /// Returns how many more replies are needed.
    pub(crate) fn missing(&self) -> u32 {
        let Some(Joint { first, second, needed_of_second }) = self.joint.as_deref() else {
            return self.needed.saturating_sub(self.counted().count() as u32);
        };
        // A coordinating fallback replica represents no particular primary, so it counts for either set.
        let of = |set: &Primaries, other: &Primaries| {
            self.counted().filter(|ack| set.contains(&ack.place) || !other.contains(&ack.place)).count()
                as u32
        };
        self.needed.saturating_sub(of(first, second)).max(needed_of_second.saturating_sub(of(second, first)))
    }

    /// Returns how many replicas replied but do not count.
    fn uncounted(&self) -> u32 {
        (self.acks.len() - self.counted().count()) as u32
    }

    pub(crate) fn is_met(&self) -> bool {
        self.missing() == 0
    }

    pub(crate) fn needed(&self) -> u32 {
        self.needed
    }

    /// Returns whether fallback replicas count.
    pub(crate) fn is_sloppy(&self) -> bool {
        self.sloppy
    }

    /// Returns the replicas that counted, for the client's reply.
    pub(crate) fn into_acks(self) -> Acks {
        let fallbacks = self.counted().filter(|ack| ack.role != Role::Primary);
        let acks = Acks {
            needed: self.needed,
            replicas: self.counted().map(|ack| ack.node).collect(),
            fallbacks: fallbacks.map(|ack| ack.node).collect(),
            under_replicated: None,
        };
        debug_assert!(
            self.sloppy || !acks.is_sloppy(),
            "fallback replicas do not count for a strict request"
        );
        acks
    }
}
