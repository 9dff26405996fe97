//! Seals: what a lattice's dead actors did is stored once more under a new dot before they leave the claim (R14).
//!
//! ```text
//!   look ─▶ all hold one claim, dead actors in it? (Confirm, `Fate::Agree`)
//!        ─▶ the owner's plugin folds what they did (`retire`), and the value is written under a hollow dot
//!        ─▶ a later look finds the dot ─▶ all hold it? (Confirm, Hold, Close, `Fate::Retire`) ─▶ they leave the claim
//! ```
//!
//! Only the owner remembers which seal stands for whom. One that is started again, or another owner, seals the key once more: that
//! costs a write and loses nothing. A seal that did not come about is tried again later and later. In: keys to look at, agreed
//! keys. Out: the next step, writes. Absent: why a seal is needed (`version::seal`), what the write does (`writes/operation`).

use super::{Ask, Fence, Sight, to_retire};
use crate::id::{ActorId, Dot, KeyspaceId, Millis};
use crate::message::fence::{Fate, Subject};
use crate::mutant::Mutant;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{DotSet, Fragment, KeyState, Kind, codec};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Keys whose seals are remembered. One that is forgotten is sealed anew.
const SEALS_MAX: usize = 10_000;
/// How often at most the rest after a seal is doubled that did not come about.
const DOUBLINGS_MAX: u32 = 7;

/// By storage key.
#[derive(Default)]
pub(crate) struct Seals {
    known: BTreeMap<Bytes, Seal>,
}

struct Seal {
    /// None: it was asked for, and has not come about yet.
    set: Option<Set>,
    tries: u32,
    /// Not asked for again before.
    until: Millis,
}

struct Set {
    dot: Dot,
    /// Who is to leave, and all that they did.
    actors: Vec<ActorId>,
    did: DotSet,
}

impl Seals {
    fn tried(&mut self, key: Bytes, rest_ms: u64, now: Millis) {
        let tries = self.known.get(&key).map_or(0, |seal| seal.tries);
        if self.known.len() >= SEALS_MAX && !self.known.contains_key(&key) {
            self.known.pop_first();
        }
        let until = now.after(rest_ms << tries.min(DOUBLINGS_MAX));
        self.known.insert(key, Seal { set: None, tries: tries + 1, until });
    }

    /// A key's value was stored under this dot: it stands for what these actors did.
    pub(crate) fn set(&mut self, key: Bytes, dot: Dot, actors: Vec<ActorId>, did: DotSet) {
        let (set, until) = (Some(Set { dot, actors, did }), Millis(0));
        self.known.insert(key, Seal { set, tries: 0, until });
    }

    pub(super) fn forget(&mut self, key: &Bytes) {
        self.known.remove(key);
    }
}

/// What these actors did, of what was seen.
fn done_by(seen: &DotSet, actors: &[ActorId]) -> DotSet {
    seen.minus(&seen.without(actors))
}

impl Fence {
    /// What is next for a key whose context names these dead actors; an error: nothing, before then.
    pub(super) fn next_of_retirement(
        &self,
        turn: &mut Turn,
        key: &Bytes,
        state: &KeyState,
        dead: Vec<ActorId>,
    ) -> Result<Fate, Millis> {
        let KeyState::Lattice(fragments) = state else { return Ok(Fate::Retire(dead)) };
        let outlives = |value: &Fragment| !value.claim.without(&dead).is_empty();
        if turn.mutant(Mutant::RetireAtOnce) && fragments.iter().all(outlives) {
            return Ok(Fate::Retire(dead));
        }
        let Some(seal) = self.seals.known.get(key) else { return Ok(Fate::Agree) };
        match &seal.set {
            None if turn.now < seal.until => Err(seal.until),
            Some(set)
                if fragments.iter().any(|fragment| fragment.hollow.contains(set.dot))
                    && done_by(&fragments.seen(), &set.actors).within(&set.did) =>
            {
                Ok(Fate::Retire(set.actors.clone()))
            }
            // It was deleted, or more came of those who are dead.
            _ => Ok(Fate::Agree),
        }
    }

    /// All replicas hold the same of a key's dead actors: the value is sealed.
    pub(super) fn seal_key(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        keyspace: KeyspaceId,
        subject: &Subject,
    ) {
        let (Some(entry), Ok(state)) =
            (sight.place.keyspaces.by_id(keyspace), codec::outline(&subject.outline.head))
        else {
            return;
        };
        let actors = to_retire(sight.membership, &state);
        if state.kind() != Kind::Lattice || actors.is_empty() {
            return;
        }
        let target = Target::new(entry, &subject.key);
        let rest_ms = self.rested(turn).since(turn.now).max(turn.config.timeout_ms);
        self.seals.tried(target.storage_key.clone(), rest_ms, turn.now);
        let did = done_by(&state.seen(), &actors);
        self.asks.push(Ask::Seal { target, actors, did });
    }
}
