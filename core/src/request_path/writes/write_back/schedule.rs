//! A time for each of a set of keys, which can also be read in the order of the times.

use crate::base::id::Millis;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Schedule {
    times: BTreeMap<Bytes, Millis>,
    order: BTreeSet<(Millis, Bytes)>,
}

impl Schedule {
    pub(super) fn len(&self) -> usize {
        self.times.len()
    }

    pub(super) fn get(&self, storage_key: &Bytes) -> Option<Millis> {
        self.times.get(storage_key).copied()
    }

    pub(super) fn set(&mut self, storage_key: Bytes, at: Millis) {
        if let Some(before) = self.times.insert(storage_key.clone(), at) {
            self.order.remove(&(before, storage_key.clone()));
        }
        self.order.insert((at, storage_key));
        debug_assert_eq!(self.times.len(), self.order.len(), "each key has one entry in the order");
    }

    pub(super) fn earliest(&self) -> Option<Millis> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Removes and returns the earliest key, if its time has come.
    pub(super) fn take_due(&mut self, now: Millis) -> Option<Bytes> {
        if self.earliest()? > now {
            return None;
        }
        let (_, storage_key) = self.order.pop_first()?;
        self.times.remove(&storage_key);
        Some(storage_key)
    }
}
