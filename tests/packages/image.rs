//! Checks that the container image's build stage has the tools that the build needs. No test builds the
//! image.

use crate::{dependencies::packages, file};
use serde_json::Value;

/// The crates whose build scripts run other programs, and the Debian packages of those programs.
const NATIVE_BUILDS: &[(&str, &[&str])] = &[
    ("blake3", &["gcc"]),
    ("ring", &["gcc"]),
    ("tikv-jemalloc-sys", &["gcc", "make"]),
    ("wasmtime", &["gcc"]),
    ("wasmtime-internal-fiber", &["gcc"]),
    ("wasmtime-internal-jit-debug", &["gcc"]),
    ("zstd-sys", &["gcc"]),
];
/// A build dependency on one of these shows that a crate needs more than Rust.
const BUILD_HELPERS: [&str; 6] = ["autotools", "bindgen", "cc", "cmake", "pkg-config", "protobuf-src"];
/// The required packages that the slim Rust image already has.
const IN_BASE_IMAGE: [&str; 1] = ["gcc"];

/// Returns the instructions of the first stage.
fn build_stage() -> Vec<String> {
    let text = std::fs::read_to_string(file("packaging/container/Containerfile")).unwrap();
    let stage = text.split("\nFROM ").nth(1).unwrap().replace("\\\n", " ");
    stage.lines().filter(|line| !line.starts_with('#')).map(Into::into).collect()
}

#[test]
fn the_build_stage_installs_the_programs_that_build_scripts_run() {
    let stage = build_stage();
    let before_build = stage.iter().take_while(|line| !line.contains("cargo install"));
    let installs = before_build.filter_map(|line| Some(line.split_once("apt-get install")?.1));
    let installed: Vec<&str> = installs.flat_map(str::split_whitespace).chain(IN_BASE_IMAGE).collect();
    let is_helper = |dependency: &Value| {
        dependency["kind"] == "build" && BUILD_HELPERS.iter().any(|name| dependency["name"] == *name)
    };
    let mut native = packages();
    native.retain(|package| package["dependencies"].as_array().unwrap().iter().any(is_helper));
    assert!(!native.is_empty());
    for name in native.iter().map(|package| &package["name"]) {
        let Some((_, needed)) = NATIVE_BUILDS.iter().find(|(known, _)| name == known) else {
            panic!(
                "{name} builds native code: read its build script, and list what it runs in NATIVE_BUILDS"
            );
        };
        assert!(needed.iter().all(|package| installed.contains(package)), "{name} needs {needed:?}");
    }
}

#[test]
fn the_build_stage_has_the_rust_version_that_the_workspace_asks_for() {
    let base = &build_stage()[0];
    assert!(base.contains(concat!("rust:", env!("CARGO_PKG_RUST_VERSION"), "-slim")), "{base}");
}

#[test]
fn the_image_has_the_notices() {
    assert!(build_stage().iter().any(|line| line.contains("packaging/notices /built/doc")));
    let text = std::fs::read_to_string(file("packaging/container/Containerfile")).unwrap();
    assert!(text.contains("\nCOPY --from=build /built/doc /usr/share/doc/merganser\n"));
}

#[test]
fn the_data_is_in_a_volume() {
    let text = std::fs::read_to_string(file("packaging/container/Containerfile")).unwrap();
    assert!(text.contains("\nVOLUME /var/lib/merganser\n"));
}
