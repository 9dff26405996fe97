//! Chooses the node that coordinates a request, in every policy.
//!
//! A node that lacks the keyspace's plugin is the last choice among healthy ones. It can still be chosen, because it
//! may be the only one that a client can reach.

use crate::base::id::{Millis, NodeId};
use crate::base::uptime::Uptime;
use crate::cluster::membership::{HUNG_AFTER_MS, MemberState};
use crate::model::quorum::{Count, Requirement, Scope};
use crate::model::request::{Problem, Request};
use crate::request_path::admitted::Admitted;
use crate::request_path::class::{Class, Coordinators};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::runtime::step::StepContext;
use std::collections::BTreeMap;

/// How long requests avoid a coordinator that was slow to fail.
const AVOIDED_MS: u64 = 10_000;

/// The members that have recently failed to coordinate a request in time, and when they did.
///
/// A member may look healthy and yet finish nothing, for example because its disk or its plugins hang. Not every retry
/// says when its first attempt was sent, so this node must remember that itself.
#[derive(Default)]
pub(super) struct SlowNodes(BTreeMap<NodeId, Millis>);

impl SlowNodes {
    pub(super) fn avoid(&mut self, node: NodeId, now: Millis) {
        self.0.retain(|_, failed_at| is_recent(*failed_at, now));
        self.0.insert(node, now);
    }

    fn avoided_at(&self, now: Millis) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(move |(_, failed_at)| is_recent(**failed_at, now)).map(|(node, _)| *node)
    }
}

fn is_recent(failed_at: Millis, now: Millis) -> bool {
    (failed_at..failed_at.after(AVOIDED_MS)).contains(&now)
}

/// Which primary coordinates a request whose key has one coordinator.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Routing {
    /// The first one for a write, and any for a get.
    FirstPrimary,
    /// The first one, even for a get.
    ToProposer,
    AnyPrimary,
}

/// Another node that should coordinate a request.
#[derive(Clone, Copy)]
pub(super) struct Peer {
    pub(super) node: NodeId,
    /// The request's deadline in that node's uptime.
    pub(super) until: Option<Uptime>,
    /// Whether this node could coordinate the request too.
    pub(super) is_optional: bool,
}

/// The reasons not to choose a primary, gravest first. Among equals, the order on the ring decides.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Drawbacks {
    /// It may be dead, or paused for longer than the client's timeout.
    is_suspected: bool,
    is_far: bool,
    is_hung: bool,
    is_slow: bool,
    /// It refuses puts, which the others may still have a quorum for.
    is_full: bool,
    /// It can store and return values, but neither validate nor merge them.
    lacks_plugin: bool,
}

/// Returns the best coordinator of a request, or `None` if that is this node.
pub(super) fn best_coordinator(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    slow_nodes: &SlowNodes,
    admitted: &Admitted,
    request: &Request,
    class: Class,
    routing: Routing,
) -> Result<Option<Peer>, Problem> {
    let (own, membership, is_write) =
        (ctx.config.node, cluster_view.membership, request.operation.is_write());
    let (is_able, fallbacks) = own_role(cluster_view, admitted, is_write)?;
    let is_for_client = matches!(
        admitted.origin,
        Origin::Client { .. } | Origin::Scan { .. } | Origin::Watch { .. } | Origin::Feed { .. }
    );
    let has_timed_out = has_left_first_primary(ctx, cluster_view, admitted, request);
    let prefers_first = class.coordinators != Coordinators::Any && routing != Routing::AnyPrimary;
    let is_hindered = membership.is_hung(own) || only_others_can_merge(cluster_view, admitted);
    // Late retries must agree on the next proposer. Several would outbid each other, and so make more retries late.
    let may_take_over = has_timed_out && class.coordinators != Coordinators::One;
    let may_pass_on = (prefers_first && !may_take_over) || (is_hindered && routing != Routing::AnyPrimary);
    if is_able && !(is_for_client && may_pass_on) {
        return Ok(None);
    }
    let nobody = Problem::NotEnoughReplicas { needed: admitted.required.needed, reachable: 0, rebuilding: 0 };
    // Peers may disagree about which nodes are up, so a request is never forwarded twice under one plan.
    if !is_for_client
        && !matches!(admitted.origin, Origin::ConflictLog(_) | Origin::Peer { is_behind: true, .. })
    {
        return Err(nobody);
    }
    let mut avoided = Vec::new();
    if class.coordinators != Coordinators::Any {
        avoided.extend(slow_nodes.avoided_at(ctx.now));
    }
    if has_timed_out {
        avoided.extend(admitted.required.primaries.first());
    }
    let ranked = ranked_primaries(cluster_view, &avoided, admitted, class, is_write && !is_able);
    let until_ms = membership.running_ms_at(ctx.now, admitted.deadline);
    for node in ranked.into_iter().chain(fallbacks) {
        if node == own && is_able {
            return Ok(None);
        }
        if node == own || !cluster_view.is_reachable(node) {
            continue;
        }
        // A member must be able to reject a write that was delayed past its deadline.
        let until = membership.uptime_at(node, until_ms);
        if until.is_some() || !(is_write || is_able) {
            return Ok(Some(Peer { node, until, is_optional: is_able }));
        }
    }
    Err(nobody)
}

/// Returns what the round of a checked write needs, which decides its coordinator. Fails if its commit could not
/// reach enough replicas.
pub(super) fn for_round(cluster_view: &ClusterView, admitted: &Admitted) -> Result<Admitted, Problem> {
    own_role(cluster_view, admitted, true)?;
    let (need, target) = (Count::Majority.within(Scope::Global), admitted.target.clone());
    let required = cluster_view.requirement(&target, need);
    Ok(Admitted { target, need, sloppy: false, required, ..*admitted })
}

/// Returns whether this node lacks the key's plugin, and a primary of its datacenter can take over.
pub(super) fn only_others_can_merge(cluster_view: &ClusterView, admitted: &Admitted) -> bool {
    let lacks_plugin = |node| cluster_view.lacks_plugin(node, &admitted.target);
    let can_merge = |node: &NodeId| {
        !lacks_plugin(*node) && cluster_view.is_responsive(*node) && !cluster_view.is_remote(*node)
    };
    lacks_plugin(cluster_view.config.node) && admitted.required.primaries.iter().any(can_merge)
}

/// Returns whether a retry's client has probably given up on the key's first primary.
fn has_left_first_primary(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    admitted: &Admitted,
    request: &Request,
) -> bool {
    let (Some(ago_ms), Some(first)) = (request.retry_of_ms_ago, admitted.required.primaries.first()) else {
        return false;
    };
    // A client that fails over early may notice a silent node before this one does.
    let is_silent = request.store_by_ms.is_some()
        && ago_ms >= HUNG_AFTER_MS
        && cluster_view.membership.is_quiet(*first, ctx.now);
    // A node may also look healthy and yet finish nothing, for example because its plugins hang.
    is_silent || ago_ms >= ctx.config.timeout_ms
}

/// Returns a key's primaries, the best coordinator first. This node's only drawbacks can be a stalled disk and a
/// missing plugin.
pub(super) fn ranked_primaries(
    cluster_view: &ClusterView,
    avoided: &[NodeId],
    admitted: &Admitted,
    class: Class,
    needs_space: bool,
) -> Vec<NodeId> {
    let mut ranked = admitted.required.primaries.to_vec();
    ranked.sort_by_key(|node| {
        let is_hung = cluster_view.membership.is_hung(*node);
        let lacks_plugin = cluster_view.lacks_plugin(*node, &admitted.target);
        if *node == cluster_view.config.node {
            return Drawbacks { is_hung, lacks_plugin, ..Drawbacks::default() };
        }
        Drawbacks {
            is_hung,
            lacks_plugin,
            is_slow: avoided.contains(node),
            is_suspected: cluster_view.membership.state_of(*node) != MemberState::Up,
            is_far: cluster_view.is_remote(*node) && class.coordinators != Coordinators::One,
            is_full: needs_space && cluster_view.membership.full_disks.contains(node),
        }
    });
    ranked
}

/// Checks that enough replicas are reachable. Returns whether this node may coordinate the request, and the fallback
/// replicas that may.
pub(super) fn own_role(
    cluster_view: &ClusterView,
    admitted: &Admitted,
    is_write: bool,
) -> Result<(bool, Vec<NodeId>), Problem> {
    let Admitted { origin, ref target, need, sloppy, ref required, .. } = *admitted;
    let (own, primaries) = (cluster_view.config.node, &required.primaries);
    let fallbacks_of =
        |primaries| if sloppy { cluster_view.reachable_fallbacks(target, primaries) } else { Vec::new() };
    let check = |required: &Requirement, fallbacks: Vec<NodeId>| {
        let substitutes = cluster_view.substitutes(&required.primaries, fallbacks);
        required.check(cluster_view.reachable(&required.primaries).chain(substitutes.iter().copied()))
    };
    let second = is_write.then(|| cluster_view.second_requirement(target, need)).flatten();
    if let Some(second) = &second {
        check(second, fallbacks_of(&second.primaries))?;
    }
    let primaries_up = cluster_view.count_reachable(primaries);
    let (is_primary, is_forwarded) =
        (primaries.contains(&own), matches!(origin, Origin::Peer { is_behind: false, .. }));
    let may_fallback = !is_primary && (primaries_up == 0 || is_forwarded);
    // Usually all primaries are reachable.
    let is_short = (primaries_up as usize) < primaries.len() && check(required, Vec::new()).is_err();
    let fallbacks = if is_short || may_fallback { fallbacks_of(primaries) } else { Vec::new() };
    if is_short || primaries_up < required.needed {
        check(required, fallbacks.clone())?;
    }
    // A peer that cannot reach a primary has chosen this node as a fallback replica.
    let is_asked = is_forwarded && fallbacks.contains(&own);
    let is_first = primaries_up == 0 && fallbacks.first() == Some(&own);
    // A drained node is about to stop, so it coordinates for its own clients only if no other primary can.
    let is_up = |node: &NodeId| *node != own && cluster_view.is_up(*node);
    let passes_on = cluster_view.membership.drain.is_on()
        && matches!(origin, Origin::Client { .. })
        && primaries.iter().any(is_up);
    Ok(((is_primary && !passes_on) || is_asked || is_first, fallbacks))
}
