//! Brings saved states of a replicated type into a key, and finds out whether that had an effect.
//!
//! A merge only moves forward: merging a counter's state from before a `reset` changes nothing, because the
//! key already contains that state and the reset. To go back, the key must be deleted first.

use super::confirmed;
use crate::failure::Failure;
use anyhow::Result;
use bytes::Bytes;
use merganser_client::{Entry, Error, Expiry, Keyspace, State};

/// How often a key is deleted before a replacement gives up. A concurrent write makes a delete fail.
const DELETES_MAX: usize = 3;

/// A saved state. With [`Expiry::Unknown`], it gets the keyspace's time to live.
pub(super) struct SavedState {
    pub(super) value: Bytes,
    pub(super) expiry: Expiry,
}

/// A key as it was read.
pub(super) struct LatticeKey {
    keys: Keyspace,
    entry: Entry,
}

impl LatticeKey {
    pub(super) async fn read(keys: &Keyspace, key: &[u8]) -> Result<LatticeKey> {
        // The session makes each later read see the writes before it.
        let keys = keys.with_session();
        Ok(LatticeKey { entry: keys.get(key).await?, keys })
    }

    pub(super) fn is_absent(&self) -> bool {
        self.entry.state() != State::Found
    }

    /// Returns whether the key is exactly these states.
    pub(super) fn holds(&self, states: &[SavedState]) -> bool {
        self.states().iter().eq(states.iter().map(|state| &state.value))
    }

    fn states(&self) -> Vec<Bytes> {
        self.entry.siblings().iter().filter_map(|sibling| sibling.value().cloned()).collect()
    }

    async fn reread(&mut self) -> Result<()> {
        self.entry = self.keys.get(self.entry.key()).await?;
        Ok(())
    }

    /// Merges the states into the key. Returns whether that changed it.
    pub(super) async fn merge(&mut self, states: &[SavedState]) -> Result<bool> {
        let (before, was_absent) = (self.states(), self.is_absent());
        for state in states {
            let keys = self.keys.with_expiry(state.expiry);
            confirmed(keys.join(self.entry.key(), state.value.clone()).await).await?;
        }
        if was_absent {
            return Ok(true);
        }
        self.reread().await?;
        Ok(self.states() != before)
    }

    /// Makes the key hold only these states. Returns whether that changed it.
    pub(super) async fn replace(&mut self, states: &[SavedState]) -> Result<bool> {
        let before = self.states();
        // Merging first shows that the cluster accepts the states, before anything is deleted for them.
        let has_changed = self.merge(states).await?;
        if before.is_empty() || self.holds(states) {
            return Ok(has_changed);
        }
        if let Some(sibling) = self.entry.siblings().iter().find(|sibling| !sibling.apart.is_empty()) {
            let what =
                format!("the key was kept, because it has a state that is not merged: {}", sibling.apart);
            let hint = "run the command again once `merganser get` shows one value, or delete the key first";
            return Err(Failure::new("unresolved", what, hint).into());
        }
        for _ in 0..DELETES_MAX {
            match confirmed(self.keys.delete(self.entry.key(), self.entry.context()).await).await {
                Ok(deleted) if deleted.siblings == 0 => {
                    // Whatever arrives from now on is merged with the saved states, as a later write should be.
                    self.merge(states).await?;
                    return Ok(self.states() != before);
                }
                Ok(_) | Err(Error::Changed { .. }) => self.reread().await?,
                Err(error) => return Err(error.into()),
            }
        }
        let hint = "stop the clients that write this key, and run the command again";
        Err(Failure::new("changed", "concurrent writes kept the key from being replaced", hint).into())
    }
}
