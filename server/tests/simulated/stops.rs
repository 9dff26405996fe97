//! Tests of graceful stops and power failures under load.

use super::{NAMES, elapsed, pass, run_scenario};
use merganser_client::{Client, Quorum};
use std::time::Duration;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// Puts unique values one after another until `until`, and returns those that were acknowledged.
async fn put_until(until: Duration, number: usize, client: Client) -> anyhow::Result<Vec<String>> {
    let keys = client.keyspace("k");
    let mut acknowledged = Vec::new();
    while elapsed() < until {
        let value = format!("{number}-{}", acknowledged.len());
        keys.put_blind(format!("key-{value}"), value.clone()).await?;
        acknowledged.push(value);
        pass(Duration::from_millis(20)).await;
    }
    Ok(acknowledged)
}

async fn are_there(client: &Client, values: &[String]) -> anyhow::Result<()> {
    let keys = client.keyspace("k").with_read(Quorum::All);
    for value in values {
        let entry = keys.get(format!("key-{value}")).await?;
        assert_eq!(entry.value()?.map(|found| found.as_ref()), Some(value.as_bytes()));
    }
    Ok(())
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_graceful_stop_causes_no_client_errors() {
    run_scenario(
        21,
        |_| {},
        async |world| {
            let mut health = HealthClient::new(world.channel("a").await?);
            let kv = HealthCheckRequest { service: "merganser.v1.Kv".into() };
            let mut watched = health.watch(kv).await?.into_inner();
            let first = watched.message().await?.map(|reply| reply.status());
            assert_eq!(first, Some(ServingStatus::Serving));
            let before = world.status("a").await?.incarnation;

            let until = elapsed() + Duration::from_secs(6);
            let mut busy = Vec::new();
            for number in 1..=4 {
                let client = world
                    .client(number as u64)
                    .pipelined(number % 2 == 0)
                    .connect(NAMES.map(super::address))
                    .await?;
                busy.push(tokio::spawn(put_until(until, number, client)));
            }
            pass(Duration::from_secs(2)).await;
            world.stop("a");
            let health_status = watched.message().await?.map(|reply| reply.status());
            assert_eq!(
                health_status,
                Some(ServingStatus::NotServing),
                "load balancers are notified before any request is rejected"
            );
            let mut acknowledged = Vec::new();
            for client in busy {
                acknowledged.extend(client.await??);
            }
            assert!(acknowledged.len() > 400, "{}", acknowledged.len());

            world.start("a");
            pass(Duration::from_millis(100)).await;
            world.linked(&NAMES).await?;
            assert_eq!(world.status("a").await?.incarnation, before, "the node shut down cleanly");
            are_there(&world.connect(5).await?, &acknowledged).await
        },
    );
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_stop_leaves_no_pipelined_write_uncertain() {
    run_scenario(
        21,
        |_| {},
        async |world| {
            let builder = world.client(1).pipelined(true).follow_topology(false).attempts_max(1);
            let client = builder.connect([super::address("a")]).await?;
            let mut writers = Vec::new();
            for number in 0..8 {
                let keys = client.keyspace("k");
                writers.push(tokio::spawn(async move {
                    loop {
                        if let Err(error) = keys.put_blind(format!("key-{number}"), "value").await {
                            return error.code();
                        }
                    }
                }));
            }
            pass(Duration::from_millis(200)).await;
            world.stop("a");
            for writer in writers {
                assert_eq!(writer.await?, "not_serving");
            }
            Ok(())
        },
    );
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_node_that_lost_power_comes_back_and_nothing_acknowledged_is_lost() {
    run_scenario(
        22,
        |_| {},
        async |world| {
            let until = elapsed() + Duration::from_secs(12);
            let mut acknowledged = Vec::new();
            let mut busy = Vec::new();
            for number in 1..=3 {
                busy.push(tokio::spawn(put_until(until, number, world.connect(number as u64).await?)));
            }
            for name in NAMES {
                pass(Duration::from_secs(1)).await;
                world.lose_power(name);
                pass(Duration::from_secs(1)).await;
                world.start(name);
                pass(Duration::from_millis(100)).await;
                world.linked(&NAMES).await?;
            }
            for client in busy {
                acknowledged.extend(client.await??);
            }
            assert!(acknowledged.len() > 300, "{}", acknowledged.len());
            are_there(&world.connect(5).await?, &acknowledged).await
        },
    );
}
