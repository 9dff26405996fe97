//! Connects hinted handoff to the node and runs its follow-up actions.

use super::Node;
use crate::base::id::Millis;
use crate::cluster::placement::Placement;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::{Effect, Effects};
use crate::protocol::message::{Message, ReadAnswer, Refusal};
use crate::runtime::step::StepContext;
use crate::services::handoff::{Action, HintView, Hints, Recipient};

impl Node {
    /// Returns the status of this node's hints, by target.
    pub fn hints(&self, now: Millis) -> Vec<HintView> {
        self.hints.views(now, |node| self.is_reachable(node))
    }

    /// Calls a hinted handoff handler, then runs the actions that it queued.
    pub(crate) fn enter_hints(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut Hints, &mut StepContext, &Placement),
    ) {
        let members = self.members_now();
        let (ring, metadata_service, copies) =
            (self.metadata_service.ring(), &self.metadata_service, &self.replica);
        let place =
            Placement { own: self.node_services.config.node, ring, metadata_service, copies, members };
        handler(&mut self.hints, &mut self.node_services.step_context(now, effects), &place);
        for action in self.hints.take_actions() {
            match action {
                Action::Gathered(wanted, state) => self.hints_gathered(now, wanted, state, effects),
                Action::Damaged(ranges) => self.on_damage(now, ranges, effects),
                Action::TellHead(to) => self.send_head(now, to, effects),
                Action::PassFinished(target) => self.membership.drain.mark_processed(target),
            }
        }
    }

    /// Delivers the result of reading a key's hints to its recipient.
    fn hints_gathered(
        &mut self,
        now: Millis,
        wanted: Recipient,
        result: Result<KeyState, String>,
        effects: &mut Effects,
    ) {
        match wanted {
            Recipient::Active(active) => self.enter_replica(now, effects, |component, ctx, components| {
                component.loaded(ctx, components, &active, result, 0)
            }),
            Recipient::Read(op) => self.enter_reads(now, effects, |component, ctx, cluster_view| {
                component.on_local_copy(ctx, cluster_view, op, result)
            }),
            Recipient::Peer { to, op, unless } => {
                let answer = match result {
                    Ok(state) if unless == Some(state.digest_of_versions()) => ReadAnswer::Same,
                    Ok(state) => ReadAnswer::State((!state.is_empty()).then(|| codec::record(&state))),
                    Err(_) => ReadAnswer::Refused(Refusal::Storage),
                };
                effects.push(Effect::Send {
                    to,
                    message: Message::ReadReply { plan: self.node_services.plan, op, answer },
                });
            }
        }
    }
}
