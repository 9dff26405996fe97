//! Brings an operator's order to the room that the order concerns.
//!
//! In: orders. Out: calls of rooms; how far a drain is. Absent: what each order means ([`crate::maintenance`]).

use super::Node;
use crate::id::Millis;
use crate::maintenance::{DrainView, Order};

impl Node {
    pub(crate) fn obey(&mut self, now: Millis, order: Order) {
        match order {
            Order::Drain => {
                if self.membership.drain.order() {
                    self.hints.hand_over(now, &mut self.desk.timers);
                }
            }
            Order::Serve => self.membership.drain.end(),
            Order::Repair => self.anti_entropy.repair_at_once(now, &mut self.desk.timers),
            Order::Rearm { keyspace } => self.resume_resolutions(now, &keyspace),
            Order::Pace { repair_bytes_per_s, scrub_bytes_per_s, transfer_bytes_per_s } => {
                self.desk.config.transfer_bytes_per_s = transfer_bytes_per_s;
                self.desk.config.repair_bytes_per_s = repair_bytes_per_s;
                self.desk.config.hint_rate_bytes_per_s = repair_bytes_per_s;
                self.desk.config.scrub_bytes_per_s = scrub_bytes_per_s;
            }
        }
    }

    /// Whether this node takes requests of clients.
    pub fn takes_requests(&self) -> bool {
        self.membership.is_serving() && !self.membership.drain.is_on()
    }

    /// Whether this node is drained. The shell then refuses clients that can ask another node; the requests of others are forwarded.
    pub fn is_drained(&self) -> bool {
        self.membership.drain.is_on()
    }

    /// None: it is not drained.
    pub fn drain(&self, now: Millis) -> Option<DrainView> {
        if !self.membership.drain.is_on() {
            return None;
        }
        let hints: Vec<_> = self.hints(now).into_iter().filter(|view| view.count > 0).collect();
        Some(DrainView {
            hints: hints.iter().map(|view| view.count).sum(),
            hints_for: hints.into_iter().map(|view| view.target).collect(),
            settled: self.hints.are_settled(|target| self.membership.drain.has_looked_through(target)),
        })
    }
}
