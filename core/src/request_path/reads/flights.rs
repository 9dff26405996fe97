//! Coalesces concurrent reads of a hot key.
//!
//! A flight is one quorum read on behalf of several clients. A read must see every write that was
//! acknowledged before it began, so it cannot share the result of a flight that has already started. It
//! shares the *next* one:
//!
//! ```text
//!   read ─▶ no flight for this key ──────▶ flight A
//!   read ─▶ A is running ─▶ waits ─┐
//!   read ─▶ A is running ─▶ waits ─┴─ A completes ─▶ flight B, for both
//! ```
//!
//! A key therefore costs at most two reads at a time, and a client waits for at most one extra read. This
//! pays off only if reads overlap most of the time, so keys below `shared_reads_per_s` are not coalesced.
//! Reads share a flight only if they have the same route (see `waiters`).

use crate::base::id::OpId;
use std::collections::BTreeMap;

/// The flights of each route: one running, and at most one queued behind it.
pub(crate) struct Flights<Route> {
    by_route: BTreeMap<Route, Flight>,
}

struct Flight {
    running: OpId,
    queued: Option<OpId>,
}

/// How a new read relates to the flights of its route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assignment {
    /// Start immediately.
    Start,
    /// Wait until the running flight completes.
    Queue,
    /// Share the result of this read.
    Share(OpId),
}

impl<Route> Default for Flights<Route> {
    fn default() -> Flights<Route> {
        Flights { by_route: BTreeMap::new() }
    }
}

impl<Route: Ord + Clone> Flights<Route> {
    /// Assigns a new read to a flight. `joins_running` enables `Mutant::ReadJoinsRunningFlight`.
    pub(super) fn assign(&mut self, route: &Route, op: OpId, joins_running: bool) -> Assignment {
        let Some(flight) = self.by_route.get_mut(route) else {
            self.by_route.insert(route.clone(), Flight { running: op, queued: None });
            return Assignment::Start;
        };
        if joins_running {
            return Assignment::Share(flight.running);
        }
        match flight.queued {
            Some(queued) => Assignment::Share(queued),
            None => {
                flight.queued = Some(op);
                Assignment::Queue
            }
        }
    }

    /// Records that the running flight was restarted as `op`.
    pub(super) fn restarted(&mut self, route: &Route, op: OpId) {
        self.by_route.get_mut(route).into_iter().for_each(|flight| flight.running = op);
    }

    /// Records that a read finished, and returns the queued read that can start now.
    pub(super) fn finished(&mut self, route: &Route, op: OpId) -> Option<OpId> {
        let flight = self.by_route.get_mut(route)?;
        if flight.queued == Some(op) {
            // All of its waiters timed out before it started.
            flight.queued = None;
            return None;
        }
        assert_eq!(flight.running, op, "a route has one running flight");
        match flight.queued.take() {
            Some(next) => {
                flight.running = next;
                Some(next)
            }
            None => {
                self.by_route.remove(route);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: OpId = OpId(1);
    const B: OpId = OpId(2);
    const C: OpId = OpId(3);

    #[test]
    fn a_read_shares_the_next_flight_and_never_the_running_one() {
        let mut flights = Flights::default();
        assert_eq!(flights.assign(&"key", A, false), Assignment::Start);
        assert_eq!(flights.assign(&"key", B, false), Assignment::Queue);
        assert_eq!(flights.assign(&"key", C, false), Assignment::Share(B));
        assert_eq!(flights.assign(&"another", C, false), Assignment::Start);
        assert_eq!(flights.finished(&"key", A), Some(B));
        assert_eq!(
            flights.assign(&"key", C, false),
            Assignment::Queue,
            "the second flight has already started"
        );
        assert_eq!(flights.finished(&"key", B), Some(C));
        assert_eq!(flights.finished(&"key", C), None);
        assert_eq!(flights.assign(&"key", A, false), Assignment::Start, "nothing is left of them");
    }

    #[test]
    fn a_flight_without_waiters_does_not_start() {
        let mut flights = Flights::default();
        assert_eq!(
            [A, B].map(|op| flights.assign(&"key", op, false)),
            [Assignment::Start, Assignment::Queue]
        );
        assert_eq!(flights.finished(&"key", B), None);
        assert_eq!(flights.assign(&"key", C, false), Assignment::Queue);
        assert_eq!(flights.finished(&"key", A), Some(C));
    }
}
