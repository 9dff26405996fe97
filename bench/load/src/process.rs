//! Reads resource usage from `/proc`: CPU time by process and by thread name, and bytes written.
//!
//! The values are cumulative, so a rate needs two samples. The kernel scales CPU times to what the scheduler
//! measured. [`usage`] has a resolution of 10 ms, which is an error of less than one percent over a few seconds.

use anyhow::{Context, Result, ensure};
use rustix::param::clock_ticks_per_second;
use std::{collections::BTreeMap, fs};

/// The combined resource usage of a set of processes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage {
    /// User and system CPU time.
    pub cpu_us: f64,
    /// CPU time by thread name.
    pub threads_us: BTreeMap<String, f64>,
    /// Bytes that went, or will go, to the disk.
    pub written_bytes: f64,
}

/// The CPU usage of the whole machine.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Machine {
    /// Non-idle time of all CPUs, including steal time.
    pub busy_us: f64,
    /// Time for which the hypervisor ran other guests instead.
    pub steal_us: f64,
    /// Total time of all CPUs.
    pub total_us: f64,
}

/// Returns the cumulative resource usage of `pids`.
pub fn usage(pids: &[u32]) -> Result<Usage> {
    let mut sum = Usage::default();
    for pid in pids {
        let read = |file: &str| {
            let path = format!("/proc/{pid}/{file}");
            fs::read_to_string(&path)
                .with_context(|| format!("failed to read {path}: has the process ended?"))
        };
        sum.cpu_us += cpu(&read("stat")?).with_context(|| format!("/proc/{pid}/stat is not as expected"))?.1;
        sum.written_bytes +=
            written(&read("io")?).with_context(|| format!("/proc/{pid}/io is not as expected"))?;
        let tasks = fs::read_dir(format!("/proc/{pid}/task")).context("failed to list threads")?;
        for task in tasks.flatten() {
            // A thread may end meanwhile.
            let Ok(stat) = fs::read_to_string(task.path().join("stat")) else { continue };
            if let Some((name, us)) = cpu(&stat) {
                *sum.threads_us.entry(name).or_default() += us;
            }
        }
    }
    Ok(sum)
}

/// Returns the CPU time of the threads that `pids` now have, as the scheduler counts it, in nanosecond steps.
pub fn exact_cpu_us(pids: &[u32]) -> Result<f64> {
    let mut ns = 0;
    for pid in pids {
        for task in fs::read_dir(format!("/proc/{pid}/task")).context("failed to list threads")?.flatten() {
            // A thread may end meanwhile.
            let stat = fs::read_to_string(task.path().join("schedstat")).unwrap_or_default();
            ns += stat.split(' ').next().and_then(|ns| ns.parse::<u64>().ok()).unwrap_or(0);
        }
    }
    ensure!(ns > 0, "this kernel reports no scheduler statistics");
    Ok(ns as f64 / 1e3)
}

/// Returns the resident memory of a process, in MB.
pub fn resident_mb(pid: u32) -> Result<f64> {
    let path = format!("/proc/{pid}/statm");
    let statm = fs::read_to_string(&path).with_context(|| format!("failed to read {path}"))?;
    let pages: f64 =
        statm.split(' ').nth(1).with_context(|| format!("{path} is not as expected"))?.parse()?;
    Ok(pages * rustix::param::page_size() as f64 / 1e6)
}

/// Returns the machine's cumulative CPU usage.
pub fn machine() -> Result<Machine> {
    let stat = fs::read_to_string("/proc/stat").context("failed to read /proc/stat")?;
    machine_of(&stat).context("/proc/stat is not as expected")
}

/// Describes the machine, for example as `2 CPUs (AMD EPYC), 24 GiB of memory, Linux 6.12`.
pub fn hardware() -> Result<String> {
    let field = |file: &str, name: &str| -> Result<String> {
        let text = fs::read_to_string(file).with_context(|| format!("failed to read {file}"))?;
        let value = text.lines().find_map(|line| Some(line.strip_prefix(name)?.split_once(':')?.1.trim()));
        Ok(value.unwrap_or("unknown").to_owned())
    };
    let (cpus, model) = (std::thread::available_parallelism()?, field("/proc/cpuinfo", "model name")?);
    let memory_kib: f64 = field("/proc/meminfo", "MemTotal")?.trim_end_matches(" kB").parse()?;
    let (memory_gib, release) =
        (memory_kib / f64::from(1 << 20), fs::read_to_string("/proc/sys/kernel/osrelease")?);
    let kernel: Vec<&str> = release.trim().split('.').take(2).collect();
    Ok(format!("{cpus} CPUs ({model}), {memory_gib:.0} GiB of memory, Linux {}", kernel.join(".")))
}

impl Usage {
    /// Returns the usage between `earlier` and this sample.
    pub fn since(&self, earlier: &Usage) -> Usage {
        let before = |name| earlier.threads_us.get(name).copied().unwrap_or_default();
        Usage {
            cpu_us: self.cpu_us - earlier.cpu_us,
            threads_us: self.threads_us.iter().map(|(name, us)| (name.clone(), us - before(name))).collect(),
            written_bytes: self.written_bytes - earlier.written_bytes,
        }
    }
}

/// Parses the name and CPU time from a `stat` file. The name is in parentheses and may itself contain
/// parentheses.
fn cpu(stat: &str) -> Option<(String, f64)> {
    let (head, tail) = stat.rsplit_once(')')?;
    let (_, name) = head.split_once('(')?;
    let fields: Vec<&str> = tail.split_ascii_whitespace().collect();
    let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    Some((name.to_owned(), us(ticks)))
}

fn written(io: &str) -> Option<f64> {
    io.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.trim().parse().ok())
}

fn machine_of(stat: &str) -> Option<Machine> {
    let line = stat.lines().find_map(|line| line.strip_prefix("cpu "))?;
    let fields: Vec<u64> = line.split_ascii_whitespace().map_while(|field| field.parse().ok()).collect();
    // user nice system idle iowait irq softirq steal; the guest times after them are in user.
    let fields = fields.get(..8)?;
    let total: u64 = fields.iter().sum();
    Some(Machine { busy_us: us(total - fields[3] - fields[4]), steal_us: us(fields[7]), total_us: us(total) })
}

fn us(ticks: u64) -> f64 {
    ticks as f64 * 1e6 / clock_ticks_per_second() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_may_have_brackets_in_its_name() {
        let tail = "S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 7 0 99";
        let tick = us(1);
        assert_eq!(cpu(&format!("42 (log) (x) {tail}")), Some(("log) (x".into(), 200.0 * tick)));
        assert_eq!(cpu("42 (log) S 1 2"), None);
        assert_eq!(cpu(""), None);
    }

    #[test]
    fn the_machine_is_busy_when_it_is_neither_idle_nor_waiting_for_a_disk() {
        let found = machine_of("cpu  10 20 30 400 500 1 2 3 77 77\ncpu0 1 1 1 1\n");
        assert_eq!(found, Some(Machine { busy_us: us(66), steal_us: us(3), total_us: us(966) }));
        assert_eq!(machine_of("cpu  10 20\n"), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_process_has_used_something_and_a_dead_one_is_an_error() {
        let mine = usage(&[std::process::id()]).expect("our own files can be read");
        assert!(mine.cpu_us >= 0.0 && !mine.threads_us.is_empty());
        assert!(usage(&[u32::MAX]).is_err());
        assert_eq!(written("rchar: 1\nwrite_bytes: 4096\n"), Some(4096.0));
    }
}
