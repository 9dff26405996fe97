//! Finds out whether the programs in other languages have been built.

use crate::{root, say};
use std::process::Command;

/// The exit code of a `run` script whose programs have not been built.
const NOT_BUILT: i32 = 77;

/// Returns whether a command of a `run` script can be used. It must end at once if it has no input. Otherwise says that
/// the test is skipped, or panics if `MERGANSER_TOOLCHAINS=required` is set.
pub(crate) fn is_prepared(command: &str, built_by: &str) -> bool {
    let mut words = command.split(' ');
    let output = Command::new(root().join(words.next().unwrap())).args(words).output().unwrap();
    if output.status.code() != Some(NOT_BUILT) {
        return true;
    }
    let is_required = std::env::var("MERGANSER_TOOLCHAINS").is_ok_and(|value| value == "required");
    assert!(!is_required, "run {built_by} first");
    say(&format!("skipped a test: run {built_by} first"));
    false
}

/// Like [`is_prepared`], for a client and its examples.
pub(crate) fn has_client(language: &str) -> bool {
    is_prepared(&format!("clients/{language}/run driver"), &format!("clients/{language}/check"))
}
