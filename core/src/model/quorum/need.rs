//! What a consistency level asks for, and which primaries of a key that means.

use crate::base::id::NodeId;
use crate::base::ring::{Datacenter, LocalReplicas, Primaries, ReplicaSet};
use crate::model::catalog::{Settings, scaled_quorum};
use crate::model::request::{Level, Problem};
use std::sync::Arc;

/// How many of a set of primaries must reply. Named levels scale with the number of primaries that exist, so
/// that a keyspace works on one node, grows with its cluster, and can change its replication factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Count {
    /// `count` of `n`, scaled to the number of primaries.
    Share { count: u32, n: u32 },
    /// More than half: any two such sets have a node in common.
    Majority,
    /// Every primary.
    All,
    /// A fixed number, even if there are fewer primaries.
    Exactly(u32),
}

/// The datacenters whose primaries are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// This node's or, if that has no copy of the key, the keyspace's first.
    Local,
    /// The one that is local to another node. A checked write counts the replicas near its client.
    LocalTo(NodeId),
    /// All together.
    Global,
    /// Each one separately.
    Each,
}

/// The replies that a request needs, under any plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Need {
    pub(crate) count: Count,
    pub(crate) scope: Scope,
}

/// The replies that a request needs from the primaries of one key under one plan.
#[derive(Clone, Debug)]
pub(crate) struct Requirement {
    /// The primaries that count.
    pub(crate) primaries: Primaries,
    /// The number of replies, from all datacenters together.
    pub(crate) needed: u32,
    /// The count in each datacenter. Empty if it does not matter where a reply comes from.
    pub(super) groups: Vec<Group>,
}

/// Primaries among which replies are counted.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) primaries: Primaries,
    /// The members of their datacenter, which may substitute for them. `None` means any node.
    members: Option<Arc<[NodeId]>>,
    pub(super) needed: u32,
    /// For a group that spans datacenters, its part in each. A datacenter gives no more replies than it has primaries.
    pub(super) parts: Vec<Group>,
}

impl Count {
    /// Returns the keyspace's R.
    pub(crate) fn of_reads(settings: &Settings) -> Count {
        Count::Share { count: settings.r, n: settings.n }
    }

    /// Returns the keyspace's W.
    pub(crate) fn of_writes(settings: &Settings) -> Count {
        Count::Share { count: settings.w, n: settings.n }
    }

    pub(crate) fn within(self, scope: Scope) -> Need {
        Need { count: self, scope }
    }

    /// Returns how many of these primaries must reply.
    pub(crate) fn among(self, primaries: &[NodeId]) -> u32 {
        let there = primaries.len() as u32;
        match self {
            Count::Share { count, n } => scaled_quorum(count, n, there),
            Count::Majority => there / 2 + 1,
            Count::All => there.max(1),
            Count::Exactly(count) => count,
        }
    }
}

impl Need {
    /// Returns what a request's consistency level asks for.
    pub(crate) fn of_level(settings: &Settings, level: Level, is_write: bool) -> Result<Need, Problem> {
        Ok(match level {
            Level::Keyspace if is_write => Count::of_writes(settings).within(Scope::Local),
            Level::Keyspace => Count::of_reads(settings).within(Scope::Local),
            Level::LocalOne => Count::Exactly(1).within(Scope::Local),
            Level::LocalQuorum => Count::Majority.within(Scope::Local),
            Level::EachQuorum => Count::Majority.within(Scope::Each),
            Level::One => Count::Exactly(1).within(Scope::Global),
            Level::Quorum => Count::Majority.within(Scope::Global),
            Level::All => Count::All.within(Scope::Global),
            Level::Count(count) if (1..=settings.total_copies()).contains(&count) => {
                Count::Exactly(count).within(Scope::Global)
            }
            Level::Count(count) => {
                let reason = format!("must be 1 to n = {}, got {count}", settings.total_copies());
                return Err(Problem::InvalidArgument { field: "level", reason });
            }
        })
    }

    /// Returns what this means for the replicas of a key, where `own` is the local datacenter.
    pub(crate) fn among(self, replicas: ReplicaSet, own: Datacenter) -> Requirement {
        let group = |LocalReplicas { primaries, members, .. }| Group {
            primaries: primaries.clone(),
            members: Some(members.clone()),
            needed: self.count.among(primaries),
            parts: Vec::new(),
        };
        let (primaries, groups): (_, Vec<Group>) = match self.scope {
            Scope::Local | Scope::LocalTo(_) if replicas.spans_datacenters => {
                let serving = replicas.serving(own);
                (serving.primaries, vec![group(serving)])
            }
            Scope::Each if replicas.spans_datacenters => {
                (replicas.primaries(), replicas.by_datacenter().map(group).collect())
            }
            Scope::Global if replicas.spans_datacenters => {
                let (all, parts) = (replicas.primaries(), replicas.by_datacenter().map(group).collect());
                (
                    all,
                    vec![Group {
                        primaries: all.clone(),
                        members: None,
                        needed: self.count.among(all),
                        parts,
                    }],
                )
            }
            _ => {
                let primaries = replicas.primaries().clone();
                return Requirement::of_any(self.count.among(&primaries), primaries);
            }
        };
        Requirement { primaries: primaries.clone(), needed: groups.iter().map(|it| it.needed).sum(), groups }
    }

    /// Like [`Need::among`], for the second set during a change. A fixed number is capped at the size of that set.
    pub(crate) fn among_second(self, replicas: ReplicaSet, own: Datacenter) -> Requirement {
        let count = match self.count {
            Count::Exactly(count) => Count::Exactly(count.min(replicas.primaries().len() as u32)),
            count => count,
        };
        count.within(self.scope).among(replicas, own)
    }
}

impl Group {
    /// Returns how many replies are missing once these nodes have replied, all of which the group admits.
    pub(super) fn missing(&self, replicas: impl Iterator<Item = NodeId> + Clone) -> u32 {
        let of = |part: &Group| {
            replicas.clone().filter(|node| part.admits(*node)).count().min(part.primaries.len())
        };
        let counted =
            if self.parts.is_empty() { replicas.clone().count() } else { self.parts.iter().map(of).sum() };
        self.needed.saturating_sub(counted as u32)
    }

    pub(super) fn admits(&self, node: NodeId) -> bool {
        self.members.as_ref().is_none_or(|members| members.binary_search(&node).is_ok())
    }
}

impl Requirement {
    /// Returns the requirement that any `needed` replicas meet.
    pub(crate) fn of_any(needed: u32, primaries: Primaries) -> Requirement {
        Requirement { primaries, needed, groups: Vec::new() }
    }

    /// Returns the groups, of which there is always at least one.
    pub(super) fn into_groups(self) -> Vec<Group> {
        let Requirement { primaries, needed, groups } = self;
        if groups.is_empty() {
            vec![Group { primaries, members: None, needed, parts: Vec::new() }]
        } else {
            groups
        }
    }

    /// Returns how many replies are missing once these distinct primaries or fallback replicas have replied.
    pub(crate) fn missing(&self, replicas: impl Iterator<Item = NodeId> + Clone) -> u32 {
        if self.groups.is_empty() {
            return self.needed.saturating_sub(replicas.count() as u32);
        }
        self.groups
            .iter()
            .map(|group| group.missing(replicas.clone().filter(|node| group.admits(*node))))
            .sum()
    }

    /// Fails unless these replicas are enough.
    pub(crate) fn check(&self, replicas: impl Iterator<Item = NodeId> + Clone) -> Result<(), Problem> {
        match self.missing(replicas) {
            0 => Ok(()),
            missing => Err(self.unmet(self.needed - missing)),
        }
    }

    /// Returns the error for a request that can reach only so many replicas.
    pub(crate) fn unmet(&self, reachable: u32) -> Problem {
        Problem::NotEnoughReplicas { needed: self.needed, reachable, rebuilding: 0 }
    }

    /// Reorders replicas, best first, so that the first `needed` meet the requirement if any can.
    pub(crate) fn put_enough_first(&self, replicas: &mut [NodeId]) {
        let mut chosen = 0;
        for candidate in (0..replicas.len()).take_while(|_| self.groups.len() > 1) {
            let so_far = replicas[..chosen].iter().copied();
            if self.missing(so_far.clone().chain([replicas[candidate]])) < self.missing(so_far) {
                replicas[chosen..=candidate].rotate_right(1);
                chosen += 1;
            }
        }
    }
}
