//! Determines what in a state is eligible for garbage collection: keys with nothing live, and the spans of
//! dead actors.
//!
//! `checkpoint` removes such spans from a state, and tombstone GC decides when collecting is safe.

use super::{Acceptor, Content, DotSet, FIRST_ATTEMPTS, Fragment, Fragments, KeyState, Register, Version};
use crate::base::id::{ActorId, Dot, Millis};
use bytes::Bytes;

impl KeyState {
    /// Returns the time from which nothing in the state is live, barring further writes, or `None` if that
    /// never happens. The time may be in the past.
    ///
    /// A lattice that was reset is never gone. Its epoch must outlive its values, or a replica that remembers
    /// the epoch would treat later puts as older.
    pub fn gone_at(&self) -> Option<Millis> {
        let ends = |version: &Version| match version.content {
            Content::Tombstone => Some(version.expires_at.unwrap_or_default()),
            Content::Value(_) => version.expires_at,
        };
        match self {
            _ if self.is_unwritten() => self.consensus().map(|_| Millis(0)),
            KeyState::Causal(siblings) => {
                let mut last = Millis(0);
                for (_, version) in siblings.visible() {
                    last = last.max(ends(version)?);
                }
                Some(last)
            }
            KeyState::Lww(register) => ends(&register.winner.as_ref()?.1),
            KeyState::Atomic(state) => match &state.register.winner {
                Some((_, version)) => ends(version),
                None => Some(Millis(0)),
            },
            KeyState::Lattice(state) if state.epoch > 0 => None,
            KeyState::Lattice(state) if state.is_empty() => Some(Millis(0)),
            KeyState::Lattice(state) => Fragments::expiry_of(state.iter()),
        }
    }

    /// Returns whether the key was written and has nothing live at `now`.
    pub fn is_gone(&self, now: Millis) -> bool {
        self.gone_at().is_some_and(|at| at <= now)
    }

    /// Returns the time from which the state may be collected, or `None` for never.
    ///
    /// An `lww` key stays until the clock has passed its timestamp. Otherwise a member without its GC marker
    /// could give a new write a lower timestamp, and members with the marker would reject that write as a
    /// late copy (R15).
    pub fn collectable_at(&self) -> Option<Millis> {
        let at = match self {
            KeyState::Lww(register) => self.gone_at()?.max(Millis(register.stamp().millis)),
            KeyState::Atomic(state) => state.collectable_at()?,
            KeyState::Causal(_) | KeyState::Lattice(_) => self.gone_at()?,
        };
        self.consensus().map_or(Some(at), |consensus| Some(at.max(consensus.kept_until()?)))
    }

    /// Returns the state with empty values. It has the same digest.
    pub fn outline(&self) -> KeyState {
        let bare = |version: &Version| Version {
            content: match version.content {
                Content::Value(_) => Content::Value(Bytes::new()),
                Content::Tombstone => Content::Tombstone,
            },
            content_type: None,
            receipt: None,
            ancestry: None,
            log: None,
            ..version.clone()
        };
        let bare_register = |register: &Register| Register {
            winner: register.winner.as_ref().map(|(dot, version)| (*dot, bare(version))),
            consensus: register.consensus.clone(),
        };
        match self {
            KeyState::Causal(siblings) => {
                let versions = siblings.iter().map(|(dot, version)| (*dot, bare(version))).collect();
                KeyState::Causal(siblings.with_versions(versions))
            }
            KeyState::Lww(register) => KeyState::Lww(bare_register(register)),
            KeyState::Atomic(state) => {
                KeyState::Atomic(Acceptor { register: bare_register(&state.register), ..state.clone() })
            }
            KeyState::Lattice(state) => {
                let bare = |fragment: &Fragment| Fragment { value: Bytes::new(), ..fragment.clone() };
                KeyState::Lattice(state.with(state.removed.clone(), bare))
            }
        }
    }

    /// Returns whether the state holds the bytes of any value, expired or not.
    pub fn has_values(&self) -> bool {
        match self {
            KeyState::Causal(siblings) => siblings.values().next().is_some(),
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
                register.winner.as_ref().is_some_and(|(_, version)| version.content != Content::Tombstone)
            }
            KeyState::Lattice(state) => !state.is_empty(),
        }
    }

    /// Returns the dots of the live versions. Empty for a lattice.
    pub fn live_dots(&self) -> Vec<Dot> {
        match self {
            KeyState::Causal(siblings) => siblings.iter().map(|(dot, _)| *dot).collect(),
            KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
                register.winner.iter().map(|(dot, _)| *dot).collect()
            }
            KeyState::Lattice(_) => Vec::new(),
        }
    }

    /// Returns the dead actors whose spans may be retired (R14). For siblings, these are the ones without a
    /// live version. For a lattice, they are all of them, but only if it is a single joined value.
    pub fn retirable(&self, is_dead: impl Fn(ActorId) -> bool) -> Vec<ActorId> {
        let may_leave = |actor: &ActorId| match self {
            KeyState::Causal(siblings) if *actor == FIRST_ATTEMPTS => !siblings.has_abandoned_attempt(),
            KeyState::Causal(siblings) => siblings.iter().all(|(dot, _)| dot.actor != *actor),
            KeyState::Lattice(state) => state.len() == 1 && state.unjoined().next().is_none(),
            KeyState::Lww(_) | KeyState::Atomic(_) => false,
        };
        if matches!(self, KeyState::Lww(_) | KeyState::Atomic(_)) {
            return Vec::new();
        }
        let mut actors: Vec<ActorId> = self.seen().spans().iter().map(|span| span.actor).collect();
        actors.dedup();
        actors.retain(|actor| may_leave(actor) && is_dead(*actor));
        actors
    }
}

impl DotSet {
    /// Returns the set without any dots of these actors.
    pub fn without(&self, actors: &[ActorId]) -> DotSet {
        let mut left = DotSet::new();
        for span in self.spans().iter().filter(|span| !actors.contains(&span.actor)) {
            left.push(*span);
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::version::{FragmentValue, Siblings, Stamp, ValidationStatus, codec};

    fn version(content: Content, expires_at: Option<u64>) -> Version {
        let stamp = Stamp { millis: 1, logical: 0 };
        let expires_at = expires_at.map(Millis);
        Version {
            content,
            stamp,
            content_type: None,
            request: None,
            receipt: None,
            expires_at,
            created: Millis(0),
            ancestry: None,
            log: None,
        }
    }

    fn dot(actor: u64, counter: u64) -> Dot {
        Dot { actor: ActorId(actor), counter }
    }

    fn value(bytes: &'static str) -> Content {
        Content::Value(Bytes::from_static(bytes.as_bytes()))
    }

    #[test]
    fn a_state_is_gone_once_its_last_version_is() {
        let mut siblings = Siblings::default();
        assert_eq!(KeyState::Causal(siblings.clone()).gone_at(), None, "never written is not gone");
        siblings.write(&DotSet::new(), dot(1, 1), 0, version(Content::Tombstone, None));
        assert_eq!(KeyState::Causal(siblings.clone()).gone_at(), Some(Millis(0)));
        siblings.write(&DotSet::new(), dot(1, 2), 1, version(value("a"), Some(70)));
        let state = KeyState::Causal(siblings.clone());
        assert!(!state.is_gone(Millis(69)) && state.is_gone(Millis(70)));
        siblings.write(&DotSet::new(), dot(1, 3), 2, version(value("b"), None));
        assert_eq!(KeyState::Causal(siblings).gone_at(), None);
        let register = KeyState::Lww(Register::of(dot(1, 1), version(value("a"), Some(5))));
        assert_eq!(
            (register.gone_at(), KeyState::Lww(Register::default()).gone_at()),
            (Some(Millis(5)), None)
        );
        let stamp = Stamp { millis: 900, logical: 0 };
        let ahead = KeyState::Lww(Register::of(dot(1, 1), Version { stamp, ..version(value("a"), Some(5)) }));
        assert_eq!((ahead.gone_at(), ahead.collectable_at()), (Some(Millis(5)), Some(Millis(900))));
    }

    #[test]
    fn a_lattice_is_gone_once_all_of_it_is_removed_and_never_after_a_reset() {
        let stamp = Stamp { millis: 1, logical: 0 };
        for (reset, gone_at) in [(false, Some(Millis(0))), (true, None)] {
            let mut state = Fragments::default();
            state.put(
                dot(1, 1),
                0,
                stamp,
                FragmentValue::new(Bytes::from_static(b"a"), ValidationStatus::valid(1)),
            );
            assert_eq!(KeyState::Lattice(state.clone()).gone_at(), None);
            let seen = state.seen();
            state.delete(&seen, dot(2, 1), 0, stamp, reset);
            assert_eq!(KeyState::Lattice(state).gone_at(), gone_at);
        }
    }

    #[test]
    fn an_outline_has_the_digest_of_the_whole_with_none_of_its_bytes() {
        let mut siblings = Siblings::default();
        siblings.write(&DotSet::new(), dot(1, 1), 0, version(value("a long value"), Some(9)));
        siblings.write(&DotSet::new(), dot(2, 1), 0, version(value("another"), None));
        let mut lattice = Fragments::default();
        lattice.put(
            dot(1, 1),
            0,
            Stamp { millis: 1, logical: 0 },
            FragmentValue::new(Bytes::from_static(b"a"), ValidationStatus::valid(1)),
        );
        lattice.put(
            dot(2, 1),
            0,
            Stamp { millis: 1, logical: 0 },
            FragmentValue::new(Bytes::from_static(b"b"), ValidationStatus::UNVALIDATED),
        );
        for whole in [KeyState::Causal(siblings), KeyState::Lattice(lattice)] {
            let outline = whole.outline();
            assert_eq!(outline.digest(), whole.digest());
            assert!(codec::record(&outline).body.is_empty());
            assert_eq!(
                codec::outline(&codec::record(&whole).head).map(|read| read.digest()),
                Ok(whole.digest())
            );
        }
    }

    #[test]
    fn only_spans_of_the_dead_without_a_live_version_retire() {
        let mut siblings = Siblings::default();
        siblings.write(&DotSet::new(), dot(1, 4), 0, version(value("a"), None));
        siblings.write(&siblings.seen().clone(), dot(2, 5), 0, version(value("b"), None));
        siblings.write(&siblings.seen().clone(), dot(3, 6), 0, version(value("c"), None));
        siblings.write(&DotSet::new(), dot(2, 9), 5, version(value("d"), None));
        let state = KeyState::Causal(siblings);
        let dead = [ActorId(1), ActorId(2)];
        assert_eq!(state.retirable(|actor| dead.contains(&actor)), [ActorId(1)]);
        let departure = state.departure(&dead).expect("one of them may leave");
        let left = state.departed(&departure).expect("it leaves");
        assert!(!left.seen().contains(dot(1, 4)) && left.seen().contains(dot(2, 5)));
        assert_eq!(left.live_dots(), state.live_dots());
        assert_eq!(codec::state(&codec::record(&left)), Ok(left));
    }
}
