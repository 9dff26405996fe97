//! Rust, compiled by cargo. The SDK embeds the WIT metadata, so cargo's output needs no further step.

use super::{Language, toolchain::Tool};
use crate::{failure::Failure, output::Output, plugin::local};
use anyhow::{Context as _, Result};
use merganser_plugin_host::Error;
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

pub(super) const LANGUAGE: Language = Language {
    name: "rust",
    template: "template/{world}",
    shared: &[
        ("Cargo.toml", "sdk/Cargo.toml"),
        ("causal", "sdk/causal"),
        ("getrandom", "sdk/getrandom"),
        ("lattice", "sdk/lattice"),
        ("src", "sdk/src"),
        ("wit", "sdk/wit"),
        ("wit-lattice", "sdk/wit-lattice"),
        ("wit-report", "sdk/wit-report"),
        ("wit-three-way", "sdk/wit-three-way"),
    ],
    ignore: "/target\n",
    marker: "Cargo.toml",
    build,
};

const CARGO: Tool = Tool { program: "cargo", install: "install Rust from https://rustup.rs" };
const TARGET: &str = "wasm32-unknown-unknown";
/// The start of the modules from which wasm-bindgen imports.
const BINDINGS: &[u8] = b"__wbindgen_";

fn build(dir: &Path, output: Output) -> Result<PathBuf> {
    check_target(dir)?;
    let arguments = ["build", "--release", "--target", TARGET, "--message-format", "json-render-diagnostics"];
    let messages = CARGO.run(CARGO.command(dir).args(arguments), output)?;
    let manifest = dir.join("Cargo.toml").canonicalize().context("failed to find the project")?;
    let artifact = artifact(&messages, &manifest).ok_or_else(|| {
        let what = "the project does not build a Wasm module".to_owned();
        Failure::new("no_module", what, "its Cargo.toml needs crate-type = [\"cdylib\"] under [lib]")
    })?;
    check_bindings(dir, &artifact, output)?;
    Ok(artifact)
}

/// Fails if the module calls JavaScript, and names the crates that cause it, which only cargo knows.
fn check_bindings(dir: &Path, artifact: &Path, output: Output) -> Result<()> {
    let module = std::fs::read(artifact).with_context(|| format!("failed to read {}", artifact.display()))?;
    if !module.windows(BINDINGS.len()).any(|window| window == BINDINGS) {
        return Ok(());
    }
    let Err(error @ Error::ForbiddenImport(_)) = local::host()?.load(&module) else { return Ok(()) };
    let arguments = ["tree", "--target", TARGET, "--invert", "wasm-bindgen", "--edges", "normal"];
    let tree = CARGO.run(CARGO.command(dir).args(arguments).args(["--format", "{p} [{f}]"]), output);
    // Without the tree, loading the module reports the import alone.
    let Ok(tree) = tree else { return Ok(()) };
    let tree = String::from_utf8_lossy(&tree);
    let cause = format!("{error}.\nThese crates use wasm-bindgen, with these features:\n{}", tree.trim_end());
    let hint = "turn the feature off in Cargo.toml, usually with `default-features = false`";
    Err(Failure::new("refused", format!("a node would reject the module: {cause}"), hint).into())
}

/// Fails if the Wasm target is missing. Cargo's own error for that is much longer.
fn check_target(dir: &Path) -> Result<()> {
    // Run in the project's directory, because the project may select its own toolchain.
    let asked = Command::new("rustc")
        .args(["--print", "target-libdir", "--target", TARGET])
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| CARGO.missing(&error))?;
    let libraries = String::from_utf8_lossy(&asked.stdout).trim().to_owned();
    if asked.status.success() && Path::new(&libraries).is_dir() {
        return Ok(());
    }
    let what = format!("the Rust target {TARGET} is not installed");
    Err(Failure::new("no_target", what, format!("rustup target add {TARGET}")).into())
}

/// Finds the module of the package with this manifest in cargo's JSON messages.
fn artifact(messages: &[u8], manifest: &Path) -> Option<PathBuf> {
    let messages = messages.split(|byte| *byte == b'\n');
    let artifacts = messages.filter_map(|line| serde_json::from_slice::<Value>(line).ok());
    artifacts
        .filter(|message| message["reason"] == "compiler-artifact")
        .filter(|message| message["manifest_path"].as_str().map(Path::new) == Some(manifest))
        .filter_map(|message| {
            let files = message["filenames"].as_array()?;
            let module = files.iter().filter_map(Value::as_str).find(|file| file.ends_with(".wasm"))?;
            Some(PathBuf::from(module))
        })
        .next_back()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_module_is_the_projects_own_and_no_dependencys() {
        let message = |manifest: &str, file: &str| {
            json!({ "reason": "compiler-artifact", "manifest_path": manifest, "filenames": [file] })
                .to_string()
        };
        let lines = [
            "not json".to_owned(),
            json!({ "reason": "build-script-executed" }).to_string(),
            message("/p/sdk/Cargo.toml", "/t/sdk.wasm"),
            message("/p/Cargo.toml", "/t/cart.rlib"),
            message("/p/Cargo.toml", "/t/cart.wasm"),
        ];
        let found = artifact(lines.join("\n").as_bytes(), Path::new("/p/Cargo.toml"));
        assert_eq!(found, Some(PathBuf::from("/t/cart.wasm")));
        assert_eq!(artifact(b"", Path::new("/p/Cargo.toml")), None);
    }
}
