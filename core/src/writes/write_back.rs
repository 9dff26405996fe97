//! Storing resolutions: one owner, one ordinary put (R3), and the breaker (R11).
//!
//! Only the first live primary of a key may store what a resolver made of its siblings, some time
//! after the last client write, so that clients with older contexts can still supersede their
//! own sibling. Were every replica to do it, each would mint a dot and none would ever settle.
//!
//! A link that is down is no death: a primary stores nothing while it hears, through anybody, that an earlier one lives. Whoever
//! stores has read at a majority, and so has everybody else who would: one member is linked to both, and passes their heartbeats
//! on. So there are two owners for no longer than heartbeats travel (R4 has what comes of that). In: keys with siblings. Out: reads at
//! a majority, then puts. Absent: lattices, whose joins mint no dot and need none of this.

use super::begin::at_majority;
use super::{Change, Writes};
use crate::admitted::{Admitted, Looked};
use crate::catalog::Policy;
use crate::event::{Effect, Notice};
use crate::id::{Millis, NodeId};
use crate::keyspaces::Keyspaces;
use crate::membership::MemberState;
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::plugin::PluginAnswer;
use crate::sight::Sight;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{Timer, Timers, Turn};
use crate::version::{Context, KeyState, Receipt, Siblings, Stamp, expiry};
use crate::view;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Automatic resolutions of a key without a client write (R11).
const GENERATIONS_MAX: u32 = 8;
/// Keys remembered; beyond, a key waits until it is next read or written.
const DUE_MAX: usize = 10_000;
/// Keys whose resolution stopped that are remembered, so that each is reported once; beyond, some are
/// reported again.
const TRIPPED_MAX: usize = 10_000;
/// A key that was looked at rests for its delay, and at least so long: where a resolution cannot be
/// stored (a full disk, a majority out of reach), it is not tried again at once, and for ever.
const REST_MS_MIN: u64 = 100;
/// While an earlier primary cannot be reached, and is not known to be down either, a key waits so long, again and again.
const DOUBT_MS: u64 = 500;
/// While clients have much under way, resolutions wait so long.
const YIELD_MS: u64 = 50;
/// Owner reads begun in one turn.
const BATCH: usize = 32;

/// Keys that may be due.
#[derive(Default)]
pub(crate) struct WriteBacks {
    due: BTreeMap<Bytes, Millis>,
    order: BTreeSet<(Millis, Bytes)>,
    tripped: BTreeSet<Bytes>,
    /// Keys whose resolutions an operator has begun anew: their generations are counted from there.
    rearmed: BTreeSet<Bytes>,
    /// When a key that was looked at may be looked at again.
    rests: BTreeMap<Bytes, Millis>,
    /// When the keys that are due are next looked through.
    next: Option<Millis>,
    /// How many more keys are looked at in this turn.
    batch_left: usize,
}

/// Whether this node is the first primary that can be reached. An earlier primary may live all the same.
fn may_own(sight: &Sight, primaries: &[NodeId]) -> bool {
    primaries.iter().find(|node| sight.is_reachable(**node)) == Some(&sight.config.node)
}

/// Whether this node is the first live primary. Nobody is while members may read two sets of primaries (E24).
pub(super) fn owns(sight: &Sight, target: &Target, primaries: &[NodeId]) -> bool {
    let mut earlier = primaries.iter().take_while(|node| **node != sight.config.node);
    let is_first_live = earlier.all(|node| sight.membership.state_of(*node) == MemberState::Down);
    may_own(sight, primaries)
        && sight.ring.second_primaries(target.token, target.n()).is_none()
        && (is_first_live || sight.config.has(Mutant::TwoOwners))
}

impl WriteBacks {
    fn set_due(&mut self, storage_key: Bytes, at: Millis) {
        if let Some(before) = self.due.insert(storage_key.clone(), at) {
            self.order.remove(&(before, storage_key.clone()));
        }
        self.order.insert((at, storage_key));
        debug_assert_eq!(self.due.len(), self.order.len(), "a key that is due has one place in the order");
    }

    /// A key holds siblings, of which the latest has this stamp.
    pub(crate) fn conflict_seen(&mut self, turn: &mut Turn, sight: &Sight, target: &Target, latest: Stamp) {
        let Some(delay_ms) = target.write_back_delay_ms() else { return };
        if !may_own(sight, sight.primaries(target)) || self.due.len() >= DUE_MAX {
            return;
        }
        // The delay counts from the last client write, as far as its stamp is not ahead of our clock.
        let last_write = Millis(latest.millis.min(turn.now.0));
        let rested = self.rests.get(&target.storage_key).copied().unwrap_or_default();
        let at = last_write.after(u64::from(delay_ms)).max(turn.now).max(rested);
        self.set_due(target.storage_key.clone(), at);
        self.wake(turn.timers(), at);
    }

    /// All keys share one timer, which is at the earliest of their times.
    fn wake(&mut self, timers: &mut Timers, at: Millis) {
        match self.next {
            Some(next) if next <= at => return,
            Some(next) => timers.clear(next, Timer::WriteBack),
            None => {}
        }
        self.next = Some(at);
        timers.set(at, Timer::WriteBack);
    }

    /// The timer has come, while so many requests are under way. Answers whether keys may be looked at now.
    pub(crate) fn woken(&mut self, turn: &mut Turn, under_way: usize) -> bool {
        let (now, config) = (turn.now, turn.config);
        (self.next, self.batch_left) = (None, BATCH);
        self.rests.retain(|_, until| *until > now);
        // Keys that rest are remembered too, so they bound how many reads may be begun.
        let yields = turn.load().is_busy(under_way, config) || self.rests.len() >= DUE_MAX;
        if yields {
            self.wake(turn.timers(), now.after(YIELD_MS));
        }
        !yields
    }

    /// The read of the next key that is due. None: no more in this turn.
    pub(crate) fn next_read(&mut self, turn: &mut Turn, sight: &Sight) -> Option<Admitted> {
        let now = turn.now;
        while self.batch_left > 0 {
            self.batch_left -= 1;
            let at = self.order.first()?.0;
            if at > now {
                self.wake(turn.timers(), at);
                return None;
            }
            let (_, storage_key) = self.order.pop_first()?;
            let due = self.due.remove(&storage_key);
            debug_assert_eq!(due, Some(at), "a key in the order is due at that time");
            let Some((keyspace, key)) = storage_key::parse_object(&storage_key) else { continue };
            let entry = sight.keyspaces.by_id(keyspace);
            // A dropped keyspace is restored as it was, with its conflicts.
            let Some(entry) = entry.and_then(|entry| sight.keyspaces.by_name(&entry.name)) else { continue };
            let target = Target::new(entry, &key);
            let primaries = sight.primaries(&target);
            if !matches!(target.entry.settings.policy, Policy::Resolver(_)) || !may_own(sight, primaries) {
                continue;
            }
            if !owns(sight, &target, primaries) {
                self.set_due(storage_key, now.after(DOUBT_MS));
                continue;
            }
            let rest_ms = u64::from(target.write_back_delay_ms().unwrap_or(0)).max(REST_MS_MIN);
            self.rests.insert(storage_key, now.after(rest_ms));
            return Some(at_majority(turn, sight, Origin::Owner, target));
        }
        self.wake(turn.timers(), now.after(1));
        None
    }

    /// The generation of a resolution of these siblings. None: the breaker has stopped the key's resolutions (R11).
    fn generation(&mut self, turn: &mut Turn, target: &Target, siblings: &Siblings) -> Option<u32> {
        let storage_key = &target.storage_key;
        // Any client write among the siblings begins the count anew.
        let receipts: Option<Vec<u32>> = siblings
            .iter()
            .map(|(_, version)| version.receipt.as_ref().map(|receipt| receipt.generation))
            .collect();
        let mut generation = receipts.and_then(|generations| generations.into_iter().max()).unwrap_or(0) + 1;
        if generation <= GENERATIONS_MAX {
            self.rearmed.remove(storage_key);
        } else if self.rearmed.contains(storage_key) {
            generation = 1;
        } else {
            if self.tripped.len() >= TRIPPED_MAX {
                self.tripped.pop_first();
            }
            if self.tripped.insert(storage_key.clone()) {
                turn.counters.breakers += 1;
                let (keyspace, key) = (target.entry.name.clone(), target.key.clone());
                turn.effects.push(Effect::Notice(Notice::BreakerTripped { keyspace, key }));
            }
            return None;
        }
        self.tripped.remove(storage_key);
        Some(generation)
    }

    /// Keys of a keyspace whose resolutions have stopped, as far as this node remembers them.
    pub(crate) fn stopped_in(&self, keyspaces: &Keyspaces, keyspace: &str) -> Vec<Bytes> {
        let Some(entry) = keyspaces.by_name(keyspace) else { return Vec::new() };
        let is_in = |key: &&Bytes| storage_key::parse_object(key).is_some_and(|(of, _)| of == entry.id);
        self.tripped.iter().filter(is_in).cloned().collect()
    }

    /// An operator has mended whatever kept the keys of a keyspace from being settled.
    pub(crate) fn resume(&mut self, now: Millis, timers: &mut Timers, keyspaces: &Keyspaces, keyspace: &str) {
        for storage_key in self.stopped_in(keyspaces, keyspace) {
            self.tripped.remove(&storage_key);
            self.set_due(storage_key.clone(), now);
            if self.rearmed.len() >= TRIPPED_MAX {
                self.rearmed.pop_first();
            }
            self.rearmed.insert(storage_key);
        }
        self.wake(timers, now);
    }
}

impl Writes {
    /// The plugin has answered about the siblings that an owner's read found.
    pub(crate) fn store_resolution(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        looked: Looked,
        answer: PluginAnswer,
    ) {
        debug_assert!(looked.quorum.is_ok(), "R3: an owner stores what it has read at a majority");
        let (live, entry) = (looked.state.live_at(looked.viewed_at), &looked.target.entry);
        let (KeyState::Causal(siblings), Some(plugin)) = (live.as_ref(), entry.settings.policy.plugin())
        else {
            return;
        };
        let Some(generation) = self.write_backs.generation(turn, &looked.target, siblings) else { return };
        let merged_from = siblings.iter().map(|(dot, _)| *dot).collect();
        let receipt = Some(Receipt { merged_from, plugin: plugin.hash, epoch: entry.epoch, generation });
        let change = match view::settled(answer, &view::shown(siblings)) {
            Ok((value, content_type)) => {
                let expires_at = expiry::of_resolution(siblings.iter().map(|(_, version)| version));
                Change::Put { value, content_type, receipt, expires_at }
            }
            Err(PluginAnswer::Delete) => Change::Delete { receipt },
            // A normal answer, or none: the siblings stay (R7).
            Err(_) => return,
        };
        let context = Context { seen: looked.state.seen(), stamp: None };
        self.begin_own(turn, sight, Origin::Owner, looked.target, context, change);
    }
}

#[cfg(test)]
mod write_back_test;
