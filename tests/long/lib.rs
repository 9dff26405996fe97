//! The switch between the quick test run and the long one that CI makes: `MERGANSER_LONG_TESTS=1`.
//!
//! It is an environment variable and not a Cargo feature, so that both runs use the same build. Prefer
//! [`scaled`], which keeps a test in the quick run with less work, to [`skipped`].

use std::io::Write as _;

/// Returns whether this is the long run.
pub fn enabled() -> bool {
    std::env::var_os("MERGANSER_LONG_TESTS").is_some_and(|value| !value.is_empty() && value != "0")
}

/// Returns `quick` in the quick run, and `long` in the long one.
pub fn scaled<T>(quick: T, long: T) -> T {
    if enabled() { long } else { quick }
}

/// Returns whether the calling test must return at once because this is the quick run, and then says so.
#[must_use]
pub fn skipped() -> bool {
    if !enabled() {
        // The test harness would capture `eprintln!`.
        let test = std::thread::current().name().unwrap_or("a test").to_owned();
        let _ = writeln!(std::io::stderr(), "skipped {test}: it needs MERGANSER_LONG_TESTS=1");
    }
    !enabled()
}
