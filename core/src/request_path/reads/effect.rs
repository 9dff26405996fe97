//! Determines from a key's state whether an earlier write took effect.
//!
//! There is no log of writes, so a write that the state no longer records is reported as unknown.

use crate::base::id::{Dot, Millis};
use crate::model::request::{WriteEffect, WriteId};
use crate::model::version::{Acceptor, KeyState, RequestMark, Version};

/// Looks up a write in the joined state of R replicas. Expiry is evaluated at `now`.
pub(super) fn of(write: WriteId, state: &KeyState, now: Millis) -> WriteEffect {
    let dot = match (write, state) {
        (WriteId::Dot(dot), _) => Some(dot).filter(|dot| state.seen().contains(*dot)),
        (WriteId::Request(id), KeyState::Causal(siblings)) => siblings.of_request(id).map(|done| done.dot),
        (WriteId::Request(id), KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. })) => {
            let is_of_it = |version: &Version| version.request.as_ref().is_some_and(RequestMark::with_id(id));
            register.winner.iter().find(|(_, version)| is_of_it(version)).map(|(dot, _)| *dot)
        }
        (WriteId::Request(_), KeyState::Lattice(_)) => None,
    };
    let Some(dot) = dot else { return WriteEffect::Unknown };
    let is_it = |(own, version): &(Dot, Version)| *own == dot && !version.is_expired(now);
    let is_live = match state {
        KeyState::Causal(siblings) => siblings.visible().any(is_it),
        KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
            register.winner.iter().any(is_it)
        }
        KeyState::Lattice(fragments) => {
            fragments.live_at(now).iter().any(|fragment| fragment.claim.contains(dot))
        }
    };
    if is_live { WriteEffect::Live(dot) } else { WriteEffect::Replaced(dot) }
}
