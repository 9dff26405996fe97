//! `plugin build`: compiles a project to Wasm with its language's toolchain, and loads the result with a
//! node's engine. The command prints the module's path, size, hash and world.

use super::{
    language::{self, Language},
    local, settings,
};
use crate::{
    failure::{Exit, Failure},
    output::{Output, size},
};
use anyhow::{Context as _, Result};
use clap::Args;
use merganser_plugin_host::Loaded;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct BuildArgs {
    /// The project's directory.
    #[arg(default_value = ".")]
    dir: PathBuf,
}

pub(super) fn run(args: BuildArgs, output: Output) -> Result<Exit> {
    let artifact = compile(&args.dir, output)?;
    let module = std::fs::read(&artifact)
        .with_context(|| format!("failed to read the built module {}", artifact.display()))?;
    let loaded = load(&module)?;
    output.result(
        || {
            format!(
                "{}\n{}, {} {}, world {}\n{}",
                artifact.display(),
                size(module.len() as u64),
                loaded.description.name,
                loaded.description.version,
                loaded.world,
                loaded.hash
            )
        },
        || {
            let mut built = loaded_json(&loaded);
            built["artifact"] = json!(artifact.to_string_lossy());
            built
        },
    )?;
    Ok(Exit::Ok)
}

/// Loads a module as a node would, and fails if a node would reject it.
pub(super) fn load(module: &[u8]) -> Result<Loaded> {
    Ok(local::host()?.load(module).map_err(|error| local::refusal("the module", &error))?)
}

pub(super) fn loaded_json(loaded: &Loaded) -> Value {
    json!({
        "hash": loaded.hash.to_string(),
        "world": loaded.world.name(),
        "name": loaded.description.name,
        "version": loaded.description.version,
        "summary": loaded.description.summary,
        "budget": loaded.description.budget,
        "size_bytes": loaded.size_bytes,
        "compile_ms": loaded.compile_ms,
    })
}

/// Builds the project in `dir`, and returns the path of its module.
pub(super) fn compile(dir: &Path, output: Output) -> Result<PathBuf> {
    let language = Language::of(dir).ok_or_else(|| {
        let markers: Vec<&str> = language::ALL.iter().map(|language| language.marker).collect();
        let what =
            format!("{} is not a plugin project: it has none of {}", dir.display(), markers.join(", "));
        Failure::new("no_project", what, "create a project with `merganser plugin new NAME`")
    })?;
    output.note(format!("building {} ({})", dir.display(), language.name));
    let settings = settings::read(dir)?;
    let artifact = (language.build)(dir, output)?;
    settings::embed(settings.as_ref(), &artifact)?;
    Ok(artifact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_without_a_project_gets_a_hint() {
        let empty = tempfile::tempdir().unwrap();
        let error = compile(empty.path(), Output { json: true, ..Output::default() }).unwrap_err();
        assert!(crate::failure::describe(&error).hint.contains("plugin new"));
    }
}
