//! Read-only cluster state for the request path, with queries that several components share.

use crate::base::id::{KeyspaceId, Millis, NodeId};
use crate::base::mutant::mutant;
use crate::base::ring::{Datacenter, PlanVersion, Primaries, ReplicaMap, Ring, Slot};
use crate::cluster::membership::{MemberState, Membership};
use crate::cluster::metadata::MetadataService;
use crate::cluster::placement::are_rebuilt;
use crate::model::catalog::{KeyspaceEntry, Protocol};
use crate::model::config::Config;
use crate::model::plugin::World;
use crate::model::quorum::{Need, Requirement, Scope};
use crate::model::request::{Problem, Request};
use crate::model::target::Target;
use crate::model::version::{Context, KeyState, Shown};
use crate::runtime::step::StepContext;
use crate::services::tombstone_gc::GcMarkers;
use bytes::Bytes;

/// Borrows the ring, metadata, membership and GC markers, read-only, for one handler call.
#[derive(Clone, Copy)]
pub(crate) struct ClusterView<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ring: &'a Ring,
    pub(crate) metadata_service: &'a MetadataService,
    pub(crate) membership: &'a Membership,
    pub(crate) gc_markers: &'a GcMarkers,
}

impl<'a> ClusterView<'a> {
    pub(crate) fn replica_map(&self, target: &Target) -> &'a ReplicaMap {
        self.metadata_service.replica_map(&target.entry)
    }

    /// Returns a key's primaries in all datacenters.
    pub(crate) fn primaries(&self, target: &Target) -> &'a Primaries {
        self.replica_map(target).primaries(target.token)
    }

    /// Returns which of a key's primaries a request needs, and how many.
    pub(crate) fn requirement(&self, target: &Target, need: Need) -> Requirement {
        need.among(self.replica_map(target).read_set(target.token), self.local_datacenter(need))
    }

    /// Returns what a write needs of a second set of primaries, while its key is moving.
    pub(crate) fn second_requirement(&self, target: &Target, need: Need) -> Option<Requirement> {
        let second = self.replica_map(target).second_set(target.token)?;
        Some(need.among_second(second, self.local_datacenter(need)))
    }

    fn local_datacenter(&self, need: Need) -> Datacenter {
        let other = if let Scope::LocalTo(node) = need.scope { self.ring.datacenter_of(node) } else { None };
        other.unwrap_or_else(|| self.membership.datacenter())
    }

    /// Returns whether a member is in another datacenter.
    pub(crate) fn is_remote(&self, node: NodeId) -> bool {
        self.ring.are_remote(self.config.node, node)
    }

    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        self.membership.is_reachable(node)
    }

    /// Returns those of these nodes that are reachable.
    pub(crate) fn reachable<'n>(&'n self, nodes: &'n [NodeId]) -> impl Iterator<Item = NodeId> + Clone + 'n {
        nodes.iter().copied().filter(|node| self.is_reachable(*node))
    }

    /// Returns how many of these nodes are reachable.
    pub(crate) fn count_reachable(&self, nodes: &[NodeId]) -> u32 {
        self.reachable(nodes).count() as u32
    }

    /// Returns a key's reachable fallback replicas in the datacenters of these primaries, nearest first. They may
    /// include this node.
    pub(crate) fn reachable_fallbacks(&self, target: &Target, primaries: &[NodeId]) -> Vec<NodeId> {
        let mut fallbacks = self.fallbacks(target, primaries);
        fallbacks.retain(|node| self.is_reachable(*node));
        fallbacks
    }

    /// Like [`ClusterView::reachable_fallbacks`], including the unreachable ones.
    pub(crate) fn fallbacks(&self, target: &Target, primaries: &[NodeId]) -> Vec<NodeId> {
        let replica_map = self.replica_map(target);
        let is_beside = |node: NodeId| primaries.iter().any(|primary| !self.ring.are_remote(node, *primary));
        let fallbacks = replica_map.fallbacks(target.token).iter().copied();
        fallbacks.filter(|node| replica_map.is_fallback(*node, target.token) && is_beside(*node)).collect()
    }

    /// Returns one of `fallbacks` for each unreachable primary, from its own datacenter, as far as there are any.
    pub(crate) fn substitutes(&self, primaries: &[NodeId], mut fallbacks: Vec<NodeId>) -> Vec<NodeId> {
        let unreachable = primaries.iter().filter(|primary| !self.is_reachable(**primary));
        let substitute = |primary: &NodeId| {
            let nearest = fallbacks.iter().position(|node| !self.ring.are_remote(*node, *primary))?;
            Some(fallbacks.remove(nearest))
        };
        unreachable.filter_map(substitute).collect()
    }

    /// Fails if this node's disk is full, or if too few replicas of a key have disk space for a value.
    pub(crate) fn check_disk_space(&self, target: &Target, need: Need, sloppy: bool) -> Result<(), Problem> {
        let full_disks = &self.membership.full_disks;
        if full_disks.is_empty() {
            return Ok(());
        }
        let disk_full = |node| Problem::DiskFull { node: self.metadata_service.names(std::iter::once(node)) };
        if full_disks.contains(&self.config.node) {
            return Err(disk_full(self.config.node));
        }
        for required in [Some(self.requirement(target, need)), self.second_requirement(target, need)] {
            let Some(required) = required else { continue };
            let Some(full) = required.primaries.iter().find(|node| full_disks.contains(node)) else {
                continue;
            };
            let mut replicas: Vec<NodeId> = self.reachable(&required.primaries).collect();
            if sloppy {
                replicas.extend(self.reachable_fallbacks(target, &required.primaries));
            }
            replicas.retain(|node| !full_disks.contains(node));
            if required.missing(replicas.iter().copied()) > 0 {
                return Err(disk_full(*full));
            }
        }
        Ok(())
    }

    /// Returns whether a node stores its own copy of a key: as a primary, a future primary, or a former one
    /// that still counts.
    pub(crate) fn holds(&self, node: NodeId, target: &Target) -> bool {
        self.replica_map(target).holds(node, target.token)
    }

    /// Returns whether this node must not store a key, because a membership change assigned it to other
    /// nodes.
    pub(crate) fn is_foreign(&self, target: &Target) -> bool {
        self.ring.version() != PlanVersion::FIRST && !self.holds(self.config.node, target)
    }

    /// Returns whether a node is reachable and not suspected of having failed.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.is_reachable(node) && self.membership.state_of(node) == MemberState::Up
    }

    /// Returns whether the key's keyspace has a plugin that a node is not known to have compiled.
    pub(crate) fn lacks_plugin(&self, node: NodeId, target: &Target) -> bool {
        let Some(plugin) = target.entry.settings.policy.plugin() else { return false };
        !self.metadata_service.has_module(self.config, self.membership, node, plugin.hash)
    }

    /// Returns whether a node is up, and does not hang.
    pub(crate) fn is_responsive(&self, node: NodeId) -> bool {
        self.is_up(node) && !self.membership.is_hung(node)
    }

    /// Returns whether a node hangs, while one of these primaries could take over from it.
    pub(crate) fn should_leave(&self, node: NodeId, primaries: &[NodeId]) -> bool {
        self.membership.is_hung(node) && primaries.iter().any(|primary| self.is_responsive(*primary))
    }

    /// Returns whether a key's absence here proves that this node never acknowledged it. That is not so while
    /// its slot is being rebuilt (R17). A read that `is_local` asks only about its datacenter's quorums.
    pub(crate) fn has_complete_data(&self, slot: (KeyspaceId, Slot), is_local: bool) -> bool {
        self.is_rebuilt(slot, is_local) || mutant!(self.config, RebuildingAnswers)
    }

    /// Returns whether a slot needs no rebuild or, if `is_local`, no more from this datacenter.
    pub(crate) fn is_rebuilt(&self, (keyspace, slot): (KeyspaceId, Slot), is_local: bool) -> bool {
        let ranges = self.membership.rebuilt_ranges.as_deref();
        !self.membership.is_rebuilding()
            || are_rebuilt(ranges, self.metadata_service, keyspace, (slot, slot), is_local)
    }

    /// Returns whether this node has recovered every vote on a key that it may have lost.
    pub(crate) fn has_all_votes(&self, target: &Target) -> bool {
        let (ranges, slot) = (self.membership.rebuilt_ranges.as_deref(), target.token.slot());
        !self.membership.is_rebuilding()
            || ranges
                .is_some_and(|ranges| ranges.cover(target.entry.id, self.replica_map(target), slot, slot))
    }

    /// Returns whether a keyspace is set to merge at write, and has a plugin that can.
    pub(crate) fn merges_at_write(&self, entry: &KeyspaceEntry) -> bool {
        let Some(plugin) = entry.settings.policy.plugin() else { return false };
        entry.settings.merge_at_write && self.metadata_service.world_of(plugin.hash) == Some(World::ThreeWay)
    }

    /// Fails if this node's clock may not order writes.
    pub(crate) fn check_clock_for_order(&self, ctx: &mut StepContext) -> Result<(), Problem> {
        self.membership.may_order(ctx.now).map_err(|ahead_ms| refuse_for_clock(ctx, ahead_ms))
    }

    /// Fails if this node's clock may not start a time to live.
    pub(crate) fn check_clock_for_ttl(&self, ctx: &mut StepContext) -> Result<(), Problem> {
        self.membership.may_start_ttl(ctx.now).map_err(|ahead_ms| refuse_for_clock(ctx, ahead_ms))
    }

    /// Returns the wall-clock time at which a request was sent. Its way here has used up part of its timeout.
    pub(crate) fn sent_at(&self, ctx: &StepContext, request: &Request, deadline: Millis) -> Millis {
        let timeout_ms = request.timeout_ms.unwrap_or(ctx.config.timeout_ms).min(ctx.config.timeout_ms_max);
        let under_way_ms = timeout_ms.saturating_sub(deadline.since(ctx.now));
        Millis(self.membership.wall_time(ctx.now).0.saturating_sub(under_way_ms))
    }

    /// Encodes and signs a context as a token for clients.
    pub(crate) fn context_token(&self, target: &Target, context: &Context) -> Bytes {
        let signer = self.metadata_service.token_signer();
        if self.merges_at_write(&target.entry) {
            return signer.sign(
                target.entry.id,
                &target.key,
                &Context { merges_at_write: true, ..context.clone() },
            );
        }
        signer.sign(target.entry.id, &target.key, context)
    }

    /// Returns the context token that covers everything that a state has seen, at the wall-clock time `now`.
    pub(crate) fn context_token_for_state(&self, target: &Target, state: &KeyState, now: Millis) -> Bytes {
        self.context_token(target, &Context::of_state(state, now, target.if_ancestors(|| Shown::Unknown)))
    }

    /// Returns the time of creation for a key whose predecessor had the time `earlier`. It is later whatever the clocks say,
    /// or 0 if no conflict log needs it.
    pub(crate) fn creation_after(&self, target: &Target, earlier: Millis, now: Millis) -> Millis {
        let is_needed = target.entry.settings.conflict_log_ms.is_some()
            && self.metadata_service.catalog().protocol() >= Protocol::V11;
        if is_needed { now.max(earlier.after(1)) } else { Millis(0) }
    }

    /// Verifies a client's context token and returns its context.
    pub(crate) fn verify_context_token(&self, target: &Target, token: &Bytes) -> Result<Context, Problem> {
        self.metadata_service.token_signer().open(target.entry.id, &target.key, token)
    }
}

fn refuse_for_clock(ctx: &mut StepContext, ahead_ms: i64) -> Problem {
    ctx.counters.clock_refused += 1;
    Problem::ClockSkew { node: ctx.config.own_name(), ahead_ms }
}
