//! What an operator sees of collection.
//!
//! In: the fence's state. Out: plain data. Absent: its presentation.

use super::Fence;
use crate::config::Config;
use crate::id::{Millis, NodeId};
use crate::keyspaces::Keyspaces;
use crate::storage_key;

/// How collection goes, as this node knows it: of the slots whose first primary it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CollectionView {
    /// Keys of which nothing is live, about: as of the last look at each slot, and since.
    pub tombstones_known: u64,
    /// How long the oldest of them has been so.
    pub oldest_ms: Option<u64>,
    /// Members whose word is missing: collection waits for them, or until they are forgotten.
    pub waiting_for: Vec<NodeId>,
    /// Rounds begun.
    pub rounds: u64,
    /// Rounds given up, and periods in which none could begin.
    pub blocked: u64,
    /// Keys that their whole scope confirmed, in this node's rounds.
    pub confirmed: u64,
    /// Keys of this node's disk that were collected, in anybody's rounds.
    pub reaped: u64,
    /// Contexts of this node's disk from which dead actors were retired.
    pub retired: u64,
    /// States that came in although they had been collected, and were refused.
    pub refused: u64,
    /// How long ago a round last came to its end.
    pub last_round_ms: Option<u64>,
    /// Collected keys that are still remembered.
    pub graves: u64,
    /// Actors in the largest context written lately.
    pub largest_context: u64,
    /// Keys are being looked through: all after a boot, and once more after actors have died; a range after its repair.
    pub looking_back: bool,
    /// By keyspace.
    pub keyspaces: Vec<CollectionProgress>,
}

/// How far collection is in a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollectionProgress {
    /// Its name.
    pub keyspace: String,
    /// Slots with something to collect, now or later.
    pub slots: u64,
    /// Keys of which nothing is live, about.
    pub keys: u64,
}

impl Fence {
    /// How collection goes.
    pub(crate) fn view(&self, now: Millis, config: &Config, known: &Keyspaces) -> CollectionView {
        let is_on = config.collect_period_ms > 0;
        let mut keyspaces: Vec<CollectionProgress> = Vec::new();
        let (mut tombstones_known, mut oldest) = (0, None::<Millis>);
        let mut before = None;
        for (first, noted) in self.index.iter() {
            let Some(entry) = known.by_id(storage_key::keyspace_of(first)) else { continue };
            if keyspaces.last().is_none_or(|progress| progress.keyspace != entry.name) {
                let keyspace = entry.name.clone();
                keyspaces.push(CollectionProgress { keyspace, slots: 0, keys: 0 });
            }
            if let Some(progress) = keyspaces.last_mut() {
                let is_counted = before.replace(first).is_some_and(|key| storage_key::share_slot(key, first));
                progress.slots += u64::from(!is_counted);
                progress.keys += noted.keys;
            }
            tombstones_known += noted.keys;
            if let Some(since) = noted.since.filter(|_| noted.keys > 0) {
                oldest = Some(oldest.map_or(since, |oldest| oldest.min(since)));
            }
        }
        let (owner, member) = (&self.owner, &self.member);
        CollectionView {
            tombstones_known,
            oldest_ms: oldest.map(|oldest| now.since(oldest)),
            waiting_for: owner.silent.union(&owner.held_up_by).copied().collect(),
            rounds: owner.counts.rounds,
            blocked: owner.counts.blocked,
            confirmed: owner.counts.confirmed,
            reaped: member.counts.reaped,
            retired: member.counts.retired,
            refused: self.graves.refused,
            last_round_ms: owner.last_round.map(|at| now.since(at)),
            graves: self.graves.len() as u64,
            largest_context: self.largest.iter().copied().max().unwrap_or(0) as u64,
            looking_back: is_on && (self.walk.is_under_way() || self.walked_deaths.is_none()),
            keyspaces,
        }
    }
}
