//! When a key was created, which tells it from an earlier key of the same name that was deleted or has expired.
//!
//! A write creates the key if its client saw no value, or if that value has ended. Any other write takes the time from its
//! context, or from the value that it is merged into, so a coordinator that has missed a delete does not matter.
//! Concurrent creations make one key, which has the earliest of their times. An entry of the conflict log names that time.
//!
//! Only keyspaces with a conflict log record the time. It adds 6 bytes to a version, and 11 to a context.

use crate::base::id::Millis;
use crate::model::version::KeyState;

impl KeyState {
    /// Returns when the key was created. If it has no value at `now`, that is the time of the last key that had one.
    pub fn created(&self, now: Millis) -> Millis {
        let KeyState::Causal(siblings) = self else { return Millis(0) };
        let versions = || siblings.iter().map(|(_, version)| version);
        let values = versions().filter(|version| !version.is_gone(now));
        let Some(of_values) = values.map(|version| version.created).min() else {
            return versions().map(|version| version.created).max().unwrap_or_default();
        };
        // A value that has expired since belongs to the same key.
        let overlapping = versions().filter(|version| version.expires_at.is_some_and(|at| at > of_values));
        overlapping.map(|version| version.created).fold(of_values, Millis::min)
    }
}
