//! The nemesis itself works: half a minute of kills, pauses, cuts and a change of members, on the program that this build made.

use std::{path::Path, process::Command};

#[test]
fn a_short_nemesis_finds_nothing() {
    let nemesis = Path::new(env!("CARGO_BIN_EXE_nemesis"));
    assert!(
        nemesis.with_file_name("merganser").is_file(),
        "run the tests of the whole workspace: they build it"
    );
    let dir = tempfile::tempdir().unwrap();
    let report = dir.path().join("nemesis.html");
    let mut command = Command::new(nemesis);
    command.arg("--smoke").arg("--report").arg(&report).arg("--dir").arg(dir.path());
    let told = command.output().unwrap();
    let said =
        [told.stdout, told.stderr].map(|stream| String::from_utf8_lossy(&stream).into_owned()).concat();
    assert!(told.status.success() && said.contains("everything holds"), "{said}");
    assert!(report.is_file());
}
