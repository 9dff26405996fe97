//! A project's settings for the law checker, which a build copies into the module.

use crate::failure::Failure;
use anyhow::{Context as _, Result};
use merganser_plugin_host::laws::{Law, SETTINGS_FILE, Settings};
use std::{fs, path::Path};

/// The largest settings file that is read.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Reads the settings of a project. One from an earlier release has none.
pub(super) fn read(project: &Path) -> Result<Option<Settings>> {
    let file = project.join(SETTINGS_FILE);
    if !file.exists() {
        return Ok(None);
    }
    let text = merganser_server::text::read(&file, FILE_BYTES_MAX)
        .with_context(|| format!("failed to read {}", file.display()))?;
    let settings = toml::from_str(&text).map_err(|error| {
        let what = format!("{} is invalid: {}", file.display(), error.to_string().trim_end());
        Failure::new("invalid_argument", what, "see \"Settings of the check\" in docs/reference/plugins.md")
    })?;
    Ok(Some(settings))
}

/// Returns the module with this law among those that it allows, so that the cluster's check accepts it too.
pub(super) fn allowing(law: Law, module: Vec<u8>) -> Result<Vec<u8>> {
    let mut settings = Settings::of(&module).map_err(|error| {
        let what = format!("the settings in the module are invalid: {error}");
        Failure::new("invalid_argument", what, "see \"Settings of the check\" in docs/reference/plugins.md")
    })?;
    if settings.allow.contains(&law) {
        return Ok(module);
    }
    settings.allow.push(law);
    Ok(settings.embed_in(&module))
}

/// Gives the built module these settings, and removes any that an earlier build gave it.
pub(super) fn embed(settings: Option<&Settings>, artifact: &Path) -> Result<()> {
    let module = fs::read(artifact).with_context(|| format!("failed to read {}", artifact.display()))?;
    let wanted = match settings {
        Some(settings) => settings.embed_in(&module),
        None => merganser_plugin_host::laws::without_settings(&module).to_vec(),
    };
    if wanted == module {
        return Ok(());
    }
    // Cargo's output is a hard link into its cache, so the file is replaced instead of being changed.
    let temporary = artifact.with_extension(format!("{}.tmp", std::process::id()));
    fs::write(&temporary, wanted)
        .and_then(|()| fs::rename(&temporary, artifact))
        .with_context(|| format!("failed to write {}", artifact.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_module_follows_the_file() {
        const EMPTY_MODULE: &[u8] = b"\0asm\x01\0\0\0";
        let project = tempfile::tempdir().unwrap();
        let (file, artifact) = (project.path().join(SETTINGS_FILE), project.path().join("plugin.wasm"));
        let build = || {
            embed(read(project.path())?.as_ref(), &artifact)?;
            anyhow::Ok(fs::read(&artifact)?)
        };
        fs::write(&artifact, EMPTY_MODULE).unwrap();
        fs::write(&file, "allow = [\"L4\"]\n[edits]\n\"/at\" = \"rises\"\n").unwrap();
        let settings = Settings::of(&build().unwrap()).unwrap();
        assert_eq!((settings.allow.len(), settings.edits.to_string()), (1, "\"/at\" rises".into()));
        fs::write(&file, "deny-warnings = true").unwrap();
        assert!(build().unwrap_err().to_string().contains("`deny_warnings`"));
        fs::remove_file(&file).unwrap();
        assert_eq!(build().unwrap(), EMPTY_MODULE);
    }
}
