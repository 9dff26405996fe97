//! A GC marker: what a member remembers of a key that is being or has been collected, which is enough to
//! recognize older states.
//!
//! Given a state that arrives or is about to be sent, a marker computes which part of it is new. This module
//! is pure. `gc_markers` stores the markers and expires them.
//!
//! The marker of a key that still has live versions claims nothing, because claiming the key's context without its
//! versions would delete them.

mod packing;

use crate::base::id::{Dot, Millis, OpId};
use crate::model::version::{
    Consensus, DONE_USUAL, Departure, Digest, DotSet, Fragments, KeyState, Kind, Siblings, codec,
};
use crate::protocol::event::Record;
use crate::protocol::message::tombstone_gc::GcAction;
use std::sync::Arc;

/// How many earlier retirements of a key a marker remembers, for contexts and claims that predate them.
const EARLIER_MAX: usize = 4;

/// The state of a key that a GC round agreed on, without its values.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct GcMarker {
    /// The round in which the state was confirmed.
    pub(super) round: OpId,
    /// Everything that the marker covers: the agreed state, joined with what earlier markers of the key
    /// covered.
    covers: KeyState,
    /// The dots seen by states with nothing live: this one, and earlier reaped ones.
    spent: DotSet,
    /// The digest of the agreed state alone.
    digest: Digest,
    /// The agreed state as it was proposed, to send to peers that still hold it.
    pub(super) outline: Record,
    pub(super) fate: GcAction,
    /// What this round removes from the key's context once it is closed.
    retirement: Option<Arc<Retirement>>,
    /// What earlier closed rounds removed, oldest first.
    earlier: Vec<Arc<Retirement>>,
    /// Whether all members have confirmed, so that others may have closed their markers already.
    pub(super) is_agreed: bool,
    /// Whether all members have confirmed and held.
    pub(super) closed: bool,
    /// Whether the key has been written since the marker was created.
    pub(super) touched: bool,
    /// Whether this member refuses to hold the marker, which ends its round.
    pub(super) is_withdrawn: bool,
}

/// The dots that one round removed from a key's context.
#[derive(Debug, PartialEq)]
struct Retirement {
    /// The state that the round agreed on.
    outline: Record,
    fate: GcAction,
    /// The retired dots. All members reject them from then on, so no context needs them, whatever else it has
    /// seen.
    departure: Departure,
}

impl Retirement {
    fn new(state: &KeyState, outline: &Record, fate: &GcAction, at_once: bool) -> Option<Arc<Retirement>> {
        let GcAction::Retire(actors) = fate else { return None };
        let departure = state.departure(actors)?;
        let is_checkpointed = at_once || state.kind() != Kind::Lattice || !departure.checkpoint.is_empty();
        let retirement = || Retirement { outline: outline.clone(), fate: fate.clone(), departure };
        is_checkpointed.then(|| Arc::new(retirement()))
    }
}

/// The result of filtering a state through a GC marker.
#[derive(Debug, PartialEq)]
pub(crate) enum Filtered {
    /// The whole state is new: use it unchanged.
    Unchanged,
    /// The marker covers the whole state.
    Covered,
    /// Only this part is new. What the marker covers counts as seen.
    Rest(Box<KeyState>),
}

impl GcMarker {
    /// Creates a marker for `state`. `older` is the key's previous marker.
    pub(crate) fn new(
        round: OpId,
        state: KeyState,
        outline: Record,
        fate: GcAction,
        older: Option<&GcMarker>,
    ) -> GcMarker {
        let digest = state.digest();
        let outline = match &state {
            // The attempts can be most of a lattice's outline, so only `covers` keeps them.
            KeyState::Lattice(fragments) if !fragments.attempts().is_empty() => {
                codec::record(&KeyState::Lattice(fragments.clone().with_attempts(Vec::new())))
            }
            _ => outline,
        };
        let retirement = Retirement::new(&state, &outline, &fate, false);
        let mut spent = if fate == GcAction::Remove { state.seen() } else { DotSet::new() };
        let mut covers = match state {
            // The fragments have expired, and an outline lacks their values, so the marker covers them as deleted.
            KeyState::Lattice(expired) if fate == GcAction::Remove => {
                KeyState::Lattice(expired.all_expired())
            }
            // The key stays, and remembers its attempts itself.
            KeyState::Lattice(live) => KeyState::Lattice(live.with_attempts(Vec::new())),
            state => state,
        };
        if let Some(older) = older {
            covers = with_older(covers, &fate, older);
            if older.is_reaped() {
                spent.join(&older.spent);
            }
        }
        let mut earlier: Vec<Arc<Retirement>> = Vec::new();
        for retirement in older.into_iter().flat_map(GcMarker::all_in_force) {
            earlier.retain(|known| known.departure != retirement.departure);
            earlier.push(retirement.clone());
        }
        earlier.drain(..earlier.len().saturating_sub(EARLIER_MAX));
        let (closed, touched) = (false, false);
        GcMarker {
            round,
            covers,
            spent,
            digest,
            outline,
            fate,
            retirement,
            earlier,
            closed,
            touched,
            is_agreed: false,
            is_withdrawn: false,
        }
    }

    /// Returns the latest retirement that is in effect.
    fn in_force(&self) -> Option<&Arc<Retirement>> {
        if self.closed { self.retirement.as_ref() } else { self.earlier.last() }
    }

    /// Returns all remembered retirements that are in effect.
    fn all_in_force(&self) -> impl Iterator<Item = &Arc<Retirement>> {
        self.earlier.iter().chain(self.retirement.iter().filter(|_| self.closed))
    }

    /// Returns the dots of dead actors that were retired from the key's context.
    fn retired(&self) -> DotSet {
        DotSet::union(self.all_in_force().map(|retirement| &retirement.departure.leaves))
    }

    /// Returns the dots that were retired from the key's context or reaped with the key. Every replica has
    /// the state that contained them.
    pub(super) fn collected_dots(&self) -> DotSet {
        let mut left = self.retired();
        if self.is_reaped() {
            left.join(&self.spent);
        }
        left
    }

    /// Extends what deletes have seen with each lattice checkpoint whose replaced dots they have all seen. Returns
    /// `None` if there is no such checkpoint.
    pub(super) fn widened(&self, seen: &DotSet) -> Option<DotSet> {
        let mut wider = None;
        // One checkpoint may stand for another, and members may learn of the two in either order.
        loop {
            let known = wider.as_ref().unwrap_or(seen);
            let next = self.all_in_force().find_map(|it| it.departure.widened(known));
            if next.is_none() {
                return wider;
            }
            wider = next;
        }
    }

    /// Returns whether the key was removed entirely.
    pub(crate) fn is_reaped(&self) -> bool {
        self.closed && self.fate == GcAction::Remove
    }

    /// See [`super::GcMarkers::last_collected_write`]. Other members may have removed the key as soon as all agree.
    pub(super) fn last_collected_write(&self) -> Option<Millis> {
        // A lattice forgets the requests of the actors that it retires, and the times of their deletes.
        let has_removed =
            matches!(&self.covers, KeyState::Lattice(fragments) if !fragments.removed.is_empty());
        let has_retired = has_removed && self.in_force().is_some();
        (has_retired || !self.spent.is_empty()).then(|| Millis(self.covers.stamp().millis))
    }

    /// Returns the state of a reaped key while its marker exists: nothing is live, and everything is seen. A
    /// write that starts from this state covers what the marker covers.
    pub(crate) fn remains(&self) -> KeyState {
        match &self.covers {
            KeyState::Causal(covers) => {
                let remains = Siblings::from_parts(self.spent.clone(), Vec::new());
                let mut done = covers.done().clone();
                covers.iter().for_each(|(dot, version)| done.note(*dot, version));
                done.keep_newest(covers.done().iter().len().max(DONE_USUAL));
                KeyState::Causal(remains.unwrap_or_default().with_done(done))
            }
            other => {
                // An outline's values are empty. A peer must not take that for the content of an expired write.
                let mut remains = other.clone().without_consensus();
                remains.drop_expired(Millis(u64::MAX));
                remains
            }
        }
    }

    /// Returns the part of an incoming state that the marker does not cover.
    pub(crate) fn filter(&self, incoming: &KeyState) -> Filtered {
        let versions = self.filter_versions(incoming);
        let Some(theirs) = incoming.consensus() else { return versions };
        let agreed = self.covers.consensus();
        let is_new = agreed.is_none_or(|agreed| theirs.promised > agreed.promised);
        // An earlier proposal could be completed once the key has forgotten the later one.
        let is_outdated =
            agreed.is_some_and(|agreed| theirs.proposal.is_some() && theirs.accepted <= agreed.accepted);
        let rest = match versions {
            Filtered::Covered if !is_new => return Filtered::Covered,
            // The sender has kept the agreed version for the sake of a later round, so all replicas get it back.
            Filtered::Covered if incoming.digest_of_versions() == self.covers.digest_of_versions() => {
                incoming.clone()
            }
            Filtered::Covered => KeyState::empty(incoming.kind()),
            Filtered::Unchanged if !is_outdated => return Filtered::Unchanged,
            Filtered::Unchanged => incoming.clone(),
            Filtered::Rest(rest) => *rest,
        };
        let kept = if is_outdated { Consensus::of_promise(theirs.promised) } else { theirs.clone() };
        Filtered::Rest(Box::new(rest.with_consensus(Some(kept))))
    }

    fn filter_versions(&self, incoming: &KeyState) -> Filtered {
        match (&self.covers, incoming) {
            (KeyState::Causal(covers), KeyState::Causal(incoming)) => self.filter_siblings(covers, incoming),
            (KeyState::Lww(covers), KeyState::Lww(incoming)) => {
                if incoming.order() <= covers.order() {
                    Filtered::Covered
                } else {
                    Filtered::Unchanged
                }
            }
            (KeyState::Atomic(covers), KeyState::Atomic(incoming))
                if incoming.promised <= covers.promised =>
            {
                Filtered::Covered
            }
            (KeyState::Atomic(_), KeyState::Atomic(_)) => Filtered::Unchanged,
            (KeyState::Lattice(covers), KeyState::Lattice(incoming)) if !covers.is_empty() => {
                filter_operands(covers, incoming)
            }
            (KeyState::Lattice(covers), KeyState::Lattice(incoming)) => {
                let mut joined = incoming.clone();
                joined.sync(covers);
                if joined.is_empty() && incoming.seen().within(&covers.seen()) {
                    return Filtered::Covered;
                }
                // The marker still covers retired dots, but must not bring them back into a context.
                let joined = joined.forgetting(&self.retired().minus(&incoming.removed));
                if joined == *incoming {
                    Filtered::Unchanged
                } else {
                    rest_or_nothing(KeyState::Lattice(joined))
                }
            }
            // A state of another kind is rejected elsewhere.
            _ => Filtered::Unchanged,
        }
    }

    /// Returns what to accept of an incoming state: the part that the marker does not cover, without retired
    /// dots in its context.
    pub(crate) fn accept(&self, incoming: &KeyState) -> Filtered {
        match self.filter(incoming) {
            Filtered::Covered => Filtered::Covered,
            Filtered::Unchanged => self.left_of(incoming).map_or(Filtered::Unchanged, rest_or_nothing),
            Filtered::Rest(rest) => {
                let short = self.left_of(&rest);
                rest_or_nothing(short.unwrap_or(*rest))
            }
        }
    }

    /// Returns `state` without the retired dots, or `None` if it has none or still holds one of them as a
    /// live version.
    pub(crate) fn shortened(&self, state: &KeyState) -> Option<KeyState> {
        let KeyState::Lattice(long) = state else { return state.departed(&self.in_force()?.departure) };
        self.all_in_force().next()?;
        let removed = long.removed_with_retired();
        let deleted = self.widened(&removed).unwrap_or_else(|| removed.clone());
        let mut short = long.removing(&deleted.minus(&removed));
        let mut protected = DotSet::new();
        for Retirement { departure, .. } in self.all_in_force().map(Arc::as_ref) {
            short = short.departed(departure);
            if !departure.checkpoint.within(&deleted) {
                protected.join(&departure.protected);
            }
        }
        // One retirement may count its checkpoint as removed, and another may retire that checkpoint's actor.
        let retired = self.retired();
        short = short.forgetting(&retired);
        // Later deletes may see the rest of what a checkpoint protects. A stored state may have no list of attempts.
        let partial = deleted.intersection(&protected).intersection(&retired);
        if !partial.is_empty() && !long.attempts().is_empty() {
            // The writes may have expired, so the entries claim the latest possible time.
            short.remember_unreceived(&partial, Millis(u64::MAX));
        }
        (short != *long).then_some(KeyState::Lattice(short))
    }

    /// Like [`GcMarker::shortened`], for an incoming state. Also drops what was checkpointed, which may leave
    /// nothing.
    fn left_of(&self, state: &KeyState) -> Option<KeyState> {
        let mut left = self.shortened(state);
        for retirement in self.all_in_force() {
            left = left.as_ref().unwrap_or(state).since(&retirement.departure).or(left);
        }
        left
    }

    /// Returns whether a version is dead. A version that was live in the agreed state is dead only once that
    /// state is reaped. Until then, or if only actors are retired, it may arrive again, and no incoming state
    /// may be made to supersede it.
    fn is_dead(&self, covers: &Siblings, dot: Dot) -> bool {
        let is_spent = self.is_reaped() && self.spent.contains(dot);
        let is_live = !is_spent && covers.iter().any(|(live, _)| *live == dot);
        covers.seen().contains(dot) && !is_live
    }

    /// Returns `state` without its dead versions, keeping its context. Returns `None` if it has no dead
    /// versions, or has not seen the versions that replaced them.
    pub(crate) fn without_dead(&self, state: &Siblings) -> Option<Siblings> {
        let KeyState::Causal(covers) = &self.covers else { return None };
        let is_known = |dot: Dot| self.is_dead(covers, dot) || state.seen().contains(dot);
        if !covers.iter().all(|(dot, _)| is_known(*dot)) {
            return None;
        }
        let left: Vec<_> = state.iter().filter(|(dot, _)| !self.is_dead(covers, *dot)).cloned().collect();
        if left.len() == state.len() { None } else { Siblings::from_parts(state.seen().clone(), left) }
    }

    fn filter_siblings(&self, covers: &Siblings, incoming: &Siblings) -> Filtered {
        let left: Vec<_> = incoming.iter().filter(|(dot, _)| !self.is_dead(covers, *dot)).cloned().collect();
        let is_all_seen = incoming.seen().within(covers.seen());
        if left.is_empty() && is_all_seen {
            return Filtered::Covered;
        }
        let mut seen: DotSet = incoming.seen().clone();
        if self.is_reaped() {
            seen.join(&self.spent);
        }
        if left.len() == incoming.len() && seen == *incoming.seen() {
            return Filtered::Unchanged;
        }
        match Siblings::from_parts(seen, left) {
            Some(rest) => Filtered::Rest(Box::new(KeyState::Causal(rest.with_done(incoming.done().clone())))),
            None => Filtered::Unchanged,
        }
    }

    /// Returns whether `state` has a version that this unclosed round is about to remove, but has not seen all the others.
    /// The version may be one that only a tombstone hides.
    pub(super) fn is_split_by(&self, state: &KeyState) -> bool {
        let KeyState::Causal(state) = state else { return false };
        if self.closed || self.fate != GcAction::Remove {
            return false;
        }
        let KeyState::Causal(agreed) = self.agreed() else { return false };
        let has_version = agreed.iter().any(|(dot, _)| state.iter().any(|(live, _)| live == dot));
        has_version && !agreed.iter().all(|(dot, _)| state.seen().contains(*dot))
    }

    /// Returns whether `state` is exactly the agreed state, with nothing removed yet.
    pub(crate) fn is_of(&self, state: &KeyState) -> bool {
        state.digest() == self.digest
    }

    /// Like [`GcMarker::is_of`], for a state without the Paxos state of checked writes, as a read has it.
    pub(crate) fn has_versions_of(&self, state: &KeyState) -> bool {
        self.is_of(state) || self.agreed().digest_of_versions() == state.digest()
    }

    /// Returns the agreed state and fate of each round that removes all or part of `state`, to send to a peer
    /// that holds it.
    ///
    /// The peer may already know some of these rounds. It is sent all of them, because its state does not
    /// show which ones it missed.
    pub(super) fn rounds_affecting(&self, state: &KeyState) -> Vec<(Record, GcAction)> {
        let rounds: Vec<_> = match state.kind() {
            Kind::Lattice if self.shortened(state).is_none() => Vec::new(),
            Kind::Lattice => self.all_in_force().collect(),
            Kind::Causal | Kind::Lww | Kind::Atomic => self.in_force().into_iter().collect(),
        };
        let takers = rounds.into_iter().filter(|round| state.departed(&round.departure).is_some());
        let mut affecting: Vec<_> = takers.map(|round| (round.outline.clone(), round.fate.clone())).collect();
        if affecting.is_empty() && self.is_gone(state) {
            affecting.push((self.outline.clone(), GcAction::Remove));
        }
        affecting
    }

    /// Returns whether closing the round removes this stored state.
    pub(super) fn removes(&self, state: &KeyState) -> bool {
        // An `lww` key is written without a read, so `state` may not include later writes yet.
        let is_overtaken = self.touched && matches!(state, KeyState::Lww(_));
        !is_overtaken && !state.is_empty() && self.shortened(state).is_none() && self.is_gone(state)
    }

    /// Returns whether `state` can be removed entirely: the key is reaped, and `state` is the agreed one or
    /// has nothing new. For `lww` only the agreed state qualifies, because a lower one may be a new put with
    /// a slow clock on a node whose marker has expired.
    pub(crate) fn is_gone(&self, state: &KeyState) -> bool {
        let is_register = matches!(state, KeyState::Lww(_));
        self.is_reaped() && (self.is_of(state) || !is_register && self.filter(state) == Filtered::Covered)
    }
}

/// Returns whether a lattice has neither a value nor any removed dots.
fn is_nothing(state: &KeyState) -> bool {
    matches!(state, KeyState::Lattice(fragments) if fragments.is_unwritten())
}

fn rest_or_nothing(rest: KeyState) -> Filtered {
    if is_nothing(&rest) { Filtered::Covered } else { Filtered::Rest(Box::new(rest)) }
}

/// Returns what a new marker covers: its state, and what the key's older marker covered.
///
/// An outline does not contain a lattice's value, so an older marker adds only dead dots, never a claim.
/// Those are the dots that deletes removed, and the older marker's value if the reaped state has removed it.
/// The order in which markers are created proves nothing: a round's `Confirm` may arrive late, and a member
/// that does not hold the key cannot tell.
fn with_older(covers: KeyState, fate: &GcAction, gc_marker: &GcMarker) -> KeyState {
    match (covers, &gc_marker.covers) {
        (KeyState::Lattice(covers), KeyState::Lattice(older)) => {
            let retirements = gc_marker.earlier.iter().chain(&gc_marker.retirement);
            let left = DotSet::union(retirements.map(|retirement| &retirement.departure.leaves));
            let is_removed = older.iter().all(|value| {
                let short = value.claim.minus(&left);
                value.written().within(&covers.removed) || !short.is_empty() && short.within(&covers.removed)
            });
            let dead =
                if *fate == GcAction::Remove && is_removed { older.seen() } else { older.removed.clone() };
            let mut covers = covers.removing(&dead);
            if covers.attempts().is_empty() && !older.attempts().is_empty() && covers.epoch == older.epoch {
                // A `Close` that a peer repeats has no attempts.
                covers.stamp = covers.stamp.max(older.stamp);
                covers = covers.with_attempts(older.attempts().to_vec());
            }
            KeyState::Lattice(covers)
        }
        (mut covers, older) => {
            // Both states have the same history. A dot with two values is reported where states are stored.
            let _ = covers.sync(older);
            covers
        }
    }
}

/// Filters an incoming state for a lattice whose value is still live, dropping only the operands that deletes
/// removed. An operand that the agreed value contains may arrive again, since joining it once more changes
/// nothing.
fn filter_operands(covers: &Fragments, incoming: &Fragments) -> Filtered {
    let claims = incoming.iter().map(|fragment| &fragment.claim);
    let dead = DotSet::union(claims.filter(|claim| claim.within(&covers.removed)));
    if dead.is_empty() {
        return Filtered::Unchanged;
    }
    let left = incoming.removing(&dead);
    match left.is_empty() && left.removed.within(&covers.removed) {
        true => Filtered::Covered,
        false => Filtered::Rest(Box::new(KeyState::Lattice(left))),
    }
}

#[cfg(test)]
mod gc_marker_test;
