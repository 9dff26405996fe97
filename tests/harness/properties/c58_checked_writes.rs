//! C58, checked writes form one chain (R26, white-box): a ballot has one proposal, and no state shows two checked writes
//! side by side. A merge can therefore never let one undo another.

use super::{Check, violated};
use bytes::Bytes;
use merganser_core::base::id::{Dot, Millis};
use merganser_core::model::version::{Ballot, CheckedDots, KeyState};
use std::collections::BTreeMap;

/// No run reaches this term, and a node's actor is almost surely above it.
const TERM_MAX: u64 = 1 << 44;

/// Returns whether a dot belongs to a checked write of the key at this storage key.
pub fn is_checked(storage_key: &[u8], dot: Dot) -> bool {
    CheckedDots::of(storage_key).ballot(dot).term < TERM_MAX
}

/// The head of each proposal that was seen, by storage key and ballot.
#[derive(Debug, Default)]
pub struct Chains(BTreeMap<(Bytes, Ballot), Bytes>);

impl Chains {
    /// Checks a state that a node writes or sends. No clock is ahead of `now`.
    pub fn on_state(&mut self, storage_key: &Bytes, state: &KeyState, now: Millis) -> Check {
        if let Some(proposal) = state.open_proposal() {
            let ballot = state.ballots().1;
            if *self.0.entry((storage_key.clone(), ballot)).or_insert_with(|| proposal.head.clone())
                != proposal.head
            {
                return violated("C58", format!("{ballot:?} has two proposals"));
            }
        }
        let KeyState::Causal(siblings) = &*state.live_at(now) else { return Ok(()) };
        let checked =
            Vec::from_iter(siblings.iter().map(|(dot, _)| *dot).filter(|dot| is_checked(storage_key, *dot)));
        if checked.len() > 1 {
            return violated("C58", format!("the checked writes {checked:?} are siblings"));
        }
        Ok(())
    }
}
