//! Lattice checkpoints. Before dead actors are retired from a lattice's claim, their contributions are stored
//! again under a new dot (R14).
//!
//! ```text
//!   scan ─▶ do all replicas hold the same claim, with dead actors? (Confirm, `GcAction::Agree`)
//!        ─▶ the GC coordinator's plugin folds their contributions (`retire`)
//!        ─▶ the value is stored again under a hollow dot (see `model::version::fragments::checkpoint`)
//!        ─▶ a later scan finds the dot ─▶ do all hold it? (Confirm, Hold, Close, `GcAction::Retire`)
//!        ─▶ the dead actors are retired
//! ```
//!
//! Only the GC coordinator remembers which actors a checkpoint replaces. After a restart or a change of
//! coordinator the key is checkpointed again, which costs a write and loses nothing. A failed checkpoint is
//! retried with exponential backoff. `writes/flows/lattice` performs the write, and
//! `docs/decisions/lattices.md` explains why it is needed.
//!
//! A key with unmerged or quarantined operands, or with no live value, waits.

use super::{Action, GcView, TombstoneGc, to_retire};
use crate::base::counters::Counters;
use crate::base::id::{ActorId, Dot, KeyspaceId, Millis};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{DotSet, KeyState, Kind, codec};
use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The number of keys in each of the two generations that are remembered. An evicted key is checkpointed again.
const GENERATION_KEYS: usize = 5_000;
/// The maximum number of times that the backoff doubles after failed checkpoints.
const DOUBLINGS_MAX: u32 = 7;

/// The checkpoints that this node requested or wrote, by storage key.
#[derive(Default)]
pub(crate) struct Checkpoints {
    current: BTreeMap<Bytes, Checkpoint>,
    previous: BTreeMap<Bytes, Checkpoint>,
    /// The key with which the current generation began.
    first: Bytes,
}

struct Checkpoint {
    /// `None` if the checkpoint was requested but has not been written yet.
    set: Option<Written>,
    tries: u32,
    /// The checkpoint is not requested again before this time.
    until: Millis,
}

struct Written {
    dot: Dot,
    /// The actors to retire. `did` holds all their dots.
    actors: Vec<ActorId>,
    did: DotSet,
}

impl Checkpoints {
    fn get(&self, key: &Bytes) -> Option<&Checkpoint> {
        self.current.get(key).or_else(|| self.previous.get(key))
    }

    /// A known key stays in its generation, so that retries cannot rewind the scan again and again.
    fn insert(&mut self, key: Bytes, checkpoint: Checkpoint) {
        if let Some(known) = self.previous.get_mut(&key) {
            *known = checkpoint;
            return;
        }
        if self.current.is_empty() {
            self.first = key.clone();
        }
        self.current.insert(key, checkpoint);
    }

    /// Begins a new generation if the current one is full, and returns the full one's first key.
    fn rotate(&mut self, counters: &mut Counters) -> Option<Bytes> {
        if self.current.len() < GENERATION_KEYS {
            return None;
        }
        counters.checkpoints_evicted += self.previous.len() as u64;
        self.previous = std::mem::take(&mut self.current);
        Some(std::mem::take(&mut self.first))
    }

    fn tried(&mut self, key: Bytes, delay_ms: u64, now: Millis) {
        let tries = self.get(&key).map_or(0, |checkpoint| checkpoint.tries);
        let until = now.after(delay_ms << tries.min(DOUBLINGS_MAX));
        self.insert(key, Checkpoint { set: None, tries: tries + 1, until });
    }

    /// Records that a key's checkpoint was written under `dot`, replacing the dots `did` of `actors`.
    pub(crate) fn set(&mut self, key: Bytes, dot: Dot, actors: Vec<ActorId>, did: DotSet) {
        let (set, until) = (Some(Written { dot, actors, did }), Millis(0));
        self.insert(key, Checkpoint { set, tries: 0, until });
    }

    pub(super) fn forget(&mut self, key: &Bytes) {
        self.current.remove(key);
        self.previous.remove(key);
    }
}

/// Returns the dots in `seen` that belong to `actors`.
fn done_by(seen: &DotSet, actors: &[ActorId]) -> DotSet {
    seen.minus(&seen.without(actors))
}

impl TombstoneGc {
    /// Returns the fate to propose next for a key whose context names these dead actors, or the time until
    /// which to wait.
    pub(super) fn next_retirement_step(
        &self,
        ctx: &mut StepContext,
        key: &Bytes,
        state: &KeyState,
        dead: Vec<ActorId>,
    ) -> Result<GcAction, Millis> {
        let KeyState::Lattice(fragments) = state else { return Ok(GcAction::Retire(dead)) };
        let Some(checkpoint) = self.checkpoints.get(key) else { return Ok(GcAction::Agree) };
        match &checkpoint.set {
            None if ctx.now < checkpoint.until => Err(checkpoint.until),
            Some(set)
                if fragments.iter().any(|fragment| fragment.hollow.contains(set.dot))
                    && done_by(&fragments.seen(), &set.actors).within(&set.did) =>
            {
                Ok(GcAction::Retire(set.actors.clone()))
            }
            // The checkpoint was deleted, or further dots of the dead actors arrived.
            _ => Ok(GcAction::Agree),
        }
    }

    /// Requests a checkpoint of a key, once all replicas agree on the contributions of its dead actors.
    pub(super) fn checkpoint_key(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &GcView,
        keyspace: KeyspaceId,
        subject: &GcCandidate,
    ) {
        let (Some(entry), Ok(state)) =
            (cluster_view.place.metadata_service.by_id(keyspace), codec::outline(&subject.outline.head))
        else {
            return;
        };
        let actors = to_retire(cluster_view.membership, &storage_key::object(keyspace, &subject.key), &state);
        if state.kind() != Kind::Lattice || actors.is_empty() {
            return;
        }
        let target = Target::new(entry, &subject.key);
        let delay_ms = self.rescan_time(ctx).since(ctx.now).max(ctx.config.timeout_ms);
        self.checkpoints.tried(target.storage_key.clone(), delay_ms, ctx.now);
        // Finish these keys first. In a large backlog, they would be evicted before the scan came around again.
        if let Some(first) = self.checkpoints.rotate(ctx.counters) {
            self.index.rewind(&first);
        }
        let did = done_by(&state.seen(), &actors);
        self.actions.push(Action::Checkpoint { target, actors, did });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_of_a_large_backlog_is_checkpointed_once() {
        const KEYS: usize = 3 * GENERATION_KEYS;
        let keys = Vec::from_iter((0..KEYS).map(|number| Bytes::copy_from_slice(&number.to_be_bytes())));
        for is_failing in [false, true] {
            let (mut checkpoints, mut counters) = (Checkpoints::default(), Counters::default());
            let (mut cursor, mut visits) = (0, 0);
            while let Some(key) = keys.get(cursor) {
                cursor += 1;
                visits += 1;
                assert!(visits <= 2 * KEYS, "the scan must get past keys that keep failing");
                if checkpoints.get(key).is_some() && !is_failing {
                    checkpoints.forget(key);
                } else {
                    checkpoints.tried(key.clone(), 1, Millis(0));
                }
                if let Some(first) = checkpoints.rotate(&mut counters) {
                    cursor = keys.binary_search(&first).unwrap();
                }
            }
            assert_eq!(visits, 2 * KEYS);
            assert_eq!(counters.checkpoints_evicted > 0, is_failing);
        }
    }
}
