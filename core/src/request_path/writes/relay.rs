//! Replication to other datacenters: a state crosses to each of them once, through a relay.
//!
//! ```text
//!   coordinator ═══ WAN ═══▶ one reachable primary, the relay ─▶ the other primaries of its datacenter
//!        │                          └ keeps markers for those that are unreachable or silent
//!        ├ a write still waits after two round trips ─▶ sent to each primary directly, then to fallback replicas
//!        └ no primary of a datacenter is reachable, or answers ─▶ one marker for that datacenter
//! ```
//!
//! The other primaries acknowledge to the coordinator only if a write waits for them, which saves about a tenth of
//! the traffic of a 1 KiB value. `replication` counts the acknowledgements, and does the relay's part.
//!
//! Replayed hints and repairs are passed on in the same way as writes. A relay that is collecting a newer delete or
//! expired value passes on its own copy instead, because the older state could bring the value back.

use super::replication::Holders;
use super::{Action, Writes};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::model::target::Target;
use crate::protocol::event::Record;
use crate::protocol::message::Message;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::{StepContext, Timer};

/// The round-trip time that is assumed until one has been measured.
const UNMEASURED_ROUND_TRIP_MS: u64 = 300;

/// The progress of one state in the other datacenters.
pub(super) struct Relays {
    /// The relays of the datacenters from which no primary has acknowledged yet.
    silent: Vec<NodeId>,
    /// How long to wait for the replies to a message.
    timeout_ms: u64,
    /// When the replies are overdue, or `None` if nothing more will be sent.
    due: Option<Millis>,
    is_sent_directly: bool,
}

impl Relays {
    /// Sends a state to a relay in each other datacenter of `holders`. `awaited_ms` is set if a write waits for
    /// those datacenters, and says for how long. Also returns a primary of each unreachable datacenter.
    pub(super) fn send(
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        (target, record): (&Target, &Record),
        holders: &Holders,
        awaited_ms: Option<u64>,
    ) -> (Relays, Vec<NodeId>) {
        let mut remote: Vec<_> = holders.all(op).filter(|(node, _)| cluster_view.is_remote(*node)).collect();
        remote.sort_by_key(|(node, op)| {
            (!cluster_view.is_reachable(*node), op.is_none(), !cluster_view.is_up(*node))
        });
        let (mut silent, mut unreached, mut round_trip_ms) = (Vec::new(), Vec::new(), 0);
        while let Some(&(relay, op)) = remote.first() {
            remote.retain(|(node, _)| cluster_view.ring.are_remote(*node, relay));
            if !cluster_view.is_reachable(relay) {
                unreached.extend(op.map(|_| relay));
                continue;
            }
            let (plan, keyspace, key, record) =
                (ctx.plan, target.entry.id, target.key.clone(), record.clone());
            ctx.send(
                relay,
                match op.filter(|_| awaited_ms.is_some()) {
                    Some(op) => Message::Relay { plan, op, coordinator: None, keyspace, key, record },
                    None => Message::Replicate { plan, op, keyspace, key, record },
                },
            );
            silent.extend(op.map(|_| relay));
            let measured = cluster_view.membership.round_trip_ms(relay);
            round_trip_ms = round_trip_ms.max(measured.unwrap_or(UNMEASURED_ROUND_TRIP_MS));
        }
        let distance_ms = if !mutant!(ctx, RemoteFallbackTimer) { 2 * round_trip_ms } else { 0 };
        let timeout_ms = ctx.config.fallback_after_ms + distance_ms;
        // A short timeout leaves half of its time for the second attempt.
        let due = ctx.now.after(awaited_ms.map_or(timeout_ms, |left_ms| timeout_ms.min(left_ms / 2)).max(1));
        ctx.set_timer(due, Timer::Relay(op));
        (Relays { silent, timeout_ms, due: Some(due), is_sent_directly: false }, unreached)
    }

    /// Records that a node has stored the state.
    pub(super) fn acknowledged(&mut self, cluster_view: &ClusterView, node: NodeId) {
        self.silent.retain(|relay| cluster_view.ring.are_remote(*relay, node));
    }

    /// Returns whether some datacenter may still need a marker.
    pub(super) fn is_waiting(&self) -> bool {
        !self.silent.is_empty()
    }

    pub(super) fn clear_timer(&self, ctx: &mut StepContext, op: OpId) {
        self.due.into_iter().for_each(|at| ctx.clear_timer(at, Timer::Relay(op)));
    }
}

impl Writes {
    /// Handles the timeout of the replies from other datacenters.
    pub(crate) fn relays_due(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(replication) = self.replications.get_mut(&op) else { return };
        let Some(mut relays) = replication.relays.take() else { return };
        let (mut missing, is_awaited) = (replication.quorum.unheld(), replication.quorum.is_awaited());
        missing.retain(|node| is_awaited && cluster_view.is_remote(*node));
        let waits_again = if !missing.is_empty() && !std::mem::replace(&mut relays.is_sent_directly, true) {
            let target = &replication.target;
            for to in cluster_view.reachable(&missing) {
                let (keyspace, key, record) =
                    (target.entry.id, target.key.clone(), replication.record.clone());
                ctx.send(to, Message::Replicate { plan: ctx.plan, op: Some(op), keyspace, key, record });
            }
            true
        } else {
            let before = replication.quorum.fallbacks_asked();
            replication.cover(ctx, cluster_view, op, missing.into_iter());
            replication.quorum.fallbacks_asked() > before
        };
        relays.due = waits_again.then(|| ctx.now.after(relays.timeout_ms));
        match relays.due {
            Some(at) => ctx.set_timer(at, Timer::Relay(op)),
            None => {
                let mut markers = std::mem::take(&mut relays.silent);
                // A coordinating fallback replica has hints for every primary.
                markers.retain(|_| replication.quorum.primary_of(ctx.config.node).is_some());
                self.actions.push(Action::Mark(replication.target.clone(), markers));
            }
        }
        replication.relays = Some(relays);
        self.forget_if_over(ctx, op);
    }
}
