//! The replicas of a keyspace: in each of its datacenters, and on both sides of a change.
//!
//! A key's primaries are those of each datacenter's ring, one datacenter after another. A change of the members
//! or of the replication factor has two such placements. In each arc one is read, and the primaries of the other
//! may be written too.
//!
//! Fallback replicas come from the first placement throughout, and exclude the primaries of both.
//! `layout::moving` decides which one is read when, and explains why that is safe.

use super::arc::SECTOR_SLOTS;
use super::preference::Territories;
use super::{
    Arcs, Datacenter, LocalRing, Primaries, ReplicationFactor, Ring, RingArc, RingToken, Scope, Slot,
    Territory,
};
use crate::id::NodeId;
use std::sync::{Arc, OnceLock};

/// The progress of the keys from one ring to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Transition {
    /// The arcs in which the next ring is read.
    pub reads_next: Arcs,
    /// The arc in which a write needs a quorum in both rings.
    pub joint: Option<RingArc>,
    /// Whether the keys are moving back to the first ring.
    pub leads_back: bool,
}

/// The role in a write of the primaries of the ring that is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteRole {
    /// They are sent a copy, but nobody waits for them.
    Copy,
    /// The write needs a quorum of them too.
    Quorum,
}

/// Consecutive slots that have the same primaries in each of the two rings.
pub struct Overlap<'a> {
    /// The first slot.
    pub first: Slot,
    /// The last slot, inclusive.
    pub last: Slot,
    /// The primaries in the ring that is read.
    pub read: &'a Primaries,
    /// The primaries in the other ring, or the same as `read` if that ring is not written.
    pub other: &'a Primaries,
    /// The role of `other` in writes, if they are written.
    pub duty: Option<WriteRole>,
}

impl Overlap<'_> {
    /// Returns whether some node gains or loses these slots.
    pub fn moves(&self) -> bool {
        self.read.len() != self.other.len() || self.read.iter().any(|node| !self.other.contains(node))
    }
}

/// A replication factor, and the one that a change leads to. Keyspaces that agree in both have the same
/// [`ReplicaMap`].
pub type Factors = (ReplicationFactor, Option<ReplicationFactor>);

/// The nodes that hold each slot of a keyspace under one plan.
#[derive(Clone, Debug)]
pub struct ReplicaMap {
    factors: Factors,
    first: Side,
    next: Option<(Side, Transition)>,
    spans_datacenters: bool,
}

/// The placement before or after a change.
#[derive(Clone, Debug)]
struct Side {
    /// The ring and the number of copies of each datacenter. Never empty.
    parts: Vec<(Arc<LocalRing>, usize)>,
    /// For several datacenters, their combined territories, computed on first use.
    combined: OnceLock<Territories>,
    fallbacks_max: usize,
}

/// The primaries of one slot, on one side of a change.
#[derive(Clone, Copy)]
pub struct ReplicaSet<'a> {
    side: &'a Side,
    slot: Slot,
    /// Whether the keyspace has replicas in several datacenters, on both sides of a change together.
    pub spans_datacenters: bool,
}

/// The part of a [`ReplicaSet`] that is in one datacenter.
#[derive(Clone, Copy)]
pub struct LocalReplicas<'a> {
    /// The datacenter.
    pub datacenter: Datacenter,
    /// The slot's primaries there.
    pub primaries: &'a Primaries,
    /// All members of the datacenter.
    pub members: &'a Arc<[NodeId]>,
}

impl Side {
    fn new(ring: &Ring, factor: &ReplicationFactor, fallbacks_max: usize) -> Side {
        let part = |(datacenter, n)| {
            let local = ring.local_ring(datacenter)?;
            Some((local.clone(), n as usize))
        };
        let mut parts: Vec<_> = factor.iter().filter_map(part).collect();
        if parts.is_empty() {
            parts.push((Arc::new(LocalRing::new(factor.first(), Vec::new())), 0));
        }
        Side { parts, combined: OnceLock::new(), fallbacks_max }
    }

    fn territories(&self) -> &Territories {
        match &self.parts[..] {
            [(only, n)] => only.walked(*n),
            parts => self.combined.get_or_init(|| {
                let parts: Vec<&Territories> = parts.iter().map(|(local, n)| local.walked(*n)).collect();
                Territories::combine(&parts, self.fallbacks_max)
            }),
        }
    }
}

impl<'a> ReplicaSet<'a> {
    /// Returns the primaries of all datacenters.
    pub fn primaries(self) -> &'a Primaries {
        &self.side.territories().at(self.slot).primaries
    }

    /// Returns the primaries of each datacenter, in the keyspace's order.
    pub fn by_datacenter(self) -> impl Iterator<Item = LocalReplicas<'a>> {
        self.side.parts.iter().map(move |part| self.local(part))
    }

    /// Returns the primaries that serve local requests from a datacenter: its own or, if it has none, those of
    /// the first datacenter.
    pub fn serving(self, datacenter: Datacenter) -> LocalReplicas<'a> {
        let parts = &self.side.parts;
        self.local(parts.iter().find(|(local, _)| local.datacenter == datacenter).unwrap_or(&parts[0]))
    }

    fn local(self, (local, n): &'a (Arc<LocalRing>, usize)) -> LocalReplicas<'a> {
        let primaries = &local.walked(*n).at(self.slot).primaries;
        LocalReplicas { datacenter: local.datacenter, primaries, members: &local.ids }
    }
}

impl Ring {
    /// Returns the replicas of a keyspace that has `factor` and, if the change in progress alters that, is to have
    /// `next_factor`.
    pub fn replica_map(
        &self,
        factor: ReplicationFactor,
        next_factor: Option<ReplicationFactor>,
    ) -> ReplicaMap {
        let next_factor = next_factor.filter(|next| self.next.is_some() && *next != factor);
        let first = Side::new(self, &factor, self.fallbacks_max);
        let next = self.next().map(|(ring, passage)| {
            (Side::new(ring, next_factor.as_ref().unwrap_or(&factor), self.fallbacks_max), *passage)
        });
        let mut parts = first.parts.iter().chain(next.iter().flat_map(|(side, _)| &side.parts));
        let spans_datacenters = parts.any(|(local, _)| local.datacenter != first.parts[0].0.datacenter);
        ReplicaMap { factors: (factor, next_factor), first, next, spans_datacenters }
    }

    /// Returns whether this ring and `other` give `token` the same primaries, and the same first `fallbacks` fallback
    /// replicas in each datacenter, all in the same order. The ring that either is moving to is ignored.
    pub fn has_same_replicas(
        &self,
        other: &Ring,
        factor: &ReplicationFactor,
        fallbacks: usize,
        token: RingToken,
    ) -> bool {
        let slot = token.slot();
        for (datacenter, n) in factor.iter() {
            let (Some(ours), Some(theirs)) = (self.local_ring(datacenter), other.local_ring(datacenter))
            else {
                return false;
            };
            let (ours, theirs) = (ours.walked(n as usize), theirs.walked(n as usize));
            let has_same_fallbacks =
                ours.fallbacks(slot).iter().take(fallbacks).eq(theirs.fallbacks(slot).iter().take(fallbacks));
            if !has_same_fallbacks || ours.at(slot).primaries != theirs.at(slot).primaries {
                return false;
            }
        }
        true
    }

    /// Returns the ring of a datacenter, if any of its members holds keys.
    fn local_ring(&self, datacenter: Datacenter) -> Option<&Arc<LocalRing>> {
        self.locals.iter().find(|it| it.datacenter == datacenter && it.holders > 0)
    }
}

impl ReplicaMap {
    /// Returns the replication factor, and the one that a change leads to.
    pub fn factors(&self) -> &Factors {
        &self.factors
    }

    /// Returns the replication factor. During a change it is the former one.
    pub fn factor(&self) -> &ReplicationFactor {
        &self.factors.0
    }

    /// Returns the replication factor that a change leads to, if it differs.
    pub fn next_factor(&self) -> Option<&ReplicationFactor> {
        self.factors.1.as_ref()
    }

    /// Returns whether there are replicas in several datacenters, on both sides of a change together.
    pub fn spans_datacenters(&self) -> bool {
        self.spans_datacenters
    }

    /// Returns the side that is read at a slot, and the other one if it is written.
    fn sides(&self, slot: Slot) -> (&Side, Option<(&Side, WriteRole)>) {
        let Some((next, passage)) = &self.next else { return (&self.first, None) };
        let reads_next = passage.reads_next.contains(slot);
        let (read, other) = if reads_next { (next, &self.first) } else { (&self.first, next) };
        let duty = match passage.joint {
            Some(arc) if arc.contains(slot) => Some(WriteRole::Quorum),
            _ => (reads_next == passage.leads_back).then_some(WriteRole::Copy),
        };
        (read, duty.map(|duty| (other, duty)))
    }

    fn set<'a>(&self, side: &'a Side, token: RingToken) -> ReplicaSet<'a> {
        ReplicaSet { side, slot: token.slot(), spans_datacenters: self.spans_datacenters }
    }

    /// Returns the replicas of `token` that are read.
    pub fn read_set(&self, token: RingToken) -> ReplicaSet<'_> {
        self.set(self.sides(token.slot()).0, token)
    }

    /// Returns the replicas of `token` that are written but not read, if there are any.
    pub fn other_set(&self, token: RingToken) -> Option<(ReplicaSet<'_>, WriteRole)> {
        self.sides(token.slot()).1.map(|(side, duty)| (self.set(side, token), duty))
    }

    /// Returns the second set of replicas of which a write needs a quorum, if there is one.
    pub fn second_set(&self, token: RingToken) -> Option<ReplicaSet<'_>> {
        self.other_set(token).filter(|(_, duty)| *duty == WriteRole::Quorum).map(|(set, _)| set)
    }

    /// Returns the primaries of `token`. A datacenter with fewer nodes than copies has one on each node.
    pub fn primaries(&self, token: RingToken) -> &Primaries {
        self.read_set(token).primaries()
    }

    /// Returns the primaries of `token` in one datacenter, which may be none.
    pub fn primaries_in(&self, token: RingToken, datacenter: Datacenter) -> &[NodeId] {
        let serving = self.read_set(token).serving(datacenter);
        if serving.datacenter == datacenter { serving.primaries } else { &[] }
    }

    /// Returns the primaries of [`ReplicaMap::other_set`].
    pub fn other_primaries(&self, token: RingToken) -> Option<(&Primaries, WriteRole)> {
        self.other_set(token).map(|(set, duty)| (set.primaries(), duty))
    }

    /// Returns the primaries of [`ReplicaMap::second_set`].
    pub fn second_primaries(&self, token: RingToken) -> Option<&Primaries> {
        self.second_set(token).map(ReplicaSet::primaries)
    }

    /// Returns whether `node` is a primary of `token` in a ring that is written. Only such a node stores the
    /// key as a replica.
    pub fn holds(&self, node: NodeId, token: RingToken) -> bool {
        self.primaries(token).contains(&node)
            || self.other_primaries(token).is_some_and(|(nodes, _)| nodes.contains(&node))
    }

    /// Returns the fallback replicas of `token`, one datacenter after another, and nearest first in each.
    pub fn fallbacks(&self, token: RingToken) -> &[NodeId] {
        let nodes = self.first.territories().fallbacks(token.slot());
        &nodes[..nodes.len().min(self.first.fallbacks_max * self.first.parts.len())]
    }

    /// Returns whether `node` may store hints for `token`. A former primary may not until the change ends,
    /// because the key has dots of its current actor.
    pub fn is_fallback(&self, node: NodeId, token: RingToken) -> bool {
        let is_next = |(next, _): &(Side, Transition)| self.set(next, token).primaries().contains(&node);
        self.fallbacks(token).contains(&node) && !self.next.as_ref().is_some_and(is_next)
    }

    /// Returns the scope of `token` outside of membership changes.
    pub fn scope(&self, token: RingToken) -> Scope {
        let mut scope = [self.primaries(token), self.fallbacks(token)].concat();
        scope.sort_unstable();
        scope
    }

    /// Returns whether `node` is a primary of `token` in either ring, or one of its fallback replicas.
    pub fn is_in_scope(&self, node: NodeId, token: RingToken) -> bool {
        self.holds(node, token) || self.fallbacks(token).contains(&node)
    }

    /// Returns the territories in order. During a change they are those of the first ring.
    pub fn territories(&self) -> &[Territory] {
        self.first.territories().all()
    }

    /// Returns the overlaps of an arc in order.
    pub fn overlaps(&self, arc: RingArc) -> impl Iterator<Item = Overlap<'_>> {
        self.overlaps_between(arc.first(), arc.last())
    }

    /// Like [`ReplicaMap::overlaps`], for an inclusive range of slots.
    pub fn overlaps_between(&self, first: Slot, end: Slot) -> impl Iterator<Item = Overlap<'_>> {
        let overlap = move |first: Slot| {
            let (side, beside) = self.sides(first);
            let read = side.territories().at(first);
            let other = beside.map_or(read, |(side, _)| side.territories().at(first));
            let last = self.same_stage_until(first, read.last.min(other.last).min(end));
            let duty = beside.map(|(_, duty)| duty);
            Overlap { first, last, read: &read.primaries, other: &other.primaries, duty }
        };
        std::iter::successors(Some(overlap(first)), move |before| {
            (before.last < end).then(|| overlap(Slot(before.last.0 + 1)))
        })
    }

    /// Returns the last slot up to `end` that is in the same stage of the transition as `first`.
    fn same_stage_until(&self, first: Slot, end: Slot) -> Slot {
        let Some((_, passage)) = &self.next else { return end };
        let stage =
            |slot| (passage.reads_next.contains(slot), passage.joint.is_some_and(|arc| arc.contains(slot)));
        let later =
            (first.0 / SECTOR_SLOTS + 1..=end.0 / SECTOR_SLOTS).map(|sector| Slot(sector * SECTOR_SLOTS));
        later.into_iter().find(|slot| stage(*slot) != stage(first)).map_or(end, |slot| Slot(slot.0 - 1))
    }

    /// Returns all slots in order, each with the nodes whose copies count for a write. Repair runs among
    /// those nodes.
    pub fn replicas(&self) -> impl Iterator<Item = Territory> + '_ {
        self.overlaps(RingArc::WHOLE).map(|Overlap { first, last, read, other, duty }| {
            let further = other.iter().filter(|node| duty == Some(WriteRole::Quorum) && !read.contains(node));
            Territory { first, last, primaries: read.iter().chain(further).copied().collect() }
        })
    }
}
