//! Estimates the size of a read's reply from earlier ones of its keyspace, so that the limiter can weigh it.

use parking_lot::Mutex;
use std::collections::HashMap;

/// The estimate before the first reply. It is high, so that a first burst of large values starts slowly.
const FIRST_BYTES: usize = 256 << 10;
/// Each reply moves the estimate by one such part of the difference.
const PARTS: usize = 8;
const KEYSPACES_MAX: usize = 1_024;

#[derive(Default)]
pub(crate) struct ReplySizes(Mutex<HashMap<String, usize>>);

impl ReplySizes {
    pub(crate) fn estimate(&self, keyspace: &str) -> usize {
        self.0.lock().get(keyspace).copied().unwrap_or(FIRST_BYTES)
    }

    pub(crate) fn record(&self, keyspace: &str, bytes: usize) {
        let moved = |estimate: usize| (estimate * (PARTS - 1) + bytes) / PARTS;
        let mut estimates = self.0.lock();
        if let Some(estimate) = estimates.get_mut(keyspace) {
            *estimate = moved(*estimate);
            return;
        }
        if estimates.len() >= KEYSPACES_MAX {
            estimates.clear();
        }
        estimates.insert(keyspace.to_owned(), moved(FIRST_BYTES));
    }
}
