//! One node of the cluster: its process, disk and log.
//!
//! Each process has its own process group, so that Ctrl-C reaches only the nemesis, which then stops all
//! nodes.

use super::disk::Disk;
use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{File, OpenOptions},
    io::{BufRead as _, BufReader},
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};
use tokio::process::{Child, Command};

/// The timeout of a graceful shutdown.
const STOP: Duration = Duration::from_secs(20);

/// A node, and its process if one is running.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) disk: Disk,
    dir: PathBuf,
    command: Vec<String>,
    /// The arguments that identify the node: a configuration file or an invitation token.
    pub(super) origin: Vec<String>,
    /// Extra settings for all later starts.
    pub(crate) extra: Vec<String>,
    child: Option<Child>,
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
        Node { name, disk, dir, command, origin, extra: Vec::new(), child: None, exit: None }
    }

    fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Starts the node, which must not be running.
    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        assert!(self.child.is_none(), "the node is already running");
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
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
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0).kill_on_drop(true);
        let child = command.spawn().with_context(|| format!("failed to start {program}"))?;
        (self.child, self.exit) = (Some(child), None);
        Ok(())
    }

    /// Returns whether the node has a process, paused or not.
    pub(crate) fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// Returns the process id.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Reaps the process if it has exited on its own, and returns its status.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        (self.child, self.exit) = (None, Some(status));
        Some(status)
    }

    /// Returns whether the process exited like a member that has left: with code 0, or because its data
    /// directory refused a later start.
    pub(crate) fn has_exited_after_leaving(&mut self) -> bool {
        let status = self.child.as_mut().and_then(|child| child.try_wait().ok()?).or(self.exit);
        let is_refused =
            |status: ExitStatus| status.code().is_some() && self.disk.data().join("LEFT").exists();
        let is_well = status.is_some_and(|status| status.success() || is_refused(status));
        if is_well {
            self.ended();
        }
        is_well
    }

    /// Sends a signal to the process, if there is one.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid().and_then(|pid| Pid::from_raw(pid as i32)) {
            // This fails only if the process has exited, which is detected elsewhere.
            kill_process(pid, signal).ok();
        }
    }

    /// Kills the process with SIGKILL, so that it flushes nothing and notifies no peer.
    pub(crate) async fn kill(&mut self) -> anyhow::Result<()> {
        match self.child.take() {
            Some(mut child) => child.kill().await.context("failed to kill a node"),
            None => Ok(()),
        }
    }

    /// Stops the process with SIGTERM. Returns false if it timed out and had to be killed.
    pub(crate) async fn stop(&mut self) -> anyhow::Result<bool> {
        self.signal(Signal::CONT);
        self.signal(Signal::TERM);
        let Some(child) = &mut self.child else { return Ok(true) };
        let stopped = tokio::time::timeout(STOP, child.wait()).await;
        if stopped.is_err() {
            self.kill().await?;
            return Ok(false);
        }
        self.child = None;
        Ok(true)
    }

    /// Returns the resident memory of the process.
    pub(crate) fn resident_bytes(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()?)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
        let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kib << 10)
    }

    /// Returns the log lines that report a panic.
    pub(crate) fn panics(&self) -> Vec<String> {
        let Ok(log) = File::open(self.log()) else { return Vec::new() };
        let lines = BufReader::new(log).split(b'\n').map_while(Result::ok);
        let lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
        lines.filter(|line| line.contains("panicked at")).take(20).collect()
    }

    /// Returns the last lines of the log.
    pub(crate) fn log_tail(&self, lines: usize) -> Vec<String> {
        let text = std::fs::read(self.log()).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].iter().map(|line| (*line).to_owned()).collect()
    }

    /// Copies the log to `directory`, if the node has ever run.
    pub(crate) fn keep_log(&self, directory: &Path) -> anyhow::Result<()> {
        if self.log().exists() {
            std::fs::copy(self.log(), directory.join(format!("{}.log", self.name)))?;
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
