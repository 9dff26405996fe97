//! What this node does once in each period of gossip, in three steps. The keyspaces have their turn between the steps.
//!
//! ```text
//!   begin_period       the own heart beats; members are found suspect or down
//!   look_after_itself  the own clock is judged; what storage has refused is asked again
//!   end_period         gossip goes out; a tick is taken; what is known of the members is kept
//! ```
//!
//! In: time. Out: states of members, gossip, writes. Absent: when a member is late (`detector`).

use super::{Ask, MemberState, Membership, Peer};
use crate::event::{Durability, Effect, Notice};
use crate::id::{Millis, NodeId, PluginHash};
use crate::mutant::Mutant;
use crate::turn::{Owner, Timer, Turn};

/// A tick is taken after so long if anything was written meanwhile.
const TICK_MS: u64 = 10_000;
/// How often the time that members have been down is kept.
const DOWN_KEPT_MS: u64 = 60_000;

impl Membership {
    pub(super) fn beat_at(&mut self, turn: &mut Turn, at: Millis) {
        turn.clear_timer(self.due, Timer::Gossip);
        self.due = at;
        turn.set_timer(at, Timer::Gossip);
    }

    /// With each event: own time goes on. A clock that was put back must not stop the heart.
    pub(crate) fn look_at_clock(&mut self, turn: &mut Turn) {
        let period = turn.config.gossip_period_ms;
        if turn.mutant(Mutant::FlapsOnOwnPause) {
            return self.time.trust_clock(turn.now);
        }
        if self.time.look(turn.now, period) && self.due > turn.now.after(period) {
            self.beat_at(turn, turn.now.after(period));
        }
    }

    /// The own heart beats. Says whether this node hears so many members that it may have an absent one forgotten (R16).
    pub(crate) fn begin_period(&mut self, turn: &mut Turn) -> bool {
        self.beat_at(turn, turn.now.after(turn.config.gossip_period_ms));
        self.time.period_is_over();
        self.beat += 1;
        self.look_at_members(turn)
    }

    /// The second step of a period.
    pub(crate) fn look_after_itself(&mut self, turn: &mut Turn) {
        self.judge_clocks(turn);
        self.read_members_again(turn);
        self.store_identity_again(turn);
        if self.patience_is_over(turn.config.join_patience_ms) {
            self.leave_unvouched_actor(turn);
        }
    }

    /// The last step of a period. `ready`: the plugins that this node holds, compiled.
    pub(crate) fn end_period(&mut self, turn: &mut Turn, ready: Vec<PluginHash>) {
        self.try_to_join(turn);
        // Plugins that became ready since the last period, while others were still on their way.
        self.own_catalog_changed(turn, self.own.catalog, ready);
        self.gossip_with_some(turn);
        if self.stored
            && self.time.lived_ms() - self.ticked_ms >= TICK_MS
            && !self.arrival.is_joining()
            && self.is_kept()
        {
            self.stored = false;
            self.ticked_ms = self.time.lived_ms();
            self.bump_tick(turn);
        }
        if self.unkept && self.arrival.has_read() {
            self.unkept = false;
            let ticket = turn.ticket(Owner::Membership);
            self.write_records(turn, ticket, Vec::new(), Durability::Interval);
        }
    }

    fn look_at_members(&mut self, turn: &mut Turn) -> bool {
        let (lived_ms, multiplier) = (self.time.lived_ms(), self.time.multiplier());
        let patience = self.patience;
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        // One that is alone has lost the others, and they have not lost each other: it does not count their absence (R16).
        let may_forget = self.hears_majority() || turn.mutant(Mutant::MinorityForgets);
        for node in nodes {
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            let went_down = peer.detector.look(lived_ms, &patience, multiplier);
            self.counters.downs += u64::from(went_down);
            if peer.detector.state() == MemberState::Down && may_forget {
                peer.down_ms += patience.period_ms;
            }
            peer.unfilled_ms = peer.unfilled_ms.saturating_sub(patience.period_ms);
            self.state_may_differ(turn, node);
        }
        if lived_ms - self.down_kept_ms >= DOWN_KEPT_MS {
            self.down_kept_ms = lived_ms;
            let counts = |peer: &Peer| peer.down_ms > 0 || peer.unfilled_ms > 0;
            self.unkept |= self.peers.values().any(counts);
        }
        may_forget
    }

    /// Says so if a member's state is another than was last told.
    pub(super) fn state_may_differ(&mut self, turn: &mut Turn, node: NodeId) {
        let state = self.state_of(node);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let before = peer.told.replace(state);
        if before == Some(state) {
            return;
        }
        turn.effects.push(Effect::Notice(Notice::Member { node, state }));
        if before == Some(MemberState::Down) && self.is_reachable(node) {
            self.asks.push(Ask::Reachable(node));
        }
    }
}
