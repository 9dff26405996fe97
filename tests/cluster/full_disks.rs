//! Fills a three-node cluster on small disks, and recovers it by following its messages.
//!
//! The disks are tmpfs mounts, which need root.

use crate::eventually;
use crate::members::{Operator, free_address};
use anyhow::ensure;
use merganser_client::{Error, Quorum};
use merganser_examples::{ensure_keyspace, wait_for_plugin};
use std::path::PathBuf;
use std::process::Command;

const SMALL_STORAGE: &str =
    "--set storage.memtable_mb=4 --set storage.log_file_mb=4 --set storage.ballast_mb=8";
const POLICIES: [&str; 4] = ["lww", "siblings", "json-merge", "pn-counter"];

/// A tmpfs of 48 MiB, which is unmounted when this is dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf) -> Option<SmallDisk> {
        std::fs::create_dir(&path).unwrap();
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=48m", "tmpfs"]).arg(&path).output();
        mount.ok()?.status.success().then(|| SmallDisk(path))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A node that was just killed may still have files open.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

fn noise() -> Vec<u8> {
    rand::random_iter().take(200_000).collect()
}

/// Returns the output of `cluster status`, and whether it reports success.
async fn status(operator: &Operator<'_>) -> anyhow::Result<(String, bool)> {
    let output = operator.command("cluster status").output().await?;
    Ok((String::from_utf8(output.stdout)?, output.status.success()))
}

#[tokio::test]
#[ignore = "exhaustive: fills three disks, and needs the right to mount"]
async fn exhaustive_a_full_cluster_shows_the_way_out() {
    let dir = tempfile::tempdir().unwrap();
    let disks: Option<Vec<_>> =
        ["a", "b", "c"].iter().map(|name| SmallDisk::mount(dir.path().join(name))).collect();
    let disks = disks.expect("this test needs the right to mount a tmpfs");
    let operator = Operator { dir: dir.path(), node: free_address() };
    let mut nodes =
        vec![operator.serve(&format!("--address {} --dir a/node {SMALL_STORAGE}", operator.node))];
    let client = eventually("the founder serves", async || {
        let client = operator.client()?.connect([&operator.node]).await?;
        ensure_keyspace(&client.admin(), "bulk", "lww").await?;
        Ok(client)
    });
    let client = client.await;
    for name in ["b", "c"] {
        nodes.push(operator.join_serving(name, "", &format!("--dir {name}/node {SMALL_STORAGE}")).await);
    }
    operator.run(&format!("{} --wait", operator.preview("").await)).await;
    let keyspace = |name: &str| client.keyspace(name).with_write(Quorum::All);
    for policy in POLICIES {
        ensure_keyspace(&client.admin(), policy, policy).await.unwrap();
        wait_for_plugin(&client.admin(), policy).await.unwrap();
        eventually("a key is stored", async || match policy {
            "pn-counter" => Ok(keyspace(policy).apply("key", "+1").await?),
            _ => Ok(keyspace(policy).put_blind("key", "{}").await?),
        })
        .await;
    }

    // Fill the cluster with puts. The file keeps a node from recovering as soon as it has flushed.
    let mut refusal = None;
    for key in 0..1_000 {
        if let Err(Error::DiskFull { node }) =
            client.keyspace("bulk").put_blind(key.to_string(), noise()).await
        {
            refusal = Some(node);
            break;
        }
    }
    assert!(refusal.is_some_and(|node| ["a", "b", "c"].contains(&node.as_str())));
    for disk in &disks {
        let _ = std::fs::write(disk.0.join("filler"), vec![0; 2 << 20]);
    }
    let advice = eventually("a majority is full", async || {
        let (text, is_ok) = status(&operator).await?;
        if text.matches("DISK FULL").count() < 2 {
            client.keyspace("bulk").put_blind(rand::random::<u64>().to_string(), noise()).await?;
        }
        ensure!(text.matches("DISK FULL").count() >= 2 && is_ok, "{text}");
        Ok(text)
    });
    let advice = advice.await;

    for policy in POLICIES {
        eventually("every replica stores a delete", async || {
            Ok(keyspace(policy).get("key").await?.delete().await?)
        })
        .await;
    }
    operator.run("keyspace truncate siblings --yes siblings").await;
    nodes.push(operator.join("d").await);

    let drop = advice.lines().find_map(|line| line.split_once("remove one for good: merganser ")).unwrap().1;
    operator.run(&drop.replace("NAME", "bulk")).await;
    eventually("no disk is full", async || {
        let (text, is_ok) = status(&operator).await?;
        ensure!(is_ok && !text.contains("DISK FULL"), "{text}");
        Ok(keyspace("lww").put_blind("key", noise()).await?)
    })
    .await;
}
