//! Every figure that bounds a plugin, in one place, each with the reason for its default.
//!
//! Fuel and memory are deterministic: they follow from the bytes of the input and from the plugin's *budget*, a number that
//! is part of its bytes or of the keyspace's settings, so that the same call ends the same way on every node. Wall time
//! is only the node's own guard: it may differ between nodes, and a call that it ends is a failure like any other (R7),
//! never a different answer.

use std::time::Duration;

use crate::call::Stats;

/// Largest budget of a plugin: with it the smallest input may use what any call may use at most.
pub const BUDGET_MAX: u32 = 200;

/// A call should use no more than one part in so many of its fuel: what samples show is less than what users store.
const HEADROOM: u64 = 8;

/// What a plugin may use. The defaults were measured with the built-in plugins, see `docs/reference/plugins.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Largest upload that is looked at. Checked before a single byte is parsed. The largest built-in plugin
    /// (Automerge) has some 1.2 MB; a QuickJS plugin 1.6 MB.
    pub module_bytes_max: usize,
    /// How many calls may run at once; a further caller waits. Each reserves address space for one guest memory.
    pub concurrent_calls: u32,
    /// Fuel that every call gets for each unit of its budget, whatever its input. One unit of fuel is about one Wasm
    /// instruction; this is some 50 ms of a core.
    pub fuel_base: u64,
    /// Fuel for each byte of input and unit of the budget.
    pub fuel_per_byte: u64,
    /// No call gets more fuel than this, some ten seconds of a core.
    pub fuel_max: u64,
    /// Linear memory that every call may grow to for each unit of its budget, whatever its input.
    pub memory_base_bytes: u64,
    /// Linear memory for each byte of input, whatever the budget.
    pub memory_per_byte: u64,
    /// No call may grow beyond this.
    pub memory_max_bytes: u64,
    /// The node's own guard against a call that is slow rather than long. Fuel should always end first.
    pub wall: Duration,
    /// Largest value, state, fingerprint or projection that is accepted as an answer.
    pub answer_bytes_max: usize,
    /// Longest text in an `unresolved` or a rejection; the rest is cut off.
    pub message_bytes_max: usize,
    /// Log lines forwarded per call. Later ones replace each other, so that the last is never hidden.
    pub log_lines_max: usize,
    /// Bytes of one log line; the rest is cut off.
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
            wall: Duration::from_secs(10),
            answer_bytes_max: 4 << 20,
            message_bytes_max: 4 << 10,
            log_lines_max: 64,
            log_line_bytes_max: 1 << 10,
        }
    }
}

impl Limits {
    /// The fuel of a call under this budget whose input has this many bytes.
    pub fn fuel(&self, budget: u32, input_bytes: u64) -> u64 {
        let standard = self.fuel_base.saturating_add(self.fuel_per_byte.saturating_mul(input_bytes));
        standard.saturating_mul(budget.into()).min(self.fuel_max)
    }

    /// The least budget under which a call that used so much would have had [`HEADROOM`] times as much fuel, and twice the
    /// memory.
    pub fn budget_for(&self, input_bytes: u64, used: &Stats) -> u32 {
        let fuel = used.fuel.saturating_mul(HEADROOM).min(self.fuel_max);
        let memory = used.memory_bytes.saturating_mul(2).min(self.memory_max_bytes);
        let is_enough = |budget: &u32| {
            self.fuel(*budget, input_bytes) >= fuel && self.memory_bytes(*budget, input_bytes) >= memory
        };
        (1..BUDGET_MAX).find(is_enough).unwrap_or(BUDGET_MAX)
    }

    /// Guest memory of all calls together: one may be as large as it gets while the others have their base twice.
    pub fn guest_bytes_max(&self) -> u64 {
        let others = u64::from(self.concurrent_calls.saturating_sub(1));
        self.memory_max_bytes.saturating_add(others.saturating_mul(2 * self.memory_base_bytes))
    }

    /// The linear memory that a call under this budget may use whose input has this many bytes.
    pub fn memory_bytes(&self, budget: u32, input_bytes: u64) -> u64 {
        self.memory_base_bytes
            .saturating_mul(budget.into())
            .saturating_add(self.memory_per_byte.saturating_mul(input_bytes))
            .min(self.memory_max_bytes)
    }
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
        for most in [(1, u64::MAX), (BUDGET_MAX, 0), (u32::MAX, u64::MAX)] {
            assert_eq!(limits.fuel(most.0, most.1), limits.fuel_max);
            assert_eq!(limits.memory_bytes(most.0, most.1), limits.memory_max_bytes);
        }
    }

    #[test]
    fn the_budget_for_a_call_leaves_room_for_larger_ones() {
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
