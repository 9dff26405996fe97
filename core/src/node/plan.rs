//! A message about keys counts only under the plan by which it was sent; and every room follows a new plan (E17).
//!
//! ```text
//!   the sender's plan is later   ─▶ the message waits here for the document
//!   the sender's plan is earlier ─▶ the sender is told the document, and asks again within its client's patience
//! ```
//!
//! In: messages, documents. Out: messages that count; work that begins again. Absent: what a plan is (`layout`).

use super::Node;
use crate::event::Effects;
use crate::id::{Millis, NodeId};
use crate::message::Message;
use crate::mutant::Mutant;
use crate::ring::PlanVersion;
use crate::writes::Displaced;

impl Node {
    /// The message, if it counts now.
    pub(super) fn under_plan(
        &mut self,
        now: Millis,
        from: NodeId,
        message: Message,
        effects: &mut Effects,
    ) -> Option<Message> {
        let own = self.desk.plan;
        let Some(theirs) =
            message.plan().filter(|theirs| (*theirs, own) != (PlanVersion::FIRST, PlanVersion::FIRST))
        else {
            return Some(message);
        };
        if self.keyspaces.is_forked_from(from) {
            // The two may mean other members by one number.
            return None;
        }
        if theirs != own && from != self.desk.config.node && self.desk.mail.is_time_to_tell(now, from) {
            self.tell_head(now, from, effects);
        }
        if theirs > own || self.transfers.removes_held_keys() {
            self.desk.mail.park(now, from, message);
            return None;
        }
        // A forwarded request is routed by the receiver's plan.
        let counts = theirs == own || matches!(message, Message::Forward { .. });
        self.desk.counters.other_plan += u64::from(!counts);
        (counts || self.desk.config.has(Mutant::OldStampCounted)).then_some(message)
    }

    /// Messages that this node has sent to itself arrive, and those that have waited for its plan.
    pub(super) fn deliver_mail(&mut self, now: Millis, effects: &mut Effects) {
        while !self.transfers.removes_held_keys()
            && let Some((from, message)) = self.desk.mail.next(now, self.desk.plan)
        {
            if self.membership.is_serving() {
                self.message(now, from, message, effects);
            }
        }
    }

    /// The keyspaces may have another plan. No room has decided anything by it yet.
    pub(super) fn follow_plan(&mut self, now: Millis, effects: &mut Effects) {
        let Some(has_other_holders) = self.keyspaces.take_replanning() else { return };
        self.desk.plan = self.ring().version();
        if self.membership.is_member() {
            self.desk.config.members.clone_from(&self.keyspaces.layout().members);
        }
        if has_other_holders && !self.desk.config.has(Mutant::DropKeepsActor) {
            // An actor is a key's primary or its stand-in, never both: a later span would claim dots that live elsewhere (E28).
            self.membership.renew(&mut self.desk.turn(now, effects));
        }
        self.transfers.replan(has_other_holders);
        self.anti_entropy.replan();
        self.hints.replan(now, &mut self.desk.timers);
        self.enter_scrub(now, effects, |room, turn, _| room.replan(turn));
        self.enter_fence(now, effects, |room, turn, sight| room.replan(turn, sight));
        let displaced = self.enter_writes(now, effects, |room, turn, sight| room.replan(turn, sight));
        self.enter_reads(now, effects, |room, turn, sight| room.replan(turn, sight));
        self.enter_census(now, effects, |room, turn, place| room.replan(turn, place));
        self.enter_scans(now, effects, |room, turn, place| room.replan(turn, place));
        for Displaced { origin, request, deadline } in displaced {
            self.enter_coordinator(now, effects, |room, turn, sight| {
                room.coordinate(turn, sight, origin, request, deadline)
            });
        }
        if self.membership.is_refilling() {
            self.round_at(now);
        }
    }
}
