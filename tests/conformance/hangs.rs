//! Measures each client, with its default options, while one of three real nodes hangs.
//!
//! The latencies are printed and not checked, because they depend on the machine. A failed request, a wrong count and a
//! lost lease fail the test.

use crate::{
    cluster::{await_health, executable},
    driver::{CLIENTS, Driver, Key, file},
    eventually, say,
};
use anyhow::{Context as _, Result, ensure};
use futures::future::{join_all, try_join_all};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use serde_json::json;
use std::{fs, ops::Range, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

const KEYSPACES: [(&str, &str); 5] = [
    ("siblings", "siblings"),
    ("lww", "lww"),
    ("documents", "json-merge"),
    ("counters", "lattice:pn-counter"),
    ("atomic", "atomic"),
];
const KEYS: usize = 12;
/// The pause after each request.
const THINK_TIME: Duration = Duration::from_millis(50);
/// The phases of a run, in seconds. The first seconds open connections and fetch the ring.
const HEALTHY: Range<u64> = 3..8;
const HUNG: Range<u64> = 8..15;
const SETTLED: Range<u64> = 10..15;

#[derive(Clone, Copy, Debug)]
enum Fault {
    PausedProcess,
    HungDisk,
}

impl Fault {
    async fn set(self, cluster: &mut LocalCluster, node: usize, is_on: bool) -> Result<()> {
        let node = cluster.nodes()[node].clone();
        match (self, is_on) {
            (Fault::PausedProcess, true) => drop(cluster.console(&format!("pause {}", node.name)).await?),
            (Fault::PausedProcess, false) => drop(cluster.console(&format!("resume {}", node.name)).await?),
            (Fault::HungDisk, true) => fs::write(node.dir.join("hung"), "")?,
            (Fault::HungDisk, false) => fs::remove_file(node.dir.join("hung"))?,
        }
        Ok(())
    }
}

/// The second of the run in which each request ended, and how long it took.
#[derive(Default)]
struct Latencies(Vec<(u64, Duration)>);

impl Latencies {
    async fn time<T>(&mut self, start: Instant, request: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let reply = request.await;
        self.0.push((start.elapsed().as_secs().min(HUNG.end - 1), began.elapsed()));
        reply
    }

    fn percentile_ms(&self, phase: Range<u64>, percent: usize) -> f64 {
        let mut all =
            Vec::from_iter(self.0.iter().filter(|(at, _)| phase.contains(at)).map(|(_, took)| *took));
        all.sort();
        all.get(all.len().saturating_sub(1) * percent / 100).map_or(f64::NAN, |took| took.as_secs_f64() * 1e3)
    }

    fn row(&self, name: &str) -> String {
        let [healthy, slowest, settled] = [(HEALTHY, 99), (HUNG, 100), (SETTLED, 99)]
            .map(|(phase, percent)| self.percentile_ms(phase, percent));
        format!("{name} | {healthy:.0} | {slowest:.0} | {settled:.0}")
    }
}

async fn start_cluster(directory: &Path) -> Result<LocalCluster> {
    let (library, wrapper) = (directory.join("hung_disk.so"), directory.join("merganser"));
    let mut compile = tokio::process::Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o"]).arg(&library).arg(file("tests/conformance/hung_disk.c"));
    ensure!(compile.status().await?.success(), "hung_disk.c does not compile");
    fs::write(&wrapper, format!("#!/bin/sh\nLD_PRELOAD={library:?} exec {:?} \"$@\"\n", executable()))?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    let cluster = LocalCluster::start_in(&wrapper, &directory.join("cluster"), 3).await?;
    let admin = cluster.client()?.connect(cluster.addresses()).await?.admin();
    for (name, policy) in KEYSPACES {
        eventually(async || Ok(ensure_keyspace(&admin, name, policy).await?)).await?;
    }
    await_health(&cluster).await?;
    Ok(cluster)
}

/// Starts a client of its own, so that it cannot learn of the fault from other requests.
async fn connected(driver: &Driver, cluster: &LocalCluster) -> Result<Driver> {
    let mut driver = driver.another()?;
    driver
        .ok(json!({"op": "connect", "addresses": cluster.addresses(), "tls": cluster.certificates()}))
        .await?;
    Ok(driver)
}

/// Writes keys that only this client writes, and checks at the end that each increment counted once.
async fn write(mut driver: Driver, keyspace: &str, run: &str, start: Instant) -> Result<String> {
    let (mut latencies, mut count) = (Latencies::default(), 0);
    let key = |number: usize| Key::new(keyspace, format!("{run} {number}"));
    while start.elapsed().as_secs() < HUNG.end {
        let command = match keyspace {
            "counters" => key(count % KEYS).apply("+1"),
            "documents" => key(count % KEYS).op("merge_patch", json!({"json": {"n": count}})),
            _ => key(count).put("milk", "blind"),
        };
        latencies.time(start, driver.ok(command)).await?;
        count += 1;
        sleep(THINK_TIME).await;
    }
    if keyspace == "counters" {
        for number in 0..KEYS.min(count) {
            same!(
                driver.ok(key(number).op("counter_get", json!({}))).await?["value"],
                (count - number).div_ceil(KEYS)
            );
        }
    }
    Ok(latencies.row(&format!("write {keyspace}")))
}

async fn read(mut driver: Driver, run: &str, start: Instant) -> Result<String> {
    let mut latencies = Latencies::default();
    while start.elapsed().as_secs() < HUNG.end {
        let count = latencies.0.len();
        let key = Key::new(KEYSPACES[count % KEYSPACES.len()].0, format!("{run} {}", count % KEYS));
        latencies.time(start, driver.ok(key.get())).await?;
        sleep(THINK_TIME).await;
    }
    Ok(latencies.row("read"))
}

/// Measures the time from the start of a write at a healthy node until a watch has delivered it.
async fn watch(
    mut driver: Driver,
    writer: merganser_client::Keyspace,
    key: &str,
    start: Instant,
) -> Result<String> {
    let mut latencies = Latencies::default();
    driver.ok(Key::new("lww", key).op("watch", json!({}))).await?;
    while start.elapsed().as_secs() < HUNG.end {
        let value = format!("value {}.", latencies.0.len());
        let delivery = async {
            writer.put_blind(key, value.clone()).await?;
            while !driver.ok(json!({"op": "events"})).await?.to_string().contains(&value) {}
            anyhow::Ok(())
        };
        latencies.time(start, delivery).await?;
        sleep(THINK_TIME).await;
    }
    Ok(latencies.row("watch"))
}

async fn measure(cluster: &mut LocalCluster, driver: &Driver, fault: Fault) -> Result<()> {
    let run = &format!("{} | {fault:?}", driver.client);
    let mut drivers = try_join_all((0..KEYSPACES.len() + 2).map(|_| connected(driver, cluster))).await?;
    let (reader, watcher) = (drivers.remove(0), drivers.remove(0));
    let addresses = cluster.addresses();
    let topology = cluster.client()?.connect(addresses.clone()).await?.topology();
    // Clients choose a watch's node by the ring, by this checksum, or by the order of their addresses.
    let is_at_first = |key: &String| {
        *topology.primaries("lww", key.as_bytes())[0].address == addresses[0]
            && crc32fast::hash(key.as_bytes()).is_multiple_of(3)
    };
    let watched =
        (0..1_000).map(|number| format!("watched {run} {number}")).find(is_at_first).context("no key")?;
    let healthy = cluster.client()?.follow_topology(false).connect([&addresses[1]]).await?.keyspace("lww");

    let start = Instant::now();
    let writers =
        drivers.into_iter().zip(KEYSPACES).map(|(driver, (name, _))| write(driver, name, run, start));
    let hang = async {
        sleep_until(start + Duration::from_secs(HUNG.start)).await;
        fault.set(cluster, 0, true).await?;
        sleep_until(start + Duration::from_secs(HUNG.end)).await;
        fault.set(cluster, 0, false).await
    };
    let (writes, reads, watches, hang) = tokio::join!(
        join_all(writers),
        read(reader, run, start),
        watch(watcher, healthy, &watched, start),
        hang
    );
    for row in writes.into_iter().chain([reads, watches]) {
        say(&format!("| {run} | {} |", row?));
    }
    hang?;
    await_health(cluster).await
}

/// Counts the attempts of a burst that keeps a healthy cluster busy.
async fn saturate(cluster: &LocalCluster, driver: &Driver) -> Result<()> {
    const WRITES: u32 = 2_000;
    let admin = cluster.client()?.connect(cluster.addresses()).await?.admin();
    let received = async || {
        let mut sum = 0.0;
        for address in cluster.addresses() {
            let metrics = admin.status_of(&address).await?.metrics;
            sum += metrics.iter().find(|it| it.name == "requests").context("no such metric")?.value;
        }
        anyhow::Ok(sum)
    };
    let mut driver = connected(driver, cluster).await?;
    let (before, began) = (received().await?, Instant::now());
    let burst =
        Key::new("counters", driver.client).op("increments", json!({"count": WRITES, "concurrency": 64}));
    same!(driver.ok(burst).await?["errors"], json!({}));
    let extra = received().await? - before - f64::from(WRITES);
    say(&format!(
        "{}: {WRITES} writes in {:.1?} needed {extra} extra attempts",
        driver.client,
        began.elapsed()
    ));
    Ok(())
}

/// Runs six elections with leases of 5 s, each with a leader and a rival, while each node is paused in turn.
async fn elect(cluster: &mut LocalCluster, drivers: &[Driver]) -> Result<()> {
    const PAUSE: Duration = Duration::from_secs(12);
    let mut elections = Vec::new();
    for (number, driver) in drivers.iter().cycle().take(6).enumerate() {
        let acquire = Key::new("atomic", format!("leader {number}"))
            .op("acquire_lease", json!({"value": "me", "ttl_ms": 5_000}));
        let mut leader = connected(driver, cluster).await?;
        leader.ok(acquire.clone()).await?;
        elections.push((leader, connected(driver, cluster).await?, acquire));
    }
    for node in 0..cluster.nodes().len() {
        Fault::PausedProcess.set(cluster, node, true).await?;
        let end = Instant::now() + PAUSE;
        let checks = try_join_all(elections.iter_mut().map(async |(leader, rival, acquire)| {
            let mut was_refused = false;
            while Instant::now() < end {
                sleep(5 * THINK_TIME).await;
                let code = rival.code(acquire.clone()).await?;
                ensure!(code != "ok", "{} has a second leader", rival.client);
                was_refused |= code == "changed";
                ensure!(
                    leader.ok(Key::new("atomic", "leader").op("lease_held", json!({}))).await?["held"]
                        == true,
                    "{} lost its lease",
                    leader.client
                );
            }
            // A rival that only times out proves nothing.
            ensure!(was_refused, "{} never found the lease taken while node {node} was paused", rival.client);
            Ok(())
        }))
        .await;
        Fault::PausedProcess.set(cluster, node, false).await?;
        checks?;
        await_health(cluster).await?;
    }
    say("six elections kept their leaders");
    Ok(())
}

async fn on_cluster(run: impl AsyncFnOnce(&mut LocalCluster, &[Driver]) -> Result<()>) -> Result<()> {
    /// Concurrent runs would disturb each other's measurements.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TURN.lock().await;
    let drivers: Vec<Driver> = join_all(CLIENTS.map(Driver::start)).await.into_iter().flatten().collect();
    let directory = tempfile::tempdir()?;
    let mut cluster = start_cluster(directory.path()).await?;
    let result = run(&mut cluster, &drivers).await;
    cluster.stop().await?;
    result
}

#[tokio::test]
#[ignore = "exhaustive: measures each client for minutes"]
async fn exhaustive_latency() -> Result<()> {
    on_cluster(async |cluster, drivers| {
        say("| Client | Fault | Request | Healthy p99 (ms) | Slowest | p99 after 2 s |");
        for driver in drivers {
            for fault in [Fault::PausedProcess, Fault::HungDisk] {
                measure(cluster, driver, fault).await?;
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "exhaustive: measures each client for minutes"]
async fn exhaustive_saturation() -> Result<()> {
    on_cluster(async |cluster, drivers| {
        for driver in drivers {
            saturate(cluster, driver).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "exhaustive: measures each client for minutes"]
async fn exhaustive_elections() -> Result<()> {
    on_cluster(elect).await
}
