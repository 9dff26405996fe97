//! The values that clients may still be editing, by their hash.
//!
//! These are the plugin results that this node gave to readers and, in keyspaces that merge at write, the values
//! that it was sent or has stored. A put that carries no base finds it here.

use crate::model::version::Shown;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The oldest values are dropped beyond this size.
const BYTES_MAX: usize = 16 << 20;
/// The approximate overhead of an entry.
const ENTRY_BYTES: usize = 128;

/// A bounded cache of values, with first-in, first-out eviction.
#[derive(Default)]
pub(crate) struct ShownValues {
    values: BTreeMap<Shown, Bytes>,
    order: VecDeque<Shown>,
    bytes: usize,
}

impl ShownValues {
    pub(crate) fn insert(&mut self, shown: Shown, value: &[u8]) {
        if self.values.contains_key(&shown) {
            return;
        }
        self.bytes += value.len() + ENTRY_BYTES;
        // A slice would keep the whole buffer alive in which the value arrived.
        self.values.insert(shown, Bytes::copy_from_slice(value));
        self.order.push_back(shown);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.order.pop_front().and_then(|oldest| self.values.remove(&oldest))
        {
            self.bytes -= oldest.len() + ENTRY_BYTES;
        }
    }

    pub(super) fn get(&self, shown: Shown) -> Option<&Bytes> {
        self.values.get(&shown)
    }
}
