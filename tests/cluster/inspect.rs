//! Tests `merganser inspect` on a directory that is no data directory.

use crate::executable;
use serde_json::Value;
use std::process::Command;

#[test]
fn a_wrong_directory_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("notes.txt"), "no database").unwrap();
    for words in ["key . carts ada", "manifest ."] {
        let mut command = Command::new(executable());
        let output =
            command.args(["--json", "inspect"]).args(words.split(' ')).current_dir(&dir).output().unwrap();
        let result: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(output.status.code() == Some(1) && result["error"]["code"] == "no_database", "{output:?}");
    }
}
