//! Consistency levels: how many replicas, and in which datacenters, a request waits for.

use merganser_proto::v1::{self, quorum};
use std::{fmt, str::FromStr};

/// How many of a key's N replicas must respond to a read or acknowledge a write. [`Level`] has the same
/// choices, and those for clusters with several datacenters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quorum {
    /// The keyspace's configured R or W.
    #[default]
    Keyspace,
    /// One replica.
    One,
    /// A majority of the N replicas.
    Majority,
    /// All N replicas.
    All,
    /// This many replicas, from 1 to N.
    Replicas(u32),
}

/// Which of a key's replicas must respond to a read or acknowledge a write.
///
/// The local levels never wait for another datacenter. They are rejected in a datacenter that holds no copy
/// of the keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Level {
    /// The keyspace's configured R or W, within the client's datacenter.
    #[default]
    Keyspace,
    /// One replica in any datacenter.
    One,
    /// A majority of the replicas of all datacenters together.
    Quorum,
    /// All replicas in all datacenters.
    All,
    /// This many replicas in any datacenters.
    Replicas(u32),
    /// One replica in the client's datacenter.
    LocalOne,
    /// A majority of the replicas in the client's datacenter.
    LocalQuorum,
    /// A majority of the replicas in each datacenter.
    EachQuorum,
}

/// Whether fallback replicas count toward a quorum when primaries are unreachable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strictness {
    /// Uses the keyspace's setting.
    #[default]
    Keyspace,
    /// Only primaries count. With R + W > N, a read sees every write that was acknowledged before it.
    Strict,
    /// Fallback replicas count too. The reply reports when they were used.
    Sloppy,
}

impl Quorum {
    /// Returns the quorum as a request carries it, where `None` selects the keyspace's settings.
    pub fn to_proto(self, strictness: Strictness) -> Option<v1::Quorum> {
        Level::from(self).to_proto(strictness)
    }
}

impl Level {
    /// Returns the level as a request carries it, where `None` selects the keyspace's settings.
    pub fn to_proto(self, strictness: Strictness) -> Option<v1::Quorum> {
        let named = |level: quorum::Level| quorum::Kind::Level(level.into());
        let kind = match self {
            Level::Keyspace if strictness == Strictness::Keyspace => return None,
            Level::Keyspace => named(quorum::Level::Keyspace),
            Level::One => named(quorum::Level::One),
            Level::Quorum => named(quorum::Level::Quorum),
            Level::All => named(quorum::Level::All),
            Level::Replicas(replicas) => quorum::Kind::Replicas(replicas),
            Level::LocalOne => named(quorum::Level::LocalOne),
            Level::LocalQuorum => named(quorum::Level::LocalQuorum),
            Level::EachQuorum => named(quorum::Level::EachQuorum),
        };
        let strictness = match strictness {
            Strictness::Keyspace => quorum::Strictness::Keyspace,
            Strictness::Strict => quorum::Strictness::Strict,
            Strictness::Sloppy => quorum::Strictness::Sloppy,
        };
        Some(v1::Quorum { kind: Some(kind), strictness: strictness.into() })
    }
}

impl From<Quorum> for Level {
    fn from(quorum: Quorum) -> Level {
        match quorum {
            Quorum::Keyspace => Level::Keyspace,
            Quorum::One => Level::One,
            Quorum::Majority => Level::Quorum,
            Quorum::All => Level::All,
            Quorum::Replicas(replicas) => Level::Replicas(replicas),
        }
    }
}

impl FromStr for Quorum {
    type Err = String;

    /// Parses `ONE`, `QUORUM`, `ALL` or a number.
    fn from_str(text: &str) -> Result<Quorum, String> {
        match text.to_ascii_uppercase().as_str() {
            "ONE" => Ok(Quorum::One),
            "QUORUM" => Ok(Quorum::Majority),
            "ALL" => Ok(Quorum::All),
            number => match number.parse::<u32>() {
                Ok(replicas) if replicas > 0 => Ok(Quorum::Replicas(replicas)),
                _ => Err(format!("`{text}` is not a quorum; use ONE, QUORUM, ALL or a positive number")),
            },
        }
    }
}

impl FromStr for Level {
    type Err = String;

    /// Parses a [`Quorum`], `LOCAL_ONE`, `LOCAL_QUORUM` or `EACH_QUORUM`, in any case and with `_` or `-`.
    fn from_str(text: &str) -> Result<Level, String> {
        match text.to_ascii_uppercase().replace('-', "_").as_str() {
            "LOCAL_ONE" => Ok(Level::LocalOne),
            "LOCAL_QUORUM" => Ok(Level::LocalQuorum),
            "EACH_QUORUM" => Ok(Level::EachQuorum),
            _ => text.parse::<Quorum>().map(Level::from).map_err(|_| {
                format!(
                    "`{text}` is not a quorum; use ONE, QUORUM, ALL, LOCAL_ONE, LOCAL_QUORUM, EACH_QUORUM \
                     or a positive number"
                )
            }),
        }
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Level::from(*self).fmt(f)
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::Keyspace => f.write_str("the keyspace's"),
            Level::One => f.write_str("ONE"),
            Level::Quorum => f.write_str("QUORUM"),
            Level::All => f.write_str("ALL"),
            Level::Replicas(replicas) => write!(f, "{replicas}"),
            Level::LocalOne => f.write_str("LOCAL_ONE"),
            Level::LocalQuorum => f.write_str("LOCAL_QUORUM"),
            Level::EachQuorum => f.write_str("EACH_QUORUM"),
        }
    }
}

#[cfg(test)]
#[path = "level_test.rs"]
mod level_test;
