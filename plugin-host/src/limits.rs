//! The resource limits of plugins, each with the reason for its default.
//!
//! The fuel and memory limits are deterministic, so that a call ends the same way on every node. They depend
//! only on the input size and on the plugin's *budget*, a multiplier that the plugin declares or the keyspace
//! sets. The CPU time limit is a local safeguard and may differ between nodes. Exceeding it is a failure
//! like any other (R7), never a different answer.
//!
//! A budget is declared, because one that was measured at upload would depend on the samples and the node. If the
//! amounts for one unit of budget ever change, they must become part of the policy epoch.

use std::time::Duration;

use crate::call::Stats;

/// The largest budget. With it, even the smallest input gets the maximum fuel and memory.
pub const BUDGET_MAX: u32 = 200;
/// The largest budget of a plugin with a size check, whose cost depends on the unpacked size of its input. Each further
/// [`BUDGET_MAX`] adds the maximum fuel and CPU time once more.
pub(crate) const UNPACKING_BUDGET_MAX: u32 = 1_000;

/// A sample call should use at most this fraction (1/n) of its fuel, because real data is larger than
/// samples.
const HEADROOM: u64 = 8;

/// The resource limits of plugins. The defaults were measured with the built-in plugins; see
/// `docs/reference/plugins.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of an upload, checked before parsing. The largest built-in plugin (Automerge) is
    /// about 1.2 MB, and a QuickJS plugin is 1.6 MB.
    pub module_bytes_max: usize,
    /// The maximum number of concurrent calls; further callers wait. Each reserves address space for guest
    /// memory.
    pub concurrent_calls: u32,
    /// The fuel that a call gets per unit of budget, regardless of its input. One unit of fuel is about one
    /// Wasm instruction, and the default is about 50 ms of CPU.
    pub fuel_base: u64,
    /// Additional fuel per byte of input and unit of budget.
    pub fuel_per_byte: u64,
    /// The maximum fuel of a call, up to [`BUDGET_MAX`]. The default is about ten seconds of CPU.
    pub fuel_max: u64,
    /// The linear memory that a call may use per unit of budget, regardless of its input.
    pub memory_base_bytes: u64,
    /// Additional linear memory per byte of input, regardless of the budget.
    pub memory_per_byte: u64,
    /// The maximum linear memory of any call.
    pub memory_max_bytes: u64,
    /// The CPU time limit, which guards against calls that run slowly for their fuel. Fuel should normally
    /// run out first. Time spent waiting for a core does not count, so a busy node only finishes later.
    pub cpu_time: Duration,
    /// The maximum size of a returned value, state, fingerprint or query result.
    pub answer_bytes_max: usize,
    /// The maximum length of an `unresolved` reason or a rejection message. Longer ones are truncated.
    pub message_bytes_max: usize,
    /// The number of log lines forwarded per call. Beyond that, only the last line is kept.
    pub log_lines_max: usize,
    /// The maximum length of a log line. Longer ones are truncated.
    pub log_line_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            module_bytes_max: 8 << 20,
            concurrent_calls: 16,
            fuel_base: 100_000_000,
            fuel_per_byte: 10_000,
            fuel_max: 20_000_000_000,
            memory_base_bytes: 64 << 20,
            memory_per_byte: 64,
            memory_max_bytes: 512 << 20,
            cpu_time: Duration::from_secs(10),
            answer_bytes_max: 4 << 20,
            message_bytes_max: 4 << 10,
            log_lines_max: 64,
            log_line_bytes_max: 1 << 10,
        }
    }
}

impl Limits {
    /// Returns the fuel limit of a call with this budget and input size.
    pub fn fuel(&self, budget: u32, input_bytes: u64) -> u64 {
        let standard = self.fuel_base.saturating_add(self.fuel_per_byte.saturating_mul(input_bytes));
        standard.saturating_mul(budget.into()).min(self.fuel_max.saturating_mul(maxima(budget).into()))
    }

    /// Returns the CPU time limit of a call with this budget.
    pub(crate) fn cpu_time(&self, budget: u32) -> Duration {
        self.cpu_time.saturating_mul(maxima(budget))
    }

    /// Returns the smallest budget that allows [`HEADROOM`] times the fuel and twice the memory that a call
    /// `used`.
    pub fn budget_for(&self, input_bytes: u64, used: &Stats) -> u32 {
        let fuel = used.fuel.saturating_mul(HEADROOM).min(self.fuel_max);
        let memory = used.memory_bytes.saturating_mul(2).min(self.memory_max_bytes);
        let is_enough = |budget: &u32| {
            self.fuel(*budget, input_bytes) >= fuel && self.memory_bytes(*budget, input_bytes) >= memory
        };
        (1..BUDGET_MAX).find(is_enough).unwrap_or(BUDGET_MAX)
    }

    /// Returns the limit on the guest memory of all calls together: the maximum for one call, plus twice the
    /// base for each other call.
    pub fn guest_bytes_max(&self) -> u64 {
        let others = u64::from(self.concurrent_calls.saturating_sub(1));
        self.memory_max_bytes.saturating_add(others.saturating_mul(2 * self.memory_base_bytes))
    }

    /// Returns the linear memory limit of a call with this budget and input size.
    pub fn memory_bytes(&self, budget: u32, input_bytes: u64) -> u64 {
        self.memory_base_bytes
            .saturating_mul(budget.into())
            .saturating_add(self.memory_per_byte.saturating_mul(input_bytes))
            .min(self.memory_max_bytes)
    }
}

/// Returns how many times the maximum fuel and CPU time a budget allows.
fn maxima(budget: u32) -> u32 {
    budget.clamp(1, UNPACKING_BUDGET_MAX).div_ceil(BUDGET_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budgets_grow_with_the_input_and_stop_at_the_cap() {
        let limits = Limits::default();
        assert_eq!((limits.fuel(1, 0), limits.fuel(3, 0)), (limits.fuel_base, 3 * limits.fuel_base));
        assert!(limits.fuel(1, 1000) > limits.fuel(1, 10));
        assert_eq!(limits.memory_bytes(1, 0), limits.memory_base_bytes);
        for most in [(1, u64::MAX), (BUDGET_MAX, 0), (BUDGET_MAX, u64::MAX)] {
            assert_eq!(limits.fuel(most.0, most.1), limits.fuel_max);
            assert_eq!(limits.memory_bytes(most.0, most.1), limits.memory_max_bytes);
        }
        for budget in [UNPACKING_BUDGET_MAX, u32::MAX] {
            assert_eq!(limits.fuel(budget, u64::MAX), 5 * limits.fuel_max);
            assert_eq!(limits.cpu_time(budget), 5 * limits.cpu_time);
            assert_eq!(limits.memory_bytes(budget, u64::MAX), limits.memory_max_bytes);
        }
    }

    #[test]
    fn the_budget_for_a_call_leaves_headroom_for_larger_ones() {
        let limits = Limits::default();
        let used = |fuel, memory_bytes| Stats { fuel, memory_bytes, micros: 0 };
        for (input_bytes, used, budget) in [
            (0, used(1_000, 1 << 20), 1),
            (0, used(limits.fuel_base / 8, 32 << 20), 1),
            (0, used(limits.fuel_base / 8 + 1, 1 << 20), 2),
            (0, used(limits.fuel_base, 1 << 20), 8),
            (0, used(1_000, 100 << 20), 4),
            (1 << 20, used(limits.fuel_base, 1 << 20), 1),
            (0, used(u64::MAX, u64::MAX), BUDGET_MAX),
        ] {
            assert_eq!(limits.budget_for(input_bytes, &used), budget, "{used:?}");
        }
    }
}
