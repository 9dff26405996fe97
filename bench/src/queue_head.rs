//! Measures what it costs to read the first live key of a partition behind many tombstones.

use crate::cluster::{ClusterOptions, NODES};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use merganser_client::{Client, Keyspace};
use merganser_load::{
    metrics::{self, Latency},
    point::Policy,
    workload::random_value,
};
use std::time::{Duration, Instant};

const PARTITION: &str = "queue";
const LIVE_KEYS: u32 = 100;
const VALUE_BYTES: usize = 100;
const IN_FLIGHT: usize = 64;
const DOWN: usize = NODES - 1;
/// The time for the traffic that the writes caused to end.
const SETTLING: Duration = Duration::from_secs(3);

/// The options of the benchmark.
#[derive(Debug, Args)]
pub(crate) struct QueueHead {
    /// Number of deleted sort keys before the head.
    #[arg(long, value_name = "N", default_value_t = 30_000)]
    tombstones: u32,
    /// Number of scans that are measured.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    scans: u32,
    /// Conflict policy of the keyspace.
    #[arg(long, value_enum, default_value_t = Policy::Siblings)]
    policy: Policy,
    #[command(flatten)]
    cluster: ClusterOptions,
}

impl QueueHead {
    /// Runs the benchmark and prints the results.
    pub(crate) async fn run(self) -> Result<()> {
        let (mut cluster, client) = self.cluster.start().await?;
        let keys = client.keyspace(self.policy.keyspace());
        // Nothing is collected while a replica is down.
        cluster.kill(DOWN)?;
        let mut up = cluster.addresses();
        up.remove(DOWN);
        let numbers = stream::iter(0..self.tombstones.saturating_add(LIVE_KEYS));
        numbers
            .map(|number| self.write(&keys, number))
            .buffer_unordered(IN_FLIGHT)
            .try_collect::<()>()
            .await?;
        tokio::time::sleep(SETTLING).await;

        let (head, mut times) = (key(self.tombstones)?, Latency::histogram());
        let before = peer_bytes(&client, &up).await?;
        for _ in 0..self.scans {
            let sent = Instant::now();
            let found = keys.scan_partition(PARTITION).page_limit(1).entries().try_next().await?;
            times.saturating_record(sent.elapsed().as_nanos() as u64);
            let found = found.context("the scan found no key")?;
            ensure!(head == found.key(), "the scan did not begin at the first live key");
        }
        let after = peer_bytes(&client, &up).await?;

        let Latency { p50_ms, max_ms, .. } = Latency::of(&times);
        println!(
            "a scan behind {} tombstones: {:.0} peer bytes, p50 {p50_ms:.1} ms, max {max_ms:.1} ms",
            self.tombstones,
            (after - before) / f64::from(self.scans),
        );
        Ok(())
    }

    async fn write(&self, keys: &Keyspace, number: u32) -> Result<()> {
        let key = key(number)?;
        let written = keys.put_blind(&key, random_value(VALUE_BYTES)).await?;
        if number < self.tombstones {
            keys.delete(&key, &written.context).await?;
        }
        Ok(())
    }
}

fn key(number: u32) -> Result<Bytes> {
    Ok(merganser_client::key(PARTITION, format!("{number:010}"))?)
}

async fn peer_bytes(client: &Client, addresses: &[String]) -> Result<f64> {
    let mut nodes = Vec::new();
    for address in addresses {
        nodes.push(client.admin().status_of(address).await?.metrics);
    }
    Ok(metrics::sum(&nodes, "peer_bytes_sent"))
}
