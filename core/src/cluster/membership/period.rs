//! The work of each gossip period, in three steps. `MetadataService` runs between them.
//!
//! 1. `begin_period` advances this node's heartbeat, and marks members as suspect or down.
//! 2. `check_self` checks the clock for skew, and retries failed storage operations.
//! 3. `end_period` gossips, raises the tick, and stores the member records.

use super::{Action, MemberState, Membership, Peer};
use crate::base::id::{Millis, NodeId, PluginHash};
use crate::base::mutant::mutant;
use crate::protocol::event::{Durability, Effect, Notice};
use crate::runtime::step::{Component, StepContext, Timer};

/// The interval at which the tick is raised, if anything was written meanwhile.
const TICK_MS: u64 = 10_000;
/// How often the members' downtime is stored.
const STORE_DOWNTIME_MS: u64 = 60_000;

impl Membership {
    pub(super) fn schedule_heartbeat(&mut self, ctx: &mut StepContext, at: Millis) {
        ctx.clear_timer(self.due, Timer::Gossip);
        self.due = at;
        ctx.set_timer(at, Timer::Gossip);
    }

    /// Advances local time; called for each event. If the clock was set back, it reschedules the heartbeat.
    pub(crate) fn observe_clock(&mut self, ctx: &mut StepContext) {
        let period = ctx.config.gossip_period_ms;
        if mutant!(ctx, FlapsOnOwnPause) {
            return self.time.trust_clock(ctx.now);
        }
        if self.time.observe(ctx.now, period) && self.due > ctx.now.after(period) {
            self.schedule_heartbeat(ctx, ctx.now.after(period));
        }
    }

    /// Runs the first step of a period. Returns whether this node hears from enough members to propose
    /// forgetting an absent one (R16).
    pub(crate) fn begin_period(&mut self, ctx: &mut StepContext) -> bool {
        self.schedule_heartbeat(ctx, ctx.now.after(ctx.config.gossip_period_ms));
        self.time.end_period();
        self.beat += 1;
        self.poll_detectors(ctx)
    }

    /// Runs the second step of a period.
    pub(crate) fn check_self(&mut self, ctx: &mut StepContext) {
        self.check_clock_skew(ctx);
        self.read_members_again(ctx);
        self.retry_identity_write(ctx);
        if self.has_timed_out(ctx.config.join_timeout_ms) {
            self.replace_unvouched_actor(ctx);
        }
    }

    /// Runs the last step of a period. `ready` lists the plugins that are compiled on this node.
    pub(crate) fn end_period(&mut self, ctx: &mut StepContext, ready: Vec<PluginHash>) {
        self.try_to_join(ctx);
        // Announce plugins that became ready while others were still loading.
        self.announce_catalog(ctx, self.own.catalog, ready);
        self.gossip_with_some(ctx);
        if self.stored
            && self.time.local_ms() - self.ticked_ms >= TICK_MS
            && !self.join_state.is_joining()
            && self.is_boot_stored()
        {
            self.stored = false;
            self.ticked_ms = self.time.local_ms();
            self.bump_tick(ctx);
        }
        if self.records_dirty && self.join_state.has_read_records() {
            self.records_dirty = false;
            let ticket = ctx.ticket(Component::Membership);
            self.write_records(ctx, ticket, Vec::new(), Durability::Interval);
        }
    }

    fn poll_detectors(&mut self, ctx: &mut StepContext) -> bool {
        let (local_ms, multiplier) = (self.time.local_ms(), self.time.multiplier());
        let timeout = self.timeout;
        let nodes: Vec<NodeId> = self.peers.keys().copied().collect();
        // An isolated node must not count the others' downtime, because they may still reach each other
        // (R16).
        let may_forget = self.hears_majority();
        let partitioned = self.partitioned_datacenters();
        for node in nodes {
            let is_up = self.state_of(node) == MemberState::Up;
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            peer.up_ms = if is_up { peer.up_ms + timeout.period_ms } else { 0 };
            let went_down = peer.detector.poll(local_ms, &timeout, multiplier);
            self.counters.downs += u64::from(went_down);
            if peer.detector.state() == MemberState::Down
                && may_forget
                && !partitioned.contains(&peer.datacenter)
            {
                peer.down_ms += timeout.period_ms;
            }
            peer.unfilled_ms = peer.unfilled_ms.saturating_sub(timeout.period_ms);
            self.report_state_change(ctx, node);
        }
        if local_ms - self.downtime_stored_ms >= STORE_DOWNTIME_MS {
            self.downtime_stored_ms = local_ms;
            let counts = |peer: &Peer| peer.down_ms > 0 || peer.unfilled_ms > 0;
            self.records_dirty |= self.peers.values().any(counts);
        }
        may_forget
    }

    /// Emits a notice if a member's state has changed since the last one.
    pub(super) fn report_state_change(&mut self, ctx: &mut StepContext, node: NodeId) {
        let state = self.state_of(node);
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let before = peer.reported_state.replace(state);
        if before == Some(state) {
            return;
        }
        ctx.effects.push(Effect::Notice(Notice::Member { node, state }));
        if before == Some(MemberState::Down) && self.is_reachable(node) {
            self.actions.push(Action::Reachable(node));
        }
    }
}
