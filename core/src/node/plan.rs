//! Checks the plan version of data messages, and moves all components to a new plan.
//!
//! A data message is valid only under the plan (see `layout`) that it was sent with:
//!
//! ```text
//!   the sender's plan is newer ─▶ the message is parked until this node has the metadata
//!   the sender's plan is older ─▶ the sender is sent the metadata head, and retries within its client's timeout
//! ```

use super::Node;
use crate::base::id::{Millis, NodeId};
use crate::base::ring::PlanVersion;
use crate::protocol::event::Effects;
use crate::protocol::message::Message;
use crate::request_path::writes::Displaced;

impl Node {
    /// Returns the message if it is valid under the current plan. Otherwise parks or drops it.
    pub(super) fn check_plan(
        &mut self,
        now: Millis,
        from: NodeId,
        message: Message,
        effects: &mut Effects,
    ) -> Option<Message> {
        let own = self.node_services.plan;
        let Some(theirs) =
            message.plan().filter(|theirs| (*theirs, own) != (PlanVersion::FIRST, PlanVersion::FIRST))
        else {
            return Some(message);
        };
        if self.metadata_service.is_forked_from(from) {
            // After a fork, the same plan version may mean different members on the two nodes.
            return None;
        }
        if theirs != own
            && from != self.node_services.config.node
            && self.node_services.parked.should_send_head(now, from)
        {
            self.send_head(now, from, effects);
        }
        if theirs > own || self.transfers.removes_held_keys() {
            self.node_services.parked.park(now, from, message);
            return None;
        }
        // A forwarded request is routed by the receiver's plan.
        let counts = theirs == own || matches!(message, Message::Forward { .. });
        self.node_services.counters.other_plan += u64::from(!counts);
        counts.then_some(message)
    }

    /// Delivers the messages that this node sent to itself, and parked messages whose plan has arrived.
    pub(super) fn deliver_pending_messages(&mut self, now: Millis, effects: &mut Effects) {
        while !self.transfers.removes_held_keys()
            && let Some((from, message)) = self.node_services.parked.next(now, self.node_services.plan)
        {
            if self.membership.is_serving() {
                self.on_message(now, from, message, effects);
            }
        }
    }

    /// Moves all components to the new plan, if the metadata has one. Runs before any component acts on that
    /// plan.
    pub(super) fn follow_plan(&mut self, now: Millis, effects: &mut Effects) {
        let Some(has_other_holders) = self.metadata_service.take_replanning() else { return };
        self.node_services.plan = self.ring().version();
        if self.membership.is_member() {
            self.node_services.config.members.clone_from(&self.metadata_service.layout().members);
        }
        if has_other_holders {
            // An actor is either a primary or a fallback replica for a key, never both. Otherwise a later
            // span could claim dots that are stored elsewhere.
            self.membership.renew(&mut self.node_services.step_context(now, effects));
        }
        self.transfers.replan(has_other_holders);
        let keeps_proofs = !has_other_holders && self.anti_entropy.can_keep_proofs(&self.placement_now());
        self.anti_entropy.replan(keeps_proofs);
        if !keeps_proofs {
            self.membership.rebuilt_ranges = None;
        }
        self.hints.replan(now, &mut self.node_services.timers);
        self.enter_scrub(now, effects, |component, ctx, _| component.replan(ctx));
        self.enter_tombstone_gc(now, effects, |component, ctx, cluster_view| {
            component.replan(ctx, cluster_view, has_other_holders)
        });
        self.enter_coordinator(now, effects, |coordinator, ctx, _| coordinator.abandon_gatherings(ctx));
        let displaced = self
            .enter_writes(now, effects, |component, ctx, cluster_view| component.replan(ctx, cluster_view));
        self.enter_reads(now, effects, |component, ctx, cluster_view| component.replan(ctx, cluster_view));
        self.enter_proposer(now, effects, |component, ctx, cluster_view| component.replan(ctx, cluster_view));
        self.enter_census(now, effects, |component, ctx, place| component.replan(ctx, place));
        self.enter_scans(now, effects, |component, ctx, place| component.replan(ctx, place));
        for Displaced { origin, request, deadline } in displaced {
            self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                component.coordinate(ctx, cluster_view, origin, request, deadline)
            });
        }
        if self.membership.is_rebuilding() {
            self.round_at(now);
        }
    }
}
