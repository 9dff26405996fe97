//! Tests what an author can tell the law checker.

use crate::languages;
use merganser_plugin_host::laws::Settings;
use serde_json::Value;
use std::{fs, path::Path};

fn plugin(directory: &Path, line: &str) -> std::process::Output {
    languages::plugin_command(directory, &line.split(' ').collect::<Vec<_>>()).output().unwrap()
}

#[test]
fn warnings_fail_only_if_they_are_denied() {
    let directory = tempfile::tempdir().unwrap();
    let denying = Settings { deny_warnings: true, ..Settings::default() };
    let module = denying.embed_in(include_bytes!("../../plugins/artifacts/lww.wasm"));
    fs::write(directory.path().join("denying.wasm"), module).unwrap();
    // The latest write wins in `lww`, which violates L4.
    for (line, code) in [
        ("lww", 0),
        ("lww --deny-warnings", 1),
        ("lww --deny-warnings --allow L1,L4", 0),
        ("denying.wasm", 1),
        ("denying.wasm --allow L4", 0),
        ("denying.wasm --deny-warnings=false", 0),
    ] {
        let checked = plugin(directory.path(), &format!("check {line} --cases 20 --json"));
        let report: Value = serde_json::from_slice(&checked.stdout).unwrap();
        assert_eq!(checked.status.code(), Some(code), "{line}: {report}");
        assert_eq!(report["denied"][0] == "L4", code == 1, "{line}: {report}");
    }
    let pushed = plugin(directory.path(), "push denying.wasm");
    let said = String::from_utf8_lossy(&pushed.stderr);
    assert!(
        said.contains("DENIED  L4") && said.contains("remedy:") && said.contains("--unchecked"),
        "{said}"
    );
}
