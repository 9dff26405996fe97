//! Sends a state with new writes to the key's primaries or their fallback replicas, and collects the
//! acknowledgements.
//!
//! ```text
//!   each primary ─ reachable ──────────────▶ `Replicate` ─▶ counts once it is durable there
//!                └ unreachable, or silent ─▶ `Hint` to the next fallback replica or, if there is
//!                                            none, a local marker, which does not count
//! ```
//!
//! `quorum` decides which acknowledgements count and which fallback replica is next. Primaries in other
//! datacenters are reached through `relay`.

use super::driver::{Running, State};
use super::relay::Relays;
use super::{Action, Displaced, Writes};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::base::ring::WriteRole;
use crate::model::quorum::write::{Answer, WriteQuorum};
use crate::model::quorum::{QuorumTracker, Requirement, Verdict};
use crate::model::request::Acks;
use crate::model::target::Target;
use crate::model::version::{DotSet, KeyState, Siblings, codec};
use crate::protocol::event::Record;
use crate::protocol::message::Message;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Destination, Draft, SentDraft};
use crate::runtime::step::{StepContext, Timer};
use std::borrow::Cow;

/// A state that is being replicated.
pub(super) struct Replication {
    pub(super) target: Target,
    pub(super) record: Record,
    pub(super) quorum: WriteQuorum,
    /// When to send hints for the local replicas that have not replied, or `None` if no more will be sent.
    fallback_at: Option<Millis>,
    /// The progress in other datacenters, if the key has replicas there.
    pub(super) relays: Option<Box<Relays>>,
    /// Whether this node only passes on the state for a node in another datacenter.
    is_passed_on: bool,
}

impl Writes {
    /// Sends a draft's state and unsent writes to the other primaries or their fallback replicas.
    pub(crate) fn replicate(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &Draft,
        record: &Record,
    ) -> SentDraft {
        // A plan change may have made this fallback replica a holder since the dot was issued. Its hints do
        // not count as a primary's copy.
        let lacks_copy =
            draft.destination != Destination::Object && cluster_view.holds(ctx.config.node, &draft.target);
        let part = self.blind_writes_alone(draft).map(|part| codec::record(&KeyState::Causal(part)));
        let record = part.as_ref().unwrap_or(record);
        let (op, markers) = self.send(ctx, cluster_view, (&draft.target, record), &draft.unsent, lacks_copy);
        let is_whole = part.is_none();
        if draft.destination == Destination::Object {
            return SentDraft { replication: op, markers, is_whole };
        }
        SentDraft { replication: if lacks_copy { ctx.op() } else { op }, markers: Vec::new(), is_whole }
    }

    /// Returns a draft's unsent writes without the other siblings, if they are all new and blind. A write with a
    /// context travels with the whole state, because its context may cover versions that those siblings replaced.
    fn blind_writes_alone(&self, draft: &Draft) -> Option<Siblings> {
        let Some(KeyState::Causal(siblings)) = draft.state() else { return None };
        let is_plain = draft.destination == Destination::Object && draft.target.keeps_plain_siblings();
        if !is_plain || siblings.len() <= draft.unsent.len() {
            return None;
        }
        let mut seen = DotSet::new();
        for op in &draft.unsent {
            let Running { write, state: State::Replicating { applied_write, .. } } =
                &**self.writes.get(op)?
            else {
                return None;
            };
            let has_context = !write.seen().is_empty() || applied_write.seen.first_attempts() > 0;
            if has_context || write.earlier.is_some() || write.checked.is_some() {
                return None;
            }
            seen.join(&applied_write.issued.claim());
        }
        siblings.part(seen)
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
        let (op, own) = (ctx.op(), ctx.config.node);
        let (mut left_ms, mut trackers, mut awaits_remote) =
            (u64::MAX, Vec::with_capacity(writes.len()), false);
        for id in writes {
            let Some(Running { write, state }) = self.writes.get_mut(id).map(Box::as_mut) else { continue };
            let State::Replicating { replication, .. } = state else {
                unreachable!("a write is sent with its dot");
            };
            *replication = Some(op);
            let mut first = cluster_view.requirement(target, write.need);
            if mutant!(ctx, RemoteCountsAsLocal) {
                first = Requirement::of_any(first.needed, cluster_view.primaries(target).clone());
            }
            let second = cluster_view.second_requirement(target, write.need);
            let is_remote = |it: &Requirement| it.primaries.iter().any(|node| cluster_view.is_remote(*node));
            awaits_remote |= is_remote(&first) || second.iter().any(is_remote);
            trackers.push((*id, QuorumTracker::of(first, second, write.sloppy)));
            left_ms = left_ms.min(write.deadline.since(ctx.now));
        }
        let mut holders = Holders::of(cluster_view, target);
        let relays = cluster_view.replica_map(target).spans_datacenters().then(|| {
            let awaited_ms = awaits_remote.then_some(left_ms);
            Relays::send(ctx, cluster_view, op, (target, record), &holders, awaited_ms)
        });
        if relays.is_some() && !awaits_remote {
            holders.keep_local(cluster_view);
        }
        for (to, op) in holders.recipients(cluster_view, op).filter(|(to, _)| *to != own || to_self) {
            let (keyspace, key, record) = (target.entry.id, target.key.clone(), record.clone());
            ctx.send(to, Message::Replicate { plan: ctx.plan, op, keyspace, key, record });
        }
        let (relays, unreached) = relays.unzip();
        let fallback_at = ctx.now.after(ctx.config.fallback_after_ms.min(left_ms / 3).max(1));
        let replication = Replication {
            target: target.clone(),
            record: record.clone(),
            quorum: WriteQuorum::new(own, &holders.counted, trackers),
            fallback_at: Some(fallback_at),
            relays: relays.map(Box::new),
            is_passed_on: false,
        };
        let is_primary = replication.quorum.primary_of(own).is_some();
        let mut markers = self.track(ctx, cluster_view, op, replication, &holders.counted);
        markers.extend(unreached.into_iter().flatten().filter(|_| is_primary));
        (op, markers)
    }

    /// Sends a state from another datacenter to the other replicas in this one. They also acknowledge it to
    /// `coordinator`, if there is one. Returns the primaries that need a local marker.
    pub(crate) fn pass_on(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (target, record): (&Target, &Record),
        coordinator: Option<(NodeId, OpId)>,
    ) -> Vec<NodeId> {
        let (op, own, mut holders) = (ctx.op(), ctx.config.node, Holders::of(cluster_view, target));
        holders.keep_local(cluster_view);
        ctx.counters.relayed_states += 1;
        for (to, op) in holders.recipients(cluster_view, op).filter(|(to, _)| *to != own) {
            let (plan, keyspace, key, record) =
                (ctx.plan, target.entry.id, target.key.clone(), record.clone());
            ctx.send(
                to,
                match op.filter(|_| coordinator.is_some()) {
                    Some(op) => Message::Relay { plan, op, coordinator, keyspace, key, record },
                    None => Message::Replicate { plan, op, keyspace, key, record },
                },
            );
        }
        let replication = Replication {
            target: target.clone(),
            record: record.clone(),
            quorum: WriteQuorum::new(own, &holders.counted, Vec::new()),
            fallback_at: Some(ctx.now.after(ctx.config.fallback_after_ms)),
            relays: None,
            is_passed_on: true,
        };
        let markers = self.track(ctx, cluster_view, op, replication, &holders.counted);
        self.forget_if_over(ctx, op);
        markers
    }

    /// Starts to wait for the acknowledgements of a state that was sent to `primaries`. Returns those that need a
    /// local marker.
    fn track(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        mut replication: Replication,
        primaries: &[NodeId],
    ) -> Vec<NodeId> {
        let unreachable = primaries.iter().copied().filter(|node| !cluster_view.is_reachable(*node));
        let markers = replication.cover(ctx, cluster_view, op, unreachable);
        replication.fallback_at.into_iter().for_each(|at| ctx.set_timer(at, Timer::Fallback(op)));
        self.replications.insert(op, Box::new(replication));
        markers
    }

    /// Handles a plan change, which invalidates all acknowledgements so far.
    ///
    /// A write without a dot continues if this node's role for its key is unchanged, and is returned for
    /// routing otherwise. Each state in flight is sent again with the same dots, which clients do not notice.
    /// One that was only passed on is left to its coordinator.
    pub(crate) fn replan(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) -> Vec<Displaced> {
        let displaced = self.displace(ctx, cluster_view);
        for (former, replication) in self.replications.take_all() {
            replication.clear_timers(ctx, former);
            let Replication { target, record, quorum, is_passed_on, .. } = *replication;
            if is_passed_on {
                continue;
            }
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
        replication.relays.iter_mut().for_each(|relays| relays.acknowledged(cluster_view, node));
        self.count_durable(ctx, cluster_view, op, node);
        self.forget_if_over(ctx, op);
    }

    fn count_durable(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId, node: NodeId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        if replication.quorum.add_result(node, Answer::Durable) == Verdict::Met {
            while let Some((id, acks)) =
                self.replications.get_mut(&op).and_then(|it| it.quorum.take_met().next())
            {
                self.quorum_met(ctx, cluster_view, id, acks);
            }
        }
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

    /// Sends hints to fallback replicas for the local primaries that have not replied in time.
    pub(crate) fn fallbacks_due(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        debug_assert!(replication.fallback_at.is_some(), "a replication knows of its timer");
        let before = replication.quorum.fallbacks_asked();
        let silent = replication.quorum.unheld().into_iter().filter(|node| !cluster_view.is_remote(*node));
        let markers = replication.cover(ctx, cluster_view, op, silent);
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
    pub(super) fn forget_if_over(&mut self, ctx: &mut StepContext, op: OpId) {
        let Some(replication) = self.replications.get(&op) else { return };
        if replication.quorum.is_awaited()
            || (replication.fallback_at.is_some() && !replication.quorum.is_held_everywhere())
            || replication.relays.as_ref().is_some_and(|relays| relays.is_waiting())
        {
            return;
        }
        replication.clear_timers(ctx, op);
        self.replications.remove(&op);
    }
}

/// The nodes to which a state of a key is replicated.
pub(super) struct Holders<'a> {
    /// The primaries whose acknowledgements may count.
    pub(super) counted: Cow<'a, [NodeId]>,
    /// The nodes that are gaining the key, and for which nobody waits yet.
    pub(super) uncounted: Vec<NodeId>,
}

impl<'a> Holders<'a> {
    fn of(cluster_view: &ClusterView<'a>, target: &Target) -> Holders<'a> {
        let replica_map = cluster_view.replica_map(target);
        let first = replica_map.primaries(target.token);
        let mut holders = Holders { counted: Cow::Borrowed(first), uncounted: Vec::new() };
        if let Some((others, duty)) = replica_map.other_primaries(target.token) {
            let further = others.iter().copied().filter(|node| !first.contains(node));
            if duty == WriteRole::Quorum {
                holders.counted.to_mut().extend(further);
            } else {
                holders.uncounted.extend(further);
            }
        }
        holders
    }

    fn keep_local(&mut self, cluster_view: &ClusterView) {
        self.counted.to_mut().retain(|node| !cluster_view.is_remote(*node));
    }

    /// Returns all holders, each with the id under which it should acknowledge.
    pub(super) fn all(&self, op: OpId) -> impl Iterator<Item = (NodeId, Option<OpId>)> + Clone + '_ {
        let counted = self.counted.iter().map(move |node| (*node, Some(op)));
        counted.chain(self.uncounted.iter().map(|node| (*node, None)))
    }

    /// Like [`Holders::all`], for the reachable ones in this datacenter.
    fn recipients<'s>(
        &'s self,
        cluster_view: &'s ClusterView,
        op: OpId,
    ) -> impl Iterator<Item = (NodeId, Option<OpId>)> + 's {
        self.all(op).filter(|(node, _)| cluster_view.is_reachable(*node) && !cluster_view.is_remote(*node))
    }
}

impl Replication {
    fn clear_timers(&self, ctx: &mut StepContext, op: OpId) {
        self.fallback_at.into_iter().for_each(|at| ctx.clear_timer(at, Timer::Fallback(op)));
        self.relays.iter().for_each(|relays| relays.clear_timer(ctx, op));
    }

    /// Sends hints on behalf of the missing nodes. Returns the local primaries for which this node must store a
    /// marker instead.
    pub(super) fn cover(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        missing: impl Iterator<Item = NodeId>,
    ) -> Vec<NodeId> {
        let mut markers = Vec::new();
        for node in missing {
            let Some(primary) = self.quorum.primary_of(node) else { continue };
            let fallbacks = match self.quorum.is_sloppy() {
                true => cluster_view.reachable_fallbacks(&self.target, &[primary]),
                false => Vec::new(),
            };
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
                Verdict::Hopeless
                    if self.quorum.primary_of(ctx.config.node).is_some()
                        && !cluster_view.is_remote(primary) =>
                {
                    markers.push(primary)
                }
                Verdict::Hopeless | Verdict::Wait | Verdict::Met => {}
            }
        }
        markers
    }
}
