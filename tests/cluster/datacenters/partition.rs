//! Tests that two datacenters edit the same documents and counters through a network partition, and converge.
//!
//! `MERGANSER_PARTITION_SECONDS` sets the length of the partition.

use super::create_ready;
use crate::{direct, eventually, executable};
use anyhow::{Context as _, ensure};
use futures::future::join_all;
use merganser_client::{Client, Error, Level};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};
use tokio::time::{MissedTickBehavior, interval};

/// The number of documents, and of counters.
const KEYS: usize = 4;
const WRITERS: [&str; 4] = ["eu-ada", "eu-ben", "us-cleo", "us-dan"];
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// What the acknowledged writes add up to.
struct Expected {
    documents: RefCell<Vec<Value>>,
    counters: [Cell<i64>; KEYS],
    /// How many rounds each writer has finished.
    rounds: [Cell<usize>; WRITERS.len()],
}

/// Makes a writer's nth edit of a document. Each adds a field and changes one, and every third removes one.
fn edit(document: &mut Value, writer: &str, n: usize) {
    document["latest"][writer] = n.into();
    let fields = document.as_object_mut().unwrap();
    assert_eq!(fields.insert(format!("{writer}-{n}"), n.into()), None);
    if n % 3 == 2 {
        assert_eq!(fields.remove(&format!("{writer}-{}", n - 2)), Some((n - 2).into()), "an edit was lost");
    }
}

/// Repeats a request that had no effect because a plugin was too slow, as it can be on a busy machine.
async fn patiently<T>(request: impl AsyncFn() -> Result<T, Error>) -> T {
    eventually("the plugin answers", async || match request().await {
        Err(Error::Unresolved { reason }) if reason.contains("in time") => {
            println!("repeating a request: {reason}");
            Err(anyhow::Error::msg(reason))
        }
        result => Ok(result.unwrap()),
    })
    .await
}

/// Edits a document and changes a counter in each round. No request may fail.
async fn keep_writing(client: &Client, writer: usize, expected: &Expected, is_over: &Cell<bool>) {
    let [documents, counters] = ["documents", "counters"].map(|name| {
        client.keyspace(name).with_read_level(Level::LocalQuorum).with_write_level(Level::LocalQuorum)
    });
    let mut ticks = interval(ROUND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !is_over.get() {
        let round = expected.rounds[writer].get();
        let (key, n) = (round % KEYS, round / KEYS);
        let mut entry = patiently(async || {
            let entry = documents.get(key.to_string()).await?;
            entry.value()?;
            Ok(entry)
        })
        .await;
        let mut document = serde_json::from_slice(entry.value().unwrap().unwrap()).unwrap();
        edit(&mut document, WRITERS[writer], n);
        entry.put(document.to_string()).await.unwrap();
        edit(&mut expected.documents.borrow_mut()[key], WRITERS[writer], n);

        let step: i64 = rand::random_range(-20..100);
        patiently(async || counters.apply(key.to_string(), format!("{step:+}")).await).await;
        expected.counters[key].update(|total| total + step);
        expected.rounds[writer].set(round + 1);
        ticks.tick().await;
    }
}

/// Waits until every writer has written to every key again.
async fn all_write(expected: &Expected) {
    let before = expected.rounds.each_ref().map(Cell::get);
    eventually("every writer makes progress", async || {
        ensure!(expected.rounds.iter().zip(before).all(|(now, before)| now.get() > before + KEYS));
        Ok(())
    })
    .await;
}

/// Checks one node's own copies. A read of one replica repairs nothing.
async fn check(node: &Client, name: &str, expected: &Expected) -> anyhow::Result<()> {
    let [documents, counters] =
        ["documents", "counters"].map(|name| node.keyspace(name).with_read_level(Level::LocalOne));
    for key in 0..KEYS {
        let entry = documents.get(key.to_string()).await?;
        let counter = counters.query(key.to_string(), "").await?;
        ensure!(entry.acks().replicas == [name] && counter.acks.replicas == [name], "another node answered");
        let document: Value = serde_json::from_slice(entry.value()?.context("a document is missing")?)?;
        let wanted = &expected.documents.borrow()[key];
        ensure!(document == *wanted, "{name} has {document}, not {wanted}");
        let (total, wanted) = (std::str::from_utf8(&counter.result)?, expected.counters[key].get());
        ensure!(total == wanted.to_string(), "{name} counts {total}, not {wanted}");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn edits_and_counts_from_both_sides_of_a_partition_reach_all_six_nodes() {
    let seconds = std::env::var("MERGANSER_PARTITION_SECONDS")
        .map_or(8, |text| text.parse().expect("MERGANSER_PARTITION_SECONDS must be a whole number"));
    let dir = tempfile::tempdir().unwrap();
    let options = ["--datacenters", "eu=3,us=3", "--wan-delay", "80ms"];
    let mut cluster = LocalCluster::start_with(executable(), dir.path(), &options).await.unwrap();
    let addresses = cluster.addresses();
    let connect = async |seeds: &[String]| {
        let builder = cluster.client().unwrap().timeout(Duration::from_secs(60)).attempts_max(u32::MAX);
        builder.connect(seeds).await.unwrap()
    };
    let sides = [connect(&addresses[..3]).await, connect(&addresses[3..]).await];
    create_ready(&sides[0].admin(), "documents", "json-merge").await;
    create_ready(&sides[0].admin(), "counters", "pn-counter").await;
    let original = json!({"latest": {}});
    let everywhere = sides[0].keyspace("documents").with_write_level(Level::All);
    for key in 0..KEYS {
        everywhere.put_blind(key.to_string(), original.to_string()).await.unwrap();
    }

    let expected = &Expected {
        documents: RefCell::new(vec![original; KEYS]),
        counters: Default::default(),
        rounds: Default::default(),
    };
    let is_over = &Cell::new(false);
    let writers =
        (0..WRITERS.len()).map(|writer| keep_writing(&sides[writer / 2], writer, expected, is_over));
    let partition = async {
        all_write(expected).await;
        cluster.console("cut silently eu | us").await.unwrap();
        let ends = Instant::now() + Duration::from_secs(seconds);
        for (side, key) in sides.iter().zip(["from-eu", "from-us"]) {
            side.keyspace("documents").put_blind(key, "{}").await.unwrap();
        }
        let each = everywhere.with_write_level(Level::EachQuorum).with_timeout(Duration::from_secs(2));
        let refused = eventually("the put is sent within its timeout", async || {
            match each.put_blind("refused", "{}").await {
                Err(error @ Error::Unavailable { .. }) => Err(error.into()),
                other => Ok(other),
            }
        });
        match refused.await {
            Err(Error::NotEnoughReplicas { .. } | Error::Uncertain(_)) => {}
            other => panic!("EACH_QUORUM needs both datacenters: {other:?}"),
        }
        all_write(expected).await;
        while Instant::now() < ends {
            all_write(expected).await;
        }
        for (side, key) in sides.iter().zip(["from-us", "from-eu"]) {
            let entry = side.keyspace("documents").get(key).await.unwrap();
            assert_eq!(entry.value().unwrap(), None, "a write crossed the partition");
        }
        cluster.console("heal").await.unwrap();
        let healed = Instant::now();
        // The writers go on until both sides have edited merged documents.
        eventually("the datacenters are connected", async || Ok(each.put_blind("accepted", "{}").await?))
            .await;
        all_write(expected).await;
        is_over.set(true);
        healed
    };
    let (_, healed) = tokio::join!(join_all(writers), partition);

    for node in cluster.nodes() {
        let client = direct(&cluster, &node.client).await;
        eventually("the node has every write", async || check(&client, &node.name, expected).await).await;
    }
    let rounds: usize = expected.rounds.iter().map(Cell::get).sum();
    println!("{rounds} edits and as many counter operations; equal {:.1?} after healing", healed.elapsed());
    cluster.stop().await.unwrap();
}
