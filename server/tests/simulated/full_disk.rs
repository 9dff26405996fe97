//! Tests of a node with a full disk: the errors that clients get, what keeps working, and recovery.

use super::{World, pass, run_scenario};
use crate::cluster::problem;
use merganser_client::proto::kv_client::KvClient;
use merganser_client::proto::problem::Detail;
use merganser_client::proto::quorum::{Kind, Level};
use merganser_client::proto::{self, DeleteRequest, GetRequest, InviteRequest, KeyspaceSettings, PutRequest};
use merganser_client::{Error, Quorum};
use std::time::Duration;
use tonic::Code;
use tonic::transport::Channel;

const VALUE_BYTES: usize = 100_000;

/// Returns incompressible bytes that differ for each number.
fn noise(number: u32) -> Vec<u8> {
    let mut state = u64::from(number) + 1;
    let mut byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as u8
    };
    (0..VALUE_BYTES).map(|_| byte()).collect()
}

fn put(number: u32) -> PutRequest {
    PutRequest {
        keyspace: "k".into(),
        key: format!("new-{number}").into(),
        value: noise(number).into(),
        blind: true,
        ..Default::default()
    }
}

async fn is_full(world: &World, name: &str) -> anyhow::Result<bool> {
    Ok(world.metric(name, "storage_full").await? > 0.0)
}

/// Reads and deletes a key through one node.
async fn delete(kv: &mut KvClient<Channel>, key: &str) -> anyhow::Result<()> {
    let one = proto::Quorum { kind: Some(Kind::Level(Level::One as i32)), ..Default::default() };
    let get = GetRequest {
        keyspace: "k".into(),
        key: key.to_owned().into(),
        read: Some(one),
        ..Default::default()
    };
    let found = kv.get(get).await?.into_inner();
    assert_eq!(found.siblings.len(), 1, "{key}");
    let delete = DeleteRequest {
        keyspace: "k".into(),
        key: key.to_owned().into(),
        context: found.context,
        ..Default::default()
    };
    kv.delete(delete).await?;
    Ok(())
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_full_disk_gives_a_typed_error_serves_reads_and_deletes_and_recovers() {
    run_scenario(
        31,
        |_| {},
        async |world| {
            world.limit_disk("b", Some(30 << 20));
            let client = world.connect(1).await?;
            let keys = client.keyspace("k").with_write(Quorum::Majority);
            let mut written = 0;
            while !is_full(&world, "b").await? {
                assert!(written < 600, "the disk never got full");
                keys.put_blind(format!("key-{written}"), noise(written)).await?;
                written += 1;
            }
            assert!(world.metric("b", "storage_value_files").await? > 1.0, "value files filled the disk");

            let mut kv = KvClient::new(world.channel("b").await?);
            let status = kv.put(put(1)).await.unwrap_err();
            assert_eq!(status.code(), Code::ResourceExhausted);
            let detail = problem(&status).detail;
            assert!(matches!(&detail, Some(Detail::DiskFull(full)) if full.node == "b"), "{detail:?}");
            // The client fails over immediately.
            keys.put_blind("new-1", noise(1)).await?;
            delete(&mut kv, "key-0").await?;

            // Restart after a power failure, with the disk still full.
            world.lose_power("b");
            pass(Duration::from_secs(1)).await;
            world.start("b");
            pass(Duration::from_millis(100)).await;
            world.linked(&["b"]).await?;
            let mut kv = KvClient::new(world.channel("b").await?);
            delete(&mut kv, "key-1").await?;

            world.limit_disk("b", None);
            for _ in 0..100 {
                if !is_full(&world, "b").await? {
                    break;
                }
                pass(Duration::from_millis(100)).await;
            }
            kv.put(put(2)).await?;
            let all = client.keyspace("k").with_read(Quorum::All);
            for number in 2..written {
                let entry = all.get(format!("key-{number}")).await?;
                assert_eq!(entry.value()?.unwrap().as_ref(), noise(number), "key-{number}");
            }
            for number in 0..2 {
                assert!(all.get(format!("key-{number}")).await?.value()?.is_none(), "key-{number}");
            }
            Ok(())
        },
    );
}

/// Fills the disks of these nodes through puts, until they have released their ballast.
async fn fill(world: &World, names: &[&str]) -> anyhow::Result<()> {
    for name in names {
        world.limit_disk(name, Some(world.disk_used(name) + (1 << 20)));
    }
    let keys = world.connect(9).await?.keyspace("k");
    for number in 0..100 {
        let mut full = 0;
        for name in names {
            full += usize::from(is_full(world, name).await?);
        }
        if full == names.len() {
            // The peers learn of it within a second.
            pass(Duration::from_secs(2)).await;
            return Ok(());
        }
        // A put fails if it is the one that fills a disk.
        let _ = keys.put_blind(format!("filler-{number}"), noise(number)).await;
    }
    anyhow::bail!("the disks never got full")
}

#[test]
#[ignore = "long: simulates whole servers under faults"]
fn a_full_majority_takes_deletes_and_changes() {
    run_scenario(
        32,
        |_| {},
        async |world| {
            let client = world.connect(1).await?;
            let admin = client.admin();
            for name in ["lww", "spare"] {
                admin
                    .create_keyspace(name, KeyspaceSettings { policy: "lww".into(), ..Default::default() })
                    .await?;
            }
            let [registers, keys] = ["lww", "k"].map(|name| client.keyspace(name).with_write(Quorum::All));
            registers.put_blind("key", "value").await?;
            keys.put_blind("key", "seen").await?;
            let mut seen = keys.get("key").await?;
            keys.put_blind("key", "unseen").await?;
            fill(&world, &["b", "c"]).await?;

            // The node that has space names a full one, instead of waiting for it.
            let status = KvClient::new(world.channel("a").await?).put(put(1)).await.unwrap_err();
            let detail = problem(&status).detail;
            assert!(matches!(&detail, Some(Detail::DiskFull(full)) if full.node != "a"), "{detail:?}");
            for node in world.status("a").await?.nodes {
                let storage = node.storage.expect("every node has reported");
                assert_eq!((storage.full, storage.lacking_bytes > 0), (node.name != "a", node.name != "a"));
            }

            registers.get("key").await?.delete().await?;
            // This delete leaves a value, which each replica writes again.
            seen.delete().await?;
            assert_eq!(keys.get("key").await?.value()?.unwrap().as_ref(), b"unseen");
            admin.truncate_keyspace("lww").await?;
            admin.drop_keyspace("lww", Duration::ZERO).await?;
            let (client_address, peer_address) = ("d:1".into(), "d:2".into());
            admin
                .invite(InviteRequest {
                    name: "d".into(),
                    client_address,
                    peer_address,
                    ..Default::default()
                })
                .await?;
            assert!(is_full(&world, "b").await? && is_full(&world, "c").await?);

            // Something else takes the reserve too.
            for name in ["b", "c"] {
                world.limit_disk(name, Some(0));
            }
            // Deletes use up the space that the files of the logs still have, until neither node stores one.
            let (majority, mut deleted) = (client.keyspace("spare").with_write(Quorum::Majority), 0);
            while majority.delete_blind(format!("absent-{deleted}")).await.is_ok() {
                deleted += 1;
                assert!(deleted < 1_000, "the logs never got full");
            }
            let error = admin.truncate_keyspace("k").await.unwrap_err();
            assert!(
                matches!(&error, Error::Refused { reason } if reason.contains("disk full on b, c")),
                "{error}"
            );
            Ok(())
        },
    );
}
