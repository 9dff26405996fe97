//! Tests of a node with a full disk: the errors that clients get, what keeps working, and recovery.

use super::{World, pass, run_scenario};
use crate::cluster::problem;
use merganser_client::Quorum;
use merganser_client::proto::kv_client::KvClient;
use merganser_client::proto::problem::Detail;
use merganser_client::proto::quorum::{Kind, Level};
use merganser_client::proto::{self, DeleteRequest, GetRequest, PutRequest};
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
