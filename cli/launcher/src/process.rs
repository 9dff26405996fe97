//! Runs a node as a child process. Only the `async` functions need a runtime.

use anyhow::Context as _;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::Instant,
};

/// How many bytes at the end of a log are read to get its last lines.
const LOG_TAIL_BYTES: u64 = 8 << 10;
const PAUSE_TIMEOUT: Duration = Duration::from_secs(8);
const SHARED_PLUGIN_CACHE: &str = "MERGANSER_SHARED_PLUGIN_CACHE";

/// Returns the command that runs a node. Nodes share their compiled built-in plugins through `plugin_cache`.
pub fn serve_command(executable: &Path, config: &Path, plugin_cache: &Path) -> Command {
    let mut command = Command::new(executable);
    command.args(["serve", "--config"]).arg(config);
    // The variable would make a debug build precompile, which each cluster of the tests would repeat.
    if !cfg!(debug_assertions) && std::env::var_os(SHARED_PLUGIN_CACHE).is_none() {
        command.env(SHARED_PLUGIN_CACHE, plugin_cache);
    }
    command
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// Started, and no exit has been taken.
    Running,
    /// Frozen by [`Process::pause`].
    Paused,
    /// There is no process.
    Stopped,
}

impl ProcessState {
    /// Returns the name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            ProcessState::Running => "running",
            ProcessState::Paused => "paused",
            ProcessState::Stopped => "stopped",
        }
    }
}

/// A node's process, which may or may not be running. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    node_dir: PathBuf,
    child: Option<Child>,
    /// Cleared when the child is reaped, because another process may then get the id.
    id: Option<Pid>,
    paused: bool,
}

impl Process {
    /// Creates the handle without starting a process. The files `log` and `pid` will be in `node_dir`.
    pub fn new(node_dir: PathBuf) -> Process {
        Process { node_dir, child: None, id: None, paused: false }
    }

    /// Starts the node, which must not be running.
    pub fn start(&mut self, command: &mut Command) -> anyhow::Result<()> {
        assert!(self.child.is_none(), "the node must not be running already");
        let log = self.open_log()?;
        let spawned = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        let child =
            spawned.with_context(|| format!("failed to start {}", command.get_program().display()))?;
        let pid = child.id();
        self.id = Some(Pid::from_child(&child));
        self.child = Some(child);
        fs::write(self.pid_file(), format!("{pid}\n")).context("failed to write the node's pid file")
    }

    /// Returns the state of the process.
    pub fn state(&self) -> ProcessState {
        match (&self.child, self.paused) {
            (None, _) => ProcessState::Stopped,
            (Some(_), true) => ProcessState::Paused,
            (Some(_), false) => ProcessState::Running,
        }
    }

    /// Returns the process id while the node is running.
    pub fn pid(&self) -> Option<u32> {
        self.id.map(|id| id.as_raw_nonzero().get().cast_unsigned())
    }

    /// Returns the status of a process that has exited, but leaves it for [`Process::take_exit`].
    pub fn peek_exit(&mut self) -> io::Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let exit = child.try_wait();
        if !matches!(exit, Ok(None)) {
            self.id = None;
        }
        exit
    }

    /// Returns the status of a process that has exited, once. The node can then be started again.
    pub fn take_exit(&mut self) -> io::Result<Option<ExitStatus>> {
        let exit = self.peek_exit();
        if self.child.is_some() && self.id.is_none() {
            self.mark_exited();
        }
        exit
    }

    /// Waits for the exit and takes it. It is safe to cancel, and never returns if the node is stopped.
    pub async fn exit(&mut self) -> io::Result<ExitStatus> {
        let mut exits = signal(SignalKind::child())?;
        loop {
            if let Some(status) = self.take_exit()? {
                return Ok(status);
            }
            exits.recv().await;
        }
    }

    /// Sends SIGKILL, so that the node flushes nothing and notifies no peer. Returns once the process has
    /// exited.
    pub async fn kill(&mut self) -> io::Result<()> {
        if let Some(child) = &mut self.child {
            child.kill()?;
            self.exit().await?;
        }
        Ok(())
    }

    /// Like [`Process::kill`], but blocks the thread.
    pub fn kill_blocking(&mut self) -> io::Result<()> {
        if let Some(child) = &mut self.child {
            child.kill()?;
            child.wait()?;
            self.mark_exited();
        }
        Ok(())
    }

    /// Sends SIGTERM for a graceful stop. Call [`Process::stopped`] to wait for the exit.
    pub fn terminate(&mut self) {
        // A paused process handles the signal only after it is resumed.
        self.resume();
        self.signal(Signal::TERM);
    }

    /// Waits for the process to exit. If it is still running at `deadline`, kills it and returns false.
    pub async fn stopped(&mut self, deadline: Instant) -> io::Result<bool> {
        if self.child.is_none() {
            return Ok(true);
        }
        match tokio::time::timeout_at(deadline, self.exit()).await {
            Ok(status) => status.map(|_| true),
            Err(_) => self.kill().await.map(|()| false),
        }
    }

    /// Sends SIGSTOP and returns once all threads have stopped. On a busy machine they keep running briefly
    /// after the signal.
    pub async fn pause(&mut self) {
        self.paused = self.signal(Signal::STOP);
        let asked = Instant::now();
        while self.paused && !self.is_stopped() && asked.elapsed() < PAUSE_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns whether the process has stopped or exited, without reaping it.
    fn is_stopped(&self) -> bool {
        use WaitIdOptions as Wait;
        let options = Wait::STOPPED | Wait::EXITED | Wait::NOHANG | Wait::NOWAIT;
        self.id.is_none_or(|pid| !matches!(waitid(WaitId::Pid(pid), options), Ok(None)))
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.paused = false;
    }

    /// Returns the last lines of the node's log.
    pub fn log_tail(&self, count: usize) -> Vec<String> {
        let read = || -> io::Result<Vec<u8>> {
            let mut log = File::open(self.log())?;
            let length = log.metadata()?.len();
            log.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
            let mut end = Vec::new();
            log.take(LOG_TAIL_BYTES).read_to_end(&mut end)?;
            Ok(end)
        };
        let end = read().unwrap_or_default();
        let text = String::from_utf8_lossy(&end);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].iter().map(|line| (*line).to_owned()).collect()
    }

    /// Returns the path of the node's log.
    pub fn log(&self) -> PathBuf {
        self.node_dir.join("log")
    }

    /// Opens the node's log for appending.
    pub fn open_log(&self) -> anyhow::Result<File> {
        let log = File::options().append(true).create(true).open(self.log());
        log.with_context(|| format!("failed to open {}", self.log().display()))
    }

    /// Returns the path of the file that contains the process id while the node runs.
    pub fn pid_file(&self) -> PathBuf {
        self.node_dir.join("pid")
    }

    fn mark_exited(&mut self) {
        self.child = None;
        self.id = None;
        self.paused = false;
        // A stale pid file is harmless, because its reader checks the command line.
        let _ = fs::remove_file(self.pid_file());
    }

    /// Sends a signal, and returns true if there was a process to receive it.
    pub fn signal(&self, signal: Signal) -> bool {
        self.id.is_some_and(|pid| kill_process(pid, signal).is_ok())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill_blocking();
    }
}
