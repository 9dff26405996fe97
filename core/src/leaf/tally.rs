//! What the keys of a leaf come to for somebody who counts: keys, versions, bytes, conflicts.
//!
//! A tally is additive as a sum is, so a write adds (new − old) and reads nothing. A tally depends on no clock: a value that has expired
//! counts until its key is collected or written. Replicas never compare tallies (`docs/decisions/scans.md`).
//!
//! In: states, bytes of a disk. Out: tallies, their bytes. Absent: who asks (`census`).

use crate::version::{Content, KeyState, Version};
use crate::wire::{Fields, take_varint};

/// Of one key, of the keys of one slot, or the difference that writes make. Numbers wrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Keys that hold a value, expired or not.
    pub keys: i32,
    /// Their versions.
    pub versions: i32,
    /// Keys of more than one version.
    pub conflicts: i32,
    /// Bytes of their values; equal siblings count once.
    pub value_bytes: i64,
    /// The oldest conflict arose then or later, in ms since 1970; 0: there is none, or nobody knows.
    pub oldest_conflict_ms: u64,
}

impl Tally {
    /// Of no keys.
    pub const NONE: Tally =
        Tally { keys: 0, versions: 0, conflicts: 0, value_bytes: 0, oldest_conflict_ms: 0 };

    /// Of a key in this state, whose record has a body of so many bytes.
    pub fn of(state: &KeyState, value_bytes: usize) -> Tally {
        let holds_value = match state {
            KeyState::Lattice(fragments) => !fragments.is_empty(),
            _ => has_version(state, |it| it.content != Content::Tombstone || it.expires_at.is_some()),
        };
        if !holds_value {
            return Tally::NONE;
        }
        let (versions, since) = state.versions();
        Tally {
            keys: 1,
            versions: versions as i32,
            conflicts: i32::from(versions > 1),
            value_bytes: value_bytes as i64,
            oldest_conflict_ms: since.map_or(0, |at| at.0),
        }
    }

    /// These keys and those.
    #[must_use]
    pub fn and(self, other: Tally) -> Tally {
        let since = [self.oldest_conflict_ms, other.oldest_conflict_ms];
        Tally {
            keys: self.keys.wrapping_add(other.keys),
            versions: self.versions.wrapping_add(other.versions),
            conflicts: self.conflicts.wrapping_add(other.conflicts),
            value_bytes: self.value_bytes.wrapping_add(other.value_bytes),
            oldest_conflict_ms: since.into_iter().filter(|at| *at > 0).min().unwrap_or(0),
        }
    }

    /// What this has more than another. The time stays: nobody knows which conflict is the next oldest.
    #[must_use]
    pub fn without(self, other: Tally) -> Tally {
        Tally {
            keys: self.keys.wrapping_sub(other.keys),
            versions: self.versions.wrapping_sub(other.versions),
            conflicts: self.conflicts.wrapping_sub(other.conflicts),
            value_bytes: self.value_bytes.wrapping_sub(other.value_bytes),
            oldest_conflict_ms: self.oldest_conflict_ms,
        }
    }

    /// For a tally of keys, and never for a difference: the time goes with the last conflict.
    #[must_use]
    pub fn tidied(self) -> Tally {
        if self.conflicts > 0 { self } else { Tally { oldest_conflict_ms: 0, ..self } }
    }

    /// Whether this tally, which writes have kept, is right by one that was read.
    pub fn agrees_with(self, read: Tally) -> bool {
        let is_no_later = self.oldest_conflict_ms <= read.oldest_conflict_ms
            && (self.oldest_conflict_ms == 0) == (read.oldest_conflict_ms == 0);
        is_no_later && Tally { oldest_conflict_ms: read.oldest_conflict_ms, ..self } == read
    }

    pub(super) fn put(&self, head: &mut Fields<{ super::HEAD_BYTES_MAX }>) {
        for number in [self.keys.into(), self.versions.into(), self.conflicts.into(), self.value_bytes] {
            head.varint(((number << 1) ^ (number >> 63)) as u64);
        }
        head.varint(self.oldest_conflict_ms);
    }

    pub(super) fn take(head: &mut &[u8]) -> Option<Tally> {
        let mut signed = || take_varint(head).map(|it| (it >> 1) as i64 ^ -((it & 1) as i64));
        let mut small = || i32::try_from(signed()?).ok();
        let (keys, versions, conflicts) = (small()?, small()?, small()?);
        let value_bytes = signed()?;
        Some(Tally { keys, versions, conflicts, value_bytes, oldest_conflict_ms: take_varint(head)? })
    }
}

/// Whether the bytes of an expired value are gone. Storage lets go of those by itself (`fold::expiry`), so a leaf may count them still.
pub(super) fn has_let_go(state: &KeyState) -> bool {
    has_version(state, |it| it.content == Content::Tombstone && it.expires_at.is_some())
}

fn has_version(state: &KeyState, is_so: impl Fn(&Version) -> bool) -> bool {
    match state {
        KeyState::Causal(siblings) => siblings.iter().any(|(_, version)| is_so(version)),
        KeyState::Lww(register) => register.winner.iter().any(|(_, version)| is_so(version)),
        KeyState::Lattice(_) => false,
    }
}
