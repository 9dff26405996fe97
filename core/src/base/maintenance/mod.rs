//! Maintenance orders that an operator gives to a single node.
//!
//! - `Drain`: clients are redirected or their requests are forwarded, and hints go to their targets or to the
//!   other primaries.
//! - `Serve`: ends a drain.
//! - `Repair`: runs rounds of anti-entropy without pausing.
//! - `Rearm`: resumes write-backs that the circuit breaker stopped.
//! - `Pace`: sets the rate limits of repair, hint replay, scrub and transfers.
//!
//! A drained node is still a replica: peers read from it and write to it until its process ends, so no copy
//! is missing for longer than the process is down. `node/maintenance` carries out the orders; the server
//! handles storage maintenance.

use crate::base::id::NodeId;

/// A maintenance order for one node, which takes effect immediately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Prepares for a shutdown: leaves client requests to other nodes, and hands off all hints.
    Drain,
    /// Ends a drain.
    Serve,
    /// Answers all waiting watches, so that a shutdown does not wait for them.
    ReleaseWatches,
    /// Changes the rate limits of background work.
    Pace {
        /// The rate limit of repair and, separately, of hint replay.
        repair_bytes_per_s: u64,
        /// The rate of scrub reads.
        scrub_bytes_per_s: u64,
        /// The rate limit of rebalancing transfers from this node.
        transfer_bytes_per_s: u64,
    },
    /// Runs anti-entropy with every reachable member, round after round, until all data is proven equal.
    Repair,
    /// Resumes the write-backs of a keyspace that were stopped for not converging (R11).
    Rearm {
        /// The keyspace's name.
        keyspace: String,
    },
}

/// The progress of a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainView {
    /// Hints that are still on this disk.
    pub hints: u64,
    /// The targets of those hints. If `settled` is true, nobody could take the hints, and they are replayed
    /// after the next start.
    pub hints_for: Vec<NodeId>,
    /// Whether every hint has either been handed off or found no taker.
    pub settled: bool,
}

#[cfg(test)]
mod maintenance_test;
