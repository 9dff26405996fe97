//! The membership's door, for the parts of the node that are no rooms yet. None of these calls reads the time of its turn.

use super::Node;
use crate::event::{Effects, WriteOp};
use crate::id::{ActorId, Dot, Millis, NodeId, OpId};
use crate::moment::Moment;
use crate::request::Problem;
use crate::target::Target;
use crate::version::{DotSet, Stamp};
use bytes::Bytes;

impl Node {
    /// See [`Reports::key_too_large`](crate::turn::Reports::key_too_large).
    pub(crate) fn key_too_large(&mut self, target: &Target, size_bytes: usize, effects: &mut Effects) {
        self.desk.reports.key_too_large(target, size_bytes, &mut self.counters, effects);
    }

    pub(crate) fn linked(&self) -> impl Iterator<Item = NodeId> {
        self.membership.linked()
    }

    pub(crate) fn actor(&self) -> ActorId {
        self.membership.actor()
    }

    pub(crate) fn wall_time(&self, now: Millis) -> Millis {
        self.membership.wall_time(now)
    }

    pub(crate) fn may_order(&self, now: Millis) -> Result<(), i64> {
        self.membership.may_order(now)
    }

    pub(crate) fn patience_left(&self, until: Option<Moment>, ms: u64) -> Result<u64, Problem> {
        self.membership.patience_left(until, ms)
    }

    pub(crate) fn own_time_at(&self, now: Millis, at: Millis) -> u64 {
        self.membership.own_time_at(now, at)
    }

    pub(crate) fn moment_at(&self, node: NodeId, ms: u64) -> Option<Moment> {
        self.membership.moment_at(node, ms)
    }

    pub(crate) fn hold(&mut self, key: Bytes) {
        self.membership.hold(key)
    }

    pub(crate) fn register_stamped(&mut self, stamp: Stamp) -> Option<WriteOp> {
        self.membership.register_stamped(stamp)
    }

    pub(crate) fn mint(&mut self, effects: &mut Effects) -> Option<Dot> {
        self.membership.mint(&mut self.desk.turn(Millis(0), &self.config, &mut self.counters, effects))
    }

    pub(crate) fn mint_unnamed(&mut self, effects: &mut Effects) -> Dot {
        self.membership.mint_unnamed(&mut self.desk.turn(
            Millis(0),
            &self.config,
            &mut self.counters,
            effects,
        ))
    }

    pub(crate) fn observe(&mut self, incoming: &DotSet, known: &DotSet, effects: &mut Effects) {
        self.membership.observe(
            &mut self.desk.turn(Millis(0), &self.config, &mut self.counters, effects),
            incoming,
            known,
        )
    }

    pub(crate) fn observe_dot(&mut self, dot: Dot, effects: &mut Effects) {
        self.membership
            .observe_dot(&mut self.desk.turn(Millis(0), &self.config, &mut self.counters, effects), dot)
    }

    pub(crate) fn renew(&mut self, effects: &mut Effects) {
        self.membership.renew(&mut self.desk.turn(Millis(0), &self.config, &mut self.counters, effects))
    }

    /// Whether a write may still have a dot. It may have waited, or this process have stood still since it came, or an owner's key be
    /// another's: then it is refused, and nothing is stored.
    pub(crate) fn may_take_effect(&mut self, op: OpId, effects: &mut Effects) -> bool {
        let Some(writing) = self.writing.get(&op) else { return false };
        let is_late = self.membership.is_late(writing.until_ms);
        if is_late {
            self.counters.late += 1;
            self.write_failed(op, Problem::Late, effects);
        } else if self.is_of_lost_key(writing) {
            self.write_failed(op, Problem::Stale, effects);
            return false;
        }
        !is_late
    }
}
