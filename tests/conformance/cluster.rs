//! Runs the scenarios that need a real cluster. All clients share one, because starting it and waiting out
//! faults take most of the time.

use crate::{
    conflicts, data,
    driver::{CLIENTS, Driver, Key, with},
    eventually, faults, say, shopping_list,
};
use anyhow::{Result, ensure};
use futures::future::join_all;
use merganser_client::{
    Quorum,
    proto::node_status::{Health, Link},
};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use serde_json::{Value, json};
use std::{path::PathBuf, time::Instant};
use tokio::process::Command;

pub(crate) fn executable() -> PathBuf {
    std::env::var_os("MERGANSER_BINARY").unwrap_or(env!("CARGO_BIN_EXE_merganser").into()).into()
}

/// Runs a command of the program, and returns its JSON output.
pub(crate) async fn merganser(cluster: &LocalCluster, arguments: &[&str]) -> Result<Vec<u8>> {
    let mut command = Command::new(executable());
    command.arg("--json").arg("--tls").arg(cluster.certificates());
    let output = command.arg("--node").arg(cluster.addresses().join(",")).args(arguments).output().await?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(output.stdout)
}

/// Returns the command that connects to all nodes, with timeouts that a loaded machine does not reach.
pub(crate) fn connect(cluster: &LocalCluster) -> Value {
    let (addresses, tls) = (cluster.addresses(), cluster.certificates());
    json!({"op": "connect", "addresses": addresses, "tls": tls, "timeout_ms": 60_000, "attempt_timeout_ms": 20_000})
}

/// Waits until every node considers all others up, and can run the counter's plugin.
pub(crate) async fn await_health(cluster: &LocalCluster) -> Result<()> {
    for address in cluster.addresses() {
        let client = cluster.client()?.follow_topology(false).connect([address]).await?;
        // The write alone does not show this, because fallback replicas count for it.
        eventually(async || {
            for node in client.admin().status().await?.nodes {
                let is_up = node.health() == Health::Up && node.link() == Link::Up;
                ensure!(is_up || node.health() == Health::Self_, "{node:?}");
            }
            Ok(())
        })
        .await?;
        let counters = client.keyspace("counters").with_write(Quorum::All);
        eventually(async || Ok(counters.apply("health", "+1").await?)).await?;
    }
    Ok(())
}

async fn check_data(driver: &mut Driver, cluster: &LocalCluster) -> Result<()> {
    // The table of behaviors makes such calls without pipelining.
    driver.ok(with(connect(cluster), json!({"pipelined": true}))).await?;
    let failures = scenarios!(
        (driver);
        data::siblings_are_never_the_value,
        data::conditions_hold,
        data::values_expire_or_are_deleted,
        data::any_bytes_make_the_round_trip,
        data::bad_requests_get_typed_errors,
        data::large_siblings_are_read,
        data::scans_follow_sort_keys,
        data::items_of_a_batch_fail_alone,
        data::a_session_reads_its_writes,
        data::typed_helpers_work,
        data::concurrent_edits_of_a_document_merge,
        data::a_watch_follows_a_prefix,
    );
    ensure!(failures.is_empty(), "{}", failures.join("\n  "));
    Ok(())
}

async fn check_access(driver: &mut Driver, cluster: &LocalCluster, token: &Value) -> Result<()> {
    let key = Key::new("kept", "guarded");
    let (connect, put) = (|fields| with(connect(cluster), fields), key.put("milk", "blind"));
    // Each node learns of the user in its own time.
    eventually(async || {
        for pipelined in [false, true] {
            let with_token = |token: &Value| connect(json!({"token": token, "pipelined": pipelined}));
            same!(driver.code_after(with_token(token), key.get()).await?, "ok");
            same!(driver.code(put.clone()).await?, "missing_right");
            same!(driver.code_after(with_token(&json!("merganser_00")), key.get()).await?, "missing_right");
        }
        Ok(())
    })
    .await?;
    let plaintext = json!({"op": "connect", "addresses": cluster.addresses(), "attempts_max": 2});
    same!(driver.code_after(plaintext, put).await?, "unavailable");
    Ok(())
}

/// Collects the failures of all stages, so that one client's failure hides no other's.
struct Report {
    failures: Vec<String>,
    began: Instant,
}

impl Report {
    fn add<'a>(&mut self, stage: &str, results: impl IntoIterator<Item = (&'a str, Result<()>)>) {
        say(&format!("conformance: {stage} ended after {:.0?}", self.began.elapsed()));
        for (client, result) in results {
            self.failures.extend(result.err().map(|error| format!("{client}, {stage}:\n  {error:#}")));
        }
    }
}

#[tokio::test]
#[ignore = "long: needs the clients in other languages"]
async fn a_real_cluster_with_all_clients() -> Result<()> {
    let mut report = Report { failures: Vec::new(), began: Instant::now() };
    let mut drivers: Vec<Driver> = join_all(CLIENTS.map(Driver::start)).await.into_iter().flatten().collect();
    let clients: Vec<&str> = drivers.iter().map(|driver| driver.client).collect();
    let named = |results: Vec<Result<()>>| clients.iter().copied().zip(results);

    let mut cluster = LocalCluster::start(&executable()).await?;
    let admin = cluster.client()?.connect(cluster.addresses()).await?.admin();
    for (name, policy) in data::KEYSPACES {
        eventually(async || Ok(ensure_keyspace(&admin, name, policy).await?)).await?;
    }
    report.add("the start", [("the cluster", await_health(&cluster).await)]);

    report.add("data", named(join_all(drivers.iter_mut().map(|driver| check_data(driver, &cluster))).await));
    let mut results = Vec::new();
    for driver in &mut drivers {
        let uploaded = data::a_plugin_is_uploaded_and_attached(driver).await;
        results.push(uploaded.and(conflicts::run(driver, &admin).await));
    }
    report.add("administration", named(results));
    report.add("faults", named(faults::run(&mut cluster, &mut drivers).await?));
    if shopping_list::LANGUAGES.iter().all(|language| clients.contains(language)) {
        report.add("the shopping list", [("the editors", shopping_list::run(&mut cluster).await)]);
    }

    // This turns on access control, so it comes last.
    let added: Value =
        serde_json::from_slice(&merganser(&cluster, &["user", "add", "ada", "read:kept"]).await?)?;
    let checks = drivers.iter_mut().map(|driver| check_access(driver, &cluster, &added["token"]));
    report.add("access", named(join_all(checks).await));

    cluster.stop().await?;
    ensure!(report.failures.is_empty(), "\n{}", report.failures.join("\n"));
    Ok(())
}
