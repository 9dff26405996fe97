//! The reads of the change feed, whose results must never be taken back.
//!
//! A consumer is told of a key again only when some replica stores a change. Such a read therefore differs from a
//! get in three ways:
//!
//! - It includes each replica whose log entry the consumer is about to pass. A state that only this replica holds
//!   may never be logged again, for example if it becomes the key's only replica. During a move, that includes
//!   the replicas that are only written, although they do not count for the quorum.
//! - It reads the disks, and waits until a quorum has stored the result. A state whose only disk is lost just
//!   vanishes, and no log would tell the consumer.
//! - If the local operands of a lattice are not joined, it fetches even the states that have the same digest.

use super::{Awaits, Read, Reads};
use crate::base::id::{NodeId, OpId};
use crate::model::catalog::Policy;
use crate::model::request::Problem;
use crate::protocol::event::Record;
use crate::protocol::message::{Message, Refusal};
use crate::request_path::admitted::{Admitted, Goal};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

/// What a read of the change feed tracks beyond its quorum.
#[derive(Clone)]
pub(super) struct Durable {
    /// The nodes that have logged a change of the key.
    loggers: Vec<NodeId>,
    /// Those of them that hold the key because of a move, but are not its primaries. Set when the read starts.
    moving_loggers: Vec<NodeId>,
    /// The primaries that are known to have stored the result.
    holders: Vec<NodeId>,
}

impl Read {
    /// Puts the loggers that hold the key at the end of the candidates, so that they are asked first.
    pub(super) fn prefer_loggers(&mut self, cluster_view: &ClusterView, candidates: &mut Vec<NodeId>) {
        let Some(durable) = &mut self.durable else { return };
        candidates.sort_by_key(|node| durable.loggers.contains(node));
        durable.moving_loggers.clear();
        for &node in &durable.loggers {
            if cluster_view.holds(node, &self.target) && !cluster_view.primaries(&self.target).contains(&node)
            {
                durable.moving_loggers.push(node);
                if node != cluster_view.config.node && !candidates.contains(&node) {
                    candidates.push(node);
                }
            }
        }
    }

    /// Returns the replicas that must be read, but do not count for the quorum.
    pub(super) fn moving_loggers(&self) -> &[NodeId] {
        self.durable.as_ref().map_or(&[], |durable| &durable.moving_loggers)
    }

    /// Returns whether a node would answer this read from its own copy, and not from hints.
    pub(super) fn reads_copy_of(&self, node: NodeId) -> bool {
        self.quorum.primaries.contains(&node) || self.moving_loggers().contains(&node)
    }

    /// Returns the replicas that must be read, and have not reported their state.
    pub(super) fn unread_loggers(&self) -> impl Iterator<Item = NodeId> {
        let loggers = self.durable.iter().flat_map(|durable| &durable.loggers).copied();
        loggers.filter(|node| self.reads_copy_of(*node) && self.quorum.digest_of(*node).is_none())
    }

    /// Returns whether a consumer would be left with a result that a busy plugin has caused. Other results are
    /// corrected when the plugin's answer is stored.
    pub(super) fn must_not_be_unresolved(&self) -> bool {
        let is_never_stored = matches!(self.target.entry.settings.policy, Policy::Resolver(_))
            && self.target.write_back_delay_ms().is_none();
        self.durable.is_some() && (is_never_stored || matches!(self.goal, Goal::Query { .. }))
    }

    /// Returns the error for a read that has its quorum, but lacks a logger or a repair.
    pub(super) fn lacks_replica(&self) -> Problem {
        let reachable = self.quorum.tracker.needed();
        Problem::NotEnoughReplicas { needed: reachable + 1, reachable, rebuilding: 0 }
    }

    fn is_stored(&self, cluster_view: &ClusterView) -> bool {
        let holders = self.durable.iter().flat_map(|durable| &durable.holders).copied();
        cluster_view.requirement(&self.target, self.need).missing(holders) == 0
    }
}

impl Reads {
    /// Begins a read for the change feed.
    pub(crate) fn begin_durable(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        goal: Goal,
        loggers: Vec<NodeId>,
    ) {
        let mut read = Read::new(ctx, cluster_view, admitted, goal);
        read.durable = Some(Box::new(Durable { loggers, moving_loggers: Vec::new(), holders: Vec::new() }));
        self.start_or_coalesce(ctx, read, false);
    }

    /// Sends the joined state to the primaries that may lack it, if the read must wait for them. Returns whether it
    /// must.
    pub(super) fn await_repairs(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        record: &Record,
    ) -> bool {
        let Some(read) = self.reads.get_mut(&op) else { return false };
        let Some(durable) = read.durable.as_mut() else {
            return false;
        };
        let digest = Some(read.merged.digest());
        let (holders, others): (Vec<NodeId>, Vec<NodeId>) =
            read.quorum.primaries.iter().partition(|node| read.quorum.digest_of(**node) == digest);
        durable.holders = holders;
        if read.is_stored(cluster_view) {
            return false;
        }
        if read.is_orphaned {
            // This node may have left the key's scope, and must then send no state.
            let problem = read.lacks_replica();
            self.fail(ctx, op, problem);
            return true;
        }
        read.awaits = Awaits::Repairs;
        for to in others {
            let (keyspace, key, record) = (read.target.entry.id, read.target.key.clone(), record.clone());
            ctx.send(to, Message::Replicate { plan: ctx.plan, op: Some(op), keyspace, key, record });
        }
        true
    }

    /// Returns whether acknowledgements with this id belong to a read.
    pub(crate) fn awaits_repairs(&self, op: OpId) -> bool {
        self.reads.get(&op).is_some_and(|read| read.awaits == Awaits::Repairs)
    }

    /// Handles a primary's acknowledgement of a repair.
    pub(crate) fn on_repaired(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, from): (OpId, NodeId),
        result: Result<(), Refusal>,
    ) {
        let Some(read) = self.reads.get_mut(&op) else { return };
        let Some(durable) = &mut read.durable else { return };
        // A state that is too large to be merged would stop the feed until a client has shrunk it.
        if matches!(result, Ok(()) | Err(Refusal::TooLarge)) && !durable.holders.contains(&from) {
            durable.holders.push(from);
        }
        if read.is_stored(cluster_view) {
            read.awaits = Awaits::View;
            self.conclude(ctx, cluster_view, op);
        }
    }
}
