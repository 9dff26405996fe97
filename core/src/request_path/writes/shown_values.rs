//! The plugin results that this node recently gave to clients, by their hash.
//!
//! Such a value is stored nowhere, but the client's next put descends from it. A put that carries no base finds
//! it here, and keeps it as an ancestor.

use crate::model::version::Shown;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The oldest values are dropped beyond this size.
const BYTES_MAX: usize = 8 << 20;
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
    pub(crate) fn insert(&mut self, shown: Shown, value: Bytes) {
        if self.values.contains_key(&shown) {
            return;
        }
        self.bytes += value.len() + ENTRY_BYTES;
        self.values.insert(shown, value);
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
