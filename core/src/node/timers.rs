//! What a node wants to be woken for, and when.
//!
//! In: times that rooms set. Out: calls of those rooms once they have come. Absent: clocks; the shell wakes the node.

use super::Node;
use crate::anti_entropy::AntiEntropy;
use crate::event::Effects;
use crate::handoff::Hints;
use crate::id::Millis;
use crate::turn::Timer;

impl Node {
    /// When [`Event::TimerFired`] is next wanted; never again by a node that has fallen silent.
    pub fn next_deadline(&self) -> Option<Millis> {
        self.desk.timers.next().filter(|_| !self.membership.is_leaving())
    }

    pub(super) fn timers_fired(&mut self, now: Millis, effects: &mut Effects) {
        while let Some(timer) = self.desk.timers.take_due(now) {
            match timer {
                Timer::Plugin(op) => self
                    .enter_replica(now, effects, |room, turn, rooms| room.plugin_timed_out(turn, rooms, op)),
                Timer::Validate(op) => self.enter_writes(now, effects, |room, turn, sight| {
                    room.validation_timed_out(turn, sight, op)
                }),
                Timer::Tend => {
                    self.enter_replica(now, effects, |room, turn, rooms| room.tend_due(turn, rooms))
                }
                Timer::Write(op) => {
                    self.enter_writes(now, effects, |room, turn, sight| room.give_up(turn, sight, op))
                }
                Timer::Read(op) => {
                    self.enter_reads(now, effects, |room, turn, sight| room.timed_out(turn, sight, op))
                }
                Timer::Hedge(op) => self.enter_reads(now, effects, |room, turn, _| room.hedge(turn, op)),
                Timer::StandIn(op) => {
                    self.enter_writes(now, effects, |room, turn, sight| room.stand_ins_due(turn, sight, op))
                }
                Timer::Hints => self.enter_hints(now, effects, Hints::woken),
                Timer::Forward(op) => self.enter_coordinator(now, effects, |room, turn, sight| {
                    room.forward_timed_out(turn, sight, op)
                }),
                Timer::Gossip => self.gossip_period(now, effects),
                Timer::WriteBack => self.write_backs_due(now, effects),
                Timer::LoadLeaves => self.enter_anti_entropy(now, effects, |trees, turn, _| trees.load(turn)),
                Timer::AntiEntropy => self.enter_anti_entropy(now, effects, AntiEntropy::begin_round),
                Timer::Exchange => self.enter_anti_entropy(now, effects, AntiEntropy::check_round),
                Timer::Rescans => self.enter_anti_entropy(now, effects, AntiEntropy::go_on_rescanning),
                Timer::Budget => self.enter_anti_entropy(now, effects, AntiEntropy::go_on_sending),
                Timer::Scrub => {
                    let leaves_are_known = self.anti_entropy.is_loaded();
                    self.enter_scrub(now, effects, |scrub, turn, place| {
                        scrub.woken(turn, place, leaves_are_known)
                    });
                }
                Timer::Scan(op) => {
                    self.enter_scans(now, effects, |scans, turn, place| scans.woken(turn, place, op))
                }
                Timer::Census(op) => {
                    self.enter_census(now, effects, |room, turn, place| room.woken(turn, place, op))
                }
                Timer::Purge => self.purge_due(now, effects),
                Timer::Import => self.import_on(now, effects),
                Timer::Transfer => {
                    self.enter_transfers(now, effects, |room, turn, place, _| room.woken(turn, place))
                }
                Timer::Collect => self.collect_period(now, effects),
            }
        }
    }
}
