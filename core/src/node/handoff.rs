//! Opens the door of hinted handoff, and carries out what that asks of other rooms.
//!
//! In: events for it. Out: what it sees of the cluster, and its asks to whom they concern. Absent: what is kept, and when it goes home.

use super::Node;
use crate::event::{Effect, Effects};
use crate::handoff::{Ask, HintView, Hints, Recipient};
use crate::id::Millis;
use crate::message::{Message, ReadAnswer, Refusal};
use crate::placement::Placement;
use crate::turn::Turn;
use crate::version::{KeyState, codec};

impl Node {
    /// The hints that this node keeps, by target.
    pub fn hints(&self, now: Millis) -> Vec<HintView> {
        self.hints.views(now, |node| self.is_reachable(node))
    }

    /// Lets hinted handoff do something, then carries out what it asks.
    pub(crate) fn enter_hints(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Hints, &mut Turn, &Placement),
    ) {
        let members = self.members_now();
        let (ring, keyspaces, copies) = (self.keyspaces.ring(), &self.keyspaces, &self.replica);
        let place = Placement { own: self.desk.config.node, ring, keyspaces, copies, members };
        visit(&mut self.hints, &mut self.desk.turn(now, effects), &place);
        for ask in self.hints.asks() {
            match ask {
                Ask::Gathered(wanted, state) => self.hints_gathered(now, wanted, state, effects),
                Ask::Damaged(ranges) => self.damage_told(now, ranges, effects),
                Ask::TellHead(to) => self.tell_head(now, to, effects),
                Ask::LookedThrough(target) => self.membership.drain.looked_through(target),
            }
        }
    }

    /// What is kept of a key as hints is known, or why not.
    fn hints_gathered(
        &mut self,
        now: Millis,
        wanted: Recipient,
        result: Result<KeyState, String>,
        effects: &mut Effects,
    ) {
        match wanted {
            Recipient::Active(active) => self.enter_replica(now, effects, |room, turn, rooms| {
                room.loaded(turn, rooms, &active, result, 0)
            }),
            Recipient::Read(op) => {
                self.enter_reads(now, effects, |room, turn, sight| room.own_copy(turn, sight, op, result))
            }
            Recipient::Peer { to, op, unless } => {
                let answer = match result {
                    Ok(state) if unless == Some(state.digest()) => ReadAnswer::Same,
                    Ok(state) => ReadAnswer::State((!state.is_empty()).then(|| codec::record(&state))),
                    Err(_) => ReadAnswer::Refused(Refusal::Storage),
                };
                effects.push(Effect::Send {
                    to,
                    message: Message::ReadReply { plan: self.desk.plan, op, answer },
                });
            }
        }
    }
}
