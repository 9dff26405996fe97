//! The limits on the structure of an upload. None depends on the machine, so an upload that one node admits
//! is admitted by every node.
//!
//! They are based on real toolchain output, of which Automerge (Rust, 1.2 MB) and a QuickJS plugin (1.6 MB)
//! are the largest.

use crate::error::Error;

/// Nesting depth of components.
pub(super) const DEPTH: u64 = 8;
/// Component instances, including nested ones. The translator keeps each in memory.
pub(super) const INSTANCES: u64 = 256;
/// See [`super::CORE_INSTANCES_MAX`].
pub(super) const CORE_INSTANCES: u64 = 16;
/// See [`super::MEMORIES_MAX`].
pub(super) const MEMORIES: u64 = 4;
/// Memories defined by one module. The engine reserves one per instance.
pub(super) const MODULE_MEMORIES: u64 = 1;
/// See [`super::TABLES_MAX`].
pub(super) const TABLES: u64 = 16;
/// Initial elements of a table.
pub(super) const ELEMENTS: u64 = 32 << 10;
/// Initial 64 KiB pages of a memory, equal to the most that any call may use.
pub(super) const PAGES: u64 = (512 << 20) / (64 << 10);
/// Core modules. Each is compiled, whether or not it is instantiated.
pub(super) const MODULES: u64 = 32;
/// Functions in all modules. Even an empty function takes several kilobytes to compile.
pub(super) const FUNCTIONS: u64 = 20_000;
/// Types in all modules and components.
pub(super) const TYPES: u64 = 20_000;
/// Imports, over all modules and components.
pub(super) const IMPORTS: u64 = 2_000;
/// Exports, over all modules and components.
pub(super) const EXPORTS: u64 = 4_000;
/// Bytes in one import or export name.
pub(super) const NAME_BYTES: u64 = 1_024;
/// Data and element segments. Each becomes code or a memory image.
pub(super) const SEGMENTS: u64 = 20_000;
/// Globals.
pub(super) const GLOBALS: u64 = 10_000;
/// Aliases, canonical functions, and the arguments of instantiations: each is an entry in the translator's tables.
pub(super) const LINKS: u64 = 20_000;
/// Bytes in all custom sections.
pub(super) const CUSTOM_BYTES: u64 = 4 << 20;
/// Bytes of one function.
pub(super) const BODY_BYTES: u64 = 256 << 10;
/// Locals of one function, parameters excluded.
pub(super) const LOCALS: u64 = 5_000;
/// Blocks, loops and ifs of one function.
pub(super) const BLOCKS: u64 = 20_000;
/// Nesting depth of blocks.
pub(super) const NESTING: u64 = 1_000;
/// Targets of all `br_table`s of one function.
pub(super) const TARGETS: u64 = 20_000;
/// The product of locals and blocks in one function. The compiler tracks every local wherever control flow
/// merges, so time and memory grow with this product rather than with size: 16,000 blocks with 1,600 locals
/// took 15 s for 251 KB.
pub(super) const LOCALS_TIMES_BLOCKS: u64 = 2_000_000;

/// Fails if `count` exceeds `limit`.
pub(super) fn within(what: &'static str, count: u64, limit: u64) -> Result<(), Error> {
    match count <= limit {
        true => Ok(()),
        false => Err(Error::OverLimit { what: what.into(), count, limit }),
    }
}
