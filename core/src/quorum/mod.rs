//! The quorum rule: how many replicas a request needs, and whose answer counts (semantics §3). Pure.
//!
//! The whole rule is in this file. Distinct nodes count, never messages. A primary and its stand-ins count once together. A
//! stand-in counts only for a sloppy request. A disk that is being refilled counts as a stand-in does, and only while the read holds
//! a value (R17). [`read`] and [`write`](mod@write) apply the rule to answers as they come, and say whom to ask
//! next; `read_cases.txt` and `write_cases.txt` show them at work. While members change, a write may need its quorum in two sets of primaries (E16).
//! A scan counts replicas for each range itself (`scan`).
//!
//! In: levels, votes. Out: whether the votes are enough. Absent: messages, time, what the replicas hold.

use crate::catalog::Settings;
use crate::id::NodeId;
use crate::request::{Acks, Level, Problem};
use crate::ring::Primaries;

#[cfg(test)]
mod quorum_test;
pub(crate) mod read;
pub(crate) mod write;

/// What follows from one more answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing is to be done now.
    Wait,
    /// This node is to be asked next.
    Ask(NodeId),
    /// Enough replicas have answered.
    Met,
    /// An answer is missing, and nobody is left to ask for it.
    Hopeless,
}

/// How many of a key's primaries must answer. A word counts the primaries that there are, so that a keyspace works on one node and
/// grows with its cluster (E35).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// So many of `n`, and at least that share of fewer. Two shares that overlap in `n` overlap in fewer.
    Share { count: u32, n: u32 },
    /// More than half: any two such sets have a node in common.
    Majority,
    /// So many, however few there are.
    Exactly(u32),
}

impl Need {
    /// What a client's request needs.
    pub(crate) fn of_level(settings: &Settings, level: Level, is_write: bool) -> Result<Need, Problem> {
        let n = settings.n;
        match level {
            Level::Keyspace => Ok(Need::Share { count: if is_write { settings.w } else { settings.r }, n }),
            Level::One => Ok(Need::Exactly(1)),
            Level::Quorum => Ok(Need::Majority),
            Level::All => Ok(Need::Share { count: n, n }),
            Level::Count(count) if (1..=n).contains(&count) => Ok(Need::Exactly(count)),
            Level::Count(count) => {
                let reason = format!("must be 1 to n = {n}, is {count}");
                Err(Problem::InvalidArgument { field: "level", reason })
            }
        }
    }

    /// How many of these primaries that is.
    pub(crate) fn among(self, primaries: &[NodeId]) -> u32 {
        let there = primaries.len() as u32;
        match self {
            Need::Share { count, n } if there >= n => count,
            Need::Share { count, n } => (count * there).div_ceil(n).max(1),
            Need::Majority => there / 2 + 1,
            Need::Exactly(count) => count,
        }
    }

    /// The same of a second set while members change. A number asks no more of that set than the set has.
    pub(crate) fn among_second(self, primaries: &[NodeId]) -> u32 {
        self.among(primaries).min(primaries.len() as u32)
    }
}

/// Any set of so many primaries has a node in common with the W that acknowledged a write.
pub(crate) fn overlapping_writes(settings: &Settings) -> u32 {
    settings.n - settings.w.min(settings.n) + 1
}

/// One replica's answer, as the rule sees it.
#[derive(Clone, Copy, Debug)]
struct Ack {
    node: NodeId,
    /// The node whose copy this one is in the end: a stand-in's copy goes home to a primary.
    place: NodeId,
    role: Role,
}

/// As what a replica answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Primary,
    StandIn,
    /// The replica may lack what it held before its disk was replaced.
    Refilling,
}

/// The votes for one request.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    needed: u32,
    sloppy: bool,
    /// At most one of each node, whether it counts or not.
    acks: Vec<Ack>,
    joint: Option<Box<Joint>>,
    /// The read would not end in "not found" now. A later answer may bring the delete of its value.
    pub(crate) has_value: bool,
    /// The bug `Mutant::DuplicateAcksCounted`.
    pub(crate) counts_messages: bool,
}

/// Two sets of primaries, of which a write needs both.
#[derive(Clone, Debug)]
struct Joint {
    first: Primaries,
    second: Primaries,
    needed_of_second: u32,
}

impl Tally {
    /// No votes yet; `needed` will be enough.
    pub(crate) fn new(needed: u32, sloppy: bool) -> Tally {
        assert!(needed > 0, "a quorum of nobody is none");
        Tally { needed, sloppy, acks: Vec::new(), joint: None, has_value: false, counts_messages: false }
    }

    /// What was needed is needed of the places of `first`, and so many are needed of those of `second`.
    pub(crate) fn and(self, first: Primaries, second: Primaries, needed_of_second: u32) -> Tally {
        Tally { joint: Some(Box::new(Joint { first, second, needed_of_second })), ..self }
    }

    fn counts(&self, role: Role) -> bool {
        match role {
            Role::Primary => true,
            Role::StandIn => self.sloppy,
            Role::Refilling => self.sloppy && self.has_value,
        }
    }

    fn counted(&self) -> impl Iterator<Item = &Ack> {
        self.acks.iter().filter(|ack| self.counts(ack.role))
    }

    fn add(&mut self, ack: Ack) {
        let is_twin = self.acks.iter().any(|other| other.node == ack.node)
            || self.counted().any(|other| other.place == ack.place);
        if !is_twin || self.counts_messages {
            self.acks.push(ack);
        }
    }

    /// How many more votes are needed.
    pub(crate) fn missing(&self) -> u32 {
        let Some(Joint { first, second, needed_of_second }) = self.joint.as_deref() else {
            return self.needed.saturating_sub(self.counted().count() as u32);
        };
        // The copy of a stand-in that coordinates has no place, and is one for either set.
        let of = |set: &Primaries, other: &Primaries| {
            self.counted().filter(|ack| set.contains(&ack.place) || !other.contains(&ack.place)).count()
                as u32
        };
        self.needed.saturating_sub(of(first, second)).max(needed_of_second.saturating_sub(of(second, first)))
    }

    /// How many replicas have answered and do not count.
    fn uncounted(&self) -> u32 {
        (self.acks.len() - self.counted().count()) as u32
    }

    pub(crate) fn is_met(&self) -> bool {
        self.missing() == 0
    }

    pub(crate) fn needed(&self) -> u32 {
        self.needed
    }

    /// Whether stand-ins count.
    pub(crate) fn is_sloppy(&self) -> bool {
        self.sloppy
    }

    /// Who counted, for the reply.
    pub(crate) fn into_acks(self) -> Acks {
        let stand_ins = self.counted().filter(|ack| ack.role != Role::Primary);
        let acks = Acks {
            needed: self.needed,
            replicas: self.counted().map(|ack| ack.node).collect(),
            stand_ins: stand_ins.map(|ack| ack.node).collect(),
            thin: None,
        };
        debug_assert!(self.sloppy || !acks.is_sloppy(), "no stand-in counts for a strict request");
        acks
    }
}
