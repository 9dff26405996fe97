//! Starts the nodes of `merganser dev`, stops those of an earlier run, and listens for signals.
//!
//! Each child has its own process group, so that Ctrl-C in the terminal reaches only the supervisor, which
//! then stops the nodes gracefully.

use anyhow::{Context as _, bail};
use merganser_launcher::Process;
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs,
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    path::Path,
    process::Command,
    task::Poll,
    time::Duration,
};
use tokio::{
    signal::unix::{Signal as SignalStream, SignalKind, signal},
    time::Instant,
};

/// A log that is larger than this when its node starts is rotated to `log.1`.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// How long a node may take to stop before it is killed. This is longer than the node waits for its requests
/// in flight.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// Starts a node, which must not be running.
pub(super) fn start(process: &mut Process, mut command: Command) -> anyhow::Result<()> {
    let log = process.log();
    if fs::metadata(&log).is_ok_and(|log| log.len() > LOG_BYTES_MAX) {
        fs::rename(&log, log.with_extension("1")).context("failed to rotate the log")?;
    }
    writeln!(process.open_log()?, "--- started by merganser dev, process {}", std::process::id())?;
    process.start(command.process_group(0))
}

/// Stops a node that an earlier supervisor left running because it was killed. Returns true if there was
/// one.
pub(super) async fn stop_orphan(process: &Process, config: &Path) -> anyhow::Result<bool> {
    let Some(pid) = orphan(process, config) else { return Ok(false) };
    let asked = Instant::now();
    let _ = kill_process(pid, Signal::CONT);
    let _ = kill_process(pid, Signal::TERM);
    let mut killed = false;
    while orphan(process, config).is_some() {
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
fn orphan(process: &Process, config: &Path) -> Option<Pid> {
    let pid: i32 = fs::read_to_string(process.pid_file()).ok()?.trim().parse().ok()?;
    let config = config.as_os_str().as_encoded_bytes();
    let ours = if cfg!(target_os = "linux") {
        fs::read(format!("/proc/{pid}/cmdline")).ok()?.split(|byte| *byte == 0).any(|word| word == config)
    } else {
        // `ps` separates the arguments with spaces, which a path may also contain.
        let ps = Command::new("ps").args(["-ww", "-o", "command=", "-p", &pid.to_string()]).output();
        let (command, word) =
            ([ps.ok()?.stdout.trim_ascii_end(), b" "].concat(), [b" ", config, b" "].concat());
        command.windows(word.len()).any(|part| part == word)
    };
    if ours { Pid::from_raw(pid) } else { None }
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
