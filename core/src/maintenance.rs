//! What an operator tells one node to do.
//!
//! ```text
//!   Drain ─▶ clients are sent to other nodes, or their requests are forwarded ─▶ hints go home, or to the other primaries
//!   Serve ─▶ as before
//!   Repair ─▶ rounds of anti-entropy without a pause between them      Rearm ─▶ conflicts that were given up are settled again
//!   Pace  ─▶ repair, hints, scrub and transfers keep to it from now on
//! ```
//!
//! A drained node is still a replica: peers write to it and read from it until its process ends, so that no copy is missing for
//! longer than the process is. Here are the orders, and the view of a drain. Absent: who obeys (`node/maintenance`); the disk's
//! own work, which is the shell's.

use crate::id::NodeId;

/// Something that an operator wants of one node, now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Leave the requests of clients to other nodes, and keep no hints: the process is about to be stopped.
    Drain,
    /// Go on as before a drain.
    Serve,
    /// Other bounds for work that nobody waits for.
    Pace {
        /// What repair may send each second, and as much again what hints may.
        repair_bytes_per_s: u64,
        /// What the scrub may read each second.
        scrub_bytes_per_s: u64,
        /// What this node may send each second while members change.
        transfer_bytes_per_s: u64,
    },
    /// Compare everything with every member that can be reached, round after round, until it was proven equal.
    Repair,
    /// Settle conflicts of this keyspace again that were given up (R11).
    Rearm {
        /// Its name.
        keyspace: String,
    },
}

/// How far a drain is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainView {
    /// Hints that are still on this disk.
    pub hints: u64,
    /// For whom: with `settled` they could be given to nobody, and go home after the next start.
    pub hints_for: Vec<NodeId>,
    /// Every hint was given to somebody, or could be to nobody.
    pub settled: bool,
}

#[cfg(test)]
mod maintenance_test;
