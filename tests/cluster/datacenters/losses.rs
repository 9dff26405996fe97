//! Loses a datacenter during a change of copies, and goes on by following only the program's messages.

use crate::eventually;
use crate::members::{Operator, free_address};
use anyhow::ensure;
use futures::future::try_join_all;
use merganser_client::{Keyspace, Level, Strictness, proto::KeyspaceSettings};
use std::process::Stdio;

const KEYS: usize = 20;

async fn reads_all(keys: &Keyspace) {
    for key in (0..KEYS).map(|key| key.to_string()) {
        let entry = eventually("the key is served", async || Ok(keys.get(&key).await?)).await;
        assert_eq!(entry.value().unwrap().map(|value| &value[..]), Some(key.as_bytes()));
    }
}

/// Runs a command whether or not it succeeds, and returns all that it printed.
async fn printed(operator: &Operator<'_>, words: &str) -> String {
    let output = operator.command(words).stdin(Stdio::null()).output().await.unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Repeats a command until it prints `wanted`, and returns that output.
async fn until_it_says(operator: &Operator<'_>, words: &str, wanted: &str) -> String {
    let said = eventually(wanted, async || {
        let said = printed(operator, words).await;
        ensure!(said.contains(wanted), "{said}");
        Ok(said)
    });
    let said = said.await;
    println!("$ merganser {words}\n{said}");
    said
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn losing_the_destination_keeps_the_keys() {
    let dir = tempfile::tempdir().unwrap();
    let operator = &Operator { dir: dir.path(), node: free_address() };
    let _founder = operator.serve(&format!("--address {}", operator.node));
    let connect = async || Ok(operator.client()?.follow_topology(false).connect([&operator.node]).await?);
    let client = eventually("the founder serves", connect).await;
    let _second = operator.join("b").await;
    let mut us = operator.join_with("us1", "--datacenter us").await;
    operator.run(&format!("{} --wait", operator.preview("").await)).await;
    operator.run("keyspace create k --policy siblings --copies default=2,us=1").await;
    operator.run("keyspace create far --policy siblings --copies us=1").await;
    let keys = client.keyspace("k").with_strictness(Strictness::Strict).with_write_level(Level::All);
    for key in (0..KEYS).map(|key| key.to_string()) {
        eventually("the key is written", async || Ok(keys.put_blind(&key, key.clone()).await?)).await;
    }

    us.kill().await.unwrap();
    until_it_says(operator, "cluster preview --copies k:us=1", "UNREACHABLE: us1").await;
    for command in ["truncate far --yes far", "drop far --yes far"] {
        let refusal = printed(operator, &format!("keyspace {command}")).await;
        assert!(refusal.contains("us1 cannot be reached") && refusal.contains("--force"), "{refusal}");
    }
    let truncated = printed(operator, "keyspace truncate far --yes far --force").await;
    assert!(truncated.contains("far is truncated"), "{truncated}");
    operator.run("keyspace drop far --yes far --force").await;
    operator.run("keyspace restore far").await;
    operator.run(&operator.preview("--copies k:us=1").await).await;
    let preview = until_it_says(operator, "cluster preview --lose-datacenter us", "next: ").await;
    for wanted in ["change is ABORTED", "DATA LOSS in far: for up to 100.0 %", "any write to far, k that"] {
        assert!(preview.contains(wanted), "{preview}");
    }
    assert!(!preview.contains("DATA LOSS in k"), "{preview}");
    operator.run(&operator.preview("--lose-datacenter us").await).await;
    reads_all(&keys).await;

    // The end of the aborted change would outdate a preview.
    until_it_says(operator, "cluster status", "was aborted after").await;
    let advice = "or run `merganser cluster preview ";
    let status = until_it_says(operator, "cluster status", advice).await;
    let flags = status.split_once(advice).unwrap().1.split_once('`').unwrap().0;
    assert_eq!(flags, "--copies far:default=1 --copies k:default=2 --leave us1");
    operator.run(&format!("{} --wait", operator.preview(flags).await)).await;
    reads_all(&keys.clone().with_read_level(Level::All)).await;
    client.keyspace("far").put_blind("again", "served").await.unwrap();

    // The lost node returns, learns that it has left, and is refused from then on.
    for wanted in ["keep its directory", "keep the directory"] {
        until_it_says(operator, "serve --name us1", wanted).await;
    }
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn a_loss_between_two_steps_is_explained() {
    let dir = tempfile::tempdir().unwrap();
    let operator = &Operator { dir: dir.path(), node: free_address() };
    let _founder = operator.serve(&format!("--address {}", operator.node));
    let connect = async || Ok(operator.client()?.follow_topology(false).connect([&operator.node]).await?);
    let client = eventually("the founder serves", connect).await;
    let _others = [operator.join("b").await, operator.join("c").await];
    let mut us = Vec::new();
    for name in ["us1", "us2"] {
        us.push(operator.join_with(name, "--datacenter us").await);
    }
    operator.run(&format!("{} --wait", operator.preview("").await)).await;
    operator.run("keyspace create k --policy siblings --copies us=2").await;

    for node in &mut us {
        node.kill().await.unwrap();
    }
    operator.run(&operator.preview("--copies k:default=2,us=2").await).await;
    let preview = until_it_says(operator, "cluster preview --lose-datacenter us", "next: ").await;
    for wanted in
        ["change GOES ON", "will not start (copies k:default=2,us=2; step 2 of 2)", "for up to 100.0 %"]
    {
        assert!(preview.contains(wanted), "{preview}");
    }
    let row = preview.lines().find(|line| line.trim_start().starts_with("us1")).unwrap();
    assert_eq!(Vec::from_iter(row.split_whitespace())[..5], ["us1", "100.0", "%", "0.0", "%"]);
    operator.run(&operator.preview("--lose-datacenter us").await).await;

    let flags = "--copies k:default=2 --leave us1 --leave us2";
    until_it_says(operator, "cluster status", flags).await;
    until_it_says(operator, "doctor", "k has only one copy").await;
    operator.run(&format!("{} --wait", operator.preview(flags).await)).await;
    let status = until_it_says(operator, "cluster status", "was lost when the change was due").await;
    assert!(!status.contains("is lost"), "{status}");
    assert!(!printed(operator, "doctor").await.contains("one copy"));
    client.keyspace("k").with_write_level(Level::All).put_blind("again", "served").await.unwrap();
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn many_keyspaces_leave_in_several_changes() {
    /// More than one change can alter.
    const KEYSPACES: usize = 130;
    let dir = tempfile::tempdir().unwrap();
    let operator = &Operator { dir: dir.path(), node: free_address() };
    let _founder = operator.serve(&format!("--address {}", operator.node));
    let connect = async || Ok(operator.client()?.follow_topology(false).connect([&operator.node]).await?);
    let client = eventually("the founder serves", connect).await;
    let mut us = operator.join_with("us1", "--datacenter us").await;
    operator.run(&format!("{} --wait", operator.preview("").await)).await;
    let (admin, settings) = (client.admin(), KeyspaceSettings { n: 1, ..Default::default() });
    let names: Vec<String> = (0..KEYSPACES).map(|number| format!("k{number}")).collect();
    try_join_all(names.chunks(10).map(async |names| {
        for name in names {
            admin.create_keyspace(name, settings.clone()).await?;
        }
        anyhow::Ok(())
    }))
    .await
    .unwrap();
    // The last one by name has its only copy in the lost datacenter, and leaves it in the second change.
    operator.run("keyspace create z --copies us=1").await;
    let keys = client.keyspace("k0");
    for key in (0..KEYS).map(|key| key.to_string()) {
        keys.put_blind(&key, key.clone()).await.unwrap();
    }

    us.kill().await.unwrap();
    operator.run(&operator.preview("--lose-datacenter us").await).await;
    eventually("the advice removes the datacenter", async || {
        let status = printed(operator, "cluster status").await;
        if let Some((_, rest)) = status.split_once("or run `merganser cluster preview ") {
            let commit = operator.preview(rest.split_once('`').unwrap().0).await;
            // The end of the previous change may have outdated the preview.
            printed(operator, &commit).await;
        }
        let members = admin.status().await?.members.unwrap_or_default();
        ensure!(members.lost.is_empty() && members.moving.is_none(), "{status}");
        Ok(())
    })
    .await;
    reads_all(&keys.with_read_level(Level::All)).await;
    client.keyspace("z").put_blind("again", "served").await.unwrap();
}
