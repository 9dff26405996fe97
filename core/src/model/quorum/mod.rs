//! The quorum rule: how many replicas a request needs, and which replies count.
//!
//! - Distinct nodes count, not messages.
//! - A primary and its fallback replicas count once in total.
//! - A fallback replica counts only for a sloppy request.
//! - A rebuilding replica counts like a fallback replica, and only while the read has a value (R17).
//! - A read that is shown to a client needs at least one primary that is not being rebuilt.
//! - A level may count one datacenter, or each separately. A fallback replica counts only in its own.
//! - During a membership change, a write may need a quorum in each of two sets of primaries.
//!
//! `need` says what a level asks for. [`read`] and [`write`](mod@write) apply the rule as replies arrive, and choose the next node to contact.
//! `read_cases.txt` and `write_cases.txt` contain examples. Scans count replicas per range themselves, in
//! `scan`.

use crate::base::id::NodeId;
use crate::model::request::Acks;
use need::Group;

pub(crate) use need::{Count, Need, Requirement, Scope};

mod need;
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
    /// Whether one of the replies must come from a primary that is not being rebuilt.
    needs_primary: bool,
    /// At most one reply per node, including those that do not count.
    acks: Vec<Ack>,
    /// The groups that each need their own count. Empty if any `needed` replies will do.
    groups: Vec<Group>,
    /// For a joint quorum, the groups of the second set of primaries.
    second_groups: Vec<Group>,
    /// Whether the read currently has a live value. A later reply may contain a delete of it.
    pub(crate) has_value: bool,
}

impl QuorumTracker {
    /// Creates a tracker that needs `needed` replies.
    pub(crate) fn new(needed: u32, sloppy: bool) -> QuorumTracker {
        assert!(needed > 0, "a quorum needs at least one replica");
        QuorumTracker {
            needed,
            sloppy,
            needs_primary: false,
            acks: Vec::new(),
            groups: Vec::new(),
            second_groups: Vec::new(),
            has_value: false,
        }
    }

    /// Creates a tracker for a requirement, and for a second one that must be met too.
    pub(crate) fn of(first: Requirement, second: Option<Requirement>, sloppy: bool) -> QuorumTracker {
        let tracker = QuorumTracker::new(first.needed, sloppy);
        match second {
            None => QuorumTracker { groups: first.groups, ..tracker },
            Some(second) => {
                QuorumTracker { groups: first.into_groups(), second_groups: second.into_groups(), ..tracker }
            }
        }
    }

    /// Also requires a complete primary. Fallback replicas hold only hints, and a rebuilding one may hold nothing.
    pub(crate) fn with_primary(self) -> QuorumTracker {
        QuorumTracker { needs_primary: true, ..self }
    }

    fn lacks_primary(&self) -> bool {
        self.needs_primary && self.acks.iter().all(|ack| ack.role != Role::Primary)
    }

    fn all_groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().chain(&self.second_groups)
    }

    /// Returns whether a reply belongs to a group. A fallback replica that represents no particular primary belongs
    /// to every group of its datacenter.
    fn is_in(&self, group: &Group, ack: &Ack) -> bool {
        group.primaries.contains(&ack.place)
            || (group.admits(ack.place)
                && self.all_groups().all(|other| !other.primaries.contains(&ack.place)))
    }

    fn counts(&self, role: Role) -> bool {
        match role {
            Role::Primary => true,
            Role::Fallback => self.sloppy,
            Role::Rebuilding => self.sloppy && self.has_value,
        }
    }

    fn counted(&self) -> impl Iterator<Item = &Ack> + Clone {
        self.acks.iter().filter(|ack| self.counts(ack.role))
    }

    fn add(&mut self, ack: Ack) {
        let is_duplicate = self.acks.iter().any(|other| other.node == ack.node)
            || self.counted().any(|other| other.place == ack.place);
        if !is_duplicate {
            self.acks.push(ack);
        }
    }

    /// Returns how many more replies are needed.
    pub(crate) fn missing(&self) -> u32 {
        self.missing_by_count().max(u32::from(self.lacks_primary()))
    }

    fn missing_by_count(&self) -> u32 {
        if self.groups.is_empty() {
            return self.needed.saturating_sub(self.counted().count() as u32);
        }
        let missing_in = |group: &Group| {
            group.missing(self.counted().filter(|ack| self.is_in(group, ack)).map(|ack| ack.place))
        };
        let missing = |groups: &[Group]| groups.iter().map(missing_in).sum::<u32>();
        missing(&self.groups).max(missing(&self.second_groups))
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
    pub(crate) fn into_acks(mut self) -> Acks {
        if !self.groups.is_empty() {
            let is_wanted = |ack: &&Ack| self.all_groups().any(|group| self.is_in(group, ack));
            self.acks = self.acks.iter().filter(is_wanted).copied().collect();
        }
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
