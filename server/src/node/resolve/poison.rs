//! Per-key backoff for plugin calls that fail, which limits the CPU time that one key can consume.
//!
//! ```text
//!   call for a key ──► backing off? ──yes──► fails at once, with the last attempt's reason
//!                           └─────────no───► worker ──► failure: backoff doubles, and is at least a multiple of the call's duration
//!                                                  └──► success: backoff cleared
//! ```
//!
//! A value that makes a plugin loop or trap therefore affects only its own key. The circuit breaker is
//! separate: it suspends the plugin when many *different* keys fail.

use super::Lane;
use merganser_plugin_host::Call;
use std::collections::BTreeMap;

/// The backoff after a key's first failure.
const FIRST_MS: u64 = 250;
/// The maximum backoff.
const MAX_MS: u64 = 300_000;
/// The backoff is at least this multiple of the failed call's duration, which limits a key to that fraction
/// of a CPU core.
const TIMES_COST: u64 = 50;
/// Maximum number of tracked keys. Failures of further keys are seen only by the breaker.
const KEYS_MAX: usize = 10_000;

/// A hash of a call's kind, budget and key, by which failures are tracked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject([u8; 16]);

impl Subject {
    pub(super) fn of(call: &Call) -> Subject {
        let kind = match call {
            Call::Validate { .. } => 0,
            Call::Resolve { .. } | Call::ThreeWay { .. } => 1,
            Call::Merge { .. } => 2,
            Call::Fingerprint { .. } => 3,
            Call::Apply { .. } => 4,
            Call::Retire { .. } => 5,
            Call::Query { .. } => 6,
            Call::Fits { .. } => 7,
        };
        let mut hasher = blake3::Hasher::new();
        // The budget is included so that raising it takes effect at once.
        let budget = call.key().budget.unwrap_or(0).to_be_bytes();
        hasher.update(&[kind]).update(&budget).update(&call.key().key);
        let mut short = [0; 16];
        hasher.finalize_xof().fill(&mut short);
        Subject(short)
    }
}

struct Backoff {
    until_ms: u64,
    wait_ms: u64,
    reason: String,
}

/// The keys that are backing off, by lane.
#[derive(Default)]
pub(super) struct Poison {
    lanes: BTreeMap<Lane, BTreeMap<Subject, Backoff>>,
    keys: usize,
}

impl Poison {
    /// Returns the reason to refuse this call, if its key is backing off.
    pub(super) fn reason(&self, lane: &Lane, subject: Subject, now_ms: u64) -> Option<String> {
        let waiting = self.lanes.get(lane)?.get(&subject)?;
        let left_ms = waiting.until_ms.checked_sub(now_ms).filter(|left| *left > 0)?;
        Some(format!("{}; will be retried in {} s", waiting.reason, left_ms.div_ceil(1_000)))
    }

    /// Records a call that failed after `micros`. Returns whether the key was not already tracked as failing.
    pub(super) fn failed(
        &mut self,
        lane: &Lane,
        subject: Subject,
        micros: u64,
        reason: &str,
        now_ms: u64,
    ) -> bool {
        let cost_ms = (micros / 1_000).saturating_mul(TIMES_COST);
        let keys = self.lanes.entry(lane.clone()).or_default();
        if let Some(waiting) = keys.get_mut(&subject) {
            waiting.wait_ms = (waiting.wait_ms * 2).max(cost_ms).min(MAX_MS);
            waiting.until_ms = now_ms.saturating_add(waiting.wait_ms);
            waiting.reason = reason.into();
            return false;
        }
        if self.keys < KEYS_MAX {
            let wait_ms = FIRST_MS.max(cost_ms).min(MAX_MS);
            let until_ms = now_ms.saturating_add(wait_ms);
            keys.insert(subject, Backoff { until_ms, wait_ms, reason: reason.into() });
            self.keys += 1;
        } else {
            self.forget_old(now_ms);
        }
        true
    }

    /// Clears a key's backoff after a successful call.
    pub(super) fn answered(&mut self, lane: &Lane, subject: Subject) {
        let Some(keys) = self.lanes.get_mut(lane) else { return };
        self.keys -= usize::from(keys.remove(&subject).is_some());
        if keys.is_empty() {
            self.lanes.remove(lane);
        }
    }

    /// Clears the backoffs of a keyspace, for example after an operator has fixed its plugin.
    pub(super) fn forget(&mut self, keyspace: &str) {
        self.lanes.retain(|(name, _), _| name != keyspace);
        self.keys = self.lanes.values().map(BTreeMap::len).sum();
    }

    /// Removes keys that have not been called for a full backoff period since their backoff ended.
    fn forget_old(&mut self, now_ms: u64) {
        for keys in self.lanes.values_mut() {
            keys.retain(|_, waiting| waiting.until_ms.saturating_add(waiting.wait_ms) > now_ms);
        }
        self.lanes.retain(|_, keys| !keys.is_empty());
        self.keys = self.lanes.values().map(BTreeMap::len).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use merganser_core::base::id::PluginHash;
    use merganser_plugin_host::KeyInfo;

    fn lane() -> Lane {
        ("k".into(), PluginHash([1; 32]))
    }

    fn subject(key: &'static str) -> Subject {
        let key = KeyInfo { key: Bytes::from_static(key.as_bytes()), ..KeyInfo::default() };
        Subject::of(&Call::Validate { key, value: Bytes::new() })
    }

    #[test]
    fn one_poison_key_that_is_polled_uses_a_fiftieth_of_a_core_and_others_go_on() {
        let mut poison = Poison::default();
        let (mut spent_ms, mut new) = (0, 0);
        // Each attempt takes a second. The key is requested 50 times a second for ten minutes.
        for now_ms in (0..600_000).step_by(20) {
            if poison.reason(&lane(), subject("poison"), now_ms).is_none() {
                spent_ms += 1_000;
                new += u32::from(poison.failed(&lane(), subject("poison"), 1_000_000, "loops", now_ms));
            }
            assert_eq!(poison.reason(&lane(), subject("healthy"), now_ms), None);
        }
        assert!(spent_ms * 50 <= 600_000, "{spent_ms} ms");
        assert_eq!(new, 1, "the breaker counts it once");
    }

    #[test]
    fn waiting_doubles_and_an_answer_ends_it() {
        let mut poison = Poison::default();
        assert!(poison.failed(&lane(), subject("a"), 0, "traps", 0));
        assert!(
            poison.reason(&lane(), subject("a"), FIRST_MS - 1).is_some_and(|reason| reason.contains("traps"))
        );
        assert_eq!(poison.reason(&lane(), subject("a"), FIRST_MS), None);
        assert!(!poison.failed(&lane(), subject("a"), 0, "traps", FIRST_MS));
        assert!(poison.reason(&lane(), subject("a"), 3 * FIRST_MS - 1).is_some());
        poison.answered(&lane(), subject("a"));
        assert_eq!(poison.reason(&lane(), subject("a"), FIRST_MS), None);
        assert_eq!((poison.keys, poison.lanes.len()), (0, 0));
    }

    #[test]
    fn keys_are_bounded_and_old_ones_are_evicted() {
        let mut poison = Poison::default();
        for number in 0..KEYS_MAX + 1 {
            let key = KeyInfo { key: number.to_string().into(), ..KeyInfo::default() };
            let subject = Subject::of(&Call::Validate { key, value: Bytes::new() });
            assert!(poison.failed(&lane(), subject, 0, "traps", 0));
        }
        assert_eq!(poison.keys, KEYS_MAX);
        assert!(poison.failed(&lane(), subject("late"), 0, "traps", 10 * FIRST_MS));
        assert_eq!(poison.keys, 0);
    }
}
