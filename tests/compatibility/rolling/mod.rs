//! Upgrades a cluster of the last release's own program node by node, as `docs/compatibility.md` describes.
//!
//! Clients write to a keyspace of each built-in policy all the time. No write may fail, and at the end each keyspace
//! must hold exactly what was written.

mod ledger;
mod nodes;

use crate::data::DATA;
use crate::fixture::{Cluster, files};
use crate::release::{program, repository};
use ledger::Ledger;
use merganser_client::Client;
use nodes::Nodes;
use std::{
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

/// Allows for a busy machine on which a node is compiling its plugins.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);

fn build_release() -> PathBuf {
    let mut script = Command::new(repository().join("tests/compatibility/build-release"));
    let output = script.stderr(Stdio::inherit()).output().unwrap();
    assert!(output.status.success(), "the last release could not be built");
    String::from_utf8(output.stdout).unwrap().trim_end().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "exhaustive: builds the last release"]
async fn exhaustive_rolling_upgrade_keeps_every_write() {
    let (released, current) = (&*build_release(), program());
    let mut nodes = Nodes::start(released).await;
    for (policy, _) in ledger::POLICIES {
        nodes.command(released, &["keyspace", "create", &ledger::keyspace(policy), "--policy", policy]).await;
    }
    let client = Client::builder().timeout(CLIENT_TIMEOUT).attempts_max(u32::MAX);
    let client = client.connect(nodes.addresses()).await.unwrap();
    let mut ledger = Ledger::start(&client).await;
    ledger.await_progress("the release").await;

    // The first node goes back once, which is allowed until the finalization.
    for (node, program) in [(0, current), (1, current), (0, released), (2, current), (0, current)] {
        nodes.drain_and_stop(node).await;
        ledger.await_progress(&format!("node {node} is stopped")).await;
        nodes.restart(node, program).await;
        ledger.await_progress(&format!("node {node} runs {}", program.display())).await;
    }

    nodes.command(current, &["cluster", "status"]).await;
    nodes.command(current, &["cluster", "finalize"]).await;
    ledger.await_progress("finalized").await;
    ledger.finish().await;
}

#[test]
#[ignore = "exhaustive: builds the last release"]
fn exhaustive_roll_from_an_unfinalized_cluster_is_refused() {
    let mut cluster = Cluster::unpack("0.1.3", DATA);
    cluster.program = build_release();
    (1..3).for_each(|node| cluster.start_node(node));
    cluster.wait_for_log(1, "link_up");

    cluster.program = program().into();
    let dir = cluster.dir.path().join("a");
    let before = files(&dir);
    let output = cluster.serve(0).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("stop all nodes"), "{output:?}");
    assert!(!output.status.success() && files(&dir) == before);

    cluster.kill();
    cluster.start();
    cluster.expect_recorded_answers("answers", 50);
}
