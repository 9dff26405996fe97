//! Checks that this build has a version of its own, and that everything reports the same one.

use crate::{
    dev::Dev,
    release::{Release, program, repository},
};
use semver::{Version, VersionReq};
use serde_json::Value;
use std::{
    fs,
    io::{Write, read_to_string},
    net::TcpStream,
    process::Command,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn read(file: &str) -> String {
    fs::read_to_string(repository().join(file)).unwrap()
}

#[test]
fn version_follows_every_release() {
    let version = Version::parse(VERSION).unwrap();
    for release in Release::all() {
        let name = &release.name;
        assert!(
            release.is_before(VERSION),
            "{name} is released; run packaging/set-version with the next number"
        );
        let dependency = VersionReq::parse(name).unwrap();
        assert!(dependency.matches(&version), "Cargo would refuse {version} for a program that needs {name}");
    }
}

#[test]
fn changelog_matches_the_records() {
    let changelog = read("CHANGELOG.md");
    let headings = changelog.lines().filter_map(|line| line.strip_prefix("## ")?.split(' ').next());
    let mut expected = vec![VERSION.to_owned()];
    expected.extend(Release::all().into_iter().rev().map(|release| release.name));
    assert_eq!(headings.collect::<Vec<_>>(), expected);
}

/// The Debian package and the image take their version from `Cargo.toml` when they are built.
#[test]
fn packages_have_the_version() {
    for (file, before) in [
        ("Cargo.toml", "\nversion = \""),
        ("bench/engines/Cargo.lock", "\"merganser-storage\"\nversion = \""),
        ("clients/go/version.go", "const Version = \""),
        ("clients/python/pyproject.toml", "\nversion = \""),
        ("clients/typescript/package-lock.json", "\"version\": \""),
        ("clients/typescript/package.json", "\"version\": \""),
        ("fuzz/Cargo.lock", "\"merganser-plugin-host\"\nversion = \""),
        ("packaging/helm/merganser/Chart.yaml", "\nappVersion: "),
        ("packaging/helm/merganser/Chart.yaml", "\nversion: "),
    ] {
        let text = read(file);
        let found = text.split_once(before).and_then(|(_, rest)| rest.split(['"', '\n']).next());
        assert_eq!(found, Some(VERSION), "{file}: run packaging/set-version {VERSION}");
    }
}

#[test]
fn program_reports_the_version() {
    let output = Command::new(program()).arg("--version").output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert_eq!(printed.split_whitespace().nth(1), Some(VERSION));
    assert_eq!(printed.trim(), concat!("merganser ", env!("VERSION_AND_COMMIT")));

    let dev = Dev::start();
    let node = &dev.addresses("client")[0];
    let mut command = Command::new(program());
    command.current_dir(&dev.dir).args(["--json", "--timeout", "90s", "--node", node, "cluster", "status"]);
    let status: Value = serde_json::from_slice(&command.output().unwrap().stdout).unwrap();
    for index in 0..dev.addresses("client").len() {
        assert_eq!(status["nodes"][index]["answer"]["version"], VERSION);
    }
    let mut admin = TcpStream::connect(&dev.addresses("admin")[0]).unwrap();
    admin.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    let metrics = read_to_string(admin).unwrap();
    let build = metrics.lines().find(|line| line.starts_with("merganser_build{")).unwrap();
    assert!(build.contains(&format!("version=\"{VERSION}\"")), "{build}");
}
