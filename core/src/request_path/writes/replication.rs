//! Sends a state with new writes to the key's primaries or their fallback replicas, and collects the
//! acknowledgements.
//!
//! ```text
//!   each primary ─ reachable ──────────────▶ `Replicate` ─▶ counts once it is durable there
//!                └ unreachable, or silent ─▶ `Hint` to the next fallback replica or, if there is
//!                                            none, a local marker, which does not count
//! ```
//!
//! `quorum` decides which acknowledgements count and which fallback replica is next.

use super::{Action, Awaits, Displaced, Writes};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::WriteRole;
use crate::model::quorum::write::{Answer, WriteQuorum};
use crate::model::quorum::{QuorumTracker, Verdict};
use crate::model::request::Acks;
use crate::model::target::Target;
use crate::protocol::event::Record;
use crate::protocol::message::Message;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::draft::{Destination, Draft};
use crate::runtime::step::{StepContext, Timer};
use std::borrow::Cow;
use std::cell::LazyCell;

/// A state that is being replicated.
pub(super) struct Replication {
    pub(super) target: Target,
    record: Record,
    quorum: WriteQuorum,
    /// When to send hints for the replicas that have not replied, or `None` if no more will be sent.
    fallback_at: Option<Millis>,
}

impl Writes {
    /// Sends a draft's state and unsent writes to the other primaries or their fallback replicas. Returns the
    /// id under which to acknowledge the local copy, and the primaries that need a local marker.
    pub(crate) fn replicate(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &Draft,
        record: &Record,
    ) -> (OpId, Vec<NodeId>) {
        // A plan change may have made this fallback replica a holder since the dot was issued. Its hints do
        // not count as a primary's copy.
        let lacks_copy =
            draft.destination != Destination::Object && cluster_view.holds(ctx.config.node, &draft.target);
        let (op, markers) = self.send(ctx, cluster_view, (&draft.target, record), &draft.unsent, lacks_copy);
        if draft.destination == Destination::Object {
            return (op, markers);
        }
        (if lacks_copy { ctx.op() } else { op }, Vec::new())
    }

    /// Sends a state under the current plan. With `to_self`, this node also receives it like any other
    /// primary.
    fn send(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (target, record): (&Target, &Record),
        writes: &[OpId],
        to_self: bool,
    ) -> (OpId, Vec<NodeId>) {
        let (op, own, first) = (ctx.op(), ctx.config.node, cluster_view.primaries(target));
        let other = cluster_view.ring.other_primaries(target.token, target.n());
        let is_counted = |duty| duty == WriteRole::Quorum && !mutant!(ctx, JoinWritesOldSetOnly);
        let second = other.filter(|(_, duty)| is_counted(*duty)).map(|(second, _)| second);
        let (mut timeout_ms, mut trackers) = (ctx.config.fallback_after_ms, Vec::with_capacity(writes.len()));
        for id in writes {
            let Some(write) = self.writes.get_mut(id) else { continue };
            let Awaits::Replicas { replication, .. } = &mut write.awaits else {
                unreachable!("a write is sent with its dot");
            };
            *replication = Some(op);
            let seen = if !mutant!(ctx, QuorumOfOwnView) {
                first.len()
            } else {
                cluster_view.count_reachable(first).max(1) as usize
            };
            let mut tracker = QuorumTracker::new(write.need.among(&first[..seen]), write.sloppy);
            if let Some(second) = second {
                tracker = tracker.with_joint(first.clone(), second.clone(), write.need.among_second(second));
            }
            tracker.counts_messages = mutant!(ctx, DuplicateAcksCounted);
            trackers.push((*id, tracker));
            timeout_ms = timeout_ms.min(write.deadline.since(ctx.now) / 3);
        }
        let mut places = Cow::Borrowed(&first[..]);
        let further =
            other.iter().flat_map(|(nodes, _)| nodes.iter().copied()).filter(|node| !first.contains(node));
        let counts_further = second.is_some() || mutant!(ctx, CopyCountsAsAck);
        if counts_further {
            places.to_mut().extend(further.clone());
        }
        let uncounted = further.filter(|_| !counts_further).map(|node| (node, None));
        for (to, op) in places.iter().map(|node| (*node, Some(op))).chain(uncounted) {
            if (to != own || to_self) && cluster_view.is_reachable(to) {
                let (keyspace, key, record) = (target.entry.id, target.key.clone(), record.clone());
                ctx.send(to, Message::Replicate { plan: ctx.plan, op, keyspace, key, record });
            }
        }
        let fallback_at = ctx.now.after(timeout_ms.max(1));
        let quorum = WriteQuorum::new(own, &places, trackers);
        let mut replication = Replication {
            target: target.clone(),
            record: record.clone(),
            quorum,
            fallback_at: Some(fallback_at),
        };
        let markers = replication.cover(
            ctx,
            cluster_view,
            op,
            places.iter().copied().filter(|node| !cluster_view.is_reachable(*node)),
        );
        ctx.set_timer(fallback_at, Timer::Fallback(op));
        self.replications.insert(op, Box::new(replication));
        if mutant!(ctx, AckWithoutOwnWrite) {
            self.acknowledged(ctx, cluster_view, op, own);
        }
        (op, markers)
    }

    /// Handles a plan change, which invalidates all acknowledgements so far.
    ///
    /// A write without a dot continues if this node's role for its key is unchanged, and is returned for
    /// routing otherwise. Each state in flight is sent again with the same dots, which clients do not notice.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) -> Vec<Displaced> {
        let (own, mut displaced) = (ctx.config.node, Vec::new());
        for (op, write) in self.writes.iter_mut() {
            let former =
                std::mem::replace(&mut write.primaries, cluster_view.primaries(&write.target).clone());
            let stays_primary = former.contains(&own) && write.primaries.contains(&own);
            let stays_fallback = former == write.primaries && !cluster_view.holds(own, &write.target);
            let is_own = matches!(write.origins.first(), Some(Origin::Owner | Origin::Collection));
            displaced
                .extend((!write.has_dot() && (is_own || !(stays_primary || stays_fallback))).then_some(*op));
        }
        let displaced = displaced.into_iter().flat_map(|op| self.hand_back(ctx, cluster_view, op)).collect();
        for (former, replication) in self.replications.take_all() {
            let Replication { target, record, quorum, fallback_at } = *replication;
            fallback_at.into_iter().for_each(|at| ctx.clear_timer(at, Timer::Fallback(former)));
            let writes: Vec<OpId> = quorum.awaited().collect();
            let (_, markers) = self.send(ctx, cluster_view, (&target, &record), &writes, true);
            self.actions.push(Action::Mark(target, markers));
        }
        displaced
    }

    /// Records that the durable state of `node` covers the writes of a replication.
    pub(crate) fn acknowledged(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        node: NodeId,
    ) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        if replication.quorum.add_result(node, Answer::Durable) == Verdict::Met {
            while let Some((id, acks)) =
                self.replications.get_mut(&op).and_then(|it| it.quorum.take_met().next())
            {
                self.quorum_met(ctx, cluster_view, id, acks);
            }
        }
        self.forget_if_over(ctx, op);
    }

    /// Handles a replica's rejection by trying the next fallback replica immediately.
    pub(crate) fn refused_by(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        node: NodeId,
    ) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        let markers = replication.cover(ctx, cluster_view, op, [node].into_iter());
        self.actions.push(Action::Mark(replication.target.clone(), markers));
    }

    /// Sends hints to fallback replicas for the primaries that have not replied in time.
    pub(crate) fn fallbacks_due(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        debug_assert!(replication.fallback_at.is_some(), "a replication knows of its timer");
        let before = replication.quorum.fallbacks_asked();
        let markers = replication.cover(ctx, cluster_view, op, replication.quorum.primaries().into_iter());
        // The new fallback replicas may fail to reply too.
        let again = replication.quorum.fallbacks_asked() > before && replication.quorum.is_awaited();
        replication.fallback_at = again.then(|| ctx.now.after(ctx.config.fallback_after_ms));
        if let Some(at) = replication.fallback_at {
            ctx.set_timer(at, Timer::Fallback(op));
        }
        self.actions.push(Action::Mark(replication.target.clone(), markers));
        self.forget_if_over(ctx, op);
    }

    /// Removes a write from the replication `op`, and returns the acknowledgements that it had.
    pub(super) fn leave_replication(&mut self, ctx: &mut StepContext, op: OpId, write: OpId) -> Option<Acks> {
        let acks = self.replications.get_mut(&op)?.quorum.give_up(write);
        self.forget_if_over(ctx, op);
        acks
    }

    /// Drops a replication once no write waits for it and no more hints need to be sent.
    fn forget_if_over(&mut self, ctx: &mut StepContext, op: OpId) {
        let Some(replication) = self.replications.get(&op) else { return };
        match replication.fallback_at {
            _ if replication.quorum.is_awaited() => return,
            Some(_) if !replication.quorum.is_held_everywhere() => return,
            Some(at) => ctx.clear_timer(at, Timer::Fallback(op)),
            None => {}
        }
        self.replications.remove(&op);
    }
}

impl Replication {
    /// Sends hints on behalf of the missing nodes. Returns the primaries for which this node must store a
    /// marker instead.
    fn cover(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        missing: impl Iterator<Item = NodeId>,
    ) -> Vec<NodeId> {
        let sloppy = self.quorum.is_sloppy();
        let fallbacks =
            LazyCell::new(
                || if sloppy { cluster_view.reachable_fallbacks(&self.target) } else { Vec::new() },
            );
        let mut markers = Vec::new();
        for node in missing {
            let Some(primary) = self.quorum.primary_of(node) else { continue };
            match self.quorum.add_result(node, Answer::Missing { fallbacks: &fallbacks }) {
                Verdict::Ask(to) => {
                    debug_assert_eq!(
                        self.quorum.primary_of(to),
                        Some(primary),
                        "a hint counts for its primary"
                    );
                    let (keyspace, key, record) =
                        (self.target.entry.id, self.target.key.clone(), self.record.clone());
                    ctx.send(
                        to,
                        Message::Hint { plan: ctx.plan, op, target: primary, keyspace, key, record },
                    );
                }
                // A coordinating fallback replica needs no marker, because its copy is a hint for every
                // primary.
                Verdict::Hopeless if self.quorum.primary_of(ctx.config.node).is_some() => {
                    markers.push(primary)
                }
                Verdict::Hopeless | Verdict::Wait | Verdict::Met => {}
            }
        }
        markers
    }
}
