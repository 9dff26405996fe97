//! The node's pending timers.
//!
//! Timers fire in order of time. Those due at the same time fire in the order of the [`Timer`] variants.

use crate::base::id::{Millis, OpId};
use std::collections::BTreeSet;

/// The purpose of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// An active key's plugin call timed out. This fires first, so that a request that waits for the call
    /// gets the reason.
    Plugin(OpId),
    /// A step of a write timed out, such as its validation.
    WriteStep(OpId),
    /// A write timed out.
    Write(OpId),
    /// A read timed out.
    Read(OpId),
    /// A read's replies are late, so it may contact another replica.
    Hedge(OpId),
    /// Primaries have not acknowledged a replication in time, so fallback replicas may be used.
    Fallback(OpId),
    /// Another datacenter has not acknowledged a replication in time.
    Relay(OpId),
    /// Hints may be replayed.
    Hints,
    /// A forwarded request timed out.
    Forward(OpId),
    /// The gossip period: heartbeat, gossip and failure detection.
    Gossip,
    /// Some keys may be due for write-back.
    WriteBack,
    /// Operands of some keys may be validated or joined again.
    Operands,
    /// Retry loading the Merkle leaves.
    LoadLeaves,
    /// Start an anti-entropy round.
    AntiEntropy,
    /// Check the anti-entropy round in progress.
    Exchange,
    /// The repair budget allows another leaf to be recomputed, or a peer cannot wait for that any longer.
    Rescans,
    /// The repair budget allows more work, or a round is due to compare leaves again.
    Budget,
    /// Continue the scrub.
    Scrub,
    /// The tombstone GC period: find keys to collect, and expire GC markers.
    Collect,
    /// Replicas are late with their part of a scan.
    Scan(OpId),
    /// A replica is late with its counts.
    Census(OpId),
    /// Check for dropped keyspaces to purge.
    Purge,
    /// The rate limit allows more rebalancing traffic.
    Transfer,
    /// Check whether the keys of a staged chunk are idle.
    Import,
    /// Continue the search for conflicts that have no write-back scheduled.
    ConflictSweep,
    /// A write to a conflict log timed out.
    ConflictLog(OpId),
    /// A request to all primaries timed out.
    AllCopies(OpId),
    /// A watch has waited long enough for a change.
    Watch(OpId),
    /// Queued watches may start to read.
    WatchQueue,
    /// Check watched keys for expiry, and drop unused subscriptions.
    Subscriptions,
    /// A request for an atomic key, or a checked write, timed out.
    AtomicRequest(OpId),
    /// Votes on a key are late, or a backoff is over.
    AtomicRound(OpId),
    /// Look for proposals that have stayed open.
    OpenProposals,
    /// A request to the change feed polls the logs again, or their pages are late.
    Feed(OpId),
}

/// The pending timers.
#[derive(Default)]
pub(crate) struct Timers(BTreeSet<(Millis, Timer)>);

impl Timers {
    pub(crate) fn set(&mut self, at: Millis, timer: Timer) {
        self.0.insert((at, timer));
    }

    pub(crate) fn clear(&mut self, at: Millis, timer: Timer) {
        self.0.remove(&(at, timer));
    }

    /// Returns when the next timer is due.
    pub(crate) fn next(&self) -> Option<Millis> {
        self.0.first().map(|(at, _)| *at)
    }

    /// Removes and returns the first timer that is due.
    pub(crate) fn take_due(&mut self, now: Millis) -> Option<Timer> {
        let due = self.0.first().filter(|(at, _)| *at <= now).copied()?;
        self.0.remove(&due);
        Some(due.1)
    }

    /// Returns the number of pending timers.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wake_ups_come_in_the_order_of_their_times_and_once() {
        let mut timers = Timers::default();
        timers.set(Millis(7), Timer::Budget);
        timers.set(Millis(5), Timer::Scrub);
        timers.set(Millis(5), Timer::Exchange);
        timers.set(Millis(6), Timer::Hints);
        timers.clear(Millis(6), Timer::Hints);
        assert_eq!((timers.next(), timers.len()), (Some(Millis(5)), 3));
        let mut due = |now| timers.take_due(Millis(now));
        assert_eq!([due(4), due(5), due(5), due(6)], [None, Some(Timer::Exchange), Some(Timer::Scrub), None]);
        assert_eq!((due(100), due(100)), (Some(Timer::Budget), None));
    }
}
