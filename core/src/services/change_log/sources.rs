//! Works out whose logs a node needs, and whether lost disks may have taken changes with them. This module is pure.
//!
//! A consumer gets only states that a majority of its datacenter's replicas has stored. Such a state is lost only with
//! that majority.

use super::LogView;
use crate::base::id::NodeId;
use crate::base::ring::{Ring, RingArc, Slot};
use crate::model::catalog::KeyspaceEntry;
use std::collections::BTreeMap;

/// What a node needs of another's log.
#[derive(Default)]
pub(super) struct Share {
    /// Inclusive ranges of slots, in ascending order.
    pub(super) slots: Vec<(Slot, Slot)>,
    /// Whether this node is being rebuilt from the other.
    pub(super) is_rebuilt_from: bool,
}

/// The logs from which a node must copy the entries of one keyspace.
#[derive(Default)]
pub(super) struct Sources {
    pub(super) shares: BTreeMap<NodeId, Share>,
    /// Whether no log of this datacenter covers some of the slots.
    pub(super) has_gap: bool,
}

/// Returns the sources for the slots that `own` has gained in a completed move or, if it `is_rebuilding`, for all of
/// its slots. `former_ring` is the ring from before that move.
pub(super) fn of(
    view: LogView,
    own: NodeId,
    entry: &KeyspaceEntry,
    former_ring: Option<&Ring>,
    is_rebuilding: bool,
) -> Sources {
    let (ring, present) = (view.metadata_service.ring(), view.metadata_service.replica_map(entry));
    let has_new_copies =
        view.metadata_service.layout().completed_move().is_some_and(|it| it.copies.contains_key(&entry.name));
    let former_copies = entry.settings.feed_history.former_copies.clone().filter(|_| has_new_copies);
    let former = former_ring.map(|ring| {
        ring.replica_map(former_copies.unwrap_or_else(|| entry.settings.replication_factor()), None)
    });
    let is_peer = |node: &&NodeId| **node != own && !ring.are_remote(own, **node);
    let mut sources = Sources::default();
    // Until a move is complete, these are the territories from before it too. The new replicas do not have the old
    // entries yet, so a rebuild needs those of both.
    for territory in former.as_ref().unwrap_or(present).territories() {
        for overlap in present.overlaps_between(territory.first, territory.last) {
            let is_gained = former.is_some() && !territory.primaries.contains(&own);
            if !overlap.read.contains(&own) || !(is_gained || is_rebuilding) {
                continue;
            }
            let replicas = if is_rebuilding { &overlap.read[..] } else { &[] };
            let mut peers = territory.primaries.iter().chain(replicas).filter(is_peer).peekable();
            let is_only_replica = is_rebuilding && !replicas.iter().any(|node| is_peer(&node));
            sources.has_gap |= peers.peek().is_none() || is_only_replica;
            for peer in peers {
                let share = sources.shares.entry(*peer).or_default();
                share.is_rebuilt_from |= replicas.contains(peer);
                match share.slots.last_mut() {
                    Some((_, last)) if last.0.saturating_add(1) >= overlap.first.0 => *last = overlap.last,
                    _ => share.slots.push((overlap.first, overlap.last)),
                }
            }
        }
    }
    sources
}

/// Returns whether the cluster has given up a majority of the disks of some range in the datacenter of `own`.
pub(super) fn has_lost_range(view: LogView, own: NodeId, entry: &KeyspaceEntry) -> bool {
    let (layout, ring) = (view.metadata_service.layout(), view.metadata_service.ring());
    layout.absent().next().is_some()
        && view.metadata_service.replica_map(entry).overlaps(RingArc::WHOLE).any(|overlap| {
            let local = overlap.read.iter().filter(|node| !ring.are_remote(own, **node));
            2 * local.clone().filter(|node| layout.is_absent(**node)).count() > local.count()
        })
}
