//! C52, the invariants of Paxos (R24): a vote on an atomic key is durable when it is sent, and a ballot has one
//! value.

use super::{Check, violated};
use merganser_core::model::version::{Acceptor, Ballot};
use std::collections::BTreeMap;

/// The value of each ballot that was seen, by key.
#[derive(Default)]
pub struct Accepted(BTreeMap<(usize, Ballot), Acceptor>);

impl Accepted {
    /// Checks a state that a node writes or sends.
    pub fn on_state(&mut self, key: usize, state: &Acceptor) -> Check {
        let first = self.0.entry((key, state.accepted)).or_insert_with(|| state.clone());
        if (&first.register, &first.history) == (&state.register, &state.history) {
            return Ok(());
        }
        violated("C52", format!("one ballot of atomic key {key} has two values: {first:?} and {state:?}"))
    }
}

/// Checks a vote against the state that is in its node's storage now.
pub fn on_vote(name: &str, (promised, accepted): (Ballot, Ballot), stored: (Ballot, Ballot)) -> Check {
    if (promised, accepted) <= stored {
        return Ok(());
    }
    violated("C52", format!("{name} votes with {promised:?} and {accepted:?}, but has stored {stored:?}"))
}
