//! Tests with a real Prometheus and a real cluster that the alerts in `ops/` fire when they should, and not
//! otherwise.
//!
//! Both tests need Debian's `prometheus` package. If it is missing, they print a note on standard error and
//! test nothing, unless `MERGANSER_PROMETHEUS=required` is set, as in CI.

use crate::{eventually, executable};
use anyhow::{Context as _, ensure};
use merganser_examples::local::LocalCluster;
use merganser_launcher::Port;
use serde_json::Value;
use std::{collections::BTreeSet, io::Write as _, path::Path, process::Stdio};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
};

const OPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../ops");

/// Returns whether the program is installed.
async fn has(program: &str) -> bool {
    let asked = Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    if asked.await.is_ok_and(|status| status.success()) {
        return true;
    }
    let said = format!(
        "no `{program}`: the alerts are not tested; apt-get install --no-install-recommends prometheus"
    );
    assert!(std::env::var_os("MERGANSER_PROMETHEUS").is_none(), "{said}");
    // Write to stderr directly, because captured output is shown only for failed tests.
    let _ = writeln!(std::io::stderr(), "{said}");
    false
}

#[tokio::test]
#[ignore = "exhaustive: evaluates days of metrics, and needs Prometheus"]
async fn exhaustive_recorded_outages_raise_their_alert_and_no_other() {
    if !has("promtool").await {
        return;
    }
    for arguments in [["check", "rules", "alarms.yaml"], ["test", "rules", "alarms_test.yaml"]] {
        let output = Command::new("promtool").args(arguments).current_dir(OPS).output().await.unwrap();
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{said}");
    }
}

#[tokio::test]
#[ignore = "long: needs Prometheus"]
async fn a_killed_node_raises_its_alert_and_no_other() {
    if !has("prometheus").await {
        return;
    }
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let targets: Vec<&str> = cluster.nodes().iter().map(|node| node.admin.as_str()).collect();
    let (address, _prometheus) = prometheus(directory.path(), &targets).await;

    let query = "/api/v1/query?query=count(merganser_ready==1)";
    eventually("all nodes are read", async || {
        let reply = ask(&address, query).await?;
        let count = reply["data"]["result"][0]["value"][1].as_str().map(str::to_owned);
        ensure!(count.as_deref() == Some("3"), "{reply}");
        // Until the first scrape has been evaluated, the alert for a cluster without nodes is pending.
        let alerts = alerts(&address).await?;
        ensure!(alerts.is_empty(), "{alerts:?}");
        Ok(())
    })
    .await;

    let name = cluster.nodes()[2].name.clone();
    cluster.console(&format!("kill {name}")).await.unwrap();
    eventually("the alert fires", async || {
        let expected = BTreeSet::from([("MerganserNodeDown".to_owned(), name.clone())]);
        // One slow scrape can make another alert pending, but must not make it fire.
        let firing = alerts_in(&address, &["firing"]).await?;
        assert!(firing.is_subset(&expected), "{firing:?}");
        let alerts = alerts(&address).await?;
        ensure!(alerts == expected, "{alerts:?}");
        Ok(())
    })
    .await;
    cluster.console(&format!("restart {name}")).await.unwrap();
    eventually("the alert resolves", async || {
        let alerts = alerts(&address).await?;
        ensure!(alerts.is_empty(), "{alerts:?}");
        Ok(())
    })
    .await;
    cluster.stop().await.unwrap();
}

/// Starts Prometheus, and returns its address and its process, which is killed on drop.
async fn prometheus(directory: &Path, targets: &[&str]) -> (String, Child) {
    let config = serde_json::json!({
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [format!("{OPS}/alarms.yaml")],
        "scrape_configs": [{"job_name": "merganser", "static_configs": [{"targets": targets}]}],
    });
    // JSON is YAML.
    std::fs::write(directory.join("prometheus.yaml"), config.to_string()).unwrap();
    let free = Port::any().unwrap().leak().to_string();
    let child = Command::new("prometheus")
        .arg(format!("--config.file={}", directory.join("prometheus.yaml").display()))
        .arg(format!("--storage.tsdb.path={}", directory.join("data").display()))
        .arg(format!("--web.listen-address={free}"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    (free, child)
}

/// Returns the pending and firing alerts, each with the member that it is about.
async fn alerts(address: &str) -> anyhow::Result<BTreeSet<(String, String)>> {
    alerts_in(address, &["pending", "firing"]).await
}

async fn alerts_in(address: &str, states: &[&str]) -> anyhow::Result<BTreeSet<(String, String)>> {
    let reply = ask(address, "/api/v1/alerts").await?;
    let alerts = reply["data"]["alerts"].as_array().context("the reply has no list of alerts")?;
    let label = |alert: &Value, name: &str| alert["labels"][name].as_str().unwrap_or_default().to_owned();
    // Ignore how full the test machine's disk is.
    let of_cluster = alerts.iter().filter(|alert| alert["labels"]["alertname"] != "MerganserDiskFilling");
    let selected = of_cluster.filter(|alert| states.iter().any(|state| alert["state"] == *state));
    Ok(selected.map(|alert| (label(alert, "alertname"), label(alert, "member"))).collect())
}

async fn ask(address: &str, path: &str) -> anyhow::Result<Value> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await?;
    let (_, body) = reply.split_once("\r\n\r\n").context("the reply has no end of headers")?;
    serde_json::from_str(body).with_context(|| reply.clone())
}
