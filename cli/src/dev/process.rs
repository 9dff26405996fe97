//! Runs one node of `merganser dev` as a child process: starts it, signals it, and reports its exit and the
//! end of its log.
//!
//! Each child has its own process group, so that Ctrl-C in the terminal reaches only the supervisor, which
//! then stops the nodes gracefully.

use anyhow::{Context as _, bail};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    signal::unix::{Signal as SignalStream, SignalKind, signal},
    time::Instant,
};

/// A log that is larger than this when its node starts is rotated to `log.1`.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// How many bytes at the end of a log are read to get its last lines.
const LOG_TAIL_BYTES: u64 = 8 << 10;
const LOG_TAIL_LINES: usize = 12;
/// How long a node may take to stop before it is killed. This is longer than the node waits for its requests
/// in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessState {
    Running,
    Paused,
    Stopped,
}

impl ProcessState {
    pub(super) fn name(self) -> &'static str {
        match self {
            ProcessState::Running => "running",
            ProcessState::Paused => "paused",
            ProcessState::Stopped => "stopped",
        }
    }
}

/// A node's process, which may or may not be running.
#[derive(Debug)]
pub(super) struct Process {
    node_dir: PathBuf,
    child: Option<Child>,
    paused: bool,
}

impl Process {
    /// Creates the handle without starting a process.
    pub(super) fn new(node_dir: PathBuf) -> Process {
        Process { node_dir, child: None, paused: false }
    }

    /// Starts the node, which must not be running.
    pub(super) fn start(
        &mut self,
        executable: &Path,
        config: &Path,
        plugin_cache: &Path,
    ) -> anyhow::Result<()> {
        assert!(self.child.is_none(), "the node must not be running already");
        let log = self.open_log()?;
        let mut command = Command::new(executable);
        // The variable would make a debug build precompile, which each cluster of the tests would repeat.
        if !cfg!(debug_assertions) && std::env::var_os(merganser_server::SHARED_PLUGIN_CACHE).is_none() {
            command.env(merganser_server::SHARED_PLUGIN_CACHE, plugin_cache);
        }
        let child = command
            .arg("serve")
            .arg("--config")
            .arg(config)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("failed to start {}", executable.display()))?;
        let pid = child.id().unwrap_or_default();
        self.child = Some(child);
        self.paused = false;
        fs::write(self.node_dir.join("pid"), format!("{pid}\n"))
            .context("failed to write the node's pid file")
    }

    /// Returns the state of the process.
    pub(super) fn state(&self) -> ProcessState {
        match (&self.child, self.paused) {
            (None, _) => ProcessState::Stopped,
            (Some(_), true) => ProcessState::Paused,
            (Some(_), false) => ProcessState::Running,
        }
    }

    /// Returns the process id while the node is running.
    pub(super) fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Polls for the exit of the process.
    pub(super) fn poll_exit(&mut self, task: &mut Context<'_>) -> Poll<io::Result<ExitStatus>> {
        let Some(child) = &mut self.child else { return Poll::Pending };
        let exit = std::pin::pin!(child.wait()).poll(task);
        if exit.is_ready() {
            self.mark_exited();
        }
        exit
    }

    /// Sends SIGKILL, so that the node flushes nothing and notifies no peer. Returns once the process has
    /// exited.
    pub(super) async fn kill(&mut self) -> io::Result<()> {
        if let Some(child) = &mut self.child {
            child.kill().await?;
            self.mark_exited();
        }
        Ok(())
    }

    /// Sends SIGTERM for a graceful stop. Call [`Process::stopped`] to wait for the exit.
    pub(super) fn terminate(&mut self) {
        // A paused process handles the signal only after it is resumed.
        self.resume();
        self.signal(Signal::TERM);
    }

    /// Waits for the process to exit. If it is still running `STOP_TIMEOUT` after `asked`, kills it and
    /// returns false.
    pub(super) async fn stopped(&mut self, asked: Instant) -> io::Result<bool> {
        let Some(child) = &mut self.child else { return Ok(true) };
        match tokio::time::timeout_at(asked + STOP_TIMEOUT, child.wait()).await {
            Ok(status) => {
                status?;
                self.mark_exited();
                Ok(true)
            }
            Err(_) => self.kill().await.map(|()| false),
        }
    }

    /// Sends SIGSTOP and returns once all threads have stopped. On a busy machine they keep running briefly
    /// after the signal.
    pub(super) async fn pause(&mut self) {
        self.paused = self.signal(Signal::STOP);
        let asked = Instant::now();
        while self.paused && !self.is_stopped() && asked.elapsed() < STOP_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns whether the process has stopped or exited, without reaping it.
    fn is_stopped(&self) -> bool {
        use WaitIdOptions as Wait;
        let options = Wait::STOPPED | Wait::EXITED | Wait::NOHANG | Wait::NOWAIT;
        self.id().is_none_or(|pid| !matches!(waitid(WaitId::Pid(pid), options), Ok(None)))
    }

    /// Sends SIGCONT.
    pub(super) fn resume(&mut self) {
        self.signal(Signal::CONT);
        self.paused = false;
    }

    /// Returns the last lines of the node's log.
    pub(super) fn log_tail(&self) -> Vec<String> {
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
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].iter().map(|line| (*line).to_owned()).collect()
    }

    /// Returns the path of the node's log.
    pub(super) fn log(&self) -> PathBuf {
        self.node_dir.join("log")
    }

    /// Stops a node that an earlier supervisor left running because it was killed. Returns true if there was
    /// one.
    pub(super) async fn stop_orphan(&self, config: &Path) -> anyhow::Result<bool> {
        let Some(pid) = self.orphan(config) else { return Ok(false) };
        let asked = Instant::now();
        let _ = kill_process(pid, Signal::CONT);
        let _ = kill_process(pid, Signal::TERM);
        let mut killed = false;
        while self.orphan(config).is_some() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            if asked.elapsed() > STOP_TIMEOUT && !killed {
                let _ = kill_process(pid, Signal::KILL);
                killed = true;
            }
            if asked.elapsed() > 2 * STOP_TIMEOUT {
                bail!("process {} of an earlier run does not exit", pid.as_raw_nonzero());
            }
        }
        Ok(true)
    }

    /// Returns the process id in the pid file, if that process is still this node. Process ids are reused, so
    /// its command line is checked.
    fn orphan(&self, config: &Path) -> Option<Pid> {
        let pid: i32 = fs::read_to_string(self.node_dir.join("pid")).ok()?.trim().parse().ok()?;
        let config = config.as_os_str().as_encoded_bytes();
        let ours = if cfg!(target_os = "linux") {
            fs::read(format!("/proc/{pid}/cmdline")).ok()?.split(|byte| *byte == 0).any(|word| word == config)
        } else {
            // `ps` separates the arguments with spaces, which a path may also contain.
            let ps = std::process::Command::new("ps")
                .args(["-ww", "-o", "command=", "-p", &pid.to_string()])
                .output();
            let (command, word) =
                ([ps.ok()?.stdout.trim_ascii_end(), b" "].concat(), [b" ", config, b" "].concat());
            command.windows(word.len()).any(|part| part == word)
        };
        if ours { Pid::from_raw(pid) } else { None }
    }

    fn mark_exited(&mut self) {
        self.child = None;
        self.paused = false;
        // A stale pid file is harmless, because `orphan` verifies it.
        let _ = fs::remove_file(self.node_dir.join("pid"));
    }

    /// Sends a signal, and returns true if there was a process to receive it. The id cannot belong to another
    /// process, because a child keeps its id until it is reaped.
    fn signal(&self, signal: Signal) -> bool {
        self.id().is_some_and(|pid| kill_process(pid, signal).is_ok())
    }

    fn id(&self) -> Option<Pid> {
        self.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw)
    }

    fn open_log(&self) -> anyhow::Result<File> {
        let file = self.log();
        if fs::metadata(&file).is_ok_and(|log| log.len() > LOG_BYTES_MAX) {
            fs::rename(&file, self.node_dir.join("log.1")).context("failed to rotate the log")?;
        }
        let mut log = OpenOptions::new()
            .append(true)
            .create(true)
            .open(&file)
            .with_context(|| format!("failed to open {}", file.display()))?;
        writeln!(log, "--- started by merganser dev, process {}", std::process::id())?;
        Ok(log)
    }
}

/// The signals that stop the supervisor: SIGINT (Ctrl-C), SIGTERM and SIGHUP (a closed terminal).
#[derive(Debug)]
pub(super) struct Signals {
    streams: [SignalStream; 3],
}

impl Signals {
    /// Installs the handlers. From then on, these signals no longer terminate the process.
    pub(super) fn listen() -> io::Result<Signals> {
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let [interrupt, terminate, hangup] = kinds.map(signal);
        Ok(Signals { streams: [interrupt?, terminate?, hangup?] })
    }

    /// Waits for one of the signals.
    pub(super) async fn next(&mut self) {
        std::future::poll_fn(|task| {
            let arrived = self.streams.iter_mut().any(|stream| stream.poll_recv(task).is_ready());
            if arrived { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
