//! Tests of a node with a skewed clock: the errors that clients get, failover, and what operators see.

use super::{World, pass, run_scenario};
use crate::cluster::problem;
use merganser_client::proto::PutRequest;
use merganser_client::proto::kv_client::KvClient;
use merganser_client::proto::problem::Detail;
use std::time::Duration;
use tonic::Code;

const HOUR_MS: i64 = 3_600_000;

fn put(key: &str, ttl_ms: Option<u64>) -> PutRequest {
    PutRequest {
        keyspace: "k".into(),
        key: key.to_owned().into(),
        value: "v".into(),
        blind: true,
        ttl_ms,
        ..Default::default()
    }
}

/// Returns how far ahead a node reports its own clock to be.
async fn own_ahead_ms(world: &World, name: &str) -> anyhow::Result<Option<i64>> {
    let status = world.status(name).await?;
    Ok(status.nodes.iter().find(|node| node.name == name).and_then(|node| node.clock_ahead_ms))
}

#[test]
fn a_node_whose_clock_is_off_sends_its_clients_to_another() {
    for ahead_ms in [HOUR_MS, -HOUR_MS] {
        let configure = |config: &mut merganser_server::Config| {
            if config.node.name == "b" {
                config.node.clock_offset_ms = ahead_ms;
            }
        };
        run_scenario(41, configure, async move |world| {
            pass(Duration::from_secs(1)).await;
            let mut kv = KvClient::new(world.channel("b").await?);
            let status = kv.put(put("ends", Some(60_000))).await.unwrap_err();
            assert_eq!(status.code(), Code::Unavailable);
            let is_close = |reported: i64| reported.abs_diff(ahead_ms) < 100;
            let detail = problem(&status).detail;
            assert!(
                matches!(&detail, Some(Detail::ClockSkew(skew)) if skew.node == "b" && is_close(skew.ahead_ms)),
                "{detail:?}"
            );
            kv.put(put("stays", None)).await?;

            // Whichever node the client tries first, it fails over to one that accepts the write.
            let client = world.connect(1).await?;
            let keys = client.keyspace("k").with_ttl(Duration::from_secs(60));
            for number in 0..20 {
                keys.put_blind(format!("key-{number}"), "v").await?;
            }
            assert!(world.metric("b", "requests_clock_refused").await? > 1.0);
            assert_eq!(world.metric("a", "requests_clock_refused").await?, 0.0);
            assert!(is_close(own_ahead_ms(&world, "b").await?.expect("all clock offsets are known")));
            assert!(own_ahead_ms(&world, "a").await?.expect("all clock offsets are known").abs() < 100);
            Ok(())
        });
    }
}
