//! What lost disks mean for a change in progress, and how an operator removes lost members.
//!
//! A change is validated when it begins, but its new primaries may be lost later. It is therefore checked again
//! after every loss, and goes on towards the placement that leaves more keys available.
//!
//! ```text
//!   before Settled   the other placement is better ─▶ the change is aborted or, if it was aborted, resumed
//!   Settled          keys have only lost primaries ─▶ former replicas keep them ─▶ the next change replaces this one
//! ```
//!
//! The replacing change waits for every member that the replaced one waited for, and its last phase offers and
//! removes all former copies.

use super::{Admission, Edit, Layout, Metadata, Phase, QUEUED_EDITS_MAX};
use crate::base::id::{DiskId, Millis, NodeId};
use crate::base::ring::{
    Datacenter, Factors, Overlap, ReplicationFactor, Ring, RingArc, SLOT_BITS, Transition,
};
use crate::model::catalog::{Catalog, KeyspaceEntry};
use std::collections::{BTreeMap, BTreeSet};

/// What the primaries of a key can still do, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Service {
    /// All are lost.
    None,
    /// Some are left, but no datacenter has a majority of its own.
    BelowQuorum,
    Quorum,
}

/// The slots that one placement serves worse than the other. The fields are compared in their order.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Harm {
    /// Slots that are served now, and would have only lost primaries.
    taken_offline: u64,
    /// Slots that have only lost primaries now, and would be served by the other placement.
    left_offline: u64,
    /// Slots that would have no quorum, although the other placement has one.
    below_quorum: u64,
}

impl Harm {
    fn add(&mut self, slots: u64, own: Service, other: Service, is_read: bool) {
        match own {
            _ if own >= other => {}
            Service::None if is_read => self.left_offline += slots,
            Service::None => self.taken_offline += slots,
            _ => self.below_quorum += slots,
        }
    }
}

/// How lost disks affect some keyspaces, in slots.
#[derive(Default)]
struct Exposure {
    /// The slots whose reads go only to lost primaries.
    lost: u64,
    /// The harm of completing the change.
    forward: Harm,
    /// The harm of returning to the placement before it.
    back: Harm,
}

/// How lost disks affect the keys of one keyspace, in fractions from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LostShares {
    /// The keys whose primaries are all lost.
    pub lost: f64,
    /// The keys that are served now, but that the change in progress moves to primaries that are all lost.
    pub stranded: f64,
}

/// What an operator must do about lost members that will not return.
#[derive(Clone, Debug, PartialEq)]
pub enum Remedy {
    /// Abort the change in progress, which waits for a lost joiner.
    Abort,
    /// Commit these edits, which remove the lost members. If more keyspaces must leave a lost datacenter than one
    /// change can alter, its members stay, and further remedies follow.
    Commit(Vec<Edit>),
}

impl Layout {
    /// Returns the members that have lost their disks and have no new ones listed.
    pub(crate) fn absent(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes().filter(|node| self.is_absent(*node) && !self.is_invited(*node))
    }

    /// Returns whether the change in progress removes a lost member. Such a member must not serve until its new disk is
    /// listed, because the change does not wait for it.
    pub(crate) fn is_lost_leaver(&self, node: NodeId) -> bool {
        let is_removed = self.moving.as_ref().is_some_and(|moving| moving.leavers.contains(&node));
        is_removed && self.is_absent(node) && !self.is_invited(node)
    }

    fn service(&self, ring: &Ring, primaries: &[NodeId]) -> Service {
        let mut best = Service::None;
        for left in primaries.iter().filter(|node| !self.is_absent(**node)) {
            let local = primaries.iter().filter(|node| !ring.are_remote(*left, **node));
            if 2 * local.clone().filter(|node| !self.is_absent(**node)).count() > local.count() {
                return Service::Quorum;
            }
            best = Service::BelowQuorum;
        }
        best
    }

    /// Returns the ring with every arc in a joint phase, so that each overlap names both placements.
    fn ring_with_both_placements(&self) -> Ring {
        let ring = self.ring();
        match ring.next().cloned() {
            Some((next, passage)) => {
                ring.with_next(next, Transition { joint: Some(RingArc::WHOLE), ..passage })
            }
            None => ring,
        }
    }

    /// Sums up the exposure of keyspaces with these factors. `ring` has both placements.
    fn exposure(&self, ring: &Ring, all_factors: impl IntoIterator<Item = Factors>) -> Exposure {
        let mut sum = Exposure::default();
        for (factor, next_factor) in all_factors {
            let replica_map = ring.replica_map(factor, next_factor);
            for Overlap { first, last, read, other, .. } in replica_map.overlaps(RingArc::WHOLE) {
                let slots = u64::from(last.0 - first.0) + 1;
                let (read, other) = (self.service(ring, read), self.service(ring, other));
                let reads_new = ring.next().is_some_and(|(_, passage)| passage.reads_next.contains(first));
                let (old, new) = if reads_new { (other, read) } else { (read, other) };
                sum.forward.add(slots, new, old, reads_new);
                sum.back.add(slots, old, new, !reads_new);
                if read == Service::None {
                    sum.lost += slots;
                }
            }
        }
        sum
    }

    fn exposure_of_all(&self, catalog: &Catalog) -> Exposure {
        if self.absent().next().is_none() {
            return Exposure::default();
        }
        let distinct: BTreeSet<Factors> = catalog.stored().map(|entry| self.factors_of(entry)).collect();
        self.exposure(&self.ring_with_both_placements(), distinct)
    }

    /// Returns how lost disks affect a keyspace with each of these factors.
    pub(crate) fn lost_shares(&self, distinct: &BTreeSet<Factors>) -> BTreeMap<Factors, LostShares> {
        let ring = self.ring_with_both_placements();
        let is_aborted = self.moving.as_ref().is_some_and(|moving| moving.record.is_aborted);
        let share = |slots: u64| slots as f64 / f64::from(1u32 << SLOT_BITS);
        let mut shares = BTreeMap::new();
        for factors in distinct {
            let Exposure { lost, forward, back } = self.exposure(&ring, [factors.clone()]);
            let stranded = if is_aborted { back.taken_offline } else { forward.taken_offline };
            shares.insert(factors.clone(), LostShares { lost: share(lost), stranded: share(stranded) });
        }
        shares
    }

    /// Checks the change in progress after a loss, and turns it around if the other placement serves more keys.
    pub(crate) fn check_change_after_loss(&mut self, catalog: &Catalog, at: Millis) {
        let Some(is_aborted) = self.unsettled().map(|moving| moving.record.is_aborted) else { return };
        let Exposure { forward, back, .. } = self.exposure_of_all(catalog);
        // An operator's abort is overruled only for keys that would have no copy at all.
        let offline = |harm: Harm| (harm.taken_offline, harm.left_offline);
        let note = if is_aborted && offline(forward) < offline(back) {
            self.undo_abort(at);
            "; resumed because members were lost"
        } else if !is_aborted && back < forward {
            self.clear_queue(at, "the change before it was aborted because members were lost");
            self.abort(at);
            "; aborted because members were lost"
        } else {
            return;
        };
        if let Some(moving) = self.moving.as_mut().filter(|moving| !moving.record.summary.contains(note)) {
            moving.record.summary.push_str(note);
        }
    }

    /// Returns whether the change in progress cannot be completed, because a member that it adds is lost.
    fn waits_for_lost_joiner(&self) -> bool {
        let is_lost = |node: &NodeId| self.is_absent(*node);
        self.moving.as_ref().is_some_and(|moving| moving.needs_copies() && moving.joiners.iter().any(is_lost))
    }

    /// Returns whether an abort would take keys offline that completing the change keeps available.
    pub(crate) fn abort_takes_keys_offline(&self, catalog: &Catalog) -> bool {
        if self.unsettled().is_none_or(|moving| moving.record.is_aborted) {
            return false;
        }
        let Exposure { forward, back, .. } = self.exposure_of_all(catalog);
        back.taken_offline > forward.taken_offline && !self.waits_for_lost_joiner()
    }

    /// Returns whether the change is in its last phase, and some keys have only lost primaries. It may never end,
    /// because a former replica removes a key only when a primary has it.
    pub(crate) fn is_stranded(&self, catalog: &Catalog) -> bool {
        self.phase() == Some(Phase::Settled) && self.exposure_of_all(catalog).lost > 0
    }

    /// Like [`Layout::edited`], but the edits replace a change that [is stranded](Layout::is_stranded). The last
    /// phase of the new change does what is left of the old one.
    pub(crate) fn replaced_by(
        &self,
        edits: &[Edit],
        at: Millis,
        disk_of: impl Fn(NodeId) -> Option<DiskId>,
    ) -> Result<Layout, String> {
        let mut ended = self.clone();
        ended.clear_queue(at, "the change before it was replaced because members were lost");
        let mut leavers = BTreeSet::new();
        if let Some(moving) = &mut ended.moving {
            leavers = std::mem::take(&mut moving.leavers);
            moving.record.summary.push_str("; replaced because members were lost");
        }
        // Both steps must get the same time, by which `other_scopes` recognizes a replacement.
        ended.advance(at, |_| Vec::new());
        let mut next = ended.edited(edits, at, disk_of)?;
        let Some(moving) = &mut next.moving else { return Ok(next) };
        let involved = self.involved();
        for role in next.members.iter().map(|member| &member.ring).filter(|role| role.weight == 0.0) {
            // A member without keys may still have former copies. An unchanged role makes the change wait for it.
            if involved.contains(&role.id) {
                moving.roles.entry(role.id).or_insert_with(|| role.clone());
            }
            if leavers.contains(&role.id) && moving.roles.get(&role.id).is_none_or(|it| it.weight == 0.0) {
                moving.leavers.insert(role.id);
            }
        }
        Ok(next)
    }
}

impl Metadata {
    /// Returns the next step towards a cluster without its lost members. Returns `None` if there are none, or if a
    /// change must end first.
    pub fn remedy(&self) -> Option<Remedy> {
        let layout = &self.layout;
        layout.absent().next()?;
        if layout.waits_for_lost_joiner() {
            return Some(Remedy::Abort);
        }
        if layout.pending().next().is_some() && !layout.is_stranded(&self.catalog) {
            return None;
        }
        let joined = layout.members.iter().filter(|member| !layout.is_invited(member.ring.id));
        let (lost, left): (Vec<_>, Vec<_>) = joined.partition(|member| layout.is_absent(member.ring.id));
        let has_holder = left.iter().any(|member| member.ring.weight > 0.0);
        let (mut edits, mut holders) = (Vec::new(), BTreeMap::<Datacenter, u32>::new());
        for member in left.iter().filter(|member| member.ring.weight > 0.0 || !has_holder) {
            *holders.entry(member.ring.datacenter).or_default() += 1;
            let joins = layout.moving.iter().any(|moving| moving.joiners.contains(&member.ring.id));
            match layout.admission(member.ring.id) {
                _ if has_holder => {}
                Admission::Candidate if !joins => edits.push(Edit::Add(member.name.clone())),
                _ => edits.push(Edit::Weight(member.name.clone(), 1.0)),
            }
        }
        let (largest, most) = holders.iter().max_by_key(|(_, count)| **count)?;
        let mut copies = Vec::new();
        for entry in self.catalog.stored().filter(|entry| !KeyspaceEntry::is_log_name(&entry.name)) {
            let factor = entry.settings.replication_factor();
            let mut kept: Vec<_> = factor.iter().filter(|(it, _)| holders.contains_key(it)).collect();
            if kept.is_empty() {
                kept.push((*largest, factor.most().min(*most)));
            }
            // Single copies were safe only beside the lost ones. The first step of a change leaves such a copy.
            if kept.iter().all(|(_, n)| *n == 1) {
                for (datacenter, n) in &mut kept {
                    *n = factor.most().min(holders[datacenter]);
                }
            }
            let kept = ReplicationFactor::new(kept).ok()?;
            if kept != factor {
                copies.push(Edit::Copies(entry.name.clone(), kept));
            }
        }
        let is_last = copies.len() <= QUEUED_EDITS_MAX;
        edits.extend(copies.into_iter().take(QUEUED_EDITS_MAX));
        let leavers = lost.iter().filter(|member| is_last || holders.contains_key(&member.ring.datacenter));
        edits.extend(leavers.map(|member| Edit::Leave(member.name.clone())));
        Some(Remedy::Commit(edits))
    }
}
