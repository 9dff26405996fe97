//! Recognizes an `lww` state that this node has stored and logged a short while ago.
//!
//! A replica that acknowledges late gets the write again as a hint. Under other policies it reads the key, and sees
//! that nothing changes. An `lww` key is written without a read, so each such hint would reach the consumers again.
//! Forgetting a state causes only that repeat.

use crate::model::target::Target;
use crate::model::version::KeyState;
use std::collections::BTreeSet;

/// At least this many states are remembered, and at most twice as many.
const GENERATION_STATES: usize = 65_536;

/// A hash of a key and its state.
pub(super) type Fingerprint = u128;

#[derive(Default)]
pub(super) struct Repeats {
    newer: BTreeSet<Fingerprint>,
    older: BTreeSet<Fingerprint>,
}

/// Returns the fingerprint of an `lww` state, and `None` for any other.
pub(super) fn fingerprint(target: &Target, state: &KeyState) -> Option<Fingerprint> {
    let KeyState::Lww(_) = state else { return None };
    let hash =
        blake3::Hasher::new().update(&state.digest_of_versions().0).update(&target.storage_key).finalize();
    Some(u128::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at])))
}

impl Repeats {
    pub(super) fn contains(&self, state: Fingerprint) -> bool {
        self.newer.contains(&state) || self.older.contains(&state)
    }

    /// Remembers a state whose entry is durable.
    pub(super) fn insert(&mut self, state: Fingerprint) {
        if self.newer.len() >= GENERATION_STATES {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(state);
    }
}
