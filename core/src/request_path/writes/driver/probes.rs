//! Holds back an operation whose read went unanswered, until enough nodes answer to store it.
//!
//! A coordinator that is cut off would otherwise store attempts that it cannot replicate, while their clients retry
//! elsewhere. It probes every node that could acknowledge the write, and any reply counts, even a refusal or a late
//! reply to another read. So the probe asks for no more than the write needs anyway.
//!
//! An operation needs W answers, but at most R. Otherwise an operation at `ALL` would cost another round trip in a
//! healthy cluster, perhaps between datacenters. So nothing is held back if R or W is 1, and puts never are. A link
//! can also still fail between the read and the write.

use super::{Action, Pending, Step, Write, Writes};
use crate::base::id::{NodeId, OpId};
use crate::model::quorum::{Count, Scope};
use crate::model::request::Problem;
use crate::model::version::Digest;
use crate::protocol::message::ReadAnswer;
use crate::request_path::admitted::PreReadResult;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::writes::peer_reads::{ask, state_in};
use crate::runtime::step::StepContext;
use std::collections::BTreeSet;

/// What a write has heard from the replicas of its key.
pub(in crate::request_path::writes) struct Probe {
    /// The nodes that have answered, including this one.
    answered: BTreeSet<NodeId>,
    /// The digest of the state that the read found. A replica with that state does not send it.
    found: Digest,
}

impl Probe {
    /// Returns the probe that must follow a read, if too few nodes have answered that.
    pub(crate) fn after(read: &PreReadResult, cluster_view: &ClusterView, write: &Write) -> Option<Probe> {
        let needed = write.answers_needed(cluster_view) as usize;
        if read.replied.len() >= needed {
            return None;
        }
        let answered = BTreeSet::from_iter(read.replied.iter().copied().chain([cluster_view.config.node]));
        (answered.len() < needed).then(|| Probe { answered, found: read.state.digest() })
    }

    /// Returns the error for a write whose time has run out.
    pub(super) fn unmet(&self, cluster_view: &ClusterView, write: &Write) -> Problem {
        cluster_view.requirement(&write.target, write.need).unmet(self.answered.len() as u32)
    }
}

impl Write {
    /// Returns W, but at most R, so that a read that succeeds is always enough.
    fn answers_needed(&self, cluster_view: &ClusterView) -> u32 {
        let of_reads = Count::of_reads(&self.target.entry.settings).within(Scope::Local);
        let needed = |need| cluster_view.requirement(&self.target, need).needed;
        needed(self.need).min(needed(of_reads))
    }

    /// Returns the reachable nodes whose acknowledgements could count.
    fn possible_replicas(&self, cluster_view: &ClusterView) -> Vec<NodeId> {
        let primaries = cluster_view.requirement(&self.target, self.need).primaries;
        let mut nodes = Vec::from_iter(cluster_view.reachable(&primaries));
        if self.sloppy {
            nodes.extend(cluster_view.reachable_fallbacks(&self.target, &primaries));
        }
        nodes
    }
}

impl Writes {
    /// Asks the nodes that have not answered. This is repeated, because messages get lost and links come back.
    pub(super) fn send_probes(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let running = self.writes.get_mut(&op).and_then(|it| it.preparing());
        let (write, preparing) = running.expect("only a write without a dot probes");
        let probe = &self.probes[&op];
        for node in write.possible_replicas(cluster_view) {
            if !probe.answered.contains(&node) {
                ask(ctx, cluster_view, node, op, &write.target, probe.found);
            }
        }
        let again_at = ctx.now.after(ctx.config.fallback_after_ms.max(1));
        preparing.wait_for(ctx, op, Pending::Probe, Some(again_at));
    }

    /// Returns whether [`Writes::on_read_reply`] has any use for a reply to the read `op`.
    pub(crate) fn wants_read_reply(&self, op: OpId) -> bool {
        !self.probes.is_empty() || self.shared.full_reads.is_running(op)
    }

    /// Handles a peer's reply to a probe, to a full read, or to any other read of this node.
    pub(crate) fn on_read_reply(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        from: NodeId,
        read: OpId,
        answer: &ReadAnswer,
    ) {
        if let Some(action) = self.shared.full_reads.on_reply(ctx, cluster_view, from, read, answer) {
            self.actions.push(action);
        }
        let mut ready = Vec::new();
        for (op, probe) in &mut self.probes {
            let write = &self.writes.get(op).expect("a probe ends with its write").write;
            if probe.answered.contains(&from) || !write.possible_replicas(cluster_view).contains(&from) {
                continue;
            }
            if *op == read
                && let Some(state) = state_in(answer, &write.target)
            {
                let (target, destination) = (write.target.clone(), write.destination(ctx.config.node));
                self.actions.push(Action::Learn { target, destination, state });
            }
            probe.answered.insert(from);
            if probe.answered.len() >= write.answers_needed(cluster_view) as usize {
                ready.push(*op);
            }
        }
        for op in ready {
            self.probes.remove(&op);
            self.perform(ctx, cluster_view, op, Step::Load);
        }
    }
}
