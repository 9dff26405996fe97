//! Backs up five nodes under load while one is killed, to a directory and to S3, and restores into three.

use super::seaweed::Seaweed;
use super::{Site, count, files, result, values};
use crate::eventually;
use anyhow::{anyhow, ensure};
use merganser_client::{Client, Strictness};
use std::cell::Cell;
use std::time::Duration;

const S3: &str = "s3://shop/nightly";
/// The keyspaces whose keys are put and deleted. `uploaded` is a resolver that a new cluster lacks.
const POLICIES: [&str; 3] = ["siblings", "lww", "uploaded"];
/// Each round deletes the key that was put this many rounds before, if its number is even.
const LAG: u64 = 10;

fn value(round: u64) -> String {
    format!(r#"{{"milk":{}}}"#, round + 1)
}

/// Writes to every keyspace, round after round. `rounds` counts those that are acknowledged.
async fn keep_writing(client: &Client, rounds: &Cell<u64>) {
    let keyspace = |name| client.keyspace(name).with_strictness(Strictness::Strict);
    let mut ticks = tokio::time::interval(Duration::from_millis(60));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let round = rounds.get();
        for keys in POLICIES.map(keyspace) {
            keys.put_blind(round.to_string(), value(round)).await.unwrap();
            if round >= LAG && round.is_multiple_of(2) {
                keys.get_siblings((round - LAG).to_string()).await.unwrap().delete().await.unwrap();
            }
        }
        keyspace("pn-counter").apply("rounds", "+1").await.unwrap();
        rounds.set(round + 1);
        ticks.tick().await;
    }
}

/// Checks keyspaces from a backup that began after `before` rounds and ended during round `after`.
async fn check(client: &Client, before: u64, after: u64) {
    for keys in POLICIES.map(|name| client.keyspace(name)) {
        let check_round = async |round: u64| {
            let (found, is_deleted) = (values(&keys, round.to_string()).await, round.is_multiple_of(2));
            if is_deleted && round + LAG < before {
                assert!(found.is_empty(), "{round} is back in {}", keys.name());
            } else if !is_deleted || round + LAG > after {
                assert_eq!(found, [value(round).into_bytes()], "{round} in {}", keys.name());
            }
        };
        futures::future::join_all((0..before).map(&check_round)).await;
    }
    let counters = client.keyspace("pn-counter");
    let restored = count(&counters, "rounds").await;
    assert!((before..=after + 1).contains(&restored), "{restored} of {before} to {after}");
    for _ in 0..10 {
        counters.apply("rounds", "+1").await.unwrap();
    }
    assert_eq!(count(&counters, "rounds").await, restored + 10);
}

/// Takes the first backup to S3 while the server is killed and returns.
async fn back_up_through_an_outage(site: &mut Site, server: &mut Seaweed) {
    server.create_bucket().await;
    site.environment.extend(server.environment());
    site.environment.push(("AWS_SECRET_ACCESS_KEY", "wrong".into()));
    site.fails(&format!("backup create {S3}"), "backup_credentials", "refused the credentials").await;
    site.environment.pop();
    let mut backup = site.spawn(&format!("backup create {S3} --mb-per-s 1"));
    eventually("an upload", async || (server.stored_bytes() > 64 << 10).then_some(()).ok_or(anyhow!("none")))
        .await;
    server.kill().await;
    site.fails(&format!("backup list {S3}"), "backup_store", "refused").await;
    assert!(backup.try_wait().unwrap().is_none(), "the backup waits for the server");
    server.start();
    result(backup).await;
}

#[tokio::test]
#[ignore = "exhaustive: backs up five nodes under load, and needs SeaweedFS"]
async fn exhaustive_backups_under_load_hold_every_acknowledged_write() {
    let mut server = Seaweed::new();
    let mut site = Site::start(5).await;
    let module = &include_bytes!("../../../plugins/artifacts/template-cart.wasm")[..];
    site.client.admin().upload_plugin("uploaded", module, |_| {}).await.unwrap();
    for policy in POLICIES.iter().chain(&["pn-counter"]) {
        site.run(&format!("keyspace create {policy} --policy {policy}")).await;
    }
    site.add_bulk().await;
    let locations = Vec::from_iter(["saved"].into_iter().chain(server.is_some().then_some(S3)));
    let (client, rounds) = (site.client.clone(), Cell::new(0));
    let more_rounds = async || {
        let wanted = rounds.get() + LAG;
        eventually("more writes", async || {
            ensure!(rounds.get() >= wanted);
            Ok(rounds.get())
        })
        .await
    };
    let backups = async {
        let mut before = more_rounds().await;
        if let Some(server) = &mut server {
            back_up_through_an_outage(&mut site, server).await;
        }
        let backup = site.spawn("backup create saved --mb-per-s 1");
        eventually("an upload", async || files(&site.path("saved/data")).pop().ok_or(anyhow!("none"))).await;
        site.cluster.console("kill e").await.unwrap();
        assert_eq!(result(backup).await["keyspaces"][4]["replicas_read"], 2);
        for id in [2, 3] {
            before = more_rounds().await;
            for backup in
                Vec::from_iter(locations.iter().map(|at| site.spawn(&format!("backup create {at}"))))
            {
                let backup = result(backup).await;
                assert!(
                    backup["id"] == id && backup["uploaded_bytes"].as_u64().unwrap() < 1 << 20,
                    "{backup}"
                );
            }
        }
        before
    };
    let before = tokio::select! {
        before = backups => before,
        () = keep_writing(&client, &rounds) => unreachable!("the writer never ends"),
    };

    let mut target = Site::start(3).await;
    std::fs::rename(site.path("saved"), target.path("saved")).unwrap();
    site.cluster.stop().await.unwrap();
    target.environment.extend(server.iter().flat_map(Seaweed::environment));
    for location in locations {
        target.run(&format!("backup prune {location} --keep 1")).await;
        target.run(&format!("backup verify {location}")).await;
        let restored = target.run(&format!("backup restore {location}")).await;
        check(&target.client, before, rounds.get()).await;
        for keyspace in restored["keyspaces"].as_array().unwrap() {
            target
                .client
                .admin()
                .drop_keyspace(keyspace["name"].as_str().unwrap(), Duration::ZERO)
                .await
                .unwrap();
        }
    }
}
