//! The datacenters of a layout, and changes of a keyspace's replication factor.
//!
//! The catalog has each keyspace's present replication factor. A [`Move`] carries the one that it leads to, and
//! the decree that settles the move writes that to the catalog.
//!
//! While a datacenter gains its first copy or loses its last, it refuses the local levels. Its requests at the
//! default level change datacenter arc by arc, so a write that it forwards meanwhile needs W replicas in each. In
//! any other change, a local write needs the old and the new primaries only in its own datacenter.

use super::queue::Queued;
use super::{Admission, Edit, Layout, Metadata, Move, Phase};
use crate::base::ring::{Datacenter, Factors, ReplicaMap, ReplicationFactor, Ring, RingNode};
use crate::model::catalog::KeyspaceEntry;
use std::collections::{BTreeMap, BTreeSet};

/// The number of members that hold keys, for each datacenter that has any.
pub(crate) type Holders = BTreeMap<Datacenter, u32>;

fn count_holders<'a>(roles: impl Iterator<Item = &'a RingNode>) -> Holders {
    let mut holders = Holders::new();
    roles.filter(|role| role.weight > 0.0).for_each(|role| *holders.entry(role.datacenter).or_default() += 1);
    holders
}

impl Layout {
    /// Returns whether a key may have more replicas than its keyspace's N, or be about to have fewer: because the
    /// members that have joined are in several datacenters, or because copies are changing.
    pub fn copies_may_differ_from_n(&self) -> bool {
        let joined = self.members.iter().filter(|it| self.admission(it.ring.id) != Admission::Invited);
        let mut datacenters = joined.map(|it| it.ring.datacenter);
        datacenters.next().is_some_and(|first| datacenters.any(|other| other != first))
            || self.moving.iter().any(|moving| !moving.copies.is_empty())
    }

    /// Returns the datacenters that have members.
    pub fn datacenters(&self) -> BTreeSet<Datacenter> {
        self.members.iter().map(|member| member.ring.datacenter).collect()
    }

    /// Returns whether the layout has anything that needs the encoding with datacenters.
    pub(crate) fn needs_datacenter_format(&self) -> bool {
        self.members.iter().any(|member| member.ring.datacenter != Datacenter::DEFAULT)
            || self.moving.iter().any(|moving| !moving.copies.is_empty())
            || self.queued_copies().next().is_some()
    }

    /// Returns the change in progress, while it has two placements.
    pub(super) fn unsettled(&self) -> Option<&Move> {
        self.moving.as_ref().filter(|moving| moving.phase != Phase::Settled)
    }

    /// Returns the holders once the change in progress has completed.
    pub(crate) fn holders_after(&self) -> Holders {
        let future = |role| self.unsettled().and_then(|moving| moving.roles.get(role));
        count_holders(self.members.iter().map(|member| future(&member.ring.id).unwrap_or(&member.ring)))
    }

    /// Returns the holders that each datacenter has both before and after the change in progress.
    pub(crate) fn lasting_holders(&self) -> Holders {
        let before = count_holders(self.members.iter().map(|member| &member.ring));
        let both =
            |(datacenter, after): (Datacenter, u32)| Some((datacenter, after.min(*before.get(&datacenter)?)));
        self.holders_after().into_iter().filter_map(both).collect()
    }

    /// Returns a keyspace's replication factor, and the one that the change in progress leads to. A conflict log
    /// moves with its keyspace.
    pub(crate) fn factors_of(&self, entry: &KeyspaceEntry) -> Factors {
        let next =
            self.unsettled().and_then(|Move { copies, .. }| match KeyspaceEntry::is_log_name(&entry.name) {
                true => copies
                    .iter()
                    .find(|(name, _)| KeyspaceEntry::log_name(name) == entry.name)
                    .map(|(_, it)| it),
                false => copies.get(&entry.name),
            });
        let present = entry.settings.replication_factor();
        let next = next.filter(|next| **next != present).cloned();
        (present, next)
    }

    /// Returns the replication factors that keyspaces get from the pending changes.
    pub(crate) fn pending_copies(&self) -> BTreeMap<String, ReplicationFactor> {
        let moving = self.unsettled().filter(|moving| !moving.record.is_aborted);
        let all = moving.into_iter().flat_map(|moving| &moving.copies).chain(self.queued_copies());
        all.map(|(name, factor)| (name.clone(), factor.clone())).collect()
    }

    fn queued_copies(&self) -> impl Iterator<Item = (&String, &ReplicationFactor)> {
        self.queued.iter().flat_map(|queued| &queued.edits).filter_map(|edit| match edit {
            Edit::Copies(name, factor) => Some((name, factor)),
            _ => None,
        })
    }

    /// Divides the change that has just begun, so that bulk data crosses to a new datacenter only once. The first
    /// move adds one copy there. The second, which has the same digest and runs next, makes the other copies from
    /// that one. `present` returns a keyspace's replication factor.
    pub(crate) fn divide_into_moves(&mut self, present: impl Fn(&str) -> Option<ReplicationFactor>) {
        let holders = self.holders_after();
        let Some(moving) = &mut self.moving else { return };
        let mut edits = Vec::new();
        for (name, wanted) in &mut moving.copies {
            let Some(present) = present(name) else { continue };
            let added = wanted.iter().filter(|(datacenter, _)| present.copies_in(*datacenter) == 0);
            let is_worthwhile = added.clone().any(|(_, n)| n > 1)
                && present.iter().all(|(datacenter, _)| holders.contains_key(&datacenter));
            let first = present.iter().chain(added.map(|(datacenter, _)| (datacenter, 1))).collect();
            if is_worthwhile && let Ok(first) = ReplicationFactor::new(first) {
                edits.push(Edit::Copies(name.clone(), std::mem::replace(wanted, first)));
            }
        }
        if !edits.is_empty() {
            let record = moving.record.divide();
            self.queued.insert(0, Queued { edits, record });
        }
    }
}

impl Metadata {
    /// Returns the replicas of a keyspace. `ring` must be the ring of this metadata's layout.
    pub fn replica_map(&self, ring: &Ring, entry: &KeyspaceEntry) -> ReplicaMap {
        let (factor, next_factor) = self.layout.factors_of(entry);
        ring.replica_map(factor, next_factor)
    }
}
