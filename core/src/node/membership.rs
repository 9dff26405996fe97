//! Opens the door of the membership, and carries out what that asks of other rooms.
//!
//! In: events for the membership; the shell's questions about this node and the members. Out: asks, to whom they concern. Absent: who
//! is there, and as whom.

use super::Node;
use crate::catalog::Protocol;
use crate::event::{Effect, Effects, Notice, WriteOp};
use crate::fence::Fence;
use crate::id::{ActorId, Dot, Millis, NodeId};
use crate::keyspaces::Keyspaces;
use crate::membership::{Ask, Life, MemberState, MemberView, Membership};
use crate::message::Message;
use crate::moment::Moment;
use crate::turn::Turn;
use std::collections::BTreeSet;

/// Keyspaces that one notice names.
const KEYSPACES_NAMED_MAX: usize = 16;

impl Node {
    /// Lets the membership do something, then carries out what it asks.
    pub(crate) fn enter_membership<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        visit: impl FnOnce(&mut Membership, &mut Turn) -> T,
    ) -> T {
        let result = visit(&mut self.membership, &mut self.desk.turn(now, effects));
        self.carry_out_of_membership(now, effects);
        result
    }

    pub(super) fn carry_out_of_membership(&mut self, now: Millis, effects: &mut Effects) {
        for ask in self.membership.asks() {
            match ask {
                Ask::Reachable(peer) => self.hints.may_go_home(now, &mut self.desk.timers, peer),
                Ask::DiskIsNew(peer) => {
                    self.anti_entropy.forget_proofs_of(peer);
                    effects.extend(self.all_replicas_empty(peer).map(Effect::Notice));
                }
                Ask::OwnDiskIsNew => self.anti_entropy.refill_begins(),
                Ask::Refill => self.round_at(now),
                Ask::Learned => self.members_are_ready(now, effects),
                Ask::TellHead(to) => self.tell_head(now, to, effects),
                Ask::IdentityIsDurable => {
                    self.enter_fence(now, effects, Fence::tick_is_durable);
                    self.enter_keyspaces(now, effects, Keyspaces::say_votes);
                    for active in self.membership.release_held() {
                        self.enter_replica(now, effects, |room, turn, rooms| room.work(turn, rooms, &active));
                    }
                }
                Ask::GoOn(rest) => self.enter_membership(now, effects, |room, turn| room.go_on(turn, rest)),
            }
        }
    }

    /// The notice that is due if the new disk of `peer` leaves some range with no replica that has kept its keys.
    fn all_replicas_empty(&self, peer: NodeId) -> Option<Notice> {
        let empty = self.membership.began_empty();
        let (mut nodes, mut copies) = (BTreeSet::new(), BTreeSet::new());
        for &n in self.keyspaces.copies() {
            for replicas in self.keyspaces.ring().territories(n).iter().map(|range| &range.primaries) {
                if replicas.contains(&peer) && replicas.iter().all(|node| empty.contains(node)) {
                    nodes.extend(replicas.iter());
                    copies.insert(n);
                }
            }
        }
        let affected = self.keyspaces.all().filter(|entry| copies.contains(&(entry.settings.n as usize)));
        let keyspaces = affected.take(KEYSPACES_NAMED_MAX).map(|entry| entry.name.clone()).collect();
        (!nodes.is_empty()).then_some(Notice::AllReplicasEmpty { nodes, keyspaces })
    }

    /// A period of gossip.
    pub(super) fn gossip_period(&mut self, now: Millis, effects: &mut Effects) {
        let may_forget = self.enter_membership(now, effects, Membership::begin_period);
        self.enter_membership(now, effects, Membership::look_after_itself);
        self.transfer_period(now, effects);
        self.enter_keyspaces(now, effects, |room, turn, membership| {
            room.period(turn, membership, may_forget)
        });
        self.members_are_ready(now, effects);
        let ready = self.keyspaces.ready();
        self.enter_membership(now, effects, |room, turn| room.end_period(turn, ready));
    }

    /// The very last write of a clean shutdown; None while anything is under way. Of a node that never served it proves
    /// nothing: no member has said that this disk is the newest, and its actor may be another boot's, from the same image.
    pub fn clean_marker(&self) -> Option<WriteOp> {
        let idle = self.replica.under_way() == 0 && self.writes.under_way() == 0;
        assert!(self.in_flight() > 0 || self.desk.load.is_idle(), "what was taken on was answered");
        // The actor is that of the plan in memory: a boot by an earlier plan takes another one.
        self.membership.clean_marker().filter(|_| idle && self.keyspaces.is_plan_durable())
    }

    /// How long the process has run, which never goes back, and what the wall clock says, which may. To be said before the events
    /// of a turn.
    pub fn time_is(&mut self, running_ms: u64, wall: Millis) {
        self.membership.time_is(running_ms, wall)
    }

    /// This node's own time.
    pub fn moment(&self) -> Moment {
        self.membership.moment()
    }

    /// The disk could not give the catalog: this node serves once it has a member's, however long that takes. It would
    /// take hints for hints of nothing, and damage for damage of nothing.
    pub fn lacks_catalog(&mut self) {
        self.membership.lacks_catalog()
    }

    /// Whether a process that has proven itself to be `peer`, in that session, and speaks `protocol`, may be linked: asked before
    /// [`crate::event::Event::Link`] says so. If not, this is to be sent to it before the connection is closed, and the link that
    /// there is stays.
    pub fn may_link(&mut self, peer: NodeId, session: u64, protocol: Protocol) -> Result<(), Box<Message>> {
        self.membership.may_link(peer, session, protocol)
    }

    /// The last dot that was issued; with counter 0 before the first.
    pub fn last_dot(&self) -> Dot {
        self.membership.last_dot()
    }

    /// Whether this disk came after another one and was not proven equal to the other replicas since (R17).
    pub fn is_refilling(&self) -> bool {
        self.membership.is_refilling()
    }

    /// What this node takes a member to be.
    pub fn state_of(&self, node: NodeId) -> MemberState {
        self.membership.state_of(node)
    }

    /// Whether messages of keys to `node` have a chance now; none has while this node does not serve.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.membership.is_reachable(node)
    }

    /// Whether what `node` says of keys counts here (R16).
    pub fn may_speak_of_keys(&self, node: NodeId) -> bool {
        self.membership.may_speak_of_keys(node)
    }

    /// All members, this one included, by name.
    pub fn members(&self, now: Millis) -> Vec<MemberView> {
        self.membership.views(&self.desk.config, now)
    }

    /// What a member last said of itself; of this node, what is durable.
    pub fn life_of(&self, node: NodeId) -> Option<&Life> {
        self.membership.life_of(node)
    }

    /// Whether the node of this actor has said that it never will be it again.
    pub fn is_dead_actor(&self, actor: ActorId) -> bool {
        self.membership.is_dead_actor(actor)
    }

    /// Whether a member was away for so long that what it has on its disk may not come back.
    pub fn is_forgotten(&self, node: NodeId) -> bool {
        self.membership.is_forgotten(node)
    }
}
