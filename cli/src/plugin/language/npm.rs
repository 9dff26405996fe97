//! JavaScript, TypeScript and AssemblyScript, whose projects install their compilers with npm and have a
//! `build` script in `package.json`.

use super::{Language, core_module, toolchain::Tool};
use crate::{failure::Failure, output::Output, plugin::local};
use anyhow::{Context as _, Result};
use merganser_plugin_host::laws::{SETTINGS_FILE, without_settings};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
};

pub(super) const JAVASCRIPT: Language = Language {
    name: "js",
    template: "js/template/javascript/{world}",
    shared: &[
        ("js/template/javascript/package.json", "package.json"),
        ("js/template/test/{world}.js", "test/plugin.test.js"),
        ("js/sdk", "sdk"),
        ("wit-report/report.wit", "sdk/wit/report.wit"),
        ("wit-three-way/three-way.wit", "sdk/wit/deps/three-way/three-way.wit"),
        ("wit/plugin.wit", "sdk/wit/deps/plugin/plugin.wit"),
        ("template/{world}/conflicts", "conflicts"),
    ],
    ignore: "/node_modules\n/target\n",
    marker: MANIFEST,
    build: componentize,
};

pub(super) const TYPESCRIPT: Language = Language {
    name: "ts",
    template: "js/template/typescript/{world}",
    shared: &[
        ("js/template/typescript/package.json", "package.json"),
        ("js/template/typescript/tsconfig.json", "tsconfig.json"),
        ("js/template/test/{world}.js", "test/plugin.test.js"),
        ("js/sdk", "sdk"),
        ("wit-report/report.wit", "sdk/wit/report.wit"),
        ("wit-three-way/three-way.wit", "sdk/wit/deps/three-way/three-way.wit"),
        ("wit/plugin.wit", "sdk/wit/deps/plugin/plugin.wit"),
        ("template/{world}/conflicts", "conflicts"),
    ],
    marker: "tsconfig.json",
    ..JAVASCRIPT
};

pub(super) const ASSEMBLYSCRIPT: Language = Language {
    name: "assemblyscript",
    template: "assemblyscript/template/{world}",
    shared: &[
        ("assemblyscript/template/package.json", "package.json"),
        ("assemblyscript/template/asconfig.json", "asconfig.json"),
        ("assemblyscript/template/tsconfig.json", "tsconfig.json"),
        ("assemblyscript/sdk", "sdk"),
        ("template/{world}/conflicts", "conflicts"),
    ],
    marker: "asconfig.json",
    build: |dir, output| {
        install(dir, output)?;
        run_script(dir, output)?;
        core_module::prepare(dir)
    },
    ..JAVASCRIPT
};

const MANIFEST: &str = "package.json";
/// Where the script of a JavaScript or TypeScript project writes its module.
const COMPONENT: &str = "target/plugin.wasm";
/// Holds the [`stamp`] of the last build.
const STAMP: &str = "target/npm.stamp";
/// The entries of a project that the compiler does not read.
const NOT_SOURCES: [&str; 4] = ["conflicts", "node_modules", "target", SETTINGS_FILE];

const NODE_MAJOR_MIN: u32 = 26;
const INSTALL: &str = "install Node.js 26 or later from https://nodejs.org, or with `brew install node`";
const NODE: Tool = Tool { program: "node", install: INSTALL };
const NPM: Tool = Tool { program: "npm", install: INSTALL };

/// Builds a JavaScript or TypeScript project, unless nothing has changed since its last build.
///
/// A QuickJS snapshot contains random seeds, so each build has another hash. Keeping the module makes
/// `plugin push` upload the one that `plugin check` tested.
fn componentize(dir: &Path, output: Output) -> Result<PathBuf> {
    let (module, stamp_file) = (dir.join(COMPONENT), dir.join(STAMP));
    if let (Ok(built), Ok(stamped)) = (fs::read(&module), fs::read_to_string(&stamp_file))
        && stamped == stamp(hash_sources(dir)?, &built)
    {
        return Ok(module);
    }
    install(dir, output)?;
    // Hash them first, so that an edit during the build leads to another build.
    let sources = hash_sources(dir)?;
    run_script(dir, output)?;
    let built = fs::read(&module).with_context(|| format!("`npm run build` left no {}", module.display()))?;
    fs::write(&stamp_file, stamp(sources, &built))
        .with_context(|| format!("failed to write {}", stamp_file.display()))?;
    Ok(module)
}

/// Installs the project's dependencies if one is missing.
fn install(dir: &Path, output: Output) -> Result<()> {
    check_node(dir, output)?;
    if !is_installed(dir)? {
        output.note("installing the project's dependencies with `npm install`");
        let install = ["install", "--include=dev", "--ignore-scripts", "--no-audit", "--no-fund"];
        NPM.run(NPM.command(dir).args(install), output)?;
    }
    Ok(())
}

fn run_script(dir: &Path, output: Output) -> Result<()> {
    NPM.run(NPM.command(dir).args(["run", "--silent", "build"]), output).map(drop)
}

fn check_node(dir: &Path, output: Output) -> Result<()> {
    let version = NODE.run(NODE.command(dir).arg("--version"), output)?;
    let version = String::from_utf8_lossy(&version);
    match version.trim_start_matches('v').split('.').next().map(str::parse::<u32>) {
        Some(Ok(major)) if major < NODE_MAJOR_MIN => {
            Err(Failure::new("no_toolchain", format!("Node.js {} is too old", version.trim()), INSTALL)
                .into())
        }
        _ => Ok(()),
    }
}

/// Returns whether every dependency that the project names is in its `node_modules`.
fn is_installed(dir: &Path) -> Result<bool> {
    let file = dir.join(MANIFEST);
    let unreadable = || format!("failed to read {}", file.display());
    let bytes = fs::read(&file).with_context(unreadable)?;
    let text = merganser_server::text::decode(&bytes).with_context(unreadable)?;
    let manifest: Value = serde_json::from_str(&text).with_context(unreadable)?;
    let lists = ["dependencies", "devDependencies"].into_iter().filter_map(|list| manifest[list].as_object());
    Ok(lists.flatten().all(|(name, _)| dir.join("node_modules").join(name).join(MANIFEST).is_file()))
}

/// Identifies a build by its sources and its result.
fn stamp(sources: blake3::Hash, module: &[u8]) -> String {
    format!("{sources} {}\n", blake3::hash(without_settings(module)))
}

/// Hashes the names and contents of the project's files. Its lock file stands for its dependencies.
fn hash_sources(project: &Path) -> Result<blake3::Hash> {
    let mut hasher = blake3::Hasher::new();
    let mut pending = local::entries(project)?;
    pending.retain(|path| !NOT_SOURCES.iter().any(|name| path.ends_with(name)));
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(local::entries(&path)?);
        } else if path.is_file() {
            let content = fs::read(&path).with_context(|| format!("failed to read {}", path.display()))?;
            hasher.update(path.strip_prefix(project)?.as_os_str().as_encoded_bytes());
            hasher.update(&[0]).update(blake3::hash(&content).as_bytes());
        }
    }
    Ok(hasher.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(project: &Path, file: &str, text: &str) {
        let path = project.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    #[test]
    fn only_a_change_to_the_sources_leads_to_another_build() {
        let project = tempfile::tempdir().unwrap();
        for (file, text, is_source) in [
            ("src/plugin.js", "a", true),
            ("src/plugin.js", "b", true),
            ("src/target/helper.js", "", true),
            ("package-lock.json", "{}", true),
            ("target/plugin.wasm", "", false),
            ("conflicts/new/a.json", "{}", false),
            (".git/HEAD", "", false),
        ] {
            let before = hash_sources(project.path()).unwrap();
            write(project.path(), file, text);
            assert_eq!(hash_sources(project.path()).unwrap() != before, is_source, "{file}");
        }
    }

    #[test]
    fn dependencies_are_installed_while_one_is_missing() {
        let project = tempfile::tempdir().unwrap();
        write(
            project.path(),
            MANIFEST,
            "\u{feff}{\"dependencies\":{\"@a/b\":\"1\"},\"devDependencies\":{\"c\":\"1\"}}",
        );
        for name in ["c", "@a/b"] {
            assert!(!is_installed(project.path()).unwrap());
            write(project.path(), &format!("node_modules/{name}/{MANIFEST}"), "{}");
        }
        assert!(is_installed(project.path()).unwrap());
    }

    #[test]
    fn a_project_has_its_manifest_and_its_sdk() {
        for (language, files) in [
            (JAVASCRIPT, ["src/plugin.js", "sdk/wit/deps/plugin/plugin.wit", "test/plugin.test.js"]),
            (TYPESCRIPT, ["src/plugin.ts", "sdk/wit/deps/three-way/three-way.wit", "test/plugin.test.js"]),
            (ASSEMBLYSCRIPT, ["src/plugin.ts", "sdk/build.mjs", "tsconfig.json"]),
        ] {
            for world in ["three-way", "resolver"] {
                let written = language.files(world, "cart");
                for file in files.into_iter().chain([MANIFEST]) {
                    assert!(
                        written.iter().any(|(path, _)| path == Path::new(file)),
                        "{} {file}",
                        language.name
                    );
                }
            }
        }
    }
}
