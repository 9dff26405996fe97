//! Bounds the work of matching elements, so that a merge ends with a reason instead of running out of fuel.

use merganser_json::Value;

/// The cost of reading a value by its meaning, for each byte and for each value inside it.
const BYTE_COST: usize = 50;
const VALUE_COST: usize = 1000;

/// The allowance is two fifths of the fuel that the plugin's budget gives, and at most a fifth of the
/// most that any call gets. Following objects between arrays has a second allowance.
const BASE: u64 = 200_000_000;
const PER_BYTE: u64 = 20_000;
const MAX: u64 = 4_000_000_000;

/// What all arrays of a merge may still cost, in estimated units of fuel.
pub(crate) struct Work {
    matching: u64,
    /// Weighing readings has an allowance of its own, because a merge can do without it.
    readings: u64,
}

/// A step would exceed the allowance.
pub(crate) struct TooMuchWork;

impl Work {
    pub(crate) fn for_input(bytes: usize) -> Work {
        let matching = MAX.min(BASE + PER_BYTE * bytes as u64);
        Work { matching, readings: matching / 8 }
    }

    /// Takes the cost of reading a value from the allowance. Nested arrays pay it at each level.
    pub(crate) fn read(&mut self, value: Value<'_>) -> Result<(), TooMuchWork> {
        self.spend(value.text().len(), BYTE_COST)?;
        self.spend(value.descendants().len(), VALUE_COST)
    }

    /// Takes the cost of `count` steps from the allowance, or nothing if it does not suffice.
    pub(super) fn spend(&mut self, count: usize, cost: usize) -> Result<(), TooMuchWork> {
        take(&mut self.matching, count, cost)
    }

    pub(super) fn spend_on_readings(&mut self, count: usize, cost: usize) -> Result<(), TooMuchWork> {
        take(&mut self.readings, count, cost)
    }
}

fn take(allowance: &mut u64, count: usize, cost: usize) -> Result<(), TooMuchWork> {
    *allowance = allowance.checked_sub(count as u64 * cost as u64).ok_or(TooMuchWork)?;
    Ok(())
}
