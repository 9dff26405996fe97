//! Collects what the program embeds: its commit for `--version`, and the files below `plugin-sdk/` for
//! `plugin new`.

use std::{env, fmt::Write as _, fs, io, path::Path, process::Command};

// Cargo.toml lists these only for their features.
use {libc as _, serde_json as _, syn_2 as _, wasm_encoder as _};

/// What toolchains and file managers leave behind.
const LEFT_OUT: [&str; 5] = ["target", "node_modules", "dist", "Cargo.lock", ".DS_Store"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut version = env::var("CARGO_PKG_VERSION")?;
    if let Some(commit) = commit() {
        write!(version, " ({commit})")?;
    }
    println!("cargo::rustc-env=VERSION_AND_COMMIT={version}");

    println!("cargo::rerun-if-changed=../plugin-sdk");
    let mut files = Vec::new();
    list(Path::new("../plugin-sdk"), "", &mut files)?;
    files.sort();
    let mut source = String::from("&[\n");
    for file in files {
        let text =
            format!(r#"include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../plugin-sdk/", {file:?}))"#);
        writeln!(source, "({file:?}, {text}),")?;
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join("plugin_sdk.rs"), source + "]")?;
    Ok(())
}

/// Returns the commit that is being built, if it is known. `MERGANSER_COMMIT` replaces the answer of git.
fn commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=MERGANSER_COMMIT");
    if let Ok(commit) = env::var("MERGANSER_COMMIT") {
        return commit.split_whitespace().next().map(String::from);
    }
    // A source archive may have been unpacked inside some other repository.
    if !Path::new("../.git").exists() {
        return None;
    }
    for name in ["HEAD", "refs/heads", "reftable"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        // Cargo would run this script in every build if it watched a missing file.
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

/// Returns what git prints, or `None` if it fails or is not installed.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    if !output.status.success() {
        return None;
    }
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// Adds the text files below `directory` to `files`, each as a relative path after `prefix`.
fn list(directory: &Path, prefix: &str, files: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        match path.file_name().and_then(|name| name.to_str()).filter(|name| !LEFT_OUT.contains(name)) {
            Some(name) if path.is_dir() => list(&path, &format!("{prefix}{name}/"), files)?,
            Some(name) if fs::read_to_string(&path).is_ok() => files.push(format!("{prefix}{name}")),
            _ => {}
        }
    }
    Ok(())
}
