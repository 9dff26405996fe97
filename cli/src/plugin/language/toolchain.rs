//! Runs the programs that compile a project, and explains their failures.

use crate::{failure::Failure, output::Output};
use anyhow::Result;
use std::{
    path::Path,
    process::{Command, Stdio},
};

/// A program of a language's toolchain.
pub(super) struct Tool {
    pub(super) program: &'static str,
    /// The command or the instruction that installs it.
    pub(super) install: &'static str,
}

impl Tool {
    /// Returns a command that runs the program in the project's directory.
    pub(super) fn command(&self, project: &Path) -> Command {
        let mut command = Command::new(self.program);
        command.current_dir(project).stdin(Stdio::null());
        command
    }

    /// Runs `command` and returns its standard output. Its standard error goes to the user, or with `--json`
    /// into the error.
    pub(super) fn run(&self, command: &mut Command, output: Output) -> Result<Vec<u8>> {
        command.stderr(if output.json { Stdio::piped() } else { Stdio::inherit() });
        let ended = command.output().map_err(|error| self.missing(&error))?;
        if ended.status.success() {
            return Ok(ended.stdout);
        }
        let stderr = String::from_utf8_lossy(&ended.stderr);
        let errors = if stderr.trim().is_empty() { String::new() } else { format!(":\n{}", stderr.trim()) };
        let what = format!("{} failed ({}){errors}", self.program, ended.status);
        Err(Failure::new("build", what, "fix the errors that it reported, then build again").into())
    }

    /// Explains that the program could not be started.
    pub(super) fn missing(&self, error: &std::io::Error) -> Failure {
        let code = if self.program == "cargo" { "no_cargo" } else { "no_toolchain" };
        Failure::new(code, format!("failed to run {}: {error}", self.program), self.install)
    }
}
