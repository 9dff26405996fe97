//! The values that clients may still be editing, by their hash.
//!
//! These are the plugin results that this node gave to readers and, in keyspaces that merge at write, the values
//! that it was sent or has stored. A put that carries no base finds it here.

use crate::model::config::Config;
use crate::model::version::Shown;
use bytes::Bytes;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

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
    pub(crate) fn insert(&mut self, config: &Config, shown: Shown, value: &[u8]) {
        let Entry::Vacant(entry) = self.values.entry(shown) else { return };
        self.bytes += value.len() + ENTRY_BYTES;
        // A slice would keep the whole buffer alive in which the value arrived.
        entry.insert(Bytes::copy_from_slice(value));
        self.order.push_back(shown);
        while self.bytes > config.base_cache_bytes
            && let Some(oldest) = self.order.pop_front().and_then(|oldest| self.values.remove(&oldest))
        {
            self.bytes -= oldest.len() + ENTRY_BYTES;
        }
    }

    pub(super) fn get(&self, shown: Shown) -> Option<&Bytes> {
        self.values.get(&shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::NodeId;

    #[test]
    fn the_oldest_values_leave_at_the_configured_size() {
        let mut config = Config::new(NodeId(1), Vec::new(), Vec::new());
        config.base_cache_bytes = 2 * (1 + ENTRY_BYTES);
        let mut cache = ShownValues::default();
        let values: [Bytes; 3] = ["a", "b", "c"].map(Bytes::from);
        for value in &values {
            cache.insert(&config, Shown::of(Some(value)), value);
        }
        assert_eq!(values.map(|value| cache.get(Shown::of(Some(&value))).is_some()), [false, true, true]);
    }
}
