//! Deduplicates notices about corrupt records and oversized keys.
//!
//! Every occurrence is counted, but each key is reported once. Memory is bounded, so a key may be reported
//! again after many others.

use crate::base::counters::Counters;
use crate::model::target::Target;
use crate::protocol::event::{Effect, Effects, Notice};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// The number of corrupt records remembered.
const CORRUPT_MAX: usize = 1024;
/// The number of oversized keys remembered.
const TOO_LARGE_MAX: usize = 256;

/// The keys that have already been reported.
#[derive(Default)]
pub(crate) struct Reports {
    corrupt: BTreeSet<Bytes>,
    /// The keys of `corrupt`, oldest first.
    order: VecDeque<Bytes>,
    too_large: BTreeSet<Bytes>,
}

impl Reports {
    /// Counts a corrupt record, and reports it if it is new.
    pub(crate) fn corrupt_record(
        &mut self,
        key: Bytes,
        reason: String,
        counters: &mut Counters,
        effects: &mut Effects,
    ) {
        counters.corrupt_records += 1;
        if self.is_new(&key) {
            effects.push(Effect::Notice(Notice::CorruptRecord { key, reason }));
        }
    }

    fn is_new(&mut self, key: &Bytes) -> bool {
        if !self.corrupt.insert(key.clone()) {
            return false;
        }
        self.order.push_back(key.clone());
        if self.order.len() > CORRUPT_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.corrupt.remove(&oldest);
        }
        true
    }

    /// Forgets the corrupt records in a repaired range, so that new damage there is reported.
    pub(crate) fn forget_corrupt(&mut self, from: &Bytes, to: &Bytes) {
        let is_within = |key: &Bytes| from <= key && key < to;
        self.corrupt.retain(|key| !is_within(key));
        self.order.retain(|key| !is_within(key));
    }

    /// Counts a state that is too large to store or send, and reports it if its key is new.
    pub(crate) fn key_too_large(
        &mut self,
        target: &Target,
        size_bytes: usize,
        counters: &mut Counters,
        effects: &mut Effects,
    ) {
        counters.keys_too_large += 1;
        if self.too_large.len() >= TOO_LARGE_MAX {
            self.too_large.clear();
        }
        if self.too_large.insert(target.storage_key.clone()) {
            effects.push(Effect::Notice(Notice::KeyTooLarge {
                keyspace: target.entry.name.clone(),
                key: target.key.clone(),
                size_bytes: size_bytes as u64,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_reported_once_until_it_is_repaired_or_evicted() {
        let key = |n: u32| Bytes::copy_from_slice(&n.to_be_bytes());
        let mut reports = Reports::default();
        assert!(reports.is_new(&key(7)) && !reports.is_new(&key(7)));
        reports.forget_corrupt(&key(8), &key(9));
        assert!(!reports.is_new(&key(7)));
        reports.forget_corrupt(&key(7), &key(8));
        assert!(reports.is_new(&key(7)));
        (100..100 + CORRUPT_MAX as u32).for_each(|n| assert!(reports.is_new(&key(n))));
        assert!(reports.is_new(&key(7)) && reports.corrupt.len() == CORRUPT_MAX);
        assert_eq!(reports.order.len(), CORRUPT_MAX);
    }

    #[test]
    fn every_time_is_counted_and_the_first_is_said() {
        let (mut reports, mut counters, mut effects) =
            (Reports::default(), Counters::default(), Effects::new());
        let target = crate::model::hot_keys::target("key");
        for _ in 0..3 {
            reports.key_too_large(&target, 1 << 30, &mut counters, &mut effects);
            reports.corrupt_record(target.storage_key.clone(), "x".into(), &mut counters, &mut effects);
        }
        assert_eq!((counters.keys_too_large, counters.corrupt_records, effects.len()), (3, 3, 2));
    }
}
