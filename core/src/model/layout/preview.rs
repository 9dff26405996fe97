//! Computes what a membership change would move, before it is committed.
//!
//! A share is a fraction, from 0 to 1, of all keys of a keyspace with a given replication factor. Sizes and
//! durations depend on the stored data, and are not estimated here.

use super::{Layout, Phase};
use crate::base::id::{Millis, NodeId};
use crate::base::ring::{Datacenter, Overlap, ReplicaMap, ReplicationFactor, Ring, RingArc, SLOT_BITS};
use std::collections::{BTreeMap, BTreeSet};

/// A replica that stays copies this many ranges for each one that a leaving member copies. The leaving member has all
/// the ranges that move, so an equal turn would leave it with a third of the work.
const TURNS_OF_STAYING: usize = 2;

/// The predicted effect of a membership change, in fractions of all keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Forecast {
    /// The number of copies, in all datacenters together, that the shares after the change assume.
    pub copies: usize,
    /// Each member's share before and after the change.
    pub shares: BTreeMap<NodeId, (f64, f64)>,
    /// The share that each member sends to each member that gains it.
    pub flows: BTreeMap<(NodeId, NodeId), f64>,
    /// If there are zones, the most copies of any key that one zone holds afterwards, and that its failure
    /// would take.
    pub copies_in_one_zone: Option<usize>,
    /// The voters after the change.
    pub voters: BTreeSet<NodeId>,
}

impl Layout {
    /// Returns the members to which `source` must send the keys whose primaries change from `before` to
    /// `after`.
    ///
    /// Each leaver is paired with a joiner of its datacenter; a joiner without a partner receives from all old
    /// primaries, and a leaver without one sends to all new ones. Afterwards, a write that had a quorum of the old
    /// primaries has one of the new, both in each datacenter and overall. Copying from an arbitrary replica would
    /// lose writes (CASSANDRA-2434).
    pub(crate) fn receivers(
        &self,
        source: NodeId,
        (before, after): (&[NodeId], &[NodeId]),
        datacenter_of: impl Fn(NodeId) -> Option<Datacenter>,
    ) -> Vec<NodeId> {
        let only_in = |some: &[NodeId], others: &[NodeId]| -> Vec<NodeId> {
            some.iter().copied().filter(|node| !others.contains(node)).collect()
        };
        let (leavers, joiners) = (only_in(before, after), only_in(after, before));
        if !before.contains(&source) || self.is_absent(source) || leavers.len() + joiners.len() == 0 {
            return Vec::new();
        }
        let beside = |nodes: &[NodeId], node: NodeId| -> Vec<NodeId> {
            nodes.iter().copied().filter(|other| datacenter_of(*other) == datacenter_of(node)).collect()
        };
        let partner_of = |node: NodeId, own_kind: &[NodeId], other_kind: &[NodeId]| {
            let place = beside(own_kind, node).iter().position(|other| *other == node)?;
            beside(other_kind, node).get(place).copied()
        };
        let partner = partner_of(source, &leavers, &joiners);
        let is_newcomer = |node: &NodeId| self.moving.as_ref().is_some_and(|it| it.joiners.contains(node));
        if joiners.iter().any(|node| self.is_absent(*node) && !is_newcomer(node)) {
            // A lost member that only gains some keys is rebuilt if it ever returns. Until then, the others
            // get every write. If there are no others, the source keeps the keys: see `present_or_all`.
            return after.iter().copied().filter(|node| *node != source && !self.is_absent(*node)).collect();
        }
        let lacks_partner = leavers.contains(&source) && partner.is_none();
        if lacks_partner || before.iter().any(|node| self.is_absent(*node)) {
            // A lost member that stays is rebuilt from the others. A lost newcomer is waited for, because the
            // change exists to add it.
            let needs = |node: &NodeId| *node != source && (joiners.contains(node) || !self.is_absent(*node));
            return after.iter().copied().filter(needs).collect();
        }
        let unpaired = joiners.iter().copied().filter(|node| partner_of(*node, &joiners, &leavers).is_none());
        partner.into_iter().chain(unpaired).collect()
    }

    /// Returns the replica that copies the keys for which `source` is responsible. If that is leaving the cluster, the
    /// replicas of its datacenter take turns. Its pass still sends whatever they lacked.
    pub(crate) fn donor(
        &self,
        ring: &Ring,
        replica_map: &ReplicaMap,
        overlap: &Overlap,
        source: NodeId,
    ) -> NodeId {
        let is_leaving =
            self.moving.as_ref().is_some_and(|it| !it.record.is_aborted && it.leavers.contains(&source));
        if !is_leaving {
            return source;
        }
        let mut turns = vec![source];
        for &node in overlap.read.iter() {
            if node != source && !self.is_absent(node) && !ring.are_remote(source, node) {
                turns.extend([node; TURNS_OF_STAYING]);
            }
        }
        // Nodes divide the ring into different arcs, and so into different overlaps, but agree on the territories.
        let territory = replica_map.territories().partition_point(|it| it.last < overlap.first);
        turns[territory % turns.len()]
    }

    /// Returns the primaries that are not lost. If all are lost, it returns all, so that they are waited for
    /// and the last copy of a key is never given up.
    pub(crate) fn present_or_all(&self, primaries: &[NodeId]) -> Vec<NodeId> {
        let present: Vec<NodeId> = primaries.iter().copied().filter(|node| !self.is_absent(*node)).collect();
        if present.is_empty() { primaries.to_vec() } else { present }
    }

    /// Predicts the effect of this layout's change on keys with this replication factor, which may change to
    /// `next_factor`.
    pub fn forecast(&self, factor: ReplicationFactor, next_factor: Option<ReplicationFactor>) -> Forecast {
        let (ring, copies) = (self.ring(), next_factor.as_ref().unwrap_or(&factor).total() as usize);
        let replica_map = ring.replica_map(factor, next_factor);
        let mut after = self.clone();
        after.enter(Phase::Settled, Millis(0));
        after.advance(Millis(0), |_| Vec::new());
        let zone_of = |node: &NodeId| {
            let role = after.members.iter().map(|member| &member.ring).find(|role| role.id == *node);
            role.map(|role| (role.datacenter, &role.zone))
        };
        let has_zones = after.members.iter().any(|member| !member.ring.zone.is_empty());
        let mut forecast = Forecast { copies, voters: after.voters.clone(), ..Forecast::default() };
        for overlap in replica_map.overlaps(RingArc::WHOLE) {
            let Overlap { first, last, read, other, .. } = overlap;
            let share = f64::from(u32::from(last.0 - first.0) + 1) / f64::from(1u32 << SLOT_BITS);
            for node in read.iter() {
                forecast.shares.entry(*node).or_default().0 += share;
                let receivers = self.receivers(*node, (read, other), |node| ring.datacenter_of(node));
                for receiver in receivers.into_iter().filter(|to| !read.contains(to)) {
                    let donor = self.donor(&ring, &replica_map, &overlap, *node);
                    *forecast.flows.entry((donor, receiver)).or_default() += share;
                }
            }
            for node in other.iter() {
                forecast.shares.entry(*node).or_default().1 += share;
                let neighbours = other.iter().filter(|other| zone_of(other) == zone_of(node)).count();
                forecast.copies_in_one_zone =
                    forecast.copies_in_one_zone.max(has_zones.then_some(neighbours));
            }
        }
        forecast
    }
}
