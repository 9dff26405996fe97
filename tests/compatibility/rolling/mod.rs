//! Upgrades a cluster of the last release's own program node by node, as `docs/compatibility.md` describes.
//!
//! Clients write to a keyspace of each built-in policy all the time. No write may fail, and at the end each keyspace
//! must hold exactly what was written.

mod ledger;
mod nodes;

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
/// Until the finalization, an abandoned attempt can take effect beside its retry, so a slow node is awaited.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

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
    let client =
        Client::builder().timeout(CLIENT_TIMEOUT).attempt_timeout(ATTEMPT_TIMEOUT).attempts_max(u32::MAX);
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
    for (policy, _) in ledger::POLICIES {
        nodes.command(current, &["keyspace", "set", &ledger::keyspace(policy), "--policy", policy]).await;
    }
    ledger.await_progress("current plugins").await;
    ledger.finish().await;
}
