//! Dispatches an operator's commands for this node, and reports the progress of a drain. The commands are
//! defined in [`crate::base::maintenance`].

use super::Node;
use crate::base::id::Millis;
use crate::base::maintenance::{DrainView, Order};
use crate::protocol::event::Effects;
use crate::request_path::coordinator::Coordinator;

impl Node {
    pub(crate) fn on_order(&mut self, now: Millis, order: Order, effects: &mut Effects) {
        match order {
            Order::ReleaseWatches => self.enter_coordinator(now, effects, Coordinator::release_polls),
            Order::Drain => {
                self.enter_coordinator(now, effects, Coordinator::release_polls);
                if self.membership.drain.order() {
                    self.hints.hand_over(now, &mut self.node_services.timers);
                }
            }
            Order::Serve => self.membership.drain.end(),
            Order::Repair => self.anti_entropy.repair_now(now, &mut self.node_services.timers),
            Order::Rearm { keyspace } => self.resume_resolutions(now, &keyspace),
            Order::Pace { repair_bytes_per_s, scrub_bytes_per_s, transfer_bytes_per_s } => {
                self.node_services.config.transfer_bytes_per_s = transfer_bytes_per_s;
                self.node_services.config.repair_bytes_per_s = repair_bytes_per_s;
                self.node_services.config.hint_rate_bytes_per_s = repair_bytes_per_s;
                self.node_services.config.scrub_bytes_per_s = scrub_bytes_per_s;
            }
        }
    }

    /// Returns whether this node accepts client requests.
    pub fn accepts_requests(&self) -> bool {
        self.membership.is_serving() && !self.membership.drain.is_on()
    }

    /// Returns whether this node is drained. The server then rejects clients that can use another node, and
    /// the requests of other clients are forwarded.
    pub fn is_drained(&self) -> bool {
        self.membership.drain.is_on()
    }

    /// Returns the progress of the drain, or `None` if the node is not drained.
    pub fn drain(&self, now: Millis) -> Option<DrainView> {
        if !self.membership.drain.is_on() {
            return None;
        }
        let hints: Vec<_> = self.hints(now).into_iter().filter(|view| view.count > 0).collect();
        Some(DrainView {
            hints: hints.iter().map(|view| view.count).sum(),
            hints_for: hints.into_iter().map(|view| view.target).collect(),
            settled: self.hints.are_settled(|target| self.membership.drain.is_processed(target)),
        })
    }
}
