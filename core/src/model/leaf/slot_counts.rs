//! The counts that a leaf keeps for its slot: keys, versions, bytes and conflicts. `census` reports them.
//!
//! Counts are additive like sums, so a write adds (new − old) without reading the leaf. They do not depend on
//! a clock: an expired value counts until its key is collected or written. Replicas never compare counts (see
//! `docs/decisions/scans.md`).

use crate::base::wire::{Fields, take_varint};
use crate::model::version::{Acceptor, Content, KeyState, Version};

/// The counts of one key or one slot, or the change that writes make to them. Arithmetic wraps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotCounts {
    /// The number of keys that hold a value, whether expired or not.
    pub keys: i32,
    /// The number of versions of those keys.
    pub versions: i32,
    /// The number of keys with more than one version.
    pub conflicts: i32,
    /// The total size of the values. Equal siblings count once.
    pub value_bytes: i64,
    /// A lower bound on when the oldest conflict arose, in milliseconds since 1970. Zero if there is no
    /// conflict or the time is unknown.
    pub oldest_conflict_ms: u64,
}

impl SlotCounts {
    /// The counts of no keys.
    pub const NONE: SlotCounts =
        SlotCounts { keys: 0, versions: 0, conflicts: 0, value_bytes: 0, oldest_conflict_ms: 0 };

    /// Returns the counts of a key in `state`, whose record has a body of `value_bytes`.
    pub fn of(state: &KeyState, value_bytes: usize) -> SlotCounts {
        let is_value = |it: &Version| it.content != Content::Tombstone || it.expires_at.is_some();
        let holds_value = match state {
            KeyState::Causal(siblings) => siblings.visible().any(|(_, version)| is_value(version)),
            KeyState::Lattice(fragments) => !fragments.is_empty(),
            _ => has_version(state, is_value),
        };
        if !holds_value {
            return SlotCounts::NONE;
        }
        let (versions, since) = state.versions();
        SlotCounts {
            keys: 1,
            versions: versions as i32,
            conflicts: i32::from(versions > 1),
            value_bytes: value_bytes as i64,
            oldest_conflict_ms: since.map_or(0, |at| at.0),
        }
    }

    /// Returns the sum of both counts.
    #[must_use]
    pub fn and(self, other: SlotCounts) -> SlotCounts {
        let since = [self.oldest_conflict_ms, other.oldest_conflict_ms];
        SlotCounts {
            keys: self.keys.wrapping_add(other.keys),
            versions: self.versions.wrapping_add(other.versions),
            conflicts: self.conflicts.wrapping_add(other.conflicts),
            value_bytes: self.value_bytes.wrapping_add(other.value_bytes),
            oldest_conflict_ms: since.into_iter().filter(|at| *at > 0).min().unwrap_or(0),
        }
    }

    /// Returns these counts minus `other`. The conflict time is unchanged, because the next oldest conflict
    /// is unknown.
    #[must_use]
    pub fn without(self, other: SlotCounts) -> SlotCounts {
        SlotCounts {
            keys: self.keys.wrapping_sub(other.keys),
            versions: self.versions.wrapping_sub(other.versions),
            conflicts: self.conflicts.wrapping_sub(other.conflicts),
            value_bytes: self.value_bytes.wrapping_sub(other.value_bytes),
            oldest_conflict_ms: self.oldest_conflict_ms,
        }
    }

    /// Clears the conflict time if no conflicts are left. Only valid for absolute counts, not for a change.
    #[must_use]
    pub fn normalized(self) -> SlotCounts {
        if self.conflicts > 0 { self } else { SlotCounts { oldest_conflict_ms: 0, ..self } }
    }

    /// Returns whether these incrementally maintained counts are consistent with counts that were read from
    /// the keys.
    pub fn agrees_with(self, read: SlotCounts) -> bool {
        let is_no_later = self.oldest_conflict_ms <= read.oldest_conflict_ms
            && (self.oldest_conflict_ms == 0) == (read.oldest_conflict_ms == 0);
        is_no_later && SlotCounts { oldest_conflict_ms: read.oldest_conflict_ms, ..self } == read
    }

    pub(super) fn put(&self, head: &mut Fields<{ super::HEAD_BYTES_MAX }>) {
        for number in [self.keys.into(), self.versions.into(), self.conflicts.into(), self.value_bytes] {
            head.varint(((number << 1) ^ (number >> 63)) as u64);
        }
        head.varint(self.oldest_conflict_ms);
    }

    pub(super) fn take(head: &mut &[u8]) -> Option<SlotCounts> {
        let mut signed = || take_varint(head).map(|it| (it >> 1) as i64 ^ -((it & 1) as i64));
        let mut small = || i32::try_from(signed()?).ok();
        let (keys, versions, conflicts) = (small()?, small()?, small()?);
        let value_bytes = signed()?;
        Some(SlotCounts { keys, versions, conflicts, value_bytes, oldest_conflict_ms: take_varint(head)? })
    }
}

/// Returns whether the bytes of an expired value were dropped. Storage drops them on its own (see
/// `fold::expiry`), so a leaf may still count them.
pub(super) fn has_dropped_bytes(state: &KeyState) -> bool {
    has_version(state, |it| it.content == Content::Tombstone && it.expires_at.is_some())
}

fn has_version(state: &KeyState, is_so: impl Fn(&Version) -> bool) -> bool {
    match state {
        KeyState::Causal(siblings) => siblings.iter().any(|(_, version)| is_so(version)),
        KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
            register.winner.iter().any(|(_, version)| is_so(version))
        }
        KeyState::Lattice(_) => false,
    }
}
