//! Lists the files below `plugin-sdk/`, so that the program can embed them for `plugin new`.

use std::{env, fmt::Write as _, fs, io, path::Path};

/// What toolchains and file managers leave behind, and the SDK of an earlier release.
const LEFT_OUT: [&str; 6] = ["target", "node_modules", "dist", "Cargo.lock", ".DS_Store", "7e2c27e"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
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
