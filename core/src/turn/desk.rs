//! What belongs to no room and outlives a turn: the configuration, counters, numbers that are given out once, wake-ups, chance,
//! what operators were told.
//!
//! In: requests of the turn. Out: the next number. Absent: what any of them is for; a room keeps that beside
//! its ticket.

use super::Numbered;
use super::Turn;
use super::load::Load;
use super::mail::Mail;
use super::reports::Reports;
use super::timer::Timers;
use crate::budget::ClientWork;
use crate::config::Config;
use crate::counters::Counters;
use crate::event::Effects;
use crate::id::{Millis, OpId, Ticket};
use crate::ring::PlanVersion;
use rand::{Rng, SeedableRng, rngs::StdRng};

/// The room that knows what a ticket's answer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Membership,
    Keyspaces,
    AntiEntropy,
    Scrub,
    Hints,
    Fence,
    Scans,
    Purge,
    Reads,
    Writes,
    Replica,
    Transfers,
}

/// See the head of this file.
pub(crate) struct Desk {
    pub(crate) config: Config,
    pub(crate) counters: Counters,
    pub(crate) numbers: Numbers,
    pub(crate) timers: Timers,
    pub(crate) client_work: ClientWork,
    pub(crate) load: Load,
    pub(crate) plan: PlanVersion,
    pub(crate) mail: Mail,
    reports: Reports,
}

impl Desk {
    pub(crate) fn new(config: Config, seed: u64) -> Desk {
        let (counters, timers, client_work, load, reports, mail) = Default::default();
        let (numbers, plan) = (Numbers::new(seed), PlanVersion::FIRST);
        Desk { config, counters, numbers, timers, client_work, load, plan, mail, reports }
    }

    /// What a room is handed for this turn.
    pub(crate) fn turn<'a>(&'a mut self, now: Millis, effects: &'a mut Effects) -> Turn<'a> {
        let Desk { config, counters, numbers, timers, client_work, load, plan, mail, reports } = self;
        Turn {
            now,
            config,
            plan: *plan,
            counters,
            effects,
            numbers,
            timers,
            client_work,
            load,
            reports,
            mail,
        }
    }
}

/// Tickets, numbers of round trips, and chance.
pub(crate) struct Numbers {
    rng: StdRng,
    next_ticket: u64,
    next_op: u64,
    owners: Numbered<Ticket, Owner>,
}

impl Numbers {
    fn new(seed: u64) -> Numbers {
        let mut rng = StdRng::seed_from_u64(seed);
        // Operations of an earlier boot must not match this one's.
        let next_op = rng.random::<u64>() >> 16;
        Numbers { rng, next_ticket: 1, next_op: next_op.max(1), owners: Numbered::default() }
    }

    /// A ticket whose answer nobody waits for.
    pub(crate) fn ticket(&mut self) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        ticket
    }

    /// A ticket of a room's.
    pub(super) fn ticket_of(&mut self, owner: Owner) -> Ticket {
        let ticket = self.ticket();
        self.owners.insert(ticket, owner);
        ticket
    }

    /// Whose a ticket is, once: its answer has come.
    pub(crate) fn take_owner(&mut self, ticket: Ticket) -> Option<Owner> {
        self.owners.remove(&ticket)
    }

    pub(crate) fn op(&mut self) -> OpId {
        let op = OpId(self.next_op);
        self.next_op += 1;
        op
    }

    /// Chance, from the shell's seed.
    pub(crate) fn random(&mut self) -> u64 {
        self.rng.random()
    }

    /// A number from 0 to below `bound`; 0 if that is 0.
    pub(crate) fn random_below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.rng.random_range(0..bound) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_belongs_to_one_room_until_its_answer_has_come() {
        let mut numbers = Numbers::new(1);
        let (nobodys, owned) = (numbers.ticket(), numbers.ticket_of(Owner::AntiEntropy));
        assert_ne!(nobodys, owned);
        assert_eq!(numbers.take_owner(nobodys), None);
        assert_eq!(numbers.take_owner(owned), Some(Owner::AntiEntropy));
        assert_eq!(numbers.take_owner(owned), None);
    }
}
