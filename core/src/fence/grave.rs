//! What a member remembers of a key that is being collected, or was: enough to tell what is older.
//!
//! In: an agreed state, a state that comes in or is about to leave. Out: what of it is news. Pure.
//! Absent: when a grave is dug and when it is forgotten (`graves`).

use crate::event::Record;
use crate::id::{Dot, OpId};
use crate::message::fence::Fate;
use crate::version::{Departure, Digest, DotSet, Fragments, KeyState, Kind, Siblings};
use std::sync::Arc;

/// Retirements of a key before the last one that a grave remembers: for contexts and claims from before them.
const EARLIER_MAX: usize = 4;

/// An agreed state, without its bytes.
#[derive(Clone, Debug)]
pub(crate) struct Grave {
    /// In which round it was confirmed.
    pub(super) round: OpId,
    /// All that it covers: the state, joined with what graves of the same key before it covered.
    covers: KeyState,
    /// What was seen of the key by states of which nothing was live: this one, and reaped ones before it.
    spent: DotSet,
    /// Of the state alone.
    digest: Digest,
    /// As it was agreed upon, to tell those that still hold it.
    pub(super) outline: Record,
    pub(super) fate: Fate,
    /// What its round takes from the key's context, once it is closed.
    retirement: Option<Arc<Retirement>>,
    /// What rounds before it that were closed took, the last one last.
    earlier: Vec<Arc<Retirement>>,
    /// All members have confirmed and held.
    pub(super) closed: bool,
    /// Something was written under the key since.
    pub(super) touched: bool,
}

/// What left a key's context by a round.
#[derive(Debug)]
struct Retirement {
    /// What its round said of the key.
    outline: Record,
    fate: Fate,
    /// All members refuse what leaves from then on, so no context needs it, whatever else that has seen.
    departure: Departure,
}

impl Retirement {
    fn new(state: &KeyState, outline: &Record, fate: &Fate, at_once: bool) -> Option<Arc<Retirement>> {
        let Fate::Retire(actors) = fate else { return None };
        let departure = state.departure(actors)?;
        let is_sealed = at_once || state.kind() != Kind::Lattice || !departure.seal.is_empty();
        let retirement = || Retirement { outline: outline.clone(), fate: fate.clone(), departure };
        is_sealed.then(|| Arc::new(retirement()))
    }
}

/// What of a state is news.
#[derive(Debug, PartialEq)]
pub(crate) enum Sifted {
    /// All of it: take it as it came.
    News,
    /// Nothing.
    Covered,
    /// Only this, with what the grave covers counted as seen.
    Rest(Box<KeyState>),
}

impl Grave {
    /// Of `state`; `older` is the grave that was there.
    pub(crate) fn new(
        round: OpId,
        state: KeyState,
        outline: Record,
        fate: Fate,
        older: Option<&Grave>,
    ) -> Grave {
        let digest = state.digest();
        let retirement = Retirement::new(&state, &outline, &fate, false);
        let mut spent = if fate == Fate::Reap { state.seen() } else { DotSet::new() };
        let mut covers = state;
        if let Some(older) = older {
            covers = with_older(covers, &fate, older);
            if older.is_reaped() {
                spent.join(&older.spent);
            }
        }
        let mut earlier: Vec<Arc<Retirement>> = Vec::new();
        for retirement in older.into_iter().flat_map(Grave::all_in_force) {
            earlier.retain(|known| known.departure != retirement.departure);
            earlier.push(retirement.clone());
        }
        earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
        let (closed, touched) = (false, false);
        Grave { round, covers, spent, digest, outline, fate, retirement, earlier, closed, touched }
    }

    /// The bug of dead actors that leave a claim which nothing holds together (see `Mutant::RetireAtOnce`).
    pub(super) fn retires_at_once(&mut self, state: &KeyState) {
        self.retirement = Retirement::new(state, &self.outline, &self.fate, true);
    }

    /// What has left the key's context last.
    fn in_force(&self) -> Option<&Arc<Retirement>> {
        if self.closed { self.retirement.as_ref() } else { self.earlier.last() }
    }

    /// What has left the key's context, as far as it is remembered.
    fn all_in_force(&self) -> impl Iterator<Item = &Arc<Retirement>> {
        self.earlier.iter().chain(self.retirement.iter().filter(|_| self.closed))
    }

    /// Dots of dead actors that left the key's context.
    fn retired(&self) -> DotSet {
        DotSet::union(self.all_in_force().map(|retirement| &retirement.departure.leaves))
    }

    /// Dots that left the key's context, or went with the key: what had them is everywhere.
    pub(super) fn left(&self) -> DotSet {
        let mut left = self.retired();
        if self.is_reaped() {
            left.join(&self.spent);
        }
        left
    }

    /// What a client had seen, with the seals of a lattice's value of which it has seen all else. None: of none.
    pub(super) fn widened(&self, seen: &DotSet) -> Option<DotSet> {
        let mut wider = None;
        for retirement in self.all_in_force() {
            let known = wider.as_ref().unwrap_or(seen);
            wider = retirement.departure.widened(known).or(wider);
        }
        wider
    }

    /// Whether nothing is left of the key.
    pub(crate) fn is_reaped(&self) -> bool {
        self.closed && self.fate == Fate::Reap
    }

    /// What a key that was reaped is from now on, where the grave is: nothing live, and all of
    /// it seen. A write that begins from it covers what the grave covers.
    pub(crate) fn remains(&self) -> KeyState {
        match &self.covers {
            KeyState::Causal(covers) => {
                let remains = Siblings::from_parts(self.spent.clone(), Vec::new());
                let mut done = covers.done().clone();
                covers.iter().for_each(|(dot, version)| done.note(*dot, version));
                KeyState::Causal(remains.unwrap_or_default().with_done(done))
            }
            other => other.clone(),
        }
    }

    /// What is news of a state that comes from elsewhere.
    pub(crate) fn sift(&self, incoming: &KeyState) -> Sifted {
        match (&self.covers, incoming) {
            (KeyState::Causal(covers), KeyState::Causal(incoming)) => self.sift_siblings(covers, incoming),
            (KeyState::Lww(covers), KeyState::Lww(incoming)) => {
                if incoming.order() <= covers.order() {
                    Sifted::Covered
                } else {
                    Sifted::News
                }
            }
            (KeyState::Lattice(covers), KeyState::Lattice(incoming)) if !covers.is_empty() => {
                sift_operands(covers, incoming)
            }
            (KeyState::Lattice(covers), KeyState::Lattice(incoming)) => {
                let mut joined = incoming.clone();
                joined.sync(covers);
                if joined.is_empty() && incoming.seen().within(&covers.seen()) {
                    return Sifted::Covered;
                }
                // The grave still covers dots that were retired, and brings none of them back into a context.
                let joined = joined.forgetting(&self.retired().minus(&incoming.removed));
                if joined == *incoming { Sifted::News } else { rest_or_nothing(KeyState::Lattice(joined)) }
            }
            // Of another kind: refused elsewhere.
            _ => Sifted::News,
        }
    }

    /// What is taken of a state that comes from elsewhere: what is news, in a context as short as the round left it.
    pub(crate) fn take(&self, incoming: &KeyState) -> Sifted {
        match self.sift(incoming) {
            Sifted::Covered => Sifted::Covered,
            Sifted::News => self.left_of(incoming).map_or(Sifted::News, rest_or_nothing),
            Sifted::Rest(rest) => {
                let short = self.left_of(&rest);
                rest_or_nothing(short.unwrap_or(*rest))
            }
        }
    }

    /// A state without what left its key's context. None: it has nothing of that, or holds as live what was not.
    pub(crate) fn shortened(&self, state: &KeyState) -> Option<KeyState> {
        if state.kind() != Kind::Lattice {
            return state.departed(&self.in_force()?.departure);
        }
        let mut short = None;
        for retirement in self.all_in_force() {
            let long = short.as_ref().unwrap_or(state);
            short = long.departed(&retirement.departure).or(short);
        }
        // One retirement may count its seal as removed, and another take that seal's actor. Members may know the two in either order.
        let Some(KeyState::Lattice(short)) = short else { return None };
        Some(KeyState::Lattice(short.forgetting(&self.retired()))).filter(|short| short != state)
    }

    /// As [`Grave::shortened`], of a state from elsewhere, and without what was sealed: nothing may be left of it.
    fn left_of(&self, state: &KeyState) -> Option<KeyState> {
        let mut left = self.shortened(state);
        for retirement in self.all_in_force() {
            left = left.as_ref().unwrap_or(state).since(&retirement.departure).or(left);
        }
        left
    }

    /// Whether a version is dead. What was live in the agreed state is once that is reaped; until then, and where
    /// only its context is retired, it may come in again, and nothing that comes in may speak against it.
    fn is_dead(&self, covers: &Siblings, dot: Dot) -> bool {
        let is_spent = self.is_reaped() && self.spent.contains(dot);
        let lives = !is_spent && covers.iter().any(|(live, _)| *live == dot);
        covers.seen().contains(dot) && !lives
    }

    /// A state without what is dead, with all that it has seen. None: nothing of it is, or it knows nothing yet of
    /// what took its place.
    pub(crate) fn without_dead(&self, state: &Siblings) -> Option<Siblings> {
        let KeyState::Causal(covers) = &self.covers else { return None };
        let is_known = |dot: Dot| self.is_dead(covers, dot) || state.seen().contains(dot);
        if !covers.iter().all(|(dot, _)| is_known(*dot)) {
            return None;
        }
        let left: Vec<_> = state.iter().filter(|(dot, _)| !self.is_dead(covers, *dot)).cloned().collect();
        if left.len() == state.len() { None } else { Siblings::from_parts(state.seen().clone(), left) }
    }

    fn sift_siblings(&self, covers: &Siblings, incoming: &Siblings) -> Sifted {
        let left: Vec<_> = incoming.iter().filter(|(dot, _)| !self.is_dead(covers, *dot)).cloned().collect();
        let no_news = incoming.seen().within(covers.seen());
        if left.is_empty() && no_news {
            return Sifted::Covered;
        }
        let mut seen: DotSet = incoming.seen().clone();
        if self.is_reaped() {
            seen.join(&self.spent);
        }
        if left.len() == incoming.len() && seen == *incoming.seen() {
            return Sifted::News;
        }
        match Siblings::from_parts(seen, left) {
            Some(rest) => Sifted::Rest(Box::new(KeyState::Causal(rest.with_done(incoming.done().clone())))),
            None => Sifted::News,
        }
    }

    /// Whether a state is exactly the agreed one, with nothing of it gone yet.
    pub(crate) fn is_of(&self, state: &KeyState) -> bool {
        state.digest() == self.digest
    }

    /// What is told to a peer that holds a state: what each round said of the key that takes all or something of the state.
    ///
    /// The peer may know some of these rounds. It hears all, for the state does not show which of them it has missed.
    pub(super) fn told(&self, state: &KeyState) -> Vec<(Record, Fate)> {
        let rounds: Vec<_> = match state.kind() {
            Kind::Lattice if self.shortened(state).is_none() => Vec::new(),
            Kind::Lattice => self.all_in_force().collect(),
            Kind::Causal | Kind::Lww => self.in_force().into_iter().collect(),
        };
        let takers = rounds.into_iter().filter(|round| state.departed(&round.departure).is_some());
        let mut told: Vec<_> = takers.map(|round| (round.outline.clone(), round.fate.clone())).collect();
        if told.is_empty() && self.is_gone(state) {
            told.push((self.outline.clone(), Fate::Reap));
        }
        told
    }

    /// Whether nothing is left of a state: the key is reaped, and it is the agreed one, or nothing of it is news. Not so a
    /// register: what is below the agreed one may be a new put, by a clock that is behind, at a node that has forgotten its grave.
    pub(crate) fn is_gone(&self, state: &KeyState) -> bool {
        let is_register = matches!(state, KeyState::Lww(_));
        self.is_reaped() && (self.is_of(state) || !is_register && self.sift(state) == Sifted::Covered)
    }
}

/// Whether a lattice has neither a value nor anything that was removed.
fn is_nothing(state: &KeyState) -> bool {
    matches!(state, KeyState::Lattice(fragments) if fragments.is_unwritten())
}

fn rest_or_nothing(rest: KeyState) -> Sifted {
    if is_nothing(&rest) { Sifted::Covered } else { Sifted::Rest(Box::new(rest)) }
}

/// What a new grave covers: its state, and what the older grave of the key covered.
///
/// The value of a lattice is not in an outline, so an older grave adds what is dead and never a claim: what deletes had removed,
/// and the older grave's value if the state that is reaped has removed that. The order in which graves are dug proves nothing:
/// the question of a round may come late, and a member that does not hold the key cannot tell.
fn with_older(covers: KeyState, fate: &Fate, grave: &Grave) -> KeyState {
    match (covers, &grave.covers) {
        (KeyState::Lattice(covers), KeyState::Lattice(older)) => {
            let retirements = grave.earlier.iter().chain(&grave.retirement);
            let left = DotSet::union(retirements.map(|retirement| &retirement.departure.leaves));
            let is_removed = older.iter().all(|value| {
                let short = value.claim.minus(&left);
                value.written().within(&covers.removed) || !short.is_empty() && short.within(&covers.removed)
            });
            let dead = if *fate == Fate::Reap && is_removed { older.seen() } else { older.removed.clone() };
            KeyState::Lattice(covers.removing(&dead))
        }
        (mut covers, older) => {
            // States of one history: a dot with two values is reported where they are stored.
            let _ = covers.sync(older);
            covers
        }
    }
}

/// What is news to a lattice's value that lives on: everything but operands that deletes had removed. An operand that the
/// agreed value contains may come in again: joining the operand once more changes nothing.
fn sift_operands(covers: &Fragments, incoming: &Fragments) -> Sifted {
    let claims = incoming.iter().map(|fragment| &fragment.claim);
    let dead = DotSet::union(claims.filter(|claim| claim.within(&covers.removed)));
    if dead.is_empty() {
        return Sifted::News;
    }
    let left = incoming.removing(&dead);
    match left.is_empty() && left.removed.within(&covers.removed) {
        true => Sifted::Covered,
        false => Sifted::Rest(Box::new(KeyState::Lattice(left))),
    }
}

#[cfg(test)]
mod grave_test;
