//! Checks the rules of docs/internals/build.md against Cargo's build plan, without compiling anything.

use crate::file;
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

/// Returns the compilation units of a Cargo command.
fn units(arguments: &[&str]) -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(file("")).args(arguments);
    // No stable command prints the units. The variable lets a stable Cargo accept the unstable option.
    cargo.args(["--locked", "--offline", "-Zunstable-options", "--unit-graph"]).env("RUSTC_BOOTSTRAP", "1");
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let graph: Value = serde_json::from_slice(&output.stdout).unwrap();
    graph["units"].as_array().unwrap().clone()
}

/// Describes how a unit is compiled.
fn settings(unit: &Value) -> String {
    let mut profile = unit["profile"].clone();
    // Cargo shares a unit between profiles that give it the same settings.
    profile["name"].take();
    format!("{} {} {} {} {profile}", unit["pkg_id"], unit["features"], unit["target"]["name"], unit["mode"])
}

/// Returns the settings of each unit and of its direct dependencies. Cargo compiles a unit again if any differ.
fn plan(arguments: &[&str]) -> BTreeSet<(String, BTreeSet<String>)> {
    let units = units(arguments);
    let mut plan = BTreeSet::new();
    for unit in &units {
        let mut dependencies = BTreeSet::new();
        for dependency in unit["dependencies"].as_array().unwrap() {
            dependencies.insert(settings(&units[dependency["index"].as_u64().unwrap() as usize]));
        }
        plan.insert((settings(unit), dependencies));
    }
    plan
}

#[test]
fn tests_enable_no_other_features() {
    let program = plan(&["build", "--profile", "test"]);
    let tests = plan(&["test", "--workspace"]);
    assert!(!program.is_empty());
    let again: Vec<&str> = program.difference(&tests).map(|(unit, _)| unit.as_str()).collect();
    assert!(
        again.is_empty(),
        "enable the tests' features in cli/Cargo.toml; compiled twice:\n{}",
        again.join("\n")
    );
}

#[test]
fn test_profile_rebuilds_few_dependencies() {
    let (program, tested) = (plan(&["build"]), plan(&["build", "--profile", "test"]));
    let mut dependencies = BTreeSet::new();
    for (unit, _) in program.difference(&tested) {
        if let Some((_, package)) = unit.split_once("crates.io-index#") {
            dependencies.insert(package.split('@').next().unwrap());
        }
    }
    // The plan shows a package with other settings and those that depend on it directly, as zstd-safe does.
    assert_eq!(dependencies, BTreeSet::from(["wasmtime", "zstd-safe", "zstd-sys"]));
}

#[test]
fn macros_share_the_programs_libraries() {
    let (mut compiled, mut twice) = (BTreeSet::new(), BTreeSet::new());
    for unit in units(&["build"]) {
        if unit["target"]["kind"][0] == "lib" && !compiled.insert(unit["pkg_id"].to_string()) {
            twice.insert(unit["target"]["name"].as_str().unwrap().to_owned());
        }
    }
    // Cranelift's build script needs only a small part of these, so sharing them would save little.
    let small = ["cranelift_bitset", "pulley_interpreter", "wasmtime_internal_core"];
    assert_eq!(Vec::from_iter(twice), small, "enable the program's features in cli's build-dependencies");
}

/// After an upgrade of wasmtime, `cli/Cargo.toml` could name another version of Cranelift, and add it to the build.
#[test]
fn cranelift_has_split_functions() {
    let mut units = units(&["build"]);
    units.retain(|unit| unit["target"]["name"] == "cranelift_codegen");
    assert_eq!(units.len(), 1, "give cli/Cargo.toml the version of cranelift-codegen that wasmtime uses");
    assert!(units[0]["features"].as_array().unwrap().contains(&"isle-split-match".into()));
}

#[test]
fn program_compiles_no_development_tools() {
    let units = units(&["build"]);
    let compiles = |name: &str| units.iter().any(|unit| unit["target"]["name"] == name);
    assert!(compiles("merganser_load"));
    for name in ["merganser_bench", "plotters", "protox", "prost_build", "automerge"] {
        assert!(!compiles(name), "the program depends on {name}");
    }
}

/// Only debug assertions compile in the mutants and enable the tests' shared plugin cache.
#[test]
fn release_build_has_no_mutants() {
    let units = units(&["build", "--release"]);
    for name in ["merganser_core", "merganser_backup", "merganser_plugin_host"] {
        let unit = units.iter().find(|unit| unit["target"]["name"] == name).unwrap();
        assert_eq!(unit["profile"]["debug_assertions"], false, "{name}");
    }
}

#[test]
fn program_cannot_enable_a_mutant() {
    let mut paths = vec![file("server/src"), file("cli/src")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).unwrap();
            assert!(!source.to_lowercase().contains("mutant"), "{}", path.display());
        }
    }
}
