//! Tests the program with the configuration and environment that the packages provide.

use crate::{eventually, file};
use anyhow::Context as _;
use rustix::fs::{Mode, OFlags};
use std::io::Read as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

pub(crate) fn merganser(dir: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_merganser"));
    command.current_dir(dir);
    command
}

pub(crate) fn succeeds(command: &mut Command) -> String {
    let done = command.output().unwrap();
    assert!(done.status.success(), "{command:?}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

/// Puts the Debian package's configuration into `dir`, with the files that its installation creates.
fn configure_as_debian(dir: &Path) {
    std::fs::copy(file("packaging/debian/node.toml"), dir.join("node.toml")).unwrap();
    succeeds(merganser(dir).args(["cert", "--dir", "local-certs", "ca", "local"]));
    succeeds(merganser(dir).args(["cert", "--dir", "local-certs", "node", "a"]));
    std::fs::copy(dir.join("local-certs/cluster.secret"), dir.join("cluster.secret")).unwrap();
}

#[test]
fn the_configurations_of_packages_are_right() {
    let dir = tempfile::tempdir().unwrap();
    succeeds(merganser(dir.path()).args(["cert", "ca", "compose"]));
    succeeds(merganser(dir.path()).args(["cert", "node", "a", "b", "c", "--address", "a,b,c"]));
    configure_as_debian(dir.path());
    let of_compose: Vec<String> = ["a", "b", "c"]
        .iter()
        .flat_map(|name| [format!("node.name={name}"), format!("tls.dir=certs/nodes/{name}")])
        .collect();
    let rows: [(&str, &[String]); 4] = [
        ("packaging/debian/node.toml", &[]),
        ("packaging/container/node.toml", &of_compose[..2]),
        ("packaging/container/node.toml", &of_compose[2..4]),
        ("packaging/container/node.toml", &of_compose[4..]),
    ];
    for (config, settings) in rows {
        std::fs::copy(file(config), dir.path().join("node.toml")).unwrap();
        let mut command = merganser(dir.path());
        command.args(["serve", "--config", "node.toml", "--check-config"]);
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        assert_eq!(succeeds(&mut command), "the configuration is valid\n");
    }
}

#[test]
fn every_command_has_a_man_page_and_is_completed() {
    let dir = tempfile::tempdir().unwrap();
    succeeds(merganser(dir.path()).args(["manual", "man"]));
    let page = |name: &str| std::fs::read_to_string(dir.path().join("man").join(name)).unwrap();
    assert!(page("merganser.1").contains("Exit codes"));
    // At this width, each command has one line.
    let help = succeeds(merganser(dir.path()).arg("--help").env("COLUMNS", "10000"));
    let groups = help.split(" commands:\n").skip(1);
    let commands = groups.flat_map(|group| group.lines().take_while(|line| !line.is_empty()));
    let commands: Vec<&str> = commands.filter_map(|line| line.split_whitespace().next()).collect();
    assert!(commands.contains(&"put"), "{help}");
    for shell in ["bash", "zsh", "fish"] {
        let script = succeeds(merganser(dir.path()).args(["completions", shell]));
        for command in &commands {
            assert!(script.contains(command), "{shell} does not complete {command}");
            assert!(page(&format!("merganser-{command}.1")).contains(".SH SYNOPSIS"), "{command}");
        }
    }
}

/// With `Type=notify`, systemd starts dependent units once the node reports that it is ready, and waits for
/// it to exit once it reports stopping.
#[test]
fn a_node_notifies_the_service_manager_when_ready_and_when_stopping() {
    let dir = tempfile::tempdir().unwrap();
    let manager = UnixDatagram::bind(dir.path().join("notify")).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let expect_notification = |expected: &str| loop {
        let mut datagram = [0; 4096];
        let length = manager.recv(&mut datagram).unwrap();
        let message = String::from_utf8_lossy(&datagram[..length]).into_owned();
        if message.lines().any(|line| line == expected) {
            return;
        }
        assert!(message.starts_with("STATUS="), "{message}");
    };
    configure_as_debian(dir.path());
    let any_port = [
        "storage.dir=data",
        "listen.client=127.0.0.1:0",
        "listen.peer=127.0.0.1:0",
        "listen.admin=127.0.0.1:0",
    ];
    let mut node = merganser(dir.path())
        .args(["serve", "--config", "node.toml"])
        .args(any_port.into_iter().flat_map(|setting| ["--set", setting]))
        .env("NOTIFY_SOCKET", dir.path().join("notify"))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    expect_notification("READY=1");
    let id = rustix::process::Pid::from_child(&node);
    rustix::process::kill_process(id, rustix::process::Signal::TERM).unwrap();
    expect_notification("STOPPING=1");
    let mut log = String::new();
    node.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    assert!(node.wait().unwrap().success() && log.contains("stopped clean"), "{log}");
}

/// PID 1 in a container receives only the signals that it handles, so the node must handle SIGTERM even
/// during startup.
#[test]
fn a_node_that_is_still_starting_stops_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    configure_as_debian(dir.path());
    // Startup reads this file before it recovers storage. Making it a pipe blocks startup for as long as the
    // test needs.
    let owner = dir.path().join("data/OWNER");
    std::fs::create_dir(dir.path().join("data")).unwrap();
    succeeds(Command::new("mkfifo").arg(&owner));
    let settings = [
        "storage.dir=data",
        "listen.client=127.0.0.1:0",
        "listen.peer=127.0.0.1:0",
        "listen.admin=127.0.0.1:0",
    ];
    let mut node = merganser(dir.path())
        .args(["serve", "--config", "node.toml"])
        .args(settings.into_iter().flat_map(|setting| ["--set", setting]))
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // Opening the pipe without waiting fails until the node has opened its end.
    let _writer = eventually("the node reads its directory", || {
        assert!(node.try_wait().unwrap().is_none(), "the node ended");
        Ok(rustix::fs::open(&owner, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?)
    });
    rustix::process::kill_process(rustix::process::Pid::from_child(&node), rustix::process::Signal::TERM)
        .unwrap();
    eventually("the node stops", || node.try_wait()?.context("it still runs"));
    let ended = node.wait_with_output().unwrap();
    assert!(
        ended.status.success() && String::from_utf8_lossy(&ended.stderr).contains("told_to_stop"),
        "{ended:?}"
    );
}
