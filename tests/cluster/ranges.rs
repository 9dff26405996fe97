//! Tests that a partition is scanned in order, in both directions and in pages, while a node is down, and
//! that counts match the data.

use crate::{direct, eventually, executable, merganser, text};
use anyhow::ensure;
use futures::TryStreamExt as _;
use merganser_client::{Bare, Entry, Quorum, key, key_parts};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use std::fmt::Write as _;

const ORDERS: usize = 2_500;

fn sort(number: usize) -> String {
    format!("{number:05}")
}

fn sorts(entries: &[Entry]) -> Vec<String> {
    entries.iter().map(|entry| String::from_utf8_lossy(key_parts(entry.key()).1).into_owned()).collect()
}

#[tokio::test]
#[ignore = "long: writes many keys to a real cluster"]
async fn a_partition_is_read_in_order_while_a_node_is_away() {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let nodes = cluster.addresses();
    let client = direct(&cluster, &nodes[0]).await;
    ensure_keyspace(&client.admin(), "orders", "siblings").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let lines = dir.path().join("lines");
    let mut text_of_lines = String::new();
    for number in (0..ORDERS).rev() {
        let value = format!("order {number} {}", "x".repeat(number % 900));
        let line = serde_json::json!({ "op": "put", "key": "ada", "sort": sort(number), "value": value, "blind": true });
        writeln!(text_of_lines, "{line}").unwrap();
    }
    std::fs::write(&lines, text_of_lines).unwrap();
    let file = lines.to_str().unwrap();
    let outcomes = text(&merganser(&cluster, &nodes, &["batch", "orders", "--file", file]).await);
    assert_eq!(outcomes.lines().filter(|line| line.contains("\"dot\"")).count(), ORDERS);

    cluster.console("kill c").await.unwrap();
    let orders = client.keyspace("orders").with_read(Quorum::Majority);
    let (all, backwards) = eventually("two of three answer", async || {
        let all: Vec<Entry> = orders.scan_partition("ada").entries().try_collect().await?;
        let last = orders.scan_partition("ada").backwards().page_limit(700).entries();
        Ok((all, last.try_collect::<Vec<Entry>>().await?))
    })
    .await;
    let expected: Vec<String> = (0..ORDERS).map(sort).collect();
    assert_eq!(sorts(&all), expected);
    assert_eq!(sorts(&backwards), expected.iter().rev().cloned().collect::<Vec<_>>());
    assert!(all.iter().zip(0..).all(|(entry, number)| {
        let value = entry.value().unwrap().unwrap();
        value.starts_with(format!("order {number} ").as_bytes())
    }));
    let some = ["scan", "orders", "ada", "--from", "00010", "--to", "00013", "--backwards"];
    let some = text(&merganser(&cluster, &nodes[..2], &some).await);
    let shown: Vec<&str> = some.lines().map(|line| line.split('\t').next().unwrap()).collect();
    assert_eq!(shown, ["ada --sort 00012", "ada --sort 00011", "ada --sort 00010"]);

    // An entry from a scan can be written with its context, and a second version counts as a conflict.
    let mut first = all.into_iter().next().unwrap();
    let changed = first.put("changed").await.unwrap();
    assert_eq!(changed.durability, Some(merganser_client::proto::Durability::Sync));
    let dot = changed.dot.unwrap().to_string();
    let outcome = ["outcome", "orders", "ada", "--sort", "00000", "--of", &dot];
    assert!(text(&merganser(&cluster, &nodes[..2], &outcome).await).contains("still current"));
    let listed = text(&merganser(&cluster, &nodes[..2], &["keys", "orders", "--parallel", "7"]).await);
    assert_eq!(listed.lines().count(), ORDERS);
    orders.put_blind(key("ada", sort(1)).unwrap(), "beside").await.unwrap();
    let page = orders.scan_partition("ada").page_limit(3).page_of_values(None).await.unwrap();
    let [_, Ok(Bare::Entry(conflict)), Ok(Bare::Value { key: third, value })] = &page.items[..] else {
        panic!("{page:?}")
    };
    assert_eq!(
        (conflict.siblings().len(), key_parts(third).1, &value[..]),
        (2, &b"00002"[..], &b"order 2 xx"[..])
    );
    let counted = text(&merganser(&cluster, &nodes[..2], &["count", "orders", "ada", "--exact"]).await);
    assert!(
        counted.starts_with(&format!("{ORDERS} keys")) && counted.contains("1 keys are in conflict"),
        "{counted}"
    );
    for count in [&["count", "orders"][..], &["count", "orders", "ada"]] {
        let kept = text(&merganser(&cluster, &nodes[..2], count).await);
        assert!(kept.starts_with(&format!("about {ORDERS} keys")), "{kept}");
    }
    assert_eq!(orders.get(key("ada", sort(0)).unwrap()).await.unwrap().value().unwrap().unwrap(), "changed");

    cluster.console("restart c").await.unwrap();
    let own = direct(&cluster, &nodes[2]).await.keyspace("orders").with_read(Quorum::One);
    eventually("the node that was away shows the same", async || {
        let all: Vec<Entry> = own.scan_partition("ada").entries().try_collect().await?;
        ensure!(sorts(&all) == expected && all[0].value()?.is_some_and(|value| value == "changed"));
        Ok(())
    })
    .await;
    cluster.stop().await.unwrap();
}
