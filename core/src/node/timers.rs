//! Dispatches due timers to the components that set them.
//!
//! The node has no clock. The driver sends [`Event::TimerFired`] at [`Node::next_deadline`].

use super::Node;
use crate::base::id::Millis;
use crate::protocol::event::Effects;
use crate::request_path::coordinator::Coordinator;
use crate::request_path::replica::Neighbours;
use crate::runtime::step::Timer;
use crate::services::anti_entropy::AntiEntropy;
use crate::services::handoff::Hints;

impl Node {
    /// Returns when the driver should next send [`Event::TimerFired`]. Always `None` once the node has
    /// stopped itself.
    pub fn next_deadline(&self) -> Option<Millis> {
        self.node_services.timers.next().filter(|_| !self.membership.is_leaving())
    }

    pub(super) fn timers_fired(&mut self, now: Millis, effects: &mut Effects) {
        while let Some(timer) = self.node_services.timers.take_due(now) {
            match timer {
                Timer::Plugin(op) => self.enter_replica(now, effects, |component, ctx, components| {
                    component.plugin_timed_out(ctx, components, op)
                }),
                Timer::WriteStep(op) => self.enter_writes(now, effects, |component, ctx, cluster_view| {
                    component.step_timed_out(ctx, cluster_view, op)
                }),
                Timer::Operands => self.enter_replica(now, effects, |component, ctx, components| {
                    component.process_due_operands(ctx, components)
                }),
                Timer::Write(op) => self.enter_writes(now, effects, |component, ctx, cluster_view| {
                    component.give_up(ctx, cluster_view, op)
                }),
                Timer::Read(op) => self.enter_reads(now, effects, |component, ctx, cluster_view| {
                    component.timed_out(ctx, cluster_view, op)
                }),
                Timer::Hedge(op) => {
                    self.enter_reads(now, effects, |component, ctx, _| component.hedge(ctx, op))
                }
                Timer::Fallback(op) => self.enter_writes(now, effects, |component, ctx, cluster_view| {
                    component.fallbacks_due(ctx, cluster_view, op)
                }),
                Timer::Relay(op) => self.enter_writes(now, effects, |component, ctx, cluster_view| {
                    component.relays_due(ctx, cluster_view, op)
                }),
                Timer::Hints => self.enter_hints(now, effects, Hints::woken),
                Timer::Forward(op) => self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.forward_due(ctx, cluster_view, op)
                }),
                Timer::Gossip => self.gossip_period(now, effects),
                Timer::WriteBack => self.write_backs_due(now, effects),
                Timer::LoadLeaves => self.enter_anti_entropy(now, effects, |trees, ctx, _| trees.load(ctx)),
                Timer::AntiEntropy => self.begin_repair_rounds(now, effects),
                Timer::Exchange => self.enter_anti_entropy(now, effects, AntiEntropy::check_rounds),
                Timer::Rescans => self.enter_anti_entropy(now, effects, AntiEntropy::poll_rescans),
                Timer::Budget => self.enter_anti_entropy(now, effects, AntiEntropy::resume_sending),
                Timer::Scrub => {
                    let leaves_are_known = self.anti_entropy.is_loaded();
                    self.enter_scrub(now, effects, |scrub, ctx, place| {
                        scrub.woken(ctx, place, leaves_are_known)
                    });
                }
                Timer::Scan(op) => {
                    self.enter_scans(now, effects, |scans, ctx, place| scans.woken(ctx, place, op))
                }
                Timer::Census(op) => {
                    self.enter_census(now, effects, |component, ctx, place| component.woken(ctx, place, op))
                }
                Timer::ConflictSweep => {
                    self.enter_writes_with_trees(now, effects, |component, ctx, cluster_view, trees| {
                        component.write_backs.continue_sweep(ctx, cluster_view, trees)
                    })
                }
                Timer::ConflictLog(op) => self.enter_coordinator(now, effects, |component, ctx, _| {
                    component.log_row_written(ctx, op, false)
                }),
                Timer::AllCopies(op) => {
                    self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                        component.end_gathering(ctx, cluster_view, op)
                    })
                }
                Timer::Watch(op) => self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.poll_timed_out(ctx, cluster_view, op)
                }),
                Timer::Feed(op) => self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.feed_due(ctx, cluster_view, op)
                }),
                Timer::WatchQueue => self.enter_coordinator(now, effects, Coordinator::continue_queued_polls),
                Timer::Subscriptions => self.enter_coordinator(now, effects, Coordinator::check_watches),
                Timer::AtomicRequest(op) => {
                    self.enter_proposer(now, effects, |component, ctx, _| component.timed_out(ctx, op))
                }
                Timer::AtomicRound(op) => {
                    self.enter_proposer(now, effects, |component, ctx, cluster_view| {
                        component.round_due(ctx, cluster_view, op)
                    })
                }
                Timer::OpenProposals => self.enter_replica(now, effects, |component, ctx, components| {
                    component.settle_open_proposals(ctx, &components.cluster_view())
                }),
                Timer::Purge => self.purge_due(now, effects),
                Timer::Import => self.continue_import(now, effects),
                Timer::Transfer => {
                    self.enter_transfers(now, effects, |component, ctx, place, _| component.woken(ctx, place))
                }
                Timer::Collect => self.collect_period(now, effects),
            }
        }
    }
}
