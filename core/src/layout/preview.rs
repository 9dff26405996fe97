//! What a change would move, before anybody commits it (E46). Pure.
//!
//! Shares are parts of all keys of a keyspace with so many copies, 0 to 1. In: a layout in which a change has begun. Out: shares before and
//! after, and who sends how much to whom. Absent: bytes and times, which follow from what the disks hold.

use super::{Layout, Phase};
use crate::id::{Millis, NodeId};
use crate::ring::{Overlap, RingArc, SLOT_BITS};
use std::collections::{BTreeMap, BTreeSet};

/// See the head of this file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Forecast {
    /// The copies of a key for which the shares hold.
    pub copies: usize,
    /// What each member holds before and after.
    pub shares: BTreeMap<NodeId, (f64, f64)>,
    /// What one member sends to another that gains it.
    pub flows: BTreeMap<(NodeId, NodeId), f64>,
    /// The keys of which every copy is on a lost disk.
    pub lost_share: f64,
    /// The most copies of a key that lie in one zone afterwards, if there are zones: the loss of that zone takes so many.
    pub copies_in_one_zone: Option<usize>,
    /// Who votes afterwards.
    pub voters: BTreeSet<NodeId>,
}

impl Layout {
    /// The members to which `source` must give the keys whose primaries change from `before` to `after` (E18). Afterwards as many
    /// of the new primaries hold each write as old ones had acknowledged it; "any replica will do" is CASSANDRA-2434.
    pub(crate) fn receivers(&self, source: NodeId, before: &[NodeId], after: &[NodeId]) -> Vec<NodeId> {
        let only_in = |some: &[NodeId], others: &[NodeId]| -> Vec<NodeId> {
            some.iter().copied().filter(|node| !others.contains(node)).collect()
        };
        let (leavers, joiners) = (only_in(before, after), only_in(after, before));
        if !before.contains(&source) || self.is_absent(source) || leavers.len() + joiners.len() == 0 {
            return Vec::new();
        }
        let place = leavers.iter().position(|node| *node == source);
        let is_newcomer = |node: &NodeId| self.moving.as_ref().is_some_and(|it| it.joiners.contains(node));
        if joiners.iter().any(|node| self.is_absent(*node) && !is_newcomer(node)) {
            // A lost member that only gains some keys refills if it ever returns. The others have every write meanwhile.
            return only_in(&self.present_or_all(after), &[source]);
        }
        let lacks_partner = place.is_some_and(|place| place >= joiners.len());
        if lacks_partner || before.iter().any(|node| self.is_absent(*node)) {
            // A lost member that stays refills from the others. A lost newcomer is waited for: the change is there for its sake.
            let needs = |node: &NodeId| *node != source && (joiners.contains(node) || !self.is_absent(*node));
            return after.iter().copied().filter(needs).collect();
        }
        let partner = place.map(|place| joiners[place]);
        partner.into_iter().chain(joiners.iter().copied().skip(leavers.len())).collect()
    }

    /// Those of a key's primaries that are not lost. The last copy of a key is never given up: if all are lost, they are waited for.
    pub(crate) fn present_or_all(&self, primaries: &[NodeId]) -> Vec<NodeId> {
        let present: Vec<NodeId> = primaries.iter().copied().filter(|node| !self.is_absent(*node)).collect();
        if present.is_empty() { primaries.to_vec() } else { present }
    }

    /// What the change that has begun in this layout does to keys of so many copies.
    pub fn forecast(&self, copies: usize) -> Forecast {
        let mut after = self.clone();
        after.enter(Phase::Settled, Millis(0));
        after.advance(Millis(0), |_| Vec::new());
        let zone_of = |node: &NodeId| {
            after.members.iter().find(|member| member.ring.id == *node).map(|member| &member.ring.zone)
        };
        let has_zones = after.members.iter().any(|member| !member.ring.zone.is_empty());
        let mut forecast = Forecast { copies, voters: after.voters.clone(), ..Forecast::default() };
        for Overlap { first, last, read, other, .. } in self.ring().overlaps(RingArc::WHOLE, copies) {
            let share = f64::from(u32::from(last.0 - first.0) + 1) / f64::from(1u32 << SLOT_BITS);
            for node in read.iter() {
                forecast.shares.entry(*node).or_default().0 += share;
                for receiver in self.receivers(*node, read, other).into_iter().filter(|to| !read.contains(to))
                {
                    *forecast.flows.entry((*node, receiver)).or_default() += share;
                }
            }
            for node in other.iter() {
                forecast.shares.entry(*node).or_default().1 += share;
                let neighbours = other.iter().filter(|other| zone_of(other) == zone_of(node)).count();
                forecast.copies_in_one_zone =
                    forecast.copies_in_one_zone.max(has_zones.then_some(neighbours));
            }
            if read.iter().all(|node| self.is_absent(*node)) {
                forecast.lost_share += share;
            }
        }
        forecast
    }
}
