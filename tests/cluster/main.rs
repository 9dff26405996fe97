//! End-to-end tests with real processes, mostly a three-node `merganser dev` cluster that is killed, frozen,
//! partitioned and sent hostile input.
//!
//! These tests are few and slow. Individual decisions are covered by unit tests, and cluster behaviour under
//! all kinds of faults by the simulator.
//!
//! No test waits for a fixed time. [`eventually`] polls until a condition holds, with a timeout that is long
//! enough for a loaded machine.

mod addresses;
mod application_guide;
mod backup;
mod certificates;
mod changes;
mod checked_writes;
mod closed;
mod conflicts;
mod crash;
mod curl;
mod datacenters;
mod document_commands;
mod documents;
mod export;
mod first_use;
mod full_disks;
mod help;
mod hostile;
mod import_directory;
mod import_records;
mod inspect;
mod languages;
mod linearizable;
mod members;
#[cfg(target_os = "linux")]
mod memory_cap;
#[cfg(target_os = "linux")]
mod network_partition;
mod operator;
mod operators;
mod order_index;
mod pipes;
mod plugin_checks;
mod plugins;
mod policy_guide;
mod prepared;
mod programs;
mod races;
mod ranges;
mod removals;
mod restore;
mod rights;
mod shop;
mod spans;
mod stubs;
mod support;
mod three_way;
mod trace;
mod tutorials;
mod typed;
mod unread;
mod upgrade;
mod watched;
mod yjs;

use merganser_client::Client;
use merganser_examples::local::LocalCluster;
use std::path::{Path, PathBuf};
use std::{ffi::OsString, io::Write as _, process::Output, sync::LazyLock, time::Duration};
use tokio::process::Command;

/// The default attempt timeout. Stating it turns off early failover, after which a refused conditional write on a
/// busy machine would end as uncertain.
const NO_EARLY_FAILOVER: [&str; 2] = ["--attempt-timeout", "3s"];

/// Returns the path of the program under test, which is `MERGANSER_BINARY` or else the one that Cargo has built.
fn executable() -> &'static Path {
    static PATH: LazyLock<OsString> = LazyLock::new(|| {
        std::env::var_os("MERGANSER_BINARY").unwrap_or(env!("CARGO_BIN_EXE_merganser").into())
    });
    Path::new(&*PATH)
}

/// Returns the repository's root.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Prints a line that the test harness does not capture.
fn say(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Connects a client that contacts only this node, with a timeout that is long enough for the node to compile
/// a plugin.
async fn direct(cluster: &LocalCluster, address: &str) -> Client {
    let builder = cluster.client().unwrap().timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
    builder.follow_topology(false).connect([address]).await.unwrap()
}

/// Runs a command of the program against these nodes.
async fn merganser(cluster: &LocalCluster, nodes: &[String], arguments: &[&str]) -> Output {
    let mut command = Command::new(executable());
    command.arg("--tls").arg(cluster.certificates()).arg("--node").arg(nodes.join(","));
    command.args(NO_EARLY_FAILOVER).args(arguments).output().await.unwrap()
}

/// Asserts that a command succeeded, and returns its standard output.
fn text(output: &Output) -> String {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{} {error}", output.status);
    String::from_utf8(output.stdout.clone()).unwrap()
}

/// Retries `attempt` until it succeeds, and panics after 90 seconds.
async fn eventually<T>(what: &str, attempt: impl AsyncFn() -> anyhow::Result<T>) -> T {
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    let deadline = tokio::time::Instant::now() + Duration::from_secs(90);
    loop {
        ticks.tick().await;
        match attempt().await {
            Ok(held) => return held,
            Err(error) if tokio::time::Instant::now() > deadline => panic!("{what}: {error:#}"),
            Err(_) => {}
        }
    }
}
