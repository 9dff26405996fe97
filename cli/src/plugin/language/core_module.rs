//! Turns the core module of a toolchain that knows nothing of the plugin contract into one that nodes admit.

use crate::failure::Failure;
use anyhow::{Context as _, Result};
use merganser_plugin_host::laws::without_settings;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// Where a toolchain writes its module, relative to the project.
pub(super) const UNPREPARED: &str = "target/unprepared.wasm";
const PREPARED: &str = "target/plugin.wasm";
/// Holds the [`stamp`] of the last preparation.
const STAMP: &str = "target/plugin.stamp";

/// Creates the directory of [`UNPREPARED`].
pub(super) fn create_target(project: &Path) -> Result<()> {
    let target = project.join("target");
    fs::create_dir_all(&target).with_context(|| format!("failed to create {}", target.display()))
}

/// Prepares the project's [`UNPREPARED`] module, and returns the path of the result. That takes seconds for a
/// large module, so it is not repeated for an unchanged one.
pub(super) fn prepare(project: &Path) -> Result<PathBuf> {
    let [unprepared, prepared, stamp_file] = [UNPREPARED, PREPARED, STAMP].map(|file| project.join(file));
    let module = fs::read(&unprepared).with_context(|| format!("failed to read {}", unprepared.display()))?;
    if let (Ok(result), Ok(stamped)) = (fs::read(&prepared), fs::read_to_string(&stamp_file))
        && stamped == stamp(&module, &result)
    {
        return Ok(prepared);
    }
    let result = merganser_plugin_host::prepare(&module)
        .map_err(|error| Failure::new("build", error.to_string(), "fix the plugin, then build again"))?;
    fs::write(&prepared, &result)
        .and_then(|()| fs::write(&stamp_file, stamp(&module, &result)))
        .with_context(|| format!("failed to write {}", prepared.display()))?;
    Ok(prepared)
}

/// Identifies a preparation by this release, its input and its result.
fn stamp(module: &[u8], result: &[u8]) -> String {
    format!(
        "{} {} {}\n",
        env!("CARGO_PKG_VERSION"),
        blake3::hash(module),
        blake3::hash(without_settings(result))
    )
}
