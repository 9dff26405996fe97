//! Reads of one key that are under way at once, and which of them share an answer.
//!
//! A flight is one read at a quorum on behalf of several clients. A read must see every write that
//! was acknowledged before it began, so it may not share the answer of one that has already looked
//! anywhere. It shares that of the *next* one:
//!
//! ```text
//!   read ─▶ nobody reads this key ─────────▶ flight A
//!   read ─▶ A is under way ─▶ waits ─┐
//!   read ─▶ A is under way ─▶ waits ─┴─ A is answered ─▶ flight B, for both
//! ```
//!
//! So a key costs two reads at a time at most, whatever is asked of it, and a read takes at most one
//! other's time longer. That is worth it only where several are under way most of the time:
//! keys below `shared_reads_per_s` are read for each client alone.
//!
//! In: reads of hot keys by their route (what two must have in common to share an answer), their ends. Out: which read a client
//! waits for. Absent: reading (`gather`), and the clients (`waiters`).

use crate::id::OpId;
use std::collections::BTreeMap;

/// The flights of each route: one in the air, and at most one that waits for it to land.
pub(crate) struct Flights<Route> {
    by_route: BTreeMap<Route, Flight>,
}

struct Flight {
    flying: OpId,
    boarding: Option<OpId>,
}

/// What a read that begins is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seat {
    /// Read at once.
    Fly,
    /// Wait for the one in the air to land.
    Board,
    /// Wait for this one.
    With(OpId),
}

impl<Route> Default for Flights<Route> {
    fn default() -> Flights<Route> {
        Flights { by_route: BTreeMap::new() }
    }
}

impl<Route: Ord + Clone> Flights<Route> {
    /// The place of a read that begins. With the bug `joins_flying` it shares the answer of one that has looked already (see
    /// `Mutant::ReadJoinsRunningFlight`).
    pub(super) fn seat(&mut self, route: &Route, op: OpId, joins_flying: bool) -> Seat {
        let Some(flight) = self.by_route.get_mut(route) else {
            self.by_route.insert(route.clone(), Flight { flying: op, boarding: None });
            return Seat::Fly;
        };
        if joins_flying {
            return Seat::With(flight.flying);
        }
        match flight.boarding {
            Some(boarding) => Seat::With(boarding),
            None => {
                flight.boarding = Some(op);
                Seat::Board
            }
        }
    }

    /// The flight in the air has begun again, as `op`.
    pub(super) fn flies_again(&mut self, route: &Route, op: OpId) {
        self.by_route.get_mut(route).into_iter().for_each(|flight| flight.flying = op);
    }

    /// A read is over; answers the one that may begin now.
    pub(super) fn landed(&mut self, route: &Route, op: OpId) -> Option<OpId> {
        let flight = self.by_route.get_mut(route)?;
        if flight.boarding == Some(op) {
            // All who waited lost their patience before it took off.
            flight.boarding = None;
            return None;
        }
        assert_eq!(flight.flying, op, "one flight of a route is in the air");
        match flight.boarding.take() {
            Some(next) => {
                flight.flying = next;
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
    fn a_read_shares_the_next_flight_and_never_the_one_in_the_air() {
        let mut flights = Flights::default();
        assert_eq!(flights.seat(&"key", A, false), Seat::Fly);
        assert_eq!(flights.seat(&"key", B, false), Seat::Board);
        assert_eq!(flights.seat(&"key", C, false), Seat::With(B));
        assert_eq!(flights.seat(&"another", C, false), Seat::Fly);
        assert_eq!(flights.landed(&"key", A), Some(B));
        assert_eq!(flights.seat(&"key", C, false), Seat::Board, "the second one has looked by now");
        assert_eq!(flights.landed(&"key", B), Some(C));
        assert_eq!(flights.landed(&"key", C), None);
        assert_eq!(flights.seat(&"key", A, false), Seat::Fly, "nothing is left of them");
    }

    #[test]
    fn a_flight_that_nobody_waits_for_any_more_does_not_take_off() {
        let mut flights = Flights::default();
        assert_eq!([A, B].map(|op| flights.seat(&"key", op, false)), [Seat::Fly, Seat::Board]);
        assert_eq!(flights.landed(&"key", B), None);
        assert_eq!(flights.seat(&"key", C, false), Seat::Board);
        assert_eq!(flights.landed(&"key", A), Some(C));
    }
}
