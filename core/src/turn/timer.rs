//! What rooms want to be woken for, and when.
//!
//! In: times that they set. Out: what is due, in the order of time, then in that of the list below. Absent: clocks.

use crate::id::{Millis, OpId};
use std::collections::BTreeSet;

/// What a time that has come is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// A plugin has not answered an active key; first of all, so that whoever waits for the answer is told why.
    Plugin(OpId),
    /// A put has waited long enough for its value's validation.
    Validate(OpId),
    /// A write's patience is over.
    Write(OpId),
    /// A read's patience is over.
    Read(OpId),
    /// A read has waited long enough for the replicas it asked.
    Hedge(OpId),
    /// Primaries have not acknowledged a replication.
    StandIn(OpId),
    /// Hints may go home.
    Hints,
    /// A forwarded request's patience is over.
    Forward(OpId),
    /// The own heart beats; gossip; look at the members.
    Gossip,
    /// Some keys may be due for write-back.
    WriteBack,
    /// Operands of some keys may be validated or joined again.
    Tend,
    /// The leaves could not be read.
    LoadLeaves,
    /// Compare trees with a peer.
    AntiEntropy,
    /// Look after the round under way.
    Exchange,
    /// The budget of repair allows another leaf to be read anew.
    Rescans,
    /// The budget of repair allows another message, or another slot.
    Budget,
    /// The scrub goes on.
    Scrub,
    /// Look for what is to be collected; forget graves.
    Collect,
    /// Replicas are late with their part of a scan.
    Scan(OpId),
    /// A replica is late with its counts.
    Census(OpId),
    /// Look which keyspaces are gone.
    Purge,
    /// The rate allows more states for members that gain their keys.
    Transfer,
    /// The keys of a staged chunk may have come to rest.
    Import,
}

/// Wake-ups that are to come.
#[derive(Default)]
pub(crate) struct Timers(BTreeSet<(Millis, Timer)>);

impl Timers {
    pub(crate) fn set(&mut self, at: Millis, timer: Timer) {
        self.0.insert((at, timer));
    }

    pub(crate) fn clear(&mut self, at: Millis, timer: Timer) {
        self.0.remove(&(at, timer));
    }

    /// When the next one is due.
    pub(crate) fn next(&self) -> Option<Millis> {
        self.0.first().map(|(at, _)| *at)
    }

    /// The first one that is due by now, which is over with that.
    pub(crate) fn take_due(&mut self, now: Millis) -> Option<Timer> {
        let due = self.0.first().filter(|(at, _)| *at <= now).copied()?;
        self.0.remove(&due);
        Some(due.1)
    }

    /// How many there are.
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
