//! Runs system programs such as `ip`, `nft`, `mount` and `strace`.

use anyhow::{Context as _, bail};
use std::{ffi::OsStr, process::Command};

/// Runs a program to completion. Returns its stdout, or an error with its stderr.
pub(crate) fn run<I>(program: &str, arguments: I) -> anyhow::Result<String>
where
    I: IntoIterator,
    I::Item: AsRef<OsStr>,
{
    let mut command = Command::new(program);
    // Find administrative programs even with an ordinary user's PATH.
    let path = std::env::var("PATH").unwrap_or_default();
    command.env("PATH", format!("{path}:/usr/sbin:/sbin")).args(arguments);
    let output = command.output().with_context(|| format!("failed to run {program}"))?;
    if !output.status.success() {
        let words: Vec<_> = command.get_args().map(|word| word.to_string_lossy().into_owned()).collect();
        let complaint = String::from_utf8_lossy(&output.stderr);
        bail!("`{program} {}`: {}", words.join(" "), complaint.trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Like [`run`], with the arguments in one whitespace-separated string.
pub(crate) fn run_words(program: &str, words: &str) -> anyhow::Result<String> {
    run(program, words.split_whitespace())
}
