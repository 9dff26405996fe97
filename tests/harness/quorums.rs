//! A model of consistency levels, and the replication that each keyspace has had.
//!
//! The checkers use it to decide which reads must see which writes. It counts the copies that a keyspace asks
//! for. A datacenter with fewer nodes needs fewer replies, but gives the same guarantee for the pairs of levels
//! that the manual promises (docs/how-to/use-several-datacenters.md).

use merganser_core::base::id::KeyspaceId;
use merganser_core::base::ring::{Datacenter, ReplicationFactor};
use merganser_core::model::catalog::Settings;

/// A keyspace's copies and default quorums at some time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    /// The number of copies in each datacenter.
    pub factor: ReplicationFactor,
    /// The default read quorum, out of the most copies in one datacenter.
    pub r: u32,
    /// The default write quorum, out of the same number.
    pub w: u32,
}

impl Replication {
    /// Returns the replication of a keyspace with these settings.
    pub fn of(settings: &Settings) -> Replication {
        Replication { factor: settings.replication_factor(), r: settings.r, w: settings.w }
    }

    /// Returns the datacenter that serves a request at the default level that arrives in `entry`.
    fn serving(&self, entry: Datacenter) -> Datacenter {
        if self.factor.copies_in(entry) > 0 { entry } else { self.factor.first() }
    }

    /// Scales a default quorum to a datacenter with `copies` copies.
    fn scaled(&self, count: u32, copies: u32) -> u32 {
        let n = self.factor.most();
        if count == n / 2 + 1 { copies / 2 + 1 } else { (count * copies).div_ceil(n) }
    }
}

/// The replicas that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// This many, anywhere.
    Count(u32),
    /// A majority of all replicas.
    Majority,
    /// All replicas.
    All,
    /// A majority in each datacenter.
    EachMajority,
    /// One in this datacenter.
    LocalOne(Datacenter),
    /// A majority in this datacenter.
    LocalMajority(Datacenter),
    /// The keyspace's R in the datacenter that serves this one.
    DefaultRead(Datacenter),
    /// The keyspace's W in the datacenter that serves this one.
    DefaultWrite(Datacenter),
    /// N - W + 1 in each datacenter, which is the least that a backup promises to read.
    Backup,
}

impl Quorum {
    /// Returns the datacenter of a local quorum.
    pub fn datacenter(self, replication: &Replication) -> Option<Datacenter> {
        match self {
            Quorum::LocalOne(own) | Quorum::LocalMajority(own) => Some(own),
            Quorum::DefaultRead(entry) | Quorum::DefaultWrite(entry) => Some(replication.serving(entry)),
            Quorum::Count(_) | Quorum::Majority | Quorum::All | Quorum::EachMajority | Quorum::Backup => None,
        }
    }

    /// Returns whether the quorum counts the replicas of all datacenters together.
    fn is_global(self) -> bool {
        matches!(self, Quorum::Count(_) | Quorum::Majority)
    }

    /// Returns whether the manual promises that the two quorums overlap if they are large enough. Across
    /// datacenters, both must count replicas in the same way. `ALL` and backups suit either way.
    ///
    /// See limitations.md, P6, "The two levels do not overlap across datacenters".
    fn is_promised_with(self, other: Quorum, replication: &Replication) -> bool {
        let suits_either = |quorum| matches!(quorum, Quorum::All | Quorum::Backup);
        replication.factor.iter().count() == 1
            || self.is_global() == other.is_global()
            || suits_either(self)
            || suits_either(other)
    }

    /// Returns the fewest replicas of `datacenter` that the quorum includes.
    pub fn needed_in(self, replication: &Replication, datacenter: Datacenter) -> u32 {
        let copies = replication.factor.copies_in(datacenter);
        match self {
            _ if copies == 0 || self.datacenter(replication).is_some_and(|own| own != datacenter) => 0,
            Quorum::Count(_) | Quorum::Majority | Quorum::All => {
                self.needed(replication).saturating_sub(replication.factor.total() - copies)
            }
            Quorum::LocalOne(_) => 1,
            Quorum::EachMajority | Quorum::LocalMajority(_) => copies / 2 + 1,
            Quorum::DefaultRead(_) => replication.scaled(replication.r, copies),
            Quorum::DefaultWrite(_) => replication.scaled(replication.w, copies),
            Quorum::Backup => copies - replication.scaled(replication.w, copies) + 1,
        }
    }

    /// Returns the size of the quorum, which is 0 for a local quorum in a datacenter without copies.
    pub fn needed(self, replication: &Replication) -> u32 {
        let total = replication.factor.total();
        match self {
            Quorum::Count(count) => count.min(total),
            Quorum::Majority => total / 2 + 1,
            Quorum::All => total,
            _ => replication.factor.iter().map(|(it, _)| self.needed_in(replication, it)).sum(),
        }
    }

    /// Returns whether the two quorums always share a replica, or `None` if either cannot exist.
    fn overlaps(self, other: Quorum, replication: &Replication) -> Option<bool> {
        let (one, two) = (self.needed(replication), other.needed(replication));
        let overlaps_in =
            |(it, copies)| self.needed_in(replication, it) + other.needed_in(replication, it) > copies;
        if one == 0 || two == 0 {
            return None;
        }
        let are_large = one + two > replication.factor.total() || replication.factor.iter().any(overlaps_in);
        Some(are_large && self.is_promised_with(other, replication))
    }
}

/// Every replication that a keyspace has had. During a change, both the old and the new one are in force.
#[derive(Debug, Default)]
pub struct Replications(Vec<Period>);

#[derive(Debug)]
struct Period {
    keyspace: KeyspaceId,
    replication: Replication,
    /// When the replication was replaced, or `u64::MAX` while it is in force.
    until_us: u64,
}

impl Replications {
    /// Records the replications of a keyspace that are in force from now on.
    pub fn record(&mut self, keyspace: KeyspaceId, now_us: u64, in_force: Vec<Replication>) {
        self.0.retain(|it| it.keyspace != keyspace || !in_force.contains(&it.replication));
        let former = self.0.iter_mut().filter(|it| it.keyspace == keyspace);
        former.for_each(|period| period.until_us = period.until_us.min(now_us));
        let until_us = u64::MAX;
        self.0.extend(in_force.into_iter().map(|replication| Period { keyspace, replication, until_us }));
    }

    /// Returns the replications that have been in force at any time since `at_us`.
    pub fn since(&self, keyspace: KeyspaceId, at_us: u64) -> impl Iterator<Item = &Replication> {
        let periods = self.0.iter().filter(move |it| it.keyspace == keyspace && it.until_us >= at_us);
        periods.map(|period| &period.replication)
    }

    /// Returns whether two quorums overlap in every replication since `at_us` in which both exist, and there is
    /// at least one.
    pub fn overlap(&self, keyspace: KeyspaceId, at_us: u64, write: Quorum, read: Quorum) -> bool {
        let verdicts = self.since(keyspace, at_us).filter_map(|it| write.overlaps(read, it));
        verdicts.reduce(|all, next| all && next).unwrap_or(false)
    }

    /// Returns whether a keyspace has always had the same number of copies, all in one datacenter.
    pub fn is_fixed(&self, keyspace: KeyspaceId) -> bool {
        self.since(keyspace, 0).flat_map(|replication| replication.factor.iter()).count() == 1
    }
}
