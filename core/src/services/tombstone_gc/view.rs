//! The status of tombstone GC, as plain data for operators.

use super::TombstoneGc;
use crate::base::id::{Millis, NodeId};
use crate::cluster::metadata::MetadataService;
use crate::model::config::Config;
use crate::model::storage_key;

/// The status of tombstone GC on this node, for the slots whose GC coordinator it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectionView {
    /// The approximate number of keys with nothing live, from the last scan of each slot and the writes
    /// since.
    pub tombstones_known: u64,
    /// How long the oldest of those keys has had nothing live.
    pub oldest_ms: Option<u64>,
    /// The members that block collection until they respond or are forgotten.
    pub waiting_for: Vec<NodeId>,
    /// The number of rounds started.
    pub rounds: u64,
    /// The number of abandoned rounds, and of periods in which no round could begin.
    pub blocked: u64,
    /// The number of keys that their whole scope confirmed in this node's rounds.
    pub confirmed: u64,
    /// The number of keys removed from this node's disk, in any node's rounds.
    pub reaped: u64,
    /// The number of contexts on this node's disk from which dead actors were retired.
    pub retired: u64,
    /// The number of incoming states that were rejected because they had been collected.
    pub refused: u64,
    /// How long ago a round last completed.
    pub last_round_ms: Option<u64>,
    /// The number of GC markers, which remember recently collected keys.
    pub gc_markers: u64,
    /// The memory that they take.
    pub gc_marker_bytes: u64,
    /// The memory that they may take.
    pub gc_marker_bytes_limit: u64,
    /// The number of rounds that this node refused or did not begin because that memory was full.
    pub gc_marker_refusals: u64,
    /// The number of actors in the largest recently written context.
    pub largest_context: u64,
    /// Whether a walk over the keys is pending. All keys are walked after a restart and after actors have
    /// died, and a range is walked after its repair.
    pub looking_back: bool,
    /// The progress in each keyspace.
    pub keyspaces: Vec<CollectionProgress>,
}

/// The progress of tombstone GC in one keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollectionProgress {
    /// The name of the keyspace.
    pub keyspace: String,
    /// The number of slots with something to collect, now or later.
    pub slots: u64,
    /// The approximate number of keys with nothing live.
    pub keys: u64,
}

impl TombstoneGc {
    /// Returns the status of tombstone GC.
    pub(crate) fn view(&self, now: Millis, config: &Config, known: &MetadataService) -> CollectionView {
        let is_on = config.collect_period_ms > 0;
        let mut keyspaces: Vec<CollectionProgress> = Vec::new();
        let (mut tombstones_known, mut oldest) = (0, None::<Millis>);
        let mut notes = self.index.iter().peekable();
        while let Some((first, _)) = notes.peek() {
            let id = storage_key::keyspace_of(first);
            let (mut slots, mut keys, mut last_slot, mut since) = (0, 0, None, None);
            while let Some((first, noted)) = notes.next_if(|(first, _)| storage_key::keyspace_of(first) == id)
            {
                let slot = storage_key::slot_at(first);
                slots += u64::from(last_slot.replace(slot) != Some(slot));
                keys += noted.backlog.waiting(now);
                since = since.into_iter().chain(noted.backlog.since(now)).min();
            }
            if let Some(entry) = known.by_id(id) {
                tombstones_known += keys;
                // Nothing is collected during a restore, so those keys are not late.
                if !entry.settings.is_restoring() {
                    oldest = oldest.into_iter().chain(since).min();
                }
                keyspaces.push(CollectionProgress { keyspace: entry.name.clone(), slots, keys });
            }
        }
        let (owner, member) = (&self.coordinator, &self.member);
        CollectionView {
            tombstones_known,
            oldest_ms: oldest.map(|oldest| now.since(oldest)),
            waiting_for: owner.silent.union(&owner.blocked_by).copied().collect(),
            rounds: owner.counts.rounds,
            blocked: owner.counts.blocked,
            confirmed: owner.counts.confirmed,
            reaped: member.counts.reaped,
            retired: member.counts.retired,
            refused: self.gc_markers.refused,
            last_round_ms: owner.last_round.map(|at| now.since(at)),
            gc_markers: self.gc_markers.len() as u64,
            gc_marker_bytes: self.gc_markers.bytes() as u64,
            gc_marker_bytes_limit: config.gc_marker_bytes as u64,
            gc_marker_refusals: member.counts.refusals,
            largest_context: self.largest.iter().copied().max().unwrap_or(0) as u64,
            looking_back: is_on && (self.walk.is_in_progress() || self.walked_deaths.is_none()),
            keyspaces,
        }
    }
}
