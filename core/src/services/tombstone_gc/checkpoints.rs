//! Lattice checkpoints. Before dead actors are retired from a lattice's claim, their contributions are stored
//! again under a new dot (R14).
//!
//! ```text
//!   scan ─▶ do all replicas hold the same claim, with dead actors? (Confirm, `GcAction::Agree`)
//!        ─▶ the GC coordinator's plugin folds their contributions (`retire`)
//!        ─▶ the value is stored again under a hollow dot (see `model::version::checkpoint`)
//!        ─▶ a later scan finds the dot ─▶ do all hold it? (Confirm, Hold, Close, `GcAction::Retire`)
//!        ─▶ the dead actors are retired
//! ```
//!
//! Only the GC coordinator remembers which actors a checkpoint replaces. After a restart or a change of
//! coordinator the key is checkpointed again, which costs a write and loses nothing. A failed checkpoint is
//! retried with exponential backoff. `writes/flows/lattice` performs the write, and
//! `docs/decisions/lattice-retirement.md` explains why it is needed.

use super::{Action, GcView, TombstoneGc, to_retire};
use crate::base::id::{ActorId, Dot, KeyspaceId, Millis};
use crate::base::mutant::mutant;
use crate::model::target::Target;
use crate::model::version::{DotSet, Fragment, KeyState, Kind, codec};
use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum number of keys whose checkpoints are remembered. An evicted key is checkpointed again.
const CHECKPOINTS_MAX: usize = 10_000;
/// The maximum number of times that the backoff doubles after failed checkpoints.
const DOUBLINGS_MAX: u32 = 7;

/// The checkpoints that this node requested or wrote, by storage key.
#[derive(Default)]
pub(crate) struct Checkpoints {
    known: BTreeMap<Bytes, Checkpoint>,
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
    fn tried(&mut self, key: Bytes, delay_ms: u64, now: Millis) {
        let tries = self.known.get(&key).map_or(0, |checkpoint| checkpoint.tries);
        if self.known.len() >= CHECKPOINTS_MAX && !self.known.contains_key(&key) {
            self.known.pop_first();
        }
        let until = now.after(delay_ms << tries.min(DOUBLINGS_MAX));
        self.known.insert(key, Checkpoint { set: None, tries: tries + 1, until });
    }

    /// Records that a key's checkpoint was written under `dot`, replacing the dots `did` of `actors`.
    pub(crate) fn set(&mut self, key: Bytes, dot: Dot, actors: Vec<ActorId>, did: DotSet) {
        let (set, until) = (Some(Written { dot, actors, did }), Millis(0));
        self.known.insert(key, Checkpoint { set, tries: 0, until });
    }

    pub(super) fn forget(&mut self, key: &Bytes) {
        self.known.remove(key);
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
        let outlives = |value: &Fragment| !value.claim.without(&dead).is_empty();
        if mutant!(ctx, RetireAtOnce) && fragments.iter().all(outlives) {
            return Ok(GcAction::Retire(dead));
        }
        let Some(checkpoint) = self.checkpoints.known.get(key) else { return Ok(GcAction::Agree) };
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
        let actors = to_retire(cluster_view.membership, &state);
        if state.kind() != Kind::Lattice || actors.is_empty() {
            return;
        }
        let target = Target::new(entry, &subject.key);
        let delay_ms = self.rescan_time(ctx).since(ctx.now).max(ctx.config.timeout_ms);
        self.checkpoints.tried(target.storage_key.clone(), delay_ms, ctx.now);
        let did = done_by(&state.seen(), &actors);
        self.actions.push(Action::Checkpoint { target, actors, did });
    }
}
