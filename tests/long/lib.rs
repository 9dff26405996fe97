//! Chooses how much the tests do, from the environment variable `MERGANSER_LONG_TESTS`.
//!
//! | Value | Run |
//! |---|---|
//! | unset or `0` | The quick run of `cargo test`. |
//! | `1` | The long run of `.ci/run`, which adds all mutants and the slow tests. |
//! | `all` | The exhaustive run of `.ci/run --all`, which adds the long seed sweeps, the models and the slowest tests. |
//!
//! It is not a Cargo feature, so that all runs use the same build. Prefer [`scaled`], which keeps a test in the
//! quick run with less work, to [`skipped`].

use std::io::Write as _;

const VARIABLE: &str = "MERGANSER_LONG_TESTS";

/// Returns whether this is the long or the exhaustive run.
pub fn enabled() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|value| !value.is_empty() && value != "0")
}

/// Returns whether this is the exhaustive run.
pub fn exhaustive() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|value| value == "all")
}

/// Returns `quick` in the quick run, and `long` in the others.
pub fn scaled<T>(quick: T, long: T) -> T {
    if enabled() { long } else { quick }
}

/// Returns `full` in the exhaustive run, and `reduced` in the others.
pub fn reduced_unless_exhaustive<T>(reduced: T, full: T) -> T {
    if exhaustive() { full } else { reduced }
}

/// Returns whether the calling test must return at once because this is the quick run, and then says so.
#[must_use]
pub fn skipped() -> bool {
    skipped_unless(enabled(), "1")
}

/// Like [`skipped`], for a test that only the exhaustive run has.
#[must_use]
pub fn skipped_unless_exhaustive() -> bool {
    skipped_unless(exhaustive(), "all")
}

fn skipped_unless(runs: bool, needed: &str) -> bool {
    if !runs {
        // The test harness would capture `eprintln!`.
        let test = std::thread::current().name().unwrap_or("a test").to_owned();
        let _ = writeln!(std::io::stderr(), "skipped {test}: it needs {VARIABLE}={needed}");
    }
    !runs
}
