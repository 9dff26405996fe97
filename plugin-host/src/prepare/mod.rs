//! Makes a plugin of a core module from a toolchain that knows nothing of the plugin contract.
//!
//! ```text
//!   core module ──► wasi: stub the imports ──► snapshot: run `_initialize` ──► embed the WIT metadata
//! ```
//!
//! `merganser plugin build` does this on the author's machine. Nodes never do, and so know nothing of WASI.

#[cfg(test)]
mod prepare_test;
mod snapshot;
mod wasi;

use wasmparser::{Parser, Payload, Validator};

use crate::revision::Revision;
use crate::{admission, load};
use snapshot::Snapshot;

/// Why a module could not be prepared.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PrepareError {
    /// The input is not a valid core module with the exports of one world.
    #[error("the compiled module is not a plugin: {0}")]
    Module(String),
    /// The module's `_initialize` function could not be run to its end.
    #[error("the plugin failed to initialize: {0}")]
    Initialization(String),
}

/// Replaces a core module's WASI imports with deterministic stubs, runs its `_initialize` function if it has
/// one, and embeds the metadata of the world that its exports imply. Equal inputs give equal results.
pub fn prepare(module: &[u8]) -> Result<Vec<u8>, PrepareError> {
    let exports = exports(module).map_err(invalid)?;
    let world = load::world_of_module(&exports).map_err(invalid)?;
    let mut prepared = wasi::stub(module, &[]).map_err(invalid)?;
    if exports.contains(&snapshot::INITIALIZE) {
        // To explain a failure, it is repeated with a module that can print.
        let snapshot =
            Snapshot::take(&prepared).or_else(|_| Snapshot::take(&wasi::stub(module, &[snapshot::WRITE])?));
        let initialized = snapshot.and_then(|snapshot| snapshot.store_in(&prepared));
        prepared = initialized.map_err(|error| PrepareError::Initialization(format!("{error:#}")))?;
    }
    load::embed_metadata(&mut prepared, world, &exports, Revision::Second).map_err(invalid)?;
    Ok(prepared)
}

fn invalid(error: impl std::fmt::Display) -> PrepareError {
    PrepareError::Module(format!("{error:#}"))
}

/// Validates the module, and returns the names of its exports.
fn exports(module: &[u8]) -> wasmparser::Result<Vec<&str>> {
    let features = admission::for_validation() - wasmparser::WasmFeatures::COMPONENT_MODEL;
    Validator::new_with_features(features).validate_all(module)?;
    for payload in Parser::new(0).parse_all(module) {
        if let Payload::ExportSection(section) = payload? {
            return section.into_iter().map(|export| Ok(export?.name)).collect();
        }
    }
    Ok(Vec::new())
}
