//! How much memory the process may use: the machine's, or less if a control group limits it.
//!
//! The `sysinfo` crate would need `/proc/meminfo`, which the systemd unit hides.

use std::fs;
use std::path::Path;

/// Returns the available memory in MiB, or `None` if the system does not report it.
pub(crate) fn available_mb() -> Option<u64> {
    let bytes = if cfg!(target_os = "macos") { macos_bytes() } else { linux_bytes(Path::new("/")) };
    Some(bytes? >> 20)
}

fn macos_bytes() -> Option<u64> {
    let output = std::process::Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]).output().ok()?;
    String::from_utf8_lossy(&output.stdout).trim().parse().ok()
}

/// `root` is where `proc` and `sys` are mounted.
fn linux_bytes(root: &Path) -> Option<u64> {
    machine_bytes(root).into_iter().chain(control_group_bytes(root)).min()
}

/// The shipped systemd unit hides `/proc/meminfo` (`ProcSubset=pid`); the memory nodes in `/sys` add up to the same.
fn machine_bytes(root: &Path) -> Option<u64> {
    let total = |meminfo: &Path| {
        let text = fs::read_to_string(meminfo).ok()?;
        let kib: u64 = text.split_once("MemTotal:")?.1.split_whitespace().next()?.parse().ok()?;
        kib.checked_mul(1024)
    };
    total(&root.join("proc/meminfo")).or_else(|| {
        let nodes = fs::read_dir(root.join("sys/devices/system/node")).ok()?.flatten();
        nodes.filter_map(|node| total(&node.path().join("meminfo"))).reduce(u64::saturating_add)
    })
}

/// The lowest limit of the process's control group and the groups above it, in either version of the interface.
/// `memory.high` counts as a limit, because the kernel slows down a process that exceeds it.
fn control_group_bytes(root: &Path) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, files): (&str, &[&str]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => return None,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let paths =
            groups.flat_map(|group| files.iter().map(move |file| root.join(mount).join(group).join(file)));
        // A group without a limit says "max".
        paths.filter_map(|path| fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()).min()
    };
    fs::read_to_string(root.join("proc/self/cgroup")).ok()?.lines().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:        8388608 kB\nMemFree: 1 kB\n");
    const SERVICE: (&str, &str) = ("proc/self/cgroup", "0::/system.slice/merganser.service\n");
    const OWN_LIMIT: &str = "sys/fs/cgroup/system.slice/merganser.service/memory.max";

    fn mb(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        linux_bytes(root.path()).map(|bytes| bytes >> 20)
    }

    #[test]
    fn the_machines_memory_is_found_without_proc_meminfo() {
        let first = ("sys/devices/system/node/node0/meminfo", "Node 0 MemTotal:  2097152 kB\n");
        let second = ("sys/devices/system/node/node1/meminfo", "Node 1 MemTotal:  1048576 kB\n");
        assert_eq!(mb(&[SERVICE, first, second]), Some(3_072));
        assert_eq!(mb(&[MEMINFO, first]), Some(8_192));
        assert_eq!(mb(&[]), None);
    }

    #[test]
    fn the_limit_at_which_a_group_is_slowed_down_counts() {
        let high = "sys/fs/cgroup/system.slice/merganser.service/memory.high";
        let slice = ("sys/fs/cgroup/system.slice/memory.high", "268435456\n");
        assert_eq!(mb(&[MEMINFO, SERVICE, (OWN_LIMIT, "max\n"), (high, "536870912\n")]), Some(512));
        assert_eq!(mb(&[MEMINFO, SERVICE, (OWN_LIMIT, "536870912\n"), (high, "max\n")]), Some(512));
        assert_eq!(mb(&[MEMINFO, SERVICE, (OWN_LIMIT, "536870912\n"), slice]), Some(256));
    }

    #[test]
    fn the_lowest_limit_of_the_control_groups_counts() {
        let slice = ("sys/fs/cgroup/system.slice/memory.max", "1073741824\n");
        assert_eq!(mb(&[MEMINFO, SERVICE, (OWN_LIMIT, "max\n")]), Some(8_192));
        assert_eq!(mb(&[SERVICE, (OWN_LIMIT, "536870912\n"), slice]), Some(512));
        assert_eq!(mb(&[MEMINFO, SERVICE, (OWN_LIMIT, "max\n"), slice]), Some(1_024));
        // A container sees its own group as the root.
        assert_eq!(
            mb(&[MEMINFO, ("proc/self/cgroup", "0::/\n"), ("sys/fs/cgroup/memory.max", "268435456")]),
            Some(256)
        );
        let version_1 = ("proc/self/cgroup", "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n");
        assert_eq!(
            mb(&[MEMINFO, version_1, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "268435456")]),
            Some(256)
        );
    }
}
