//! Fills the disk cache ahead of a plugin's first use.
//!
//! Compiling Automerge takes over ten seconds of CPU, once for each release. Shipping native code instead would
//! build the compiler twice, and could not use the features of the node's processor.
//!
//! A load never waits for this work, so a plugin that is needed early may be compiled twice. A node also compiles
//! plugins that it may never use, and a low priority does not save a container's CPU quota.

use std::fs::{File, TryLockError};
use std::path::Path;

use super::Host;
use crate::built_in::{BuiltIn, embedded};
use crate::compile::{Priority, shared};
use crate::error::Error;

impl Host {
    /// Compiles a module into the disk cache, without loading it. A busy machine starves this call, so it holds no
    /// lock that a load needs while it compiles.
    ///
    /// Processes that name the same `shared_dir` compile a module once between them, and trust each other's code.
    /// Returns `false` if another of them is compiling it, so that the call must be repeated.
    pub fn precompile(&self, plugin: &BuiltIn, shared_dir: Option<&Path>) -> Result<bool, Error> {
        let (engine, hash) = (&self.engine, &plugin.hash);
        let Some(cache) = &self.cache else { return Ok(true) };
        if self.loading.contains(hash) || cache.get(engine, hash).is_some() {
            return Ok(true);
        }
        let compile = || self.compiler.compile(engine, plugin.wasm, Priority::Idle);
        let Some(dir) = shared_dir else {
            cache.put(engine, hash, &compile()?);
            return Ok(true);
        };
        let common = shared::open(dir)?;
        if let Some(native) = common.get(engine, hash) {
            cache.put(engine, hash, &native);
            return Ok(true);
        }
        let lock = File::create(shared::lock_file(dir, hash))
            .map_err(|error| Error::Host(format!("{}: {error}", dir.display())))?;
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            return Ok(false);
        }
        // Whoever adds code there removes that of other releases.
        common.keep(engine, &embedded().map(|plugin| plugin.hash).collect());
        let native = compile()?;
        common.put(engine, hash, &native);
        cache.put(engine, hash, &native);
        Ok(true)
    }
}
