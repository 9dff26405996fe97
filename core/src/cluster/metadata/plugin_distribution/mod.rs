//! Distribution of plugin modules to all members.
//!
//! The catalog names a module only by its hash. `fetch` loads the bytes from the disk or from a peer and has
//! them compiled. `retention` removes the modules that nothing refers to any more.

pub(super) mod fetch;
pub(super) mod retention;
#[cfg(test)]
mod retention_test;
