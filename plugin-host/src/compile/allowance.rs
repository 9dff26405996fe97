//! What compiling one module may cost.
//!
//! The limits on CPU time and memory depend only on the module, so a busy node admits what an idle one admits.
//! They are several times what real toolchains' output needs, so that a slower machine admits it too.

use std::time::Duration;

use crate::{BuiltIn, built_in_of_0_1_0, embedded};

const MIB: u64 = 1 << 20;

/// The CPU limit is a base and a share for each MiB. Go's output, the most expensive known, takes 3 s for each.
const CPU_S_BASE: u64 = 10;
const CPU_S_PER_MIB: u64 = 15;
/// The CPU limit for built-in modules. They are trusted, and a node cannot do without them.
const BUILT_IN_CPU_S: u64 = 120;
/// The limit on private memory is a base, and a multiple of the module's size.
const MEMORY_BYTES_BASE: u64 = 256 * MIB;
const MEMORY_PER_BYTE: u64 = 32;
/// The wall time limit as a multiple of the CPU limit.
const WALL_PER_CPU: u64 = 9;

/// The limits of the process that compiles a module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Allowance {
    pub(super) cpu_s: u64,
    pub(super) memory_bytes: u64,
}

impl Allowance {
    pub(super) fn of(wasm: &[u8]) -> Allowance {
        let size = wasm.len() as u64;
        Allowance {
            cpu_s: if is_built_in(wasm) { BUILT_IN_CPU_S } else { CPU_S_BASE + CPU_S_PER_MIB * size / MIB },
            memory_bytes: MEMORY_BYTES_BASE + MEMORY_PER_BYTE * size,
        }
    }

    /// Returns when to give up on a process that gets too little CPU. That says nothing about the module, so it
    /// is a transient failure.
    pub(super) fn wall(self) -> Duration {
        Duration::from_secs(WALL_PER_CPU * self.cpu_s)
    }
}

/// Returns whether this module is built into this release or release 0.1.0.
pub(super) fn is_built_in(wasm: &[u8]) -> bool {
    let is_same = |plugin: &BuiltIn| plugin.wasm == wasm;
    embedded().any(is_same) || built_in_of_0_1_0().iter().any(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_grow_with_the_module() {
        let of = |size: usize| Allowance::of(&vec![0; size]);
        assert_eq!(of(0), Allowance { cpu_s: 10, memory_bytes: 256 * MIB });
        assert_eq!(of(4 << 20), Allowance { cpu_s: 70, memory_bytes: 384 * MIB });
        assert_eq!(Allowance::of(crate::built_in()[0].wasm).cpu_s, BUILT_IN_CPU_S);
    }
}
