//! The checkers of the nemesis, which turn key histories and final states into violations.
//!
//! They use only what clients sent and received, and the periods in which reads may be stale. They never rely
//! on what a server reports about itself. Each policy has its own file.
//!
//! | property | check |
//! |---|---|
//! | C1 no lost acknowledgement | an acknowledged write is present, or was seen by a write that is (lww: it is not above the winner; set and counter: it is contained) |
//! | C4 no resurrection | a version that an acknowledged write had seen is not returned by any later read or at the end |
//! | C8 freshness | with R + W > N, a read returns every write acknowledged before it began, or one that supersedes it |
//! | C9 no phantom | every returned value was put on that key, byte for byte, and not rejected |
//! | C35 conflict log | each stored resolution that a client saw has an entry with its inputs and its answer |
//! | C37 watch | no fault ends a watch, and each watcher ends equal to a quorum scan |

pub(crate) mod causal;
mod conflict_log;
pub(crate) mod lattice;
mod ledger;
pub(crate) mod lww;
pub(crate) mod watch;

#[cfg(test)]
mod causal_test;
#[cfg(test)]
mod lattice_test;
#[cfg(test)]
mod ledger_test;
#[cfg(test)]
mod lww_test;

use crate::history::{KeyHistory, Micros, Outcome, Saw};
use serde::Serialize;
use std::ops::Range;

/// How the values of a keyspace behave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Concurrent versions are kept as siblings.
    Causal,
    /// Like `Causal`, but nodes also store resolutions of the siblings.
    Resolved,
    /// One register, in which the highest timestamp wins.
    Lww,
    /// A set of elements.
    Set,
    /// A number.
    Counter,
}

/// A violated property.
#[derive(Clone, Debug, Serialize, PartialEq, Eq)]
pub(crate) struct Violation {
    /// The property's label, such as `C1`.
    pub(crate) property: String,
    /// The key, node or phase at which it was violated.
    pub(crate) at: String,
    /// What was observed, and what was expected.
    pub(crate) what: String,
}

/// Counts of what was checked.
#[derive(Clone, Copy, Debug, Default, Serialize, PartialEq, Eq)]
pub(crate) struct CheckCounts {
    pub(crate) keys: u64,
    pub(crate) acked: u64,
    pub(crate) uncertain: u64,
    pub(crate) refused: u64,
    pub(crate) reads: u64,
    /// Reads that were checked for freshness (C8). The others were sloppy, or overlapped the rebuild of a
    /// disk.
    pub(crate) reads_fresh: u64,
    /// Missing writes that could not be checked, because a stored resolution that no client saw may cover
    /// them.
    pub(crate) undecided: u64,
    /// Stored resolutions that were looked up in the conflict log.
    pub(crate) resolutions: u64,
    pub(crate) watchers: u64,
    /// The keys that the watchers must hold at the end.
    pub(crate) watched_keys: u64,
}

impl CheckCounts {
    fn add_write(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Acked(_) => self.acked += 1,
            Outcome::Uncertain(_) => self.uncertain += 1,
            Outcome::Refused => self.refused += 1,
        }
    }
}

/// The parameters of a run that the checkers need.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckParams {
    /// The periods in which a lost or rolled-back disk was not rebuilt yet, so that read and write quorums
    /// need not intersect.
    pub(crate) stale: Vec<Range<Micros>>,
    /// The maximum offset between the clocks of two nodes, plus one second.
    pub(crate) clock_skew_max: Micros,
    /// When the final states were read.
    pub(crate) end: Micros,
}

impl CheckParams {
    /// Returns whether a read must be fresh. Any overlap with a stale period exempts it, because the lost
    /// disk may have acknowledged the writes that it should see.
    fn must_be_fresh(&self, begin: Micros, end: Micros, sloppy: bool) -> bool {
        !sloppy && !self.stale.iter().any(|stale| begin < stale.end && end >= stale.start)
    }
}

/// The violations found so far, and counts of what was checked.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) violations: Vec<Violation>,
    pub(crate) counts: CheckCounts,
}

impl Findings {
    pub(crate) fn violate(&mut self, property: &str, at: &str, what: String) {
        self.violations.push(Violation { property: property.into(), at: at.into(), what });
    }

    /// Checks one key. `end` is the state of all replicas after the cluster has healed.
    pub(crate) fn check(
        &mut self,
        kind: Kind,
        at: &str,
        history: &KeyHistory,
        end: &Saw,
        rules: &CheckParams,
    ) {
        self.counts.keys += 1;
        for write in &history.writes {
            self.counts.add_write(write.outcome);
        }
        self.counts.reads += history.reads.len() as u64;
        match kind {
            Kind::Causal => causal::check(self, at, history, end, rules, false),
            Kind::Resolved => causal::check(self, at, history, end, rules, true),
            Kind::Lww => lww::check(self, at, history, end, rules),
            Kind::Set => lattice::check_set(self, at, history, end, rules),
            Kind::Counter => lattice::check_counter(self, at, history, end, rules),
        }
    }
}
