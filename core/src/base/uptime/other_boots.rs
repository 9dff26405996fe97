//! Converts deadlines from the clocks of other members to this node's own.
//!
//! If this node asks at its uptime 500, and a member answers with its uptime 9,000, then the member's 12,000 is not
//! before this node's 3,500. However long the answer took, a converted deadline errs on the early side.
//!
//! A clock for each connection would not help behind a proxy that balances single calls. Deadlines for several clocks
//! would cover a node that knows only some of them, but would enlarge every write.

use super::{DRIFT_ONE_IN, REPORT_VALID_MS, Uptime};
use std::collections::BTreeMap;

/// How long a silent or ended boot is remembered. Clients use a reading of its clock for at most half as long.
const REMEMBERED_MS: u64 = 600_000;
/// Both uptimes of a sample are rounded down to milliseconds.
const ROUNDING_MS: u64 = 1;

/// One sample of the clock of each boot that has answered recently, by boot id.
#[derive(Default)]
pub(crate) struct OtherBoots(BTreeMap<u64, Sample>);

/// The other boot had run for at most `answered_ms` when this one had run for `asked_ms`.
#[derive(Clone, Copy)]
struct Sample {
    asked_ms: u64,
    answered_ms: u64,
}

impl Sample {
    fn convert(self, other_ms: u64) -> u64 {
        let error_ms = other_ms.abs_diff(self.answered_ms).div_ceil(DRIFT_ONE_IN) + ROUNDING_MS;
        self.asked_ms.saturating_add(other_ms).saturating_sub(self.answered_ms).saturating_sub(error_ms)
    }
}

impl OtherBoots {
    /// Records the answer to a question that this node sent at its uptime `asked_ms`. A slow answer gives earlier
    /// deadlines than necessary, and does not replace a better recent one.
    pub(crate) fn record(&mut self, asked_ms: u64, answer: Uptime) {
        let age_ms = |sample: &Sample| asked_ms.saturating_sub(sample.asked_ms);
        self.0.retain(|_, sample| age_ms(sample) <= REMEMBERED_MS);
        let new = Sample { asked_ms, answered_ms: answer.running_ms };
        let known = self.0.entry(answer.boot_id).or_insert(new);
        if age_ms(known) > REPORT_VALID_MS || known.convert(new.answered_ms) <= new.convert(new.answered_ms) {
            *known = new;
        }
    }

    /// Returns this node's latest uptime that is certainly not after `other`, if it knows that boot.
    pub(crate) fn convert(&self, other: Uptime) -> Option<u64> {
        Some(self.0.get(&other.boot_id)?.convert(other.running_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(running_ms: u64) -> Uptime {
        Uptime { boot_id: 7, running_ms }
    }

    #[test]
    fn conversion_errs_early() {
        let mut boots = OtherBoots::default();
        assert_eq!(boots.convert(at(12_000)), None);
        boots.record(500, at(9_000));
        assert_eq!(boots.convert(at(12_000)), Some(3_496));
        assert_eq!(boots.convert(at(100)), Some(0));

        // This question waited for two seconds.
        boots.record(600, at(11_100));
        assert_eq!(boots.convert(at(12_000)), Some(3_496));

        boots.record(REMEMBERED_MS + 501, Uptime { boot_id: 8, running_ms: 0 });
        assert_eq!(boots.convert(at(12_000)), None);
    }
}
