//! A smoke test of the nemesis: half a minute of kills, pauses, network partitions and a membership change,
//! against the `merganser` binary of this build.

use std::{path::Path, process::Command};

#[test]
#[ignore = "long: injects faults for half a minute"]
fn a_short_nemesis_finds_nothing() {
    let nemesis = Path::new(env!("CARGO_BIN_EXE_nemesis"));
    assert!(
        nemesis.with_file_name("merganser").is_file(),
        "run the tests of the whole workspace, which builds the `merganser` binary"
    );
    let dir = tempfile::tempdir().unwrap();
    let report = dir.path().join("nemesis.html");
    let mut command = Command::new(nemesis);
    command.arg("--smoke").arg("--report").arg(&report).arg("--dir").arg(dir.path());
    let output = command.output().unwrap();
    let printed =
        [output.stdout, output.stderr].map(|stream| String::from_utf8_lossy(&stream).into_owned()).concat();
    assert!(output.status.success() && printed.contains("no violations found"), "{printed}");
    assert!(report.is_file());
}
