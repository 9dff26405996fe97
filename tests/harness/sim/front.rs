//! The server's handling of a client request before `core` sees it. A drained node rejects clients that can
//! fail over, and writes from plain gRPC stubs get the `until` deadline that they do not send.

use super::bug::Bug;
use super::world::World;
use crate::properties::Check;
use merganser_core::base::id::ClientTicket;
use merganser_core::base::uptime::{HEARTBEAT_MS, Pauses, Uptime};
use merganser_core::model::request::{Outcome, Problem, Request};
use merganser_core::protocol::event::Event;

/// The server's heartbeat task. Past beats are replayed on demand, so that they need no events.
#[derive(Default)]
pub(super) struct Heartbeat {
    pauses: Pauses,
    next_ms: u64,
}

impl Heartbeat {
    /// Replays the beats that are due, then calls [`Pauses::observe`].
    fn observe(&mut self, running_ms: u64) -> u64 {
        while self.next_ms <= running_ms {
            self.pauses.observe(self.next_ms);
            self.next_ms += HEARTBEAT_MS;
        }
        self.pauses.observe(running_ms)
    }
}

impl World {
    /// Stops a node's heartbeat for `lasts_us`.
    pub(super) fn pause_heartbeat(&mut self, node: usize, lasts_us: u64) {
        let Some(process) = &mut self.machines[node].process else { return };
        let running_us = self.now_us - process.begun_us;
        process.heartbeat.observe(running_us / 1000);
        process.heartbeat.next_ms = (running_us + lasts_us) / 1000;
    }

    /// Handles a request that a node reads from its socket.
    pub(super) fn read_request(&mut self, node: usize, ticket: ClientTicket, mut request: Request) -> Check {
        let attempt = self.attempts.get(ticket.0 as usize);
        let is_stub = attempt.is_some_and(|attempt| self.is_stub(attempt.client));
        let machine = &mut self.machines[node];
        let Some(process) = &mut machine.process else { return Ok(()) };
        let is_drained = process.node.is_drained();
        if is_drained && !is_stub {
            let problem = Problem::NotServing { node: machine.member.clone() };
            return self.reply(node, ticket, Outcome::Failed(problem));
        }
        if let Some(timeout_ms) = request.timeout_ms.filter(|_| is_stub && request.operation.is_write()) {
            let running_ms = (self.now_us - process.begun_us) / 1000;
            let waited_ms = match self.options.bug {
                Some(Bug::PauseUnnoticed) => 0,
                _ => process.heartbeat.observe(running_ms),
            };
            let now = Uptime { running_ms, ..process.node.uptime() };
            request.until = Some(now.implied_until(waited_ms, timeout_ms));
            if waited_ms > timeout_ms {
                self.count("write of a stub outlasted by a pause");
            }
            if is_drained {
                self.count("write of a stub at a drained node");
            }
        }
        self.feed(node, Event::Client { ticket, request })
    }
}
