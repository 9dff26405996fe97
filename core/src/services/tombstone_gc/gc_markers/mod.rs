//! The GC markers of a member. A marker is created when the member confirms a key, and expires long after any
//! older state could still be in flight.
//!
//! While its round is in progress, a marker is *active*: it answers `Hold`, and tracks writes to its key. Afterwards it
//! is `packed`. No marker is dropped for lack of memory, because that resurrects data. A full node confirms no more
//! keys instead.
//!
//! Until its `Hold`, a marker is only *proposed*: some primaries may lack its state. No member closes before this one
//! has held, so a proposed marker can be withdrawn, and it is never packed.
//!
//! A full node never refuses a `Close`. It also keeps the markers of rounds that timed out after the `Hold`,
//! because other members may have dropped the tombstone. Rounds that are under way can therefore exceed the limit by a
//! few hundred kilobytes.

mod bucket;
mod cohorts;
mod dictionary;
mod packed;

use super::gc_marker::GcMarker;
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::ring::{Scope, Slot};
use crate::model::storage_key;
use crate::model::version::{DotSet, FIRST_ATTEMPTS, KeyState};
use crate::protocol::message::tombstone_gc::GcAction;
use bytes::Bytes;
use cohorts::{Cohorts, Created};
use packed::PackedMarkers;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// About how much memory an active marker takes.
const ACTIVE_BYTES: usize = 1_024;
/// Retirement may use one in this many bytes. A crash can make it due for most keys, which must not hold up removals.
const RETIREMENT_SHARE: usize = 4;

/// A member's GC markers and the keys that await confirmation, by storage key.
#[derive(Default)]
pub(crate) struct GcMarkers {
    active: BTreeMap<Bytes, ActiveEntry>,
    /// Has no key that is also active.
    packed: PackedMarkers,
    cohorts: Cohorts,
    watched: BTreeMap<Bytes, Watch>,
    /// The number of incoming states that were rejected because they had been collected.
    pub(super) refused: u64,
    /// Disables filtering, for `Mutant::NoGcMarker`.
    pub(super) is_disabled: bool,
}

struct ActiveEntry {
    entry: MarkerEntry,
    /// The time until the marker's round has timed out.
    remaining_ms: u64,
    /// While the marker is proposed, the key's previous one.
    replaced: Option<Box<MarkerEntry>>,
}

impl ActiveEntry {
    fn is_proposed(&self) -> bool {
        !self.entry.gc_marker.closed && !self.entry.gc_marker.is_agreed
    }

    /// Packs the marker that outlasts the round: this one, or the previous one if this is only proposed.
    fn end_round(&self, storage_key: &Bytes, packed: &mut PackedMarkers) {
        let lasting = if self.is_proposed() { self.replaced.as_deref() } else { Some(&self.entry) };
        if let Some(entry) = lasting {
            packed.insert(storage_key, entry);
        }
    }
}

struct MarkerEntry {
    gc_marker: GcMarker,
    created: Created,
    unclosed: Option<Unclosed>,
}

/// What it takes to drop a marker that is not closed.
struct Unclosed {
    keyspace: KeyspaceId,
    slot: Slot,
    /// The key's last closed marker, which then applies again.
    last_closed: Option<Box<GcMarker>>,
}

/// A key of a `Confirm` request that has not been answered yet.
struct Watch {
    round: OpId,
    touched: bool,
}

impl GcMarkers {
    /// Keys the hash of packed markers. There must be none yet.
    pub(super) fn set_secret(&mut self, secret: &[u8]) {
        self.packed.hash_key = blake3::derive_key("merganser GC markers", secret);
    }

    /// Returns whether there are no markers and no watched keys.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0 && self.watched.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.active.len() + self.packed.totals.rows
    }

    /// Returns the memory that the markers take, without the allocator's overhead.
    pub(super) fn bytes(&self) -> usize {
        self.active.len() * ACTIVE_BYTES + self.packed.totals.bytes
    }

    /// Returns whether another marker of this kind fits into `bytes_max`. Those of first attempts are exempt, because a
    /// key that cannot retire them stops covering new ones.
    pub(super) fn has_room_for(&self, action: &GcAction, bytes_max: usize) -> bool {
        match action {
            GcAction::Remove => self.bytes() < bytes_max,
            GcAction::Retire(actors) if actors[..] == [FIRST_ATTEMPTS] => true,
            GcAction::Agree | GcAction::Retire(_) => {
                self.bytes() < bytes_max && self.packed.totals.retirement_bytes < bytes_max / RETIREMENT_SHARE
            }
        }
    }

    pub(crate) fn get(&self, storage_key: &Bytes) -> Option<Cow<'_, GcMarker>> {
        match self.active.get(storage_key) {
            Some(active) => Some(Cow::Borrowed(&active.entry.gc_marker)),
            None => Some(Cow::Owned(self.packed.get(storage_key)?.gc_marker)),
        }
    }

    fn active_mut(&mut self, storage_key: &Bytes) -> Option<&mut GcMarker> {
        Some(&mut self.active.get_mut(storage_key)?.entry.gc_marker)
    }

    /// Returns the marker by which to filter a key's incoming and outgoing states.
    pub(super) fn in_force(&self, storage_key: &Bytes) -> Option<Cow<'_, GcMarker>> {
        self.get(storage_key).filter(|_| !self.is_disabled)
    }

    /// Returns the dots that remembered rounds removed from a key's context. Every node that holds the key
    /// has the state that contained them.
    pub(crate) fn collected_dots(&self, storage_key: &Bytes) -> Option<DotSet> {
        Some(self.get(storage_key)?.collected_dots())
    }

    /// Records a write to a key.
    pub(crate) fn touch(&mut self, storage_key: &Bytes) {
        if let Some(asked) = self.watched.get_mut(storage_key) {
            asked.touched = true;
        }
        if let Some(gc_marker) = self.active_mut(storage_key) {
            gc_marker.touched = true;
        }
    }

    /// Records that all writes to a key since its marker was created have completed or failed, so a read sees
    /// their effect.
    pub(super) fn settle(&mut self, storage_key: &Bytes) {
        if let Some(gc_marker) = self.active_mut(storage_key) {
            gc_marker.touched = false;
        }
    }

    /// Starts tracking writes to a key for `round`.
    pub(super) fn watch(&mut self, storage_key: Bytes, round: OpId) {
        self.watched.insert(storage_key, Watch { round, touched: false });
    }

    /// Returns whether a key has not been written since `round` began to watch it.
    pub(super) fn is_untouched(&self, storage_key: &Bytes, round: OpId) -> bool {
        self.watched.get(storage_key).is_some_and(|asked| asked.round == round && !asked.touched)
    }

    /// Stops tracking writes to a key for `round`.
    pub(super) fn unwatch(&mut self, storage_key: &Bytes, round: OpId) {
        if self.watched.get(storage_key).is_some_and(|asked| asked.round == round) {
            self.watched.remove(storage_key);
        }
    }

    /// Drops a key's marker if it is only proposed, which ends its round. The previous marker applies again.
    pub(crate) fn withdraw_proposed(&mut self, storage_key: &Bytes) {
        if self.is_proposed(storage_key)
            && let Some(active) = self.active.remove(storage_key)
        {
            active.end_round(storage_key, &mut self.packed);
        }
    }

    /// Returns whether a key has a marker that not all members are known to have confirmed.
    pub(super) fn is_proposed(&self, storage_key: &Bytes) -> bool {
        self.active.get(storage_key).is_some_and(ActiveEntry::is_proposed)
    }

    /// Inserts a marker, replacing the key's previous one, which must not be proposed. It stays active for at most
    /// `active_ms`.
    pub(super) fn insert(&mut self, storage_key: Bytes, gc_marker: GcMarker, scope: Scope, active_ms: u64) {
        debug_assert!(!self.is_proposed(&storage_key), "a marker inherits only what all members confirmed");
        let older = match self.active.remove(&storage_key) {
            Some(active) => Some(active.entry),
            None => self.packed.remove(&storage_key),
        };
        let replaced = older.filter(|_| !gc_marker.closed).map(Box::new);
        let unclosed = (!gc_marker.closed).then(|| Unclosed {
            keyspace: storage_key::keyspace_of(&storage_key),
            slot: storage_key::slot_at(&storage_key),
            last_closed: replaced.as_ref().and_then(|older| match &older.unclosed {
                Some(unclosed) => unclosed.last_closed.clone(),
                None => Some(Box::new(older.gc_marker.clone())),
            }),
        });
        let entry = MarkerEntry { gc_marker, created: self.cohorts.add(scope), unclosed };
        self.active.insert(storage_key, ActiveEntry { entry, remaining_ms: active_ms, replaced });
    }

    /// Packs a key's marker if it is closed. The stored state must have been dealt with.
    pub(super) fn pack_closed(&mut self, storage_key: &Bytes) {
        if let Some(active) = self.active.get(storage_key).filter(|active| active.entry.gc_marker.closed) {
            self.packed.insert(storage_key, &active.entry);
            self.active.remove(storage_key);
        }
    }

    /// Ends all rounds, and drops the unclosed markers of the selected slots. The closed markers that they replaced
    /// apply again, because clients' contexts may still name what those rounds removed.
    pub(super) fn forget_unclosed(&mut self, is_selected: impl Fn(KeyspaceId, Slot) -> bool) {
        for (storage_key, active) in self.active.extract_if(.., |_, active| !active.entry.gc_marker.closed) {
            active.end_round(&storage_key, &mut self.packed);
        }
        self.packed.map_unclosed(|mut entry| {
            if let Some(unclosed) = entry.unclosed.take_if(|it| is_selected(it.keyspace, it.slot)) {
                entry.gc_marker = *unclosed.last_closed?;
            }
            Some(entry)
        });
    }

    /// Returns whether a key has the active marker of `round`.
    pub(super) fn holds(&self, storage_key: &Bytes, round: OpId) -> bool {
        let Some(active) = self.active.get(storage_key) else { return false };
        active.entry.gc_marker.round == round && !active.entry.gc_marker.is_withdrawn
    }

    /// Records that all members have confirmed a key's state. Returns whether that is new.
    pub(super) fn agree(&mut self, storage_key: &Bytes) -> bool {
        let Some(active) = self.active.get_mut(storage_key) else { return false };
        active.replaced = None;
        !std::mem::replace(&mut active.entry.gc_marker.is_agreed, true)
    }

    /// Withdraws this node's confirmation of a key's removal if `state` has gained a hidden version. Only the tombstone
    /// hides that version, so it would return without it.
    pub(super) fn withdraw_if_hiding(&mut self, storage_key: &Bytes, state: &KeyState) {
        if let (Some(gc_marker), KeyState::Causal(siblings)) = (self.active_mut(storage_key), state) {
            gc_marker.is_withdrawn |= gc_marker.fate == GcAction::Remove
                && !siblings.redundant_dots().is_empty()
                && !gc_marker.is_of(state);
        }
    }

    /// Ages the markers by `by_ms`, except those whose scope includes a member in `away`. Ends the rounds that have
    /// timed out, and gradually drops those that are older than `lifetime_ms`.
    pub(super) fn age(&mut self, by_ms: u64, away: &[NodeId], lifetime_ms: u64) {
        self.active.retain(|storage_key, active| {
            active.remaining_ms = active.remaining_ms.saturating_sub(by_ms);
            if active.remaining_ms == 0 {
                active.end_round(storage_key, &mut self.packed);
            }
            active.remaining_ms > 0
        });
        self.cohorts.age(by_ms, away, lifetime_ms);
        self.packed.sweep(&self.cohorts, by_ms, lifetime_ms);
    }
}

#[cfg(test)]
mod gc_markers_test;
