//! Checks the rules of docs/internals/dependencies.md. This is a subset of `cargo deny check`, and needs
//! neither that tool nor the network.

use crate::file;
use serde_json::Value;
use std::process::Command;

/// Returns all packages that the program, its tests and its tools are built from on this platform.
pub(crate) fn packages() -> Vec<Value> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "metadata",
        "--locked",
        "--offline",
        "--format-version",
        "1",
        "--filter-platform",
        "host-tuple",
    ]);
    let output = cargo.arg("--manifest-path").arg(file("Cargo.toml")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output: Value = serde_json::from_slice(&output.stdout).unwrap();
    output["packages"].as_array().unwrap().clone()
}

fn words(table: &toml::Table, section: &str, key: &str) -> Vec<String> {
    table[section][key].as_array().unwrap().iter().map(|word| word.as_str().unwrap().to_owned()).collect()
}

#[test]
fn dependencies_are_what_deny_toml_admits() {
    let rules: toml::Table = std::fs::read_to_string(file("deny.toml")).unwrap().parse().unwrap();
    let (licences, banned) = (words(&rules, "licenses", "allow"), words(&rules, "bans", "deny"));
    let mut refused = Vec::new();
    for package in packages() {
        let name = package["name"].as_str().unwrap();
        let text = package["license"].as_str().unwrap_or_default();
        let licence = spdx::Expression::parse_mode(text, spdx::ParseMode::LAX);
        let is_admitted = |asked: &spdx::LicenseReq| licences.contains(&asked.to_string());
        if !licence.is_ok_and(|licence| licence.evaluate(is_admitted)) {
            refused.push(format!("{name}: licence {text:?}"));
        }
        if package["source"].as_str().is_some_and(|source| !source.ends_with("/crates.io-index")) {
            refused.push(format!("{name}: from {}", package["source"]));
        }
        if banned.iter().any(|banned| banned == name) {
            refused.push(format!("{name}: banned"));
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}
