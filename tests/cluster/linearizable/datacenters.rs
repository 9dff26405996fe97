//! Checks the checked writes of keyspaces that have three copies in one datacenter and two in another.

use super::workload::Workload;
use super::{CHECKED_POLICIES, CHECKER, check, connect, replace_all_keys, run_phase};
use crate::{direct, eventually, executable, prepared::is_prepared};
use futures::future::{join, join_all};
use merganser_client::proto::{Copies, KeyspaceSettings};
use merganser_examples::{local::LocalCluster, wait_for_plugin};

/// Each phase leaves a majority connected, although not always in one datacenter.
const PHASES: [&[&str]; 8] = [
    &[],
    &["cut eu | us"],
    &["heal", "kill eu1", "kill eu2"],
    &["restart eu1", "restart eu2", "pause us1"],
    &["resume us1", "cut silently eu1 eu2 | eu3 us1 us2"],
    &["heal"],
    &["grow 6 eu"],
    &["shrink 5"],
];

#[tokio::test]
#[ignore = "exhaustive: runs six nodes through many faults"]
async fn exhaustive_checked_writes_are_linearizable_across_datacenters() {
    if !is_prepared(CHECKER, "tests/linearizability/check") {
        return;
    }
    let directory = tempfile::Builder::new().prefix("linearizable-").tempdir().unwrap().keep();
    println!("the histories and the nodes' directories are in {}", directory.display());
    let options = ["--datacenters", "eu=3,us=2", "--wan-delay", "10ms"];
    let mut cluster =
        LocalCluster::start_with(executable(), &directory.join("cluster"), &options).await.unwrap();
    let admin = direct(&cluster, &cluster.addresses()[0]).await.admin();
    let workloads = CHECKED_POLICIES.map(Workload::checked);
    let copies = [("eu", 3), ("us", 2)].map(|(datacenter, n)| Copies { datacenter: datacenter.into(), n });
    for Workload { keyspace, policy, .. } in &workloads {
        let settings =
            KeyspaceSettings { policy: (*policy).into(), copies: copies.to_vec(), ..Default::default() };
        eventually("it exists", async || Ok(admin.ensure_keyspace(keyspace, settings.clone()).await?)).await;
        wait_for_plugin(&admin, keyspace).await.unwrap();
    }

    let mut clients = Vec::new();
    for address in cluster.addresses() {
        clients.push(connect(&cluster, &[address]).await);
    }
    let running = workloads
        .iter()
        .flat_map(|workload| clients.iter().enumerate().map(|(number, client)| workload.run(number, client)));
    join(join_all(running), async {
        for commands in PHASES {
            run_phase(&mut cluster, &workloads, commands).await;
        }
        for workload in &workloads {
            workload.is_over.set(true);
        }
    })
    .await;
    replace_all_keys(&workloads, &clients[0]).await;
    cluster.stop().await.unwrap();

    for workload in &workloads {
        let accepted = check(workload, &directory).await;
        assert!(accepted.status.success(), "{accepted:?}");
    }
    std::fs::remove_dir_all(directory).unwrap();
}
