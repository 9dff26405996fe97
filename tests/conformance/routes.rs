//! Runs the table in `behaviors` through every route: the clients, HTTP and the command line. They share one
//! cluster and run at the same time, each cell on a key of its own.

use crate::{
    behaviors::{Cell, POLICIES, Policy, TABLE},
    cluster::{await_health, connect, executable},
    driver::{CLIENTS, Driver, Key, with},
    eventually, say,
    stateless::StatelessDriver,
};
use anyhow::{Result, ensure};
use futures::future::join_all;
use merganser_client::{Client, Error};
use merganser_examples::{local::LocalCluster, wait_for_plugin};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Returns a line for each cell that fails. In the long run, the routes take turns with each row's policies.
async fn run_table(driver: &mut Driver, turn: usize, connect: &Value, client: &Client) -> Result<String> {
    driver.ok(connect.clone()).await?;
    let route = driver.client;
    let mut failures = String::new();
    let chosen = std::env::var("MERGANSER_ROWS").unwrap_or_default();
    ensure!(TABLE.iter().any(|row| row.name.contains(&chosen)), "no row matches `{chosen}`");
    let runs_all_policies = merganser_long_tests::exhaustive() || !chosen.is_empty();
    for (row_index, row) in TABLE.iter().filter(|row| row.name.contains(&chosen)).enumerate() {
        let own_policy = row.policies[(row_index + turn) % row.policies.len()];
        for &policy in row.policies {
            if !runs_all_policies && policy != own_policy {
                continue;
            }
            let key = Key::new(policy.keyspace(), format!("{route} {}", row.name));
            let observer = client.keyspace(policy.keyspace());
            let mut cell = Cell { driver, policy, key, observer, client, connect };
            if let Err(error) = (row.check)(&mut cell).await {
                failures += &format!("{}, {route}, {policy:?}: {error:#}\n", row.name);
            }
        }
    }
    Ok(failures)
}

#[tokio::test]
#[ignore = "long: needs the clients in other languages"]
async fn behaviors_hold_on_all_routes() -> Result<()> {
    let mut drivers: Vec<Driver> = join_all(CLIENTS.map(Driver::start)).await.into_iter().flatten().collect();
    let cluster = LocalCluster::start(&executable()).await?;
    drivers.push(Driver::stateless("http", StatelessDriver::http(&cluster)?));
    drivers.push(Driver::stateless("cli", StatelessDriver::cli(&cluster)?));

    let builder = cluster.client()?.timeout(Duration::from_secs(60)).attempt_timeout(Duration::from_secs(20));
    let observer = builder.connect(cluster.addresses()).await?;
    let admin = observer.admin();
    for policy in POLICIES.iter().chain(&[Policy::MergeAtRead, Policy::Undecided]) {
        eventually(async || match admin.create_keyspace(policy.keyspace(), policy.settings()).await {
            Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        })
        .await?;
    }
    await_health(&cluster).await?;
    // Until a node has compiled the resolver, it forwards puts to another coordinator, and returns siblings.
    wait_for_plugin(&admin, Policy::Resolver.keyspace()).await?;
    for address in cluster.addresses() {
        let client = cluster.client()?.follow_topology(false).connect([address]).await?;
        let documents = client.keyspace(Policy::Resolver.keyspace());
        eventually(async || {
            same!(documents.get("health").await?.put("{}").await?.unvalidated, "");
            Ok(())
        })
        .await?;
    }

    let began = Instant::now();
    // A hedged read can send later writes to another node, and in `lww` only the first knows a request id.
    let connect = with(connect(&cluster), json!({"hedge": false}));
    let tables =
        drivers.iter_mut().enumerate().map(|(turn, driver)| run_table(driver, turn, &connect, &observer));
    let results = join_all(tables).await;
    say(&format!("conformance: the table of behaviors took {:.0?}", began.elapsed()));
    cluster.stop().await?;
    let failures = results.into_iter().collect::<Result<String>>()?;
    ensure!(failures.is_empty(), "\n{failures}");
    Ok(())
}
