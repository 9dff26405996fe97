//! Chooses the earlier values that replay needs, which a version keeps whatever their size (R23).
//!
//! Consecutive writes of one coordinator are replayed as one step, so only the ends of such a run are needed. A
//! write that does anything else, such as continuing or merging another coordinator's version, *pins* its inputs.
//! Each side of a network partition therefore keeps its fork point, however much it writes. A retried put is
//! a step of its own, so it pins both its inputs and itself.
//!
//! A pin ends once the other coordinators' versions contain the write that set it. They may never write again, so
//! it also ends once all primaries have been connected for long enough to have received that write.

use super::ancestors::Place;
use crate::base::id::{ActorId, Dot, Millis};
use crate::model::version::{Ancestor, Lineage, Past, Pin};
use std::collections::BTreeMap;

/// The maximum number of pinned values in one version.
const PINS_MAX: usize = 230;
/// Beyond that, this many of the oldest stay, because a fork point is likely to be among them.
const OLDEST_KEPT: usize = 8;
/// The maximum size of the deltas of the pinned values.
pub(super) const PINNED_BYTES_MAX: usize = 4 << 20;
/// How long a write may take to reach a primary that is connected.
pub(super) const REPLICATION_MS_MAX: u64 = 60_000;
/// How long a primary may take to catch up after it was disconnected.
pub(super) const REPAIR_MS_MAX: u64 = 3_600_000;

/// Pins those `candidates` that replay may need after the write `new.by`, whose client had the lineage `read`.
///
/// All primaries have the writes from before `settled_at`. It is `None` if the new version remains to be joined with
/// others, and then no pin ends.
pub(super) fn set(
    candidates: &mut [(Ancestor, Place)],
    pasts: &[Past],
    read: &Lineage,
    (new, is_retry): (Pin, bool),
    settled_at: Option<Millis>,
) {
    let known = pasts.iter().flat_map(Past::ancestors);
    let received = settled_at.map(|at| Received::of(new.by.actor, known.clone(), at));
    let mut pins: BTreeMap<&Lineage, Pin> = BTreeMap::new();
    for ancestor in known {
        let Some(pin) = received.as_ref().map_or(ancestor.pin, |it| it.pin_of(ancestor)) else { continue };
        let newest = pins.entry(&ancestor.lineage).or_insert(pin);
        *newest = pin.max(*newest);
    }
    let inputs = pasts.iter().map(|past| &past.ancestors()[0]);
    let is_own = |input: &Ancestor| input.dot.is_some_and(|dot| dot.actor == new.by.actor);
    let continues_run = inputs.clone().any(|input| is_own(input) && input.lineage == *read);
    if !continues_run || is_retry {
        pins.insert(read, new);
        pins.extend(inputs.map(|input| (&input.lineage, new)));
    }
    for (candidate, _) in candidates {
        candidate.pin = pins.get(&candidate.lineage).copied();
    }
}

/// What a coordinator knows about the writes that others have received.
struct Received<'a> {
    own: ActorId,
    /// The newest known version of each other coordinator.
    newest: BTreeMap<ActorId, &'a Ancestor>,
    /// All primaries have the writes from before this time.
    settled_at: Millis,
}

impl<'a> Received<'a> {
    fn of(own: ActorId, known: impl Iterator<Item = &'a Ancestor>, settled_at: Millis) -> Self {
        let mut newest: BTreeMap<ActorId, &Ancestor> = BTreeMap::new();
        for ancestor in known {
            let Some(dot) = ancestor.dot.filter(|dot| dot.actor != own) else { continue };
            let entry = newest.entry(dot.actor).or_insert(ancestor);
            if entry.dot < ancestor.dot {
                *entry = ancestor;
            }
        }
        Received { own, newest, settled_at }
    }

    /// Returns an ancestor's pin, unless it has ended.
    fn pin_of(&self, ancestor: &Ancestor) -> Option<Pin> {
        let pin = ancestor.pin?;
        let has_ended = pin.at < self.settled_at
            || self.all_have(pin.by)
            || (pin.by.actor == self.own && self.is_outdated(ancestor));
        (!has_ended).then_some(pin)
    }

    fn all_have(&self, write: Dot) -> bool {
        !self.newest.is_empty() && self.newest.values().all(|version| version.lineage.dots.contains(write))
    }

    /// Returns whether this is a version of the only other coordinator, which has since replaced it.
    fn is_outdated(&self, ancestor: &Ancestor) -> bool {
        let Some(newest) = ancestor.dot.and_then(|dot| self.newest.get(&dot.actor)) else { return false };
        self.newest.len() == 1 && ancestor.dot != newest.dot && ancestor.lineage.within(&newest.lineage)
    }
}

/// Returns the indexes of the pinned ancestors that are kept, newest first. `ancestors` come oldest first.
pub(super) fn kept<'a>(ancestors: impl Iterator<Item = &'a Ancestor>) -> Vec<usize> {
    let mut pinned = Vec::new();
    for (index, ancestor) in ancestors.enumerate() {
        if ancestor.pin.is_some() {
            pinned.push(index);
        }
    }
    if pinned.len() > PINS_MAX {
        pinned.drain(OLDEST_KEPT..OLDEST_KEPT + pinned.len() - PINS_MAX);
    }
    pinned.reverse();
    pinned
}
