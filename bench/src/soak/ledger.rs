//! What the workloads use to compare reads with acknowledged writes.

use merganser_client::Error;
use std::cell::Cell;

const VIOLATIONS_PRINTED: u64 = 20;

/// Counts the checks of all workloads, and those that failed.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) checks: Cell<u64>,
    pub(super) violations: Cell<u64>,
}

impl Ledger {
    pub(super) fn check(&self, holds: bool, violation: impl FnOnce() -> String) {
        increment(&self.checks);
        if !holds && increment(&self.violations) <= VIOLATIONS_PRINTED {
            println!("VIOLATION: {}", violation());
        }
    }

    /// Checks a number that only grows. Take `least` before the read, and `most` after it.
    pub(super) fn check_between(&self, name: &str, found: u64, least: u64, most: u64) {
        self.check((least..=most).contains(&found), || format!("{name} is {found}, not {least} to {most}"));
    }
}

/// Adds one, and returns the new value.
pub(super) fn increment(count: &Cell<u64>) -> u64 {
    count.set(count.get() + 1);
    count.get()
}

/// Returns whether a failed write may still take effect.
pub(super) fn is_uncertain(error: &Error) -> bool {
    matches!(error, Error::Uncertain(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_bounds_are_checked() {
        for (found, violations) in [(4, 1), (5, 0), (6, 0), (7, 1)] {
            let ledger = Ledger::default();
            ledger.check_between("a counter", found, 5, 6);
            assert_eq!(ledger.violations.get(), violations, "{found}");
        }
    }
}
