//! One node of the cluster: its process, disk and log.
//!
//! Each process has its own process group, so that Ctrl-C reaches only the nemesis, which then stops all
//! nodes.

use super::disk::Disk;
use anyhow::Context as _;
use merganser_launcher::{Process, ProcessState};
use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};
use tokio::time::Instant;

/// The timeout of a graceful shutdown.
const STOP: Duration = Duration::from_secs(20);

/// A node, and its process if one is running.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// Declared before the disk, so that it is dropped first.
    pub(crate) process: Process,
    pub(crate) disk: Disk,
    command: Vec<String>,
    /// The arguments that identify the node: a configuration file or an invitation token.
    pub(super) origin: Vec<String>,
    /// Extra settings for all later starts.
    pub(crate) extra: Vec<String>,
    /// The exit status of the last process, if it exited on its own.
    exit: Option<ExitStatus>,
}

impl Node {
    /// Creates a stopped node. `command` followed by `origin` runs it in its namespace.
    pub(crate) fn new(
        name: String,
        disk: Disk,
        dir: PathBuf,
        command: Vec<String>,
        origin: Vec<String>,
    ) -> Node {
        Node { name, process: Process::new(dir), disk, command, origin, extra: Vec::new(), exit: None }
    }

    /// Starts the node, which must not be running.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        let (program, arguments) = self.command.split_first().context("a command")?;
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"MERGANSER_") {
                command.env_remove(name);
            }
        }
        command.args(arguments).args(&self.origin);
        for setting in &self.extra {
            command.arg("--set").arg(setting);
        }
        self.process.start(command.process_group(0))?;
        self.exit = None;
        Ok(())
    }

    /// Returns whether the node has a process, paused or not.
    pub(crate) fn runs(&self) -> bool {
        self.process.state() != ProcessState::Stopped
    }

    /// Reaps the process if it has exited on its own, and returns its status.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.process.take_exit().ok()??;
        self.exit = Some(status);
        Some(status)
    }

    /// Returns whether the process exited like a member that has left: with code 0, or because its data
    /// directory refused a later start.
    pub(crate) fn has_exited_after_leaving(&mut self) -> bool {
        let status = self.process.peek_exit().ok().flatten().or(self.exit);
        let is_refused =
            |status: ExitStatus| status.code().is_some() && self.disk.data().join("LEFT").exists();
        let is_well = status.is_some_and(|status| status.success() || is_refused(status));
        if is_well {
            self.ended();
        }
        is_well
    }

    /// Kills the process with SIGKILL, so that it flushes nothing and notifies no peer.
    pub(crate) async fn kill(&mut self) -> anyhow::Result<()> {
        self.process.kill().await.context("failed to kill a node")
    }

    /// Stops the process with SIGTERM. Returns false if it timed out and had to be killed.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<bool> {
        self.process.terminate();
        Ok(self.process.stopped(Instant::now() + STOP).await?)
    }

    /// Returns the resident memory of the process.
    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.pid()?)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kib << 10)
    }

    /// Returns the log lines that report a panic.
    pub(crate) fn panics(&self) -> Vec<String> {
        let Ok(log) = File::open(self.process.log()) else { return Vec::new() };
        let lines = BufReader::new(log).split(b'\n').map_while(Result::ok);
        let lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
        lines.filter(|line| line.contains("panicked at")).take(20).collect()
    }

    /// Copies the log to `directory`, if the node has ever run.
    pub(crate) fn keep_log(&self, directory: &Path) -> anyhow::Result<()> {
        if self.process.log().exists() {
            std::fs::copy(self.process.log(), directory.join(format!("{}.log", self.name)))?;
        }
        Ok(())
    }
}

/// Describes an exit status.
pub(crate) fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "no status".into(),
    }
}
