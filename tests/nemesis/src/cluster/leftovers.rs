//! Cleans up after earlier runs that were killed: their processes, mounts, networks and files.
//!
//! Each run's directory is named after its process id. Runs whose process is still alive are left alone.

use super::{disk, network};
use std::{fs, path::Path};

/// Removes the leftovers of dead runs under `base`, and returns their process ids.
pub(crate) fn remove(base: &Path) -> Vec<u32> {
    let entries = fs::read_dir(base).into_iter().flatten().flatten();
    let runs = entries.filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path())));
    let mut removed = Vec::new();
    for (pid, run_dir) in runs.filter(|(pid, _)| !is_alive(*pid)) {
        end_processes(&run_dir);
        unmount_all(&run_dir);
        network::remove(&network::prefix(pid));
        fs::remove_dir_all(&run_dir).ok();
        removed.push(pid);
    }
    removed
}

/// Returns whether `pid` is a running nemesis.
fn is_alive(pid: u32) -> bool {
    if !cfg!(target_os = "linux") {
        // Without `/proc`, any process with that id may be a run that still needs its files.
        let pid = i32::try_from(pid).ok().and_then(rustix::process::Pid::from_raw);
        return pid.is_some_and(|pid| rustix::process::test_kill_process(pid).is_ok());
    }
    let name = |pid: &str| fs::read_to_string(format!("/proc/{pid}/comm")).ok();
    let (theirs, ours) = (name(&pid.to_string()), name("self"));
    theirs.is_some() && theirs == ours
}

/// Kills the processes that have a path below `run_dir` on their command line.
fn end_processes(run_dir: &Path) {
    // The final separator keeps run 123 from matching run 1234.
    let run_dir = run_dir.join("");
    let run_dir = run_dir.as_os_str().as_encoded_bytes();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else {
            continue;
        };
        let command = fs::read(process.path().join("cmdline")).unwrap_or_default();
        let mut words = command.split(|byte| *byte == 0);
        if words.any(|word| word.starts_with(run_dir))
            && let Some(pid) = rustix::process::Pid::from_raw(pid)
        {
            rustix::process::kill_process(pid, rustix::process::Signal::KILL).ok();
        }
    }
}

/// Unmounts everything below `run_dir`.
pub(crate) fn unmount_all(run_dir: &Path) {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let points = mounts.lines().filter_map(|line| line.split(' ').nth(1)).map(Path::new);
    points.filter(|point| point.starts_with(run_dir)).for_each(disk::unmount);
}
