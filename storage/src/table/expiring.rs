//! A small histogram of when a table's bytes expire, for the compaction picker.
//!
//! When there are too many steps, the two closest in time are merged into the later one, so the histogram
//! never reports an expiry too early.

use crate::encoding::{Reader, put_varint};

/// Maximum number of steps per table.
const STEPS_MAX: usize = 16;

/// Sorted steps, each a time and the bytes that expire after the previous step and by that time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Expiring(Vec<(u64, u64)>);

impl Expiring {
    pub(crate) fn add(&mut self, at_ms: u64, bytes: u64) {
        match self.0.binary_search_by_key(&at_ms, |step| step.0) {
            Ok(place) => self.0[place].1 += bytes,
            Err(place) => self.0.insert(place, (at_ms, bytes)),
        }
        if self.0.len() > STEPS_MAX {
            let gap = |at: &usize| self.0[at + 1].0 - self.0[*at].0;
            let nearest = (0..STEPS_MAX).min_by_key(gap).expect("more than one step");
            let (_, bytes) = self.0.remove(nearest);
            self.0[nearest].1 += bytes;
        }
    }

    /// Returns a lower bound on the bytes that have expired by `now_ms`.
    pub(crate) fn expired_bytes(&self, now_ms: u64) -> u64 {
        self.0.iter().take_while(|(at_ms, _)| *at_ms <= now_ms).map(|(_, bytes)| bytes).sum()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (at_ms, bytes) in &self.0 {
            put_varint(&mut out, *at_ms);
            put_varint(&mut out, *bytes);
        }
        out
    }

    /// Decodes the steps, or returns `None` if they are malformed or out of order.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Expiring> {
        let mut reader = Reader::new(bytes);
        let mut steps: Vec<(u64, u64)> = Vec::new();
        while reader.remaining() > 0 {
            let step = (reader.varint()?, reader.varint()?);
            if steps.len() == STEPS_MAX || steps.last().is_some_and(|last| last.0 >= step.0) {
                return None;
            }
            steps.push(step);
        }
        Some(Expiring(steps))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_steps_never_say_that_something_expired_before_it_did() {
        let mut state = 3u64;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        };
        let mut expiring = Expiring::default();
        let bodies: Vec<(u64, u64)> = (0..2_000).map(|_| (below(100_000), 1 + below(9))).collect();
        bodies.iter().for_each(|(at_ms, bytes)| expiring.add(*at_ms, *bytes));
        let truly = |now: u64| bodies.iter().filter(|body| body.0 <= now).map(|body| body.1).sum::<u64>();
        for now in (0..110_000).step_by(997) {
            assert!(expiring.expired_bytes(now) <= truly(now), "{now}");
        }
        assert_eq!(expiring.expired_bytes(100_000), truly(100_000));
        assert!(expiring.expired_bytes(75_000) > truly(25_000), "the steps are spread: {expiring:?}");
        assert_eq!(Expiring::decode(&expiring.encode()), Some(expiring));
        assert_eq!(Expiring::decode(&[5, 1, 5, 1]), None);
        assert_eq!(Expiring::decode(&[5]), None);
    }
}
