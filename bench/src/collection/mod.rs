//! Measures whether garbage collection keeps up with keys that expire or are deleted, and in how much memory.

mod writer;

use crate::cluster::{Cluster, ClusterOptions, NODES};
use anyhow::{Result, ensure};
use clap::Args;
use merganser_client::proto::KeyspaceSettings;
use merganser_load::{
    keyspace::create_named_keyspace,
    load::drive,
    metrics::{self, or_dash, ratio},
    point::Policy,
    process,
};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};
use writer::{Mode, Writer};

const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
const SAMPLES_PER_LINE: u32 = 10;

/// The options of the benchmark.
#[derive(Debug, Args)]
pub(crate) struct Collection {
    /// Conflict policies, separated by commas.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "siblings",
        hide_possible_values = true,
        value_name = "siblings|lww"
    )]
    policy: Vec<Policy>,
    /// What happens to a key. Each pair of a policy and a mode gets a keyspace and an equal share of the keys.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "expire")]
    mode: Vec<Mode>,
    /// Keys per second, in all keyspaces together; 0 saturates the cluster.
    #[arg(long, value_name = "PER_SECOND", default_value_t = 3_000)]
    rate: u32,
    /// Duration of the load.
    #[arg(long, value_name = "SECONDS", default_value_t = 900, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    duration: u64,
    /// How long to wait for the backlog to drain after the load. Unless this is 0, a backlog that remains
    /// fails the run.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    drain_timeout: u64,
    #[command(flatten)]
    cluster: ClusterOptions,
}

impl Collection {
    /// Runs the benchmark and prints the results.
    pub(crate) async fn run(self) -> Result<()> {
        let (cluster, client) = self.cluster.start().await?;
        let mut clients = Clients::default();
        for policy in &self.policy {
            for mode in &self.mode {
                let name = format!("{}-{mode:?}", policy.name()).to_lowercase();
                let settings = KeyspaceSettings { policy: policy.name().into(), ..Default::default() };
                create_named_keyspace(&client, &name, settings).await?;
                clients.writers.push(Writer::new(client.keyspace(name), *mode));
            }
        }
        let load = async {
            drive(self.rate, Duration::from_secs(self.duration), |number, _| clients.write(number)).await;
            for writer in &clients.writers {
                if let Err(error) = writer.finish().await {
                    clients.fail(&error);
                }
            }
            clients.is_done.set(true);
            anyhow::Ok(())
        };
        tokio::try_join!(load, self.observe(&cluster, &clients))?;
        Ok(())
    }

    async fn observe(&self, cluster: &Cluster, clients: &Clients) -> Result<()> {
        let began = Instant::now();
        let first = Sample::take(cluster, clients, began).await?;
        let (mut printed, mut end_of_load) = (first.clone(), first.clone());
        let (mut backlog_max, mut resident_mb_max) = (0.0_f64, 0.0_f64);
        let mut number = 0_u32;
        let (last, is_drained) = loop {
            number += 1;
            tokio::time::sleep_until((began + SAMPLE_PERIOD * number).into()).await;
            let sample = Sample::take(cluster, clients, began).await?;
            backlog_max = backlog_max.max(sample.backlog);
            resident_mb_max = sample.resident_mb.into_iter().fold(resident_mb_max, f64::max);
            if number.is_multiple_of(SAMPLES_PER_LINE) {
                println!("{:>5.0} s: {}", sample.at_s, sample.since(&printed));
                printed = sample.clone();
            }
            if end_of_load.at_s < self.duration as f64 {
                end_of_load = sample.clone();
            }
            let removals: u64 = clients.writers.iter().map(Writer::removals).sum();
            let is_drained = sample.collected >= removals as f64;
            let is_late = sample.at_s - end_of_load.at_s >= self.drain_timeout as f64;
            if clients.is_done.get() && (is_drained || is_late) {
                break (sample, is_drained);
            }
        };
        println!("whole load: {}", end_of_load.since(&first));
        println!(
            "in total: {} keys created, {:.0} collected, {} failed",
            last.created, last.collected, last.failed
        );
        println!("at most: a backlog of {backlog_max:.0} keys, {resident_mb_max:.0} MB resident on a node");
        ensure!(last.created > 0, "no key was created");
        let waited_s = last.at_s - end_of_load.at_s;
        if is_drained {
            println!("drained {waited_s:.0} s after the load");
        } else {
            println!("not drained {waited_s:.0} s after the load: the backlog is {:.0} keys", last.backlog);
            ensure!(self.drain_timeout == 0, "the backlog did not drain");
        }
        Ok(())
    }
}

#[derive(Default)]
struct Clients {
    writers: Vec<Writer>,
    created: Cell<u64>,
    failed: Cell<u64>,
    is_done: Cell<bool>,
}

impl Clients {
    async fn write(&self, number: u64) {
        match self.writers[number as usize % self.writers.len()].write(number).await {
            Ok(()) => self.created.set(self.created.get() + 1),
            Err(error) => self.fail(&error),
        }
    }

    fn fail(&self, error: &anyhow::Error) {
        if self.failed.replace(self.failed.get() + 1) == 0 {
            eprintln!("first failure: {error:#}");
        }
    }
}

/// The totals and gauges at one time.
#[derive(Clone)]
struct Sample {
    at_s: f64,
    created: u64,
    failed: u64,
    collected: f64,
    backlog: f64,
    markers: Option<f64>,
    marker_bytes: Option<f64>,
    resident_mb: [f64; NODES],
    cpu_s: [f64; NODES],
}

impl Sample {
    async fn take(cluster: &Cluster, clients: &Clients, began: Instant) -> Result<Sample> {
        let nodes = cluster.metrics().await?;
        // Every node has a replica of every key, and counts its removal.
        let collected = metrics::sum(&nodes, "keys_collected") / NODES as f64;
        let due: u64 = clients.writers.iter().map(Writer::due).sum();
        let (mut resident_mb, mut cpu_s) = ([0.0; NODES], [0.0; NODES]);
        for (node, pid) in cluster.pids().into_iter().enumerate() {
            resident_mb[node] = process::resident_mb(pid)?;
            cpu_s[node] = process::usage(&[pid])?.cpu_us / 1e6;
        }
        Ok(Sample {
            at_s: began.elapsed().as_secs_f64(),
            created: clients.created.get(),
            failed: clients.failed.get(),
            collected,
            backlog: (due as f64 - collected).max(0.0),
            markers: metrics::highest(&nodes, "graves"),
            marker_bytes: metrics::highest(&nodes, "gc_marker_bytes"),
            resident_mb,
            cpu_s,
        })
    }

    /// Describes the rates since an earlier sample, and the gauges of this one.
    fn since(&self, earlier: &Sample) -> String {
        let per_s = |grown: f64| ratio(grown, self.at_s - earlier.at_s);
        let each_node = |values: [f64; NODES]| values.map(|value| format!("{value:.0}")).join("/");
        format!(
            "created {:.0}/s, collected {:.0}/s, backlog {:.0}, markers {} ({} MB), resident {} MB, CPU {} %, failed {}",
            per_s((self.created - earlier.created) as f64),
            per_s(self.collected - earlier.collected),
            self.backlog,
            or_dash(self.markers, 0),
            or_dash(self.marker_bytes.map(|bytes| bytes / 1e6), 1),
            each_node(self.resident_mb),
            each_node(std::array::from_fn(|node| 100.0 * per_s(self.cpu_s[node] - earlier.cpu_s[node]))),
            self.failed - earlier.failed,
        )
    }
}
