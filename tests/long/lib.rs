//! Chooses how much each test does, from the environment variable `MERGANSER_LONG_TESTS`.
//!
//! | Value | Run |
//! |---|---|
//! | unset or `0` | The quick run of `cargo test`. |
//! | `1` | The long run of `.ci/run long simulation`, with all mutants and regression seeds. |
//! | `all` | The exhaustive run of `.ci/run --all`, with the whole seed sweeps. |
//!
//! It is not a Cargo feature, so that all runs use the same build. Prefer [`scaled`], which keeps a test in the
//! quick run with less work, to `#[ignore]` (docs/internals/testing.md).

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
