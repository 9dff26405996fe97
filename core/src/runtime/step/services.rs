//! The services that all components share and that persist between steps: configuration, counters, unique
//! ids, timers, randomness and report deduplication.

use super::Numbered;
use super::StepContext;
use super::load::Load;
use super::parked::ParkedMessages;
use super::reports::Reports;
use super::timer::Timers;
use crate::base::budget::ClientWork;
use crate::base::counters::Counters;
use crate::base::id::{Millis, OpId, Ticket};
use crate::base::ring::PlanVersion;
use crate::model::config::Config;
use crate::protocol::event::Effects;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// The component that a ticket's result is routed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    Membership,
    MetadataService,
    AntiEntropy,
    Scrub,
    Hints,
    TombstoneGc,
    Scans,
    Purge,
    Reads,
    Writes,
    Replica,
    Transfers,
    ChangeLogs,
}

/// The node's shared services. Handlers reach them through a `StepContext`.
pub(crate) struct NodeServices {
    pub(crate) config: Config,
    pub(crate) counters: Counters,
    pub(crate) numbers: Numbers,
    pub(crate) timers: Timers,
    pub(crate) client_work: ClientWork,
    pub(crate) load: Load,
    pub(crate) plan: PlanVersion,
    pub(crate) parked: ParkedMessages,
    reports: Reports,
}

impl NodeServices {
    pub(crate) fn new(config: Config, seed: u64) -> NodeServices {
        let (counters, timers, client_work, load, reports, parked) = Default::default();
        let (numbers, plan) = (Numbers::new(seed), PlanVersion::FIRST);
        NodeServices { config, counters, numbers, timers, client_work, load, plan, parked, reports }
    }

    /// Returns the context for one step.
    pub(crate) fn step_context<'a>(&'a mut self, now: Millis, effects: &'a mut Effects) -> StepContext<'a> {
        let NodeServices { config, counters, numbers, timers, client_work, load, plan, parked, reports } =
            self;
        StepContext {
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
            parked,
        }
    }
}

/// Generates tickets, operation ids and random numbers.
pub(crate) struct Numbers {
    rng: StdRng,
    next_ticket: u64,
    next_op: u64,
    components: Numbered<Ticket, Component>,
}

impl Numbers {
    fn new(seed: u64) -> Numbers {
        let mut rng = StdRng::seed_from_u64(seed);
        // Start at a random id, so that operations of an earlier boot do not match this one's.
        let next_op = rng.random::<u64>() >> 16;
        Numbers { rng, next_ticket: 1, next_op: next_op.max(1), components: Numbered::default() }
    }

    /// Returns a ticket whose result is ignored.
    pub(crate) fn ticket(&mut self) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        ticket
    }

    /// Returns a ticket whose result is routed to a component.
    pub(super) fn ticket_of(&mut self, component: Component) -> Ticket {
        let ticket = self.ticket();
        self.components.insert(ticket, component);
        ticket
    }

    /// Removes and returns the component of a ticket whose result has arrived.
    pub(crate) fn take_component(&mut self, ticket: Ticket) -> Option<Component> {
        self.components.remove(&ticket)
    }

    pub(crate) fn op(&mut self) -> OpId {
        let op = OpId(self.next_op);
        self.next_op += 1;
        op
    }

    /// Returns a random number from the node's seeded generator.
    pub(crate) fn random(&mut self) -> u64 {
        self.rng.random()
    }

    /// Returns a random number in `0..bound`, or 0 if `bound` is 0.
    pub(crate) fn random_below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.rng.random_range(0..bound) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_belongs_to_one_component_until_its_result_arrives() {
        let mut numbers = Numbers::new(1);
        let (nobodys, owned) = (numbers.ticket(), numbers.ticket_of(Component::AntiEntropy));
        assert_ne!(nobodys, owned);
        assert_eq!(numbers.take_component(nobodys), None);
        assert_eq!(numbers.take_component(owned), Some(Component::AntiEntropy));
        assert_eq!(numbers.take_component(owned), None);
    }
}
