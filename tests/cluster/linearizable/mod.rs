//! Records what clients see of an atomic and an `lww` keyspace during the same faults, and gives both histories to
//! Porcupine, a linearizability checker. It must accept the first and reject the second.
//!
//! It must also accept the checked writes, without the gets, of three more keyspaces that get no other writes.
//!
//! Nodes are killed, paused and partitioned, one loses its disk, and a fourth joins and leaves.

mod datacenters;
mod workload;

use crate::{direct, eventually, executable, prepared::is_prepared, root, say};
use anyhow::{Context as _, ensure};
use futures::future::{join, join_all};
use merganser_client::Client;
use merganser_examples::{ensure_keyspace, local::LocalCluster, wait_for_plugin};
use std::time::{Duration, Instant};
use std::{cell::Cell, path::Path, process::Output};
use tokio::process::Command;
use workload::{Kind, Outcome, Workload};

const CHECKER: &str = "tests/linearizability/run";
/// The checker's exit code for a history that is not linearizable.
const VIOLATION: i32 = 1;

/// The policies whose checked writes are linearizable, although their gets are not.
const CHECKED_POLICIES: [&str; 3] = ["siblings", "lww", "json-merge"];

/// The phases with three nodes. Each runs its console commands, and lasts until enough operations have succeeded.
const PHASES: [&[&str]; 9] = [
    &[],
    &["kill a"],
    &["restart a", "kill b", "kill c", "restart b", "restart c"],
    &["pause b"],
    &["resume b", "cut c"],
    &["heal", "cut silently a"],
    &["heal"],
    &["wipe b"],
    // Every majority now includes the rebuilt node.
    &["kill c"],
];

/// How often a key is replaced while a node is rebuilt.
const RETIRE_PERIOD: Duration = Duration::from_millis(500);

/// The client number of scripted requests in the history. It follows those of the two clients of each node.
const SCRIPT: usize = 6;

#[tokio::test]
#[ignore = "long: needs the linearizability checker"]
async fn atomic_is_linearizable_and_lww_is_not() {
    if !is_prepared(CHECKER, "tests/linearizability/check") {
        return;
    }
    // It is removed only if the test passes, because a failure needs the histories and the nodes' logs.
    let directory = tempfile::Builder::new().prefix("linearizable-").tempdir().unwrap().keep();
    println!("the histories and the nodes' directories are in {}", directory.display());
    let mut cluster = LocalCluster::start_in(executable(), &directory.join("cluster"), 3).await.unwrap();
    let admin = direct(&cluster, &cluster.addresses()[0]).await.admin();
    let mut workloads = Vec::from(["atomic", "lww"].map(Workload::new));
    workloads.extend(CHECKED_POLICIES.map(Workload::checked));
    let [atomic, lww, checked @ ..] = &workloads[..] else { unreachable!() };
    for Workload { keyspace, policy, .. } in &workloads {
        eventually("it exists", async || Ok(ensure_keyspace(&admin, keyspace, policy).await?)).await;
        wait_for_plugin(&admin, keyspace).await.unwrap();
    }

    let clients = connect_clients(&cluster).await;
    let mut running = Vec::new();
    for workload in &workloads {
        running.extend(clients.iter().enumerate().map(|(number, client)| workload.run(number, client)));
    }
    join(join_all(running), async {
        inject_faults(&mut cluster, &workloads).await;
        for workload in &workloads {
            workload.is_over.set(true);
        }
    })
    .await;
    for workload in [atomic, lww] {
        for key in 0..workload.keys.get() {
            let read = async || workload.get(SCRIPT, &clients[0], key).await.context("the read failed");
            eventually("each key is readable at the end", read).await;
        }
    }
    replace_all_keys(checked, &clients[0]).await;
    cluster.stop().await.unwrap();

    let (accepted, rejected) = join(check(atomic, &directory), check(lww, &directory)).await;
    assert!(accepted.status.success(), "{accepted:?}");
    assert_eq!(rejected.status.code(), Some(VIOLATION), "{rejected:?}");
    for workload in checked {
        let accepted = check(workload, &directory).await;
        assert!(accepted.status.success(), "{accepted:?}");
    }
    // The checker compares only the revisions that it is given.
    assert!(atomic.since(0).iter().all(|it| it.revision.is_some() || !it.is_acknowledged_write()));
    std::fs::remove_dir_all(directory).unwrap();
}

/// Without gets, only a later write shows that the last one was lost.
async fn replace_all_keys(workloads: &[Workload], client: &Client) {
    for workload in workloads {
        for key in 0..workload.keys.get() {
            eventually("each key is writable at the end", async || {
                ensure!(workload.replace(SCRIPT, client, key).await, "a request failed");
                Ok(())
            })
            .await;
        }
    }
}

/// Returns two clients for each node. One stays with its node, and the other retries at the next ones.
async fn connect_clients(cluster: &LocalCluster) -> Vec<Client> {
    let mut addresses = cluster.addresses();
    let mut clients = Vec::new();
    for _ in 0..addresses.len() {
        clients.push(connect(cluster, &addresses[..1]).await);
        clients.push(connect(cluster, &addresses).await);
        addresses.rotate_left(1);
    }
    clients
}

/// The client gives up early, so that faults leave uncertain writes in the history.
async fn connect(cluster: &LocalCluster, addresses: &[String]) -> Client {
    let builder = cluster.client().unwrap().follow_topology(false).attempts_max(3);
    let builder = builder.timeout(Duration::from_secs(3)).attempt_timeout(Duration::from_secs(1));
    builder.connect(addresses).await.unwrap()
}

async fn inject_faults(cluster: &mut LocalCluster, workloads: &[Workload]) {
    let log = cluster.nodes()[1].dir.join("log");
    let rebuilds = || std::fs::read_to_string(&log).unwrap().matches("refilled").count();
    for commands in PHASES {
        let rebuilds_before = rebuilds();
        run_phase(cluster, workloads, commands).await;
        if commands.contains(&"wipe b") {
            let retired = Cell::new(Instant::now());
            // A rebuild ends when each range has been found equal once, which takes long if it has a busy key. New
            // keys mostly lie in ranges that are done.
            eventually("b is rebuilt", async || {
                if retired.get().elapsed() > RETIRE_PERIOD {
                    retired.set(Instant::now());
                    for workload in workloads {
                        workload.retire_oldest_key();
                    }
                }
                ensure!(rebuilds() > rebuilds_before, "its log does not say so");
                Ok(())
            })
            .await;
        }
    }
    run_phase(cluster, workloads, &["restart c"]).await;
    assert!(run_phase(cluster, workloads, &["grow 4"]).await > 0, "no write succeeded while keys moved");
    run_phase(cluster, workloads, &["cut a b | c d"]).await;
    provoke_stale_read(cluster, workloads).await;
    run_phase(cluster, workloads, &["heal"]).await;
    assert!(run_phase(cluster, workloads, &["shrink 3"]).await > 0, "no write succeeded while keys moved");
}

/// Runs the commands, and waits until enough later operations have succeeded. Returns how many writes of the first
/// workload were acknowledged while the commands ran.
async fn run_phase(cluster: &mut LocalCluster, workloads: &[Workload], commands: &[&str]) -> usize {
    let first = &workloads[0];
    let began_us = first.now_us();
    for command in commands {
        cluster.console(command).await.unwrap();
    }
    let writes = first.since(began_us).iter().filter(|it| it.is_acknowledged_write()).count();
    let in_effect: Vec<_> = workloads.iter().map(|workload| (workload, workload.now_us())).collect();
    for (workload, since_us) in in_effect {
        let what = format!("operations succeed after {commands:?}");
        eventually(&what, async || workload.has_progressed(since_us)).await;
    }

    let operations = first.since(began_us);
    let [ok, changed, uncertain, failed] =
        [Outcome::Ok, Outcome::Changed, Outcome::Uncertain, Outcome::Failed]
            .map(|outcome| operations.iter().filter(|operation| operation.outcome == outcome).count());
    let (from_ms, to_ms) = (began_us / 1_000, first.now_us() / 1_000);
    println!(
        "{from_ms} to {to_ms} ms, {commands:?}: {ok} ok, {changed} changed, {uncertain} uncertain, {failed} failed"
    );
    for workload in workloads {
        workload.retire_oldest_key();
    }
    writes
}

/// Writes a key on one side of the partition, overwrites it on the other, and reads it on the first. With two nodes
/// each, both sides have a sloppy quorum, so `lww` returns the overwritten value. Only one side has a majority.
async fn provoke_stale_read(cluster: &LocalCluster, workloads: &[Workload]) {
    let [atomic, lww, checked @ ..] = workloads else { unreachable!() };
    let addresses = cluster.addresses();
    let (a, c) = (connect(cluster, &addresses[..1]).await, connect(cluster, &addresses[2..3]).await);
    let provoke = async |workload: &Workload| {
        let key = workload.new_key();
        let written = workload.write(SCRIPT, &a, key, Kind::Put, None).await;
        let overwritten = workload.write(SCRIPT, &c, key, Kind::Put, None).await;
        let read = workload.get(SCRIPT, &a, key).await;
        written && overwritten && read.is_some()
    };
    assert!(!provoke(atomic).await, "both sides of a partition wrote an atomic key");
    for workload in checked {
        let key = workload.new_key();
        let create = |client| workload.write(SCRIPT, client, key, Kind::PutIfAbsent, None);
        assert_ne!(
            join(create(&a), create(&c)).await,
            (true, true),
            "both sides created a key in {}",
            workload.keyspace
        );
    }
    eventually("both sides write an lww key", async || {
        ensure!(provoke(lww).await, "a request failed");
        Ok(())
    })
    .await;
}

async fn check(workload: &Workload, directory: &Path) -> Output {
    let file = directory.join(format!("{}.jsonl", workload.keyspace));
    let lines: Vec<String> =
        workload.to_check().iter().map(|it| serde_json::to_string(it).unwrap()).collect();
    std::fs::write(&file, lines.join("\n")).unwrap();
    let output = Command::new(root().join(CHECKER)).arg(&file).output().await.unwrap();
    say(&format!("{}: {}", workload.keyspace, String::from_utf8_lossy(&output.stdout).trim()));
    output
}
