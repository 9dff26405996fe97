//! A plugin that is loaded into this process, for the commands that run it without a cluster.

use crate::{failure::Failure, output::Output};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use merganser_plugin_host::{
    BUDGET_MAX, Cache, Compiler, Error, Host, KeyInfo, Limits, Loaded, Revision, built_in,
};
use std::path::{Path, PathBuf};

/// What a keyspace would pass to each call.
#[derive(Debug, Args)]
pub(super) struct CallArgs {
    /// The key that the plugin is told the values belong to.
    #[arg(long, default_value = "key")]
    key: String,
    /// The plugin's configuration file, as in `keyspace create --plugin-config`.
    #[arg(long, value_name = "FILE")]
    plugin_config: Option<PathBuf>,
    /// The budget of each call, as in `keyspace create --plugin-budget` [default: what the plugin declares].
    #[arg(long, value_name = "TIMES", value_parser = clap::value_parser!(u32).range(1..=BUDGET_MAX.into()))]
    plugin_budget: Option<u32>,
}

impl CallArgs {
    pub(super) fn key_info(&self, output: Output) -> Result<KeyInfo> {
        let config =
            self.plugin_config.as_ref().map(|file| read(file, output)).transpose()?.unwrap_or_default();
        Ok(KeyInfo {
            keyspace: "check".into(),
            key: self.key.clone().into(),
            config,
            budget: self.plugin_budget,
        })
    }
}

/// Creates the same plugin host as a node's. It also compiles in a child process, so that no module can crash
/// this program.
pub(super) fn host() -> Result<Host> {
    let compiler = Compiler::this_program(merganser_server::COMPILE_COMMAND)?;
    Ok(Host::with(Limits::default(), compiler, cache())?)
}

/// Opens the user's cache of native code, without which each command would compile a large plugin for seconds.
fn cache() -> Option<Cache> {
    Cache::open_for_user(&crate::user_cache::dir("plugins")?).ok()
}

/// Loads the module or the project at `path`, or else the built-in plugin of that name.
pub(super) fn open(path: &Path, output: Output) -> Result<(Host, Loaded)> {
    match built_in().iter().find(|built_in| path == Path::new(built_in.name) && !path.exists()) {
        Some(built_in) => load(built_in.name, built_in.wasm, output),
        None => {
            let (artifact, module) = super::module(path, output)?;
            load(artifact.display(), &module, output)
        }
    }
}

/// Loads a module as a node would. `name` is what an error calls it.
pub(super) fn load(name: impl std::fmt::Display, module: &[u8], output: Output) -> Result<(Host, Loaded)> {
    let host = host()?;
    let loaded = host.load(module).map_err(|error| refusal(name, &error))?;
    note_revision(&loaded, output);
    Ok((host, loaded))
}

/// Explains why a module is not admitted.
pub(super) fn refusal(name: impl std::fmt::Display, error: &Error) -> Failure {
    let hint = match error {
        // The error itself has the remedy.
        Error::ForbiddenImport(_) => "see \"Libraries\" in docs/reference/plugins.md",
        _ => "start from `merganser plugin new`, or read docs/reference/plugins.md",
    };
    Failure::new("refused", format!("a node would reject {name}: {error}"), hint)
}

fn note_revision(loaded: &Loaded, output: Output) {
    if loaded.revision == Revision::First {
        output.note(format!(
            "the plugin was built for the plugin contract of release 0.1.0, or has no WIT metadata \
             that says otherwise: its budget is {}, and it declares no content types",
            loaded.description.budget
        ));
    }
}

/// Reads a sample, an operation or a configuration. A plugin gets the bytes unchanged, so this warns about an
/// unusual encoding.
pub(crate) fn read_input(path: &Path, output: Output) -> Result<Vec<u8>> {
    let bytes = std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))?;
    if let Some(note) = crate::input::encoding_note(&bytes) {
        output.note(format!(
            "warning: the plugin gets {} unchanged, and {note}; if the plugin expects text, save it \
             as UTF-8 without a byte order mark",
            path.display()
        ));
    }
    Ok(bytes)
}

pub(super) fn read(path: &Path, output: Output) -> Result<Bytes> {
    read_input(path, output).map(Bytes::from)
}

/// Returns the entries of a directory, sorted by name. It leaves out hidden ones, such as `.DS_Store`.
pub(super) fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.with_context(|| format!("failed to read directory {}", directory.display()))?;
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.sort_by_key(std::fs::DirEntry::file_name);
    Ok(entries.iter().map(std::fs::DirEntry::path).collect())
}
