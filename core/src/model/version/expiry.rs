//! Expiry of versions, which each node evaluates by its own clock.
//!
//! An expired version remains a write with a dot: it is covered by contexts, superseded and merged as before.
//! It is hidden from readers, and a replica may drop its bytes without changing its digest or causal
//! metadata. Only visibility depends on clocks, so replicas whose clocks disagree still hold equal states.
//!
//! If only one side of a merge has dropped the bytes, the bytes are kept, so a fast clock cannot destroy a
//! value on other nodes. Tombstone GC removes expired keys.
//!
//! A lattice has rules of its own, in `fragments::expiry`.

use super::{Acceptor, Content, Fragments, KeyState, Register, Version};
use crate::base::id::Millis;
use bytes::Bytes;
use std::borrow::Cow;

/// How long the bytes of an expired version are kept, for readers whose clocks are behind.
pub const EXPIRED_KEPT_MS: u64 = 10_000;

impl Version {
    /// Returns whether the version has expired at `now`. One whose bytes were dropped is expired by any
    /// clock, so that it is not mistaken for a delete.
    pub fn is_expired(&self, now: Millis) -> bool {
        self.expires_at.is_some_and(|at| at <= now || self.content == Content::Tombstone)
    }

    /// Returns whether the version is a delete or has expired at `now`.
    pub fn is_gone(&self, now: Millis) -> bool {
        self.content == Content::Tombstone || self.is_expired(now)
    }

    /// Returns whether `other`, which has the same dot, is the same write: the contents are equal, or one
    /// side has dropped the bytes of an expiring value.
    pub fn is_same_write(&self, other: &Version) -> bool {
        let is_dropped = |version: &Version| version.content == Content::Tombstone;
        self.expires_at == other.expires_at
            && (self.content == other.content
                || self.expires_at.is_some() && (is_dropped(self) || is_dropped(other)))
    }

    /// Restores dropped bytes from `other`, if it is the same write.
    pub(super) fn take_bytes(&mut self, other: &Version) {
        if self.content == Content::Tombstone && self.expires_at.is_some() && self.is_same_write(other) {
            self.content.clone_from(&other.content);
            self.content_type.clone_from(&other.content_type);
            self.ancestry.clone_from(&other.ancestry);
            self.log.clone_from(&other.log);
        }
    }

    /// Drops the bytes if the version expired long enough ago. Returns whether it did.
    pub(super) fn drop_bytes(&mut self, now: Millis) -> bool {
        let long_gone = self.expires_at.is_some_and(|at| at.after(EXPIRED_KEPT_MS) <= now);
        if !long_gone || self.content == Content::Tombstone {
            return false;
        }
        self.content = Content::Tombstone;
        self.content_type = None;
        if let Some(ancestry) = &mut self.ancestry {
            ancestry.past = Bytes::new();
        }
        if let Some(log) = &mut self.log {
            log.body = Bytes::new();
        }
        true
    }

    /// Returns whether this is a delete, and not an expired value whose bytes were dropped.
    pub(crate) fn is_delete(&self) -> bool {
        self.content == Content::Tombstone && self.expires_at.is_none()
    }
}

impl KeyState {
    /// Returns whether the state has a visible value at `now`.
    pub fn is_live(&self, now: Millis) -> bool {
        match self {
            KeyState::Causal(siblings) => siblings.visible().any(|(_, version)| !version.is_gone(now)),
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
                register.winner.iter().any(|(_, version)| !version.is_gone(now))
            }
            KeyState::Lattice(fragments) => fragments.iter().any(|it| !it.is_expired(fragments.time(now))),
        }
    }

    /// Returns the state as readers see it at `now`. Expired and redundant siblings are omitted, and an expired
    /// `lww` value reads as deleted.
    pub fn live_at(&self, now: Millis) -> Cow<'_, KeyState> {
        match self {
            KeyState::Causal(siblings) => match siblings.live_at(now) {
                Cow::Owned(live) => Cow::Owned(KeyState::Causal(live)),
                Cow::Borrowed(_) => Cow::Borrowed(self),
            },
            KeyState::Lww(Register { winner: Some((dot, version)), .. }) if version.is_expired(now) => {
                let version = Version { content: Content::Tombstone, ..version.clone() };
                Cow::Owned(KeyState::Lww(Register::of(*dot, version)))
            }
            KeyState::Lattice(fragments) => match fragments.live_at(now) {
                Cow::Owned(live) => Cow::Owned(KeyState::Lattice(live)),
                Cow::Borrowed(_) => Cow::Borrowed(self),
            },
            _ => Cow::Borrowed(self),
        }
    }

    /// Returns the next time after `now` at which a version expires.
    pub fn next_expiry(&self, now: Millis) -> Option<Millis> {
        let later = |version: &Version| version.expires_at.filter(|at| *at > now);
        match self {
            KeyState::Causal(siblings) => siblings.iter().filter_map(|(_, version)| later(version)).min(),
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
                register.winner.as_ref().and_then(|(_, version)| later(version))
            }
            KeyState::Lattice(fragments) => {
                fragments.iter().filter_map(|it| it.expires_at).filter(|at| *at > fragments.time(now)).min()
            }
        }
    }

    /// Returns whether any value has a time of expiry, be it past or future.
    pub fn has_expiry(&self) -> bool {
        match self {
            KeyState::Lattice(fragments) => fragments.has_expiry(),
            _ => self.next_expiry(Millis(0)).is_some(),
        }
    }

    /// Returns when the last value expires, or `None` if there is no value or one never expires.
    pub fn values_expire_at(&self) -> Option<Millis> {
        match self {
            KeyState::Causal(siblings) => of_resolution(siblings.visible().map(|(_, version)| version)),
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
                of_resolution(register.winner.iter().map(|(_, version)| version))
            }
            KeyState::Lattice(fragments) => Fragments::expiry_of(fragments.iter()),
        }
    }

    /// Drops the bytes of versions that expired long enough ago. Returns whether there were any.
    pub fn drop_expired(&mut self, now: Millis) -> bool {
        match self {
            KeyState::Causal(siblings) => siblings.drop_expired(now),
            KeyState::Lww(register) => {
                register.winner.as_mut().is_some_and(|(_, version)| version.drop_bytes(now))
            }
            // The expiry of an atomic key is a write (see `Acceptor::expire`).
            KeyState::Lattice(_) | KeyState::Atomic(_) => false,
        }
    }
}

/// Returns the later of two times of expiry, where `None` means never.
pub fn later_expiry(one: Option<Millis>, other: Option<Millis>) -> Option<Millis> {
    Some(one?.max(other?))
}

/// Returns the expiry of a resolution of `inputs`: the latest one if all values expire, and otherwise `None`.
/// Deletes are ignored.
pub fn of_resolution<'a>(inputs: impl Iterator<Item = &'a Version>) -> Option<Millis> {
    let mut latest = None;
    for version in inputs.filter(|version| version.content != Content::Tombstone) {
        latest = latest.max(Some(version.expires_at?));
    }
    latest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Dot};
    use crate::model::version::{DotSet, Siblings, Stamp, codec};
    use bytes::Bytes;

    fn version(value: &'static str, expires_at: Option<u64>) -> Version {
        Version {
            content: Content::Value(Bytes::from_static(value.as_bytes())),
            stamp: Stamp { millis: 1, logical: 0 },
            content_type: Some(Bytes::from_static(b"text/plain")),
            request: None,
            receipt: None,
            expires_at: expires_at.map(Millis),
            created: Millis(0),
            ancestry: None,
            log: None,
        }
    }

    fn dot(counter: u64) -> Dot {
        Dot { actor: ActorId(1), counter }
    }

    fn siblings(versions: &[Version]) -> KeyState {
        let mut siblings = Siblings::default();
        for (index, version) in versions.iter().enumerate() {
            siblings.write(&DotSet::new(), dot(index as u64 + 1), index as u64, version.clone());
        }
        KeyState::Causal(siblings)
    }

    /// Under delete-wins, mistaking the expired version for a delete would hide the other one.
    #[test]
    fn a_version_without_its_bytes_is_no_delete_to_a_clock_that_is_behind() {
        let mut state = siblings(&[version("expires", Some(100)), version("lasts", None)]);
        assert!(state.drop_expired(Millis(100 + EXPIRED_KEPT_MS)));
        assert_eq!(state.live_at(Millis(50)).live_dots(), [dot(2)]);
    }

    #[test]
    fn dropped_bytes_change_neither_digest_nor_causality_and_come_back_in_a_sync() {
        let both = [
            siblings(&[version("a", Some(50)), version("b", None)]),
            KeyState::Lww(Register::of(dot(1), version("a", Some(50)))),
        ];
        for whole in both {
            let mut light = whole.clone();
            assert!(!light.drop_expired(Millis(50)), "not at once: clocks differ");
            assert!(light.drop_expired(Millis(50 + EXPIRED_KEPT_MS)));
            assert_ne!(light, whole);
            assert_eq!(light.digest(), whole.digest());
            assert_eq!(codec::state(&codec::record(&light)), Ok(light.clone()));
            let (mut left, mut right) = (whole.clone(), light.clone());
            assert_eq!(left.sync(&light), [], "no reused dot");
            assert_eq!(right.sync(&whole), [], "no reused dot");
            assert_eq!((&left, &right), (&whole, &whole));
        }
    }

    #[test]
    fn a_plain_tombstone_under_a_values_dot_is_a_reused_dot() {
        let tombstone = Version { content: Content::Tombstone, ..version("", None) };
        let mut state = siblings(&[version("a", None)]);
        assert_eq!(state.sync(&siblings(&[tombstone])), [dot(1)]);
        let mut state = siblings(&[version("a", Some(5))]);
        assert_eq!(state.sync(&siblings(&[version("a", Some(6))])), [dot(1)]);
    }

    #[test]
    fn digests_tell_expiry_apart() {
        let digests: Vec<_> =
            [None, Some(5), Some(6)].map(|at| siblings(&[version("a", at)]).digest()).to_vec();
        assert!(digests[0] != digests[1] && digests[1] != digests[2] && digests[0] != digests[2]);
    }

    #[test]
    fn what_is_live_depends_on_the_time_alone() {
        let state = siblings(&[version("a", Some(50)), version("b", None)]);
        let live = |now| match state.live_at(Millis(now)).into_owned() {
            KeyState::Causal(siblings) => siblings.len(),
            _ => 0,
        };
        assert_eq!((live(49), live(50)), (2, 1));
        assert_eq!(state.next_expiry(Millis(10)), Some(Millis(50)));
        assert_eq!(state.next_expiry(Millis(50)), None);
        assert_eq!(state.live_at(Millis(60)).seen(), state.seen(), "what was seen is seen");
    }

    #[test]
    fn a_resolution_expires_with_the_last_of_its_inputs_if_all_do() {
        let of = |ats: &[Option<u64>]| {
            let versions: Vec<Version> = ats.iter().map(|at| version("a", *at)).collect();
            of_resolution(versions.iter())
        };
        assert_eq!(of(&[Some(5), Some(9), Some(7)]), Some(Millis(9)));
        assert_eq!(of(&[Some(5), None]), None);
        assert_eq!(of(&[None, Some(5)]), None);
        assert_eq!(of(&[]), None);
    }
}
