//! Checks `Cargo.lock` against the security advisories of [RustSec](https://rustsec.org).
//!
//! ```text
//!   advisories.txt      RUSTSEC-2026-0007 bytes >=1.11.1 || <1.2.1        the patched or unaffected versions
//! ```
//!
//! The file is an extract of the advisory database, so the test needs no network. To regenerate it, set
//! `ADVISORY_DB` to a clone of the database.

use crate::{dependencies::packages, file};
use semver::{Version, VersionReq};
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

const ADVISORIES: &str = "tests/packages/advisories.txt";

/// Runs git in the clone and returns its output.
fn git(clone: &Path, arguments: &[&str]) -> String {
    let output = Command::new("git").arg("-C").arg(clone).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Formats an advisory as one line, or returns `None` if it was withdrawn.
fn line(page: &str) -> Option<String> {
    let front = page.split("```").nth(1).and_then(|front| front.strip_prefix("toml")).unwrap();
    let front: toml::Table = front.parse().unwrap();
    let advisory = front["advisory"].as_table().unwrap();
    if advisory.contains_key("withdrawn") {
        return None;
    }
    let of = |key| front.get("versions")?.get(key)?.as_array();
    let safe = ["patched", "unaffected"].into_iter().filter_map(of).flatten();
    let safe: Vec<String> = safe.map(|range| range.as_str().unwrap().replace(' ', "")).collect();
    let word = |key: &str| advisory[key].as_str().unwrap();
    Some(format!("{} {} {}", word("id"), word("package"), safe.join(" || ")).trim_end().to_owned())
}

/// Regenerates the file from a clone, which may be bare.
fn regenerate(clone: &Path) {
    let last = git(clone, &["log", "-1", "--format=%cs, %h"]);
    let mut text = format!("# Advisories of https://rustsec.org, as of {last}");
    let pages = git(clone, &["grep", "-l", "advisory", "HEAD", "--", "crates/*.md"]);
    let mut lines: Vec<String> =
        pages.lines().filter_map(|page| line(&git(clone, &["show", page]))).collect();
    lines.sort();
    lines.iter().for_each(|line| writeln!(text, "{line}").unwrap());
    std::fs::write(file(ADVISORIES), text).unwrap();
}

/// Returns whether `version` is outside all of the safe ranges.
fn is_vulnerable(version: &Version, safe: &str) -> bool {
    !safe.split("||").filter(|range| !range.trim().is_empty()).any(|range| {
        VersionReq::parse(range).unwrap_or_else(|error| panic!("{range}: {error}")).matches(version)
    })
}

#[test]
fn no_version_that_we_use_has_an_open_advisory() {
    if let Some(clone) = std::env::var_os("ADVISORY_DB") {
        regenerate(Path::new(&clone));
    }
    let kept = std::fs::read_to_string(file(ADVISORIES)).unwrap();
    let advisories: Vec<(&str, &str, &str)> = kept
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| {
            let mut words = line.splitn(3, ' ');
            (words.next().unwrap(), words.next().unwrap(), words.next().unwrap_or_default())
        })
        .collect();
    assert!(advisories.len() > 1_000, "{} advisories", advisories.len());
    let (mut held, mut open) = (0, Vec::new());
    for package in packages() {
        let name = package["name"].as_str().unwrap();
        let version = Version::parse(package["version"].as_str().unwrap()).unwrap();
        for (id, _, safe) in advisories.iter().filter(|(_, of, _)| *of == name) {
            held += 1;
            if is_vulnerable(&version, safe) {
                open.push(format!("{name} {version}: https://rustsec.org/advisories/{id}"));
            }
        }
    }
    assert!(open.is_empty(), "{open:#?}");
    assert!(held > 50, "only {held} advisories name what we use");
}

#[test]
fn a_version_outside_all_safe_ranges_is_vulnerable() {
    for (version, safe, expected) in [
        ("1.2.0", ">=1.11.1 || <1.2.1", false),
        ("1.5.0", ">=1.11.1 || <1.2.1", true),
        ("1.11.1", ">=1.11.1 || <1.2.1", false),
        ("3.0.0", "", true),
        ("0.9.7", "<0.10.0,>=0.9.3 || >=0.10.1", false),
    ] {
        assert_eq!(is_vulnerable(&Version::parse(version).unwrap(), safe), expected, "{version} in {safe:?}");
    }
}
