//! Confirms a doubtful join at a node that garbage collection may not notify (docs/decisions/repair.md).
//!
//! No replica holds an old version once any has collected its dot. So a round of replies was right if the next
//! round still finds its versions, whatever was added meanwhile.
//!
//! A member of the key's scope restarts its reads at the `Hold` instead. Filtering their replies through the GC
//! marker would not be enough, because a later GC round replaces the marker.

use crate::base::id::Millis;
use crate::model::request::Problem;
use crate::model::version::{Digest, DotSet, Fragments, KeyState};

/// The maximum number of rounds of one request.
const ROUNDS_MAX: u32 = 8;
const RETRY_AFTER_MS: u32 = 100;

/// A request's last doubtful round, if any: its number, its join and its replies.
#[derive(Clone)]
pub(super) struct Recheck<Replies>(Option<Box<(u32, KeyState, Replies)>>);

impl<Replies: Clone> Recheck<Replies> {
    pub(super) fn new() -> Self {
        Recheck(None)
    }

    /// Returns whether the request must read again after a round whose copies have these digests. If the round
    /// confirms the previous one, that one replaces `joined` and `replies`.
    pub(super) fn must_repeat(
        &mut self,
        joined: &mut KeyState,
        replies: &mut Replies,
        digests: &[Digest],
        wall: Millis,
    ) -> Result<bool, Problem> {
        let mut round = 1;
        if let Some((number, earlier, earlier_replies)) = self.0.take().map(|boxed| *boxed) {
            if confirms(joined, &earlier) {
                (*joined, *replies) = (earlier, earlier_replies);
                return Ok(false);
            }
            round += number;
        }
        let is_missing = digests.contains(&KeyState::empty(joined.kind()).digest());
        let is_doubtful = joined.is_live(wall) && (is_missing || !digests.contains(&joined.digest()));
        if is_doubtful {
            if round == ROUNDS_MAX {
                return Err(Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
            }
            self.0 = Some(Box::new((round, joined.clone(), replies.clone())));
        }
        Ok(is_doubtful)
    }
}

/// Returns whether `later` still shows all that `earlier` shows. To have seen it is not enough, because a replica
/// that has missed the `Close` keeps the collected dots.
fn confirms(later: &KeyState, earlier: &KeyState) -> bool {
    match (later, earlier) {
        (KeyState::Causal(later), KeyState::Causal(earlier)) => {
            earlier.visible().all(|(dot, _)| later.visible().any(|(other, _)| other == dot))
        }
        (KeyState::Lattice(later), KeyState::Lattice(earlier)) => kept(earlier).within(&kept(later)),
        _ => later.digest() == earlier.digest(),
    }
}

fn kept(state: &Fragments) -> DotSet {
    state.seen().minus(&state.removed)
}
