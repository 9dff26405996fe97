//! `merganser bench`: benchmarks a cluster that is already running.
//!
//! It writes its records to a dedicated keyspace, where they expire automatically. The results omit CPU
//! usage, which can only be measured on the servers' machines.

use crate::{
    caller::Caller,
    keyspace::create_keyspace,
    load::Load,
    measurement::{Times, observe},
    metrics::Metrics,
    point::{Point, Policy, Transport},
    text::format_point,
    workload::Records,
};
use anyhow::{Context, Result, anyhow};
use clap::Args;
use merganser_client::{Client, Tls, Topology, proto as v1};
use rand::{SeedableRng, rngs::SmallRng};
use std::rc::Rc;
use tokio::task::LocalSet;

/// Time to live of the benchmark's records, longer than any measurement.
const TTL_MS: u64 = 2 * 3_600_000;

/// The workload to run against a cluster, and its duration.
#[derive(Clone, Debug, Args)]
pub struct Running {
    #[command(flatten)]
    point: Point,
    #[command(flatten)]
    times: Times,
}

/// The results of a benchmark.
#[derive(Debug)]
pub struct Measured(Metrics);

impl Measured {
    /// Formats the results as text.
    pub fn text(&self) -> String {
        format_point(&self.0)
    }

    /// Returns the results as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::to_value(&self.0).unwrap_or_default()
    }
}

impl Running {
    /// Benchmarks the cluster of `client`, which must be able to reach every node. `tls` must match the
    /// client's TLS settings.
    pub async fn measure(self, client: &Client, tls: Option<&Tls>) -> Result<Measured> {
        self.point.check()?;
        Ok(Measured(LocalSet::new().run_until(self.metrics(client, tls)).await?))
    }

    async fn metrics(mut self, client: &Client, tls: Option<&Tls>) -> Result<Metrics> {
        let settings = v1::KeyspaceSettings { ttl_ms: Some(TTL_MS), ..v1::KeyspaceSettings::default() };
        let copies = create_keyspace(client, self.point.policy, settings).await?;
        let topology = client.topology();
        let addresses: Vec<&str> = topology.members().map(|member| &*member.address).collect();
        // Seed from the OS: a request id from an earlier run would count as a retry and write nothing.
        let mut random = rand::make_rng::<SmallRng>();
        let Point { value_bytes, records, policy, .. } = self.point;
        let node_of = |key: &[u8]| first_primary(&topology, &addresses, policy, key);
        let records = Rc::new(Records::new(policy, value_bytes, records, &mut random, node_of)?);

        let storing = Point { in_flight: 64, rate: None, write: copies, ..self.point.clone() };
        let callers = Caller::connect_all(&addresses, tls, 1, true).await?;
        let load = Load::new(storing, callers, Rc::clone(&records), SmallRng::from_rng(&mut random));
        load.store_all().await.map_err(|error| anyhow!("failed to store the records: {error}"))?;

        // The cluster may have fewer replicas than the configured quorums.
        self.point.read = self.point.read.min(copies);
        self.point.write = self.point.write.min(copies);
        let pipelined = self.point.client == Transport::Pipelined;
        let callers = Caller::connect_all(&addresses, tls, self.point.connections, pipelined).await?;
        let load = Load::new(self.point, callers, records, random);
        observe(&load, self.times, &[], async || {
            let mut all = Vec::new();
            for address in &addresses {
                all.push(client.admin().status_of(address).await?.metrics);
            }
            Ok(Some(all))
        })
        .await
    }
}

fn first_primary(topology: &Topology, addresses: &[&str], policy: Policy, key: &[u8]) -> Result<usize> {
    let primaries = topology.primaries(policy.keyspace(), key);
    let first = primaries.first().context("keyspace not found in the ring")?;
    let found = addresses.iter().position(|address| *address == &*first.address);
    found.context("the ring names a node that is not a member")
}
