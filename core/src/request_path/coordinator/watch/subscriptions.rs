//! The recent changes in each watched range of keys, in memory.
//!
//! A subscription numbers the changes in its range, and keeps only the latest number of each key. All watchers of
//! one range share it. Anything here may be forgotten at any time: a watcher then lists its range again.

use crate::base::id::{Millis, OpId};
use crate::base::key::{self, SortRange};
use crate::model::storage_key;
use crate::model::target::Target;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of watched ranges on one node.
pub(super) const SUBSCRIPTIONS_MAX: usize = 32_768;
/// The maximum number of changed keys that one subscription keeps.
pub(super) const BACKLOG_MAX: usize = 4_096;
/// The maximum number of changed keys in all subscriptions, and separately of keys to recheck.
const KEYS_MAX: usize = 65_536;
/// How long a subscription lasts after its last request.
const IDLE_MS: u64 = 300_000;
/// The same while more than half of `SUBSCRIPTIONS_MAX` exist, so that finished watches do not block new ones.
const CROWDED_IDLE_MS: u64 = 5_000;
/// How often unused subscriptions are looked for.
const SWEEP_MS: u64 = 5_000;

/// The storage keys that a subscription covers. Single keys are kept apart, so that a write finds their
/// subscriptions directly, however many its partition has.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watched {
    Key(Bytes),
    Range(Bytes, Bytes),
}

impl Watched {
    pub(super) fn new(partition_start: &Bytes, sort: &SortRange) -> Watched {
        let (from, to) = storage_key::of_sort_range(sort, partition_start);
        if sort.is_single() { Watched::Key(from) } else { Watched::Range(from, to) }
    }
}

pub(super) struct Subscription {
    pub(super) id: OpId,
    /// The partition, with its keyspace as it was when the subscription began.
    pub(super) target: Target,
    /// The number of the latest change.
    pub(super) latest: u64,
    /// The number of the latest change that is no longer kept.
    pub(super) forgotten: u64,
    /// The changed storage keys by their latest number.
    pub(super) changes: BTreeMap<u64, Bytes>,
    numbers: BTreeMap<Bytes, u64>,
    /// The requests that wait for the next change.
    pub(super) parked: BTreeSet<OpId>,
    /// When keys count as changed although nothing writes them, by the wall clock.
    rechecks: BTreeMap<Bytes, Millis>,
    next_recheck: Option<Millis>,
    /// The time of the first recheck that could not be kept. The subscription ends then.
    ends_at: Option<Millis>,
    pub(super) used_at: Millis,
}

impl Subscription {
    /// Forgets the oldest changes beyond `keep`, and returns their number.
    fn trim(&mut self, keep: usize) -> usize {
        let excess = self.changes.len().saturating_sub(keep);
        for (number, key) in std::iter::from_fn(|| self.changes.pop_first()).take(excess) {
            self.numbers.remove(&key);
            self.forgotten = number;
        }
        excess
    }
}

#[derive(Default)]
pub(super) struct Subscriptions {
    pub(super) all: BTreeMap<Watched, Subscription>,
    changes: usize,
    rechecks: usize,
    /// The number of subscriptions in each ring slot, so that most writes need not search `all`. It is empty until
    /// the first subscription.
    in_slot: Vec<u16>,
    /// No recheck is due, and no subscription ends, before this wall-clock time.
    next_due: Option<Millis>,
    /// When all subscriptions were last visited.
    swept_at: Millis,
}

impl Subscriptions {
    /// Returns the subscription of a range, creating it under `id` if necessary. Returns `None` at the limit, which
    /// `reserve` raises.
    pub(super) fn open(
        &mut self,
        now: Millis,
        watched: &Watched,
        target: &Target,
        id: OpId,
        reserve: usize,
    ) -> Option<&mut Subscription> {
        if !self.all.contains_key(watched) && self.all.len() < SUBSCRIPTIONS_MAX + reserve {
            let (changes, numbers, parked, rechecks) = Default::default();
            let new = Subscription {
                id,
                target: target.clone(),
                latest: 0,
                forgotten: 0,
                changes,
                numbers,
                parked,
                rechecks,
                next_recheck: None,
                ends_at: None,
                used_at: now,
            };
            self.all.insert(watched.clone(), new);
            self.in_slot.resize(1 << u16::BITS, 0);
            self.in_slot[slot_of(&target.storage_key)] += 1;
        }
        let subscription = self.all.get_mut(watched)?;
        subscription.used_at = now;
        Some(subscription)
    }

    /// Records a change, and returns the requests that waited for one.
    pub(super) fn changed(&mut self, storage_key: &Bytes) -> Vec<OpId> {
        if self.in_slot.get(slot_of(storage_key)).is_none_or(|count| *count == 0) {
            return Vec::new();
        }
        if self.changes >= KEYS_MAX {
            self.changes -= self.all.values_mut().map(|it| it.trim(it.changes.len() / 2)).sum::<usize>();
        }
        let mut woken = Vec::new();
        for_each_covering(&mut self.all, storage_key, |subscription, key| {
            subscription.latest += 1;
            match subscription.numbers.insert(key.clone(), subscription.latest) {
                Some(earlier) => drop(subscription.changes.remove(&earlier)),
                None => self.changes += 1,
            }
            subscription.changes.insert(subscription.latest, key);
            self.changes -= subscription.trim(BACKLOG_MAX);
            woken.extend(std::mem::take(&mut subscription.parked));
        });
        woken
    }

    /// Arranges for a key to count as changed at the wall-clock time `at`, or earlier.
    pub(super) fn recheck(&mut self, storage_key: &Bytes, at: Millis) {
        let earlier = |other: Option<Millis>| other.map_or(at, |other| other.min(at));
        for_each_covering(&mut self.all, storage_key, |subscription, key| {
            self.next_due = Some(earlier(self.next_due));
            let known = subscription.rechecks.get(&key).copied();
            if known.is_none() && self.rechecks >= KEYS_MAX {
                subscription.ends_at = Some(earlier(subscription.ends_at));
                return;
            }
            self.rechecks += usize::from(known.is_none());
            subscription.rechecks.insert(key, earlier(known));
            subscription.next_recheck = Some(earlier(subscription.next_recheck));
        });
    }

    /// Performs the rechecks that are due and drops unused subscriptions. Returns the requests to continue.
    pub(super) fn expire(&mut self, now: Millis, wall: Millis) -> Vec<OpId> {
        let is_due = |at: Option<Millis>| at.is_some_and(|at| at <= wall);
        if !is_due(self.next_due) && now.since(self.swept_at) < SWEEP_MS {
            return Vec::new();
        }
        let mut due = BTreeSet::new();
        for subscription in self.all.values_mut().filter(|it| is_due(it.next_recheck)) {
            for (key, _) in subscription.rechecks.extract_if(.., |_, at| *at <= wall) {
                self.rechecks -= 1;
                due.insert(key);
            }
            subscription.next_recheck = subscription.rechecks.values().min().copied();
        }
        let idle_ms = if self.all.len() > SUBSCRIPTIONS_MAX / 2 { CROWDED_IDLE_MS } else { IDLE_MS };
        let mut woken =
            self.remove(|it| is_due(it.ends_at) || (it.parked.is_empty() && now.since(it.used_at) > idle_ms));
        self.next_due = self.all.values().flat_map(|it| [it.next_recheck, it.ends_at]).flatten().min();
        self.swept_at = now;
        woken.extend(due.iter().flat_map(|key| self.changed(key)));
        woken
    }

    /// Removes subscriptions, and returns the requests that waited on them.
    pub(super) fn remove(&mut self, is_obsolete: impl Fn(&Subscription) -> bool) -> Vec<OpId> {
        let mut parked = Vec::new();
        for (_, subscription) in self.all.extract_if(.., |_, it| is_obsolete(it)) {
            self.changes -= subscription.changes.len();
            self.rechecks -= subscription.rechecks.len();
            self.in_slot[slot_of(&subscription.target.storage_key)] -= 1;
            parked.extend(subscription.parked);
        }
        parked
    }
}

fn slot_of(storage_key: &Bytes) -> usize {
    storage_key::slot_at(storage_key).0.into()
}

/// Visits the subscriptions that cover a storage key, each with a copy of the key that pins no larger buffer.
fn for_each_covering(
    all: &mut BTreeMap<Watched, Subscription>,
    storage_key: &Bytes,
    mut visit: impl FnMut(&mut Subscription, Bytes),
) {
    let Some(key) = storage_key::key_in(storage_key) else { return };
    if let Some(subscription) = all.get_mut(&Watched::Key(storage_key.clone())) {
        visit(subscription, Bytes::copy_from_slice(storage_key));
    }
    let partition_start = storage_key.slice(..storage_key.len() - key.len() + key::parts(key).0.len());
    let starting_before = Watched::Range(partition_start, Bytes::new())
        ..Watched::Range(storage_key.clone(), storage_key::end());
    for (watched, subscription) in all.range_mut(starting_before) {
        if matches!(watched, Watched::Range(_, to) if storage_key < to) {
            visit(subscription, Bytes::copy_from_slice(storage_key));
        }
    }
}
