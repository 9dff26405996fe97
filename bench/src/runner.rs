//! Runs benchmark points: starts the servers, writes the records, warms up, and samples resource usage before
//! and after the measurement.
//!
//! Servers are reused between points where possible. Each measurement first waits for them to become idle, so
//! that no point pays for the compactions of an earlier one.

use crate::{
    baseline::BaselineServer,
    cluster::{self, Cluster},
};
use anyhow::{Context, Result, anyhow};
use merganser_client::proto::Metric;
use merganser_load::{
    caller::Caller,
    load::{self, Load},
    measurement::{Times, observe},
    metrics::Metrics,
    point::{Point, Policy, Target, Transport},
    process,
    workload::Records,
};
use rand::{SeedableRng, rngs::SmallRng};
use std::{
    collections::{HashMap, hash_map::Entry},
    path::PathBuf,
    rc::Rc,
    time::{Duration, Instant},
};

const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The servers count as idle when they use at most this share of one CPU.
const IDLE_CPU_SHARE: f64 = 0.03;
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Flushes per node, each of which frees a log for recycling, after which the cluster is preconditioned.
const PRECONDITION_FLUSHES: f64 = 3.0;
const PRECONDITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Settings shared by all points.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) dir: PathBuf,
    pub(crate) times: Times,
}

/// Runs points, and owns the servers and the records stored in them.
pub(crate) struct Runner {
    settings: Settings,
    network_threads: Option<u32>,
    preconditions: bool,
    random: SmallRng,
    cluster: Option<Cluster>,
    /// Baseline servers, by value size.
    baselines: HashMap<usize, BaselineServer>,
    records: HashMap<(Target, Policy, usize, u32), Rc<Records>>,
    /// Whether the cluster's write-ahead logs have reached their steady state.
    is_preconditioned: bool,
}

impl Runner {
    pub(crate) fn new(settings: Settings) -> Runner {
        Runner {
            settings,
            network_threads: None,
            preconditions: true,
            random: load::seeded(),
            cluster: None,
            baselines: HashMap::new(),
            records: HashMap::new(),
            is_preconditioned: false,
        }
    }

    /// Sets `limits.network_threads` on the nodes. `None` keeps their default.
    pub(crate) fn with_network_threads(self, network_threads: Option<u32>) -> Runner {
        Runner { network_threads, ..self }
    }

    /// Keeps the preconditioning records out of the cluster, for a benchmark that measures disk usage.
    pub(crate) fn without_preconditioning(self) -> Runner {
        Runner { preconditions: false, ..self }
    }

    /// Returns the cluster of the last point.
    pub(crate) fn cluster(&self) -> Result<&Cluster> {
        self.cluster.as_ref().context("no cluster is running")
    }

    /// Returns the process ids of the servers that `point` needs, starting them if necessary.
    pub(crate) async fn pids(&mut self, point: &Point) -> Result<Vec<u32>> {
        match point.target {
            Target::Cluster => {
                if self.cluster.as_ref().is_none_or(|cluster| cluster.tls.is_some() != point.tls) {
                    self.cluster = None;
                    self.is_preconditioned = false;
                    self.records.retain(|(target, ..), _| *target != Target::Cluster);
                    let limits = |threads| serde_json::json!({ "limits": { "network_threads": threads } });
                    let (binary, tables) =
                        (cluster::binary()?, self.network_threads.map(limits).unwrap_or_default());
                    let started = Cluster::start(&binary, &self.settings.dir, tables, point.tls);
                    self.cluster = Some(started.await?);
                }
                Ok(self.cluster.as_ref().map(Cluster::pids).unwrap_or_default())
            }
            Target::Floor => {
                let baseline = match self.baselines.entry(point.value_bytes) {
                    Entry::Occupied(running) => running.into_mut(),
                    Entry::Vacant(place) => {
                        place.insert(BaselineServer::start(&std::env::current_exe()?, point.value_bytes)?)
                    }
                };
                Ok(vec![baseline.pid()])
            }
        }
    }

    /// Measures one point. Must run on a `LocalSet`.
    pub(crate) async fn measure(&mut self, point: &Point) -> Result<Metrics> {
        let (load, pids) = (self.prepare(point).await?, self.pids(point).await?);
        observe(&load, self.settings.times, &pids, async || self.node_metrics(point).await).await
    }

    /// Brings the servers into the state in which `point` is measured, and returns its load, not yet started.
    pub(crate) async fn prepare(&mut self, point: &Point) -> Result<Rc<Load>> {
        point.check()?;
        let pids = self.pids(point).await?;
        if point.target == Target::Cluster && self.preconditions && !self.is_preconditioned {
            self.precondition().await?;
            self.is_preconditioned = true;
        }
        let records = self.records(point).await?;
        wait_until_idle(&pids).await?;
        Ok(Load::new(point.clone(), self.callers(point, point.client).await?, records, self.random()))
    }

    /// Returns a new random number generator. It must not repeat an earlier one, because a repeated request
    /// id counts as a retry and writes nothing.
    fn random(&mut self) -> SmallRng {
        SmallRng::from_rng(&mut self.random)
    }

    fn addresses(&self, point: &Point) -> Vec<String> {
        match point.target {
            Target::Cluster => self.cluster.iter().flat_map(Cluster::addresses).collect(),
            Target::Floor => self
                .baselines
                .get(&point.value_bytes)
                .iter()
                .map(|baseline| baseline.address.clone())
                .collect(),
        }
    }

    async fn callers(&self, point: &Point, client: Transport) -> Result<Vec<Vec<Caller>>> {
        let pipelined = client == Transport::Pipelined;
        let tls = self.cluster.as_ref().and_then(|cluster| cluster.tls.as_ref()).filter(|_| point.tls);
        Caller::connect_all(&self.addresses(point), tls, point.connections, pipelined).await
    }

    /// Returns the records for `point`, writing them on first use.
    async fn records(&mut self, point: &Point) -> Result<Rc<Records>> {
        let key = (point.target, point.policy, point.value_bytes, point.records);
        if let Some(records) = self.records.get(&key) {
            return Ok(Rc::clone(records));
        }
        let mut random = self.random();
        let node_of = |key: &[u8]| match &self.cluster {
            Some(cluster) if point.target == Target::Cluster => cluster.node_of(point.policy, key),
            _ => Ok(0),
        };
        let records =
            Rc::new(Records::new(point.policy, point.value_bytes, point.records, &mut random, node_of)?);
        if point.target == Target::Cluster {
            // Write to all three replicas, so that no point begins with repairs.
            let storing = Point { in_flight: 64, write: 3, ..point.clone() };
            let callers = self.callers(&storing, Transport::Pipelined).await?;
            let load = Load::new(storing, callers, Rc::clone(&records), random);
            load.store_all().await.map_err(|error| anyhow!("failed to store the records: {error}"))?;
        }
        self.records.insert(key, Rc::clone(&records));
        Ok(records)
    }

    /// Loads a new cluster until all nodes write to recycled log files. Until then, which is the first
    /// minutes after a node's first start, each sync also costs an inode write.
    async fn precondition(&mut self) -> Result<()> {
        let mut random = self.random();
        let large = Point {
            tls: self.cluster.as_ref().is_some_and(|cluster| cluster.tls.is_some()),
            value_bytes: 10 << 10,
            client: Transport::Pipelined,
            policy: Policy::Lww,
            records: 1_000,
            ..Point::default()
        };
        let node_of = |key: &[u8]| match &self.cluster {
            Some(cluster) => cluster.node_of(large.policy, key),
            None => Ok(0),
        };
        let records = Records::new(large.policy, large.value_bytes, large.records, &mut random, node_of)?;
        let callers = self.callers(&large, large.client).await?;
        let load = Load::new(large.clone(), callers, Rc::new(records), random);
        let deadline = Instant::now() + PRECONDITION_TIMEOUT;
        while Instant::now() < deadline {
            load.store_all().await.map_err(|error| anyhow!("failed to load the new cluster: {error}"))?;
            let counted = self.node_metrics(&large).await?.unwrap_or_default();
            let flushes = |node: &Vec<Metric>| {
                node.iter().find(|metric| metric.name == "storage_flushes").map_or(0.0, |metric| metric.value)
            };
            if counted.iter().all(|node| flushes(node) >= PRECONDITION_FLUSHES) {
                break;
            }
        }
        Ok(())
    }

    async fn node_metrics(&self, point: &Point) -> Result<Option<Vec<Vec<Metric>>>> {
        match &self.cluster {
            Some(cluster) if point.target == Target::Cluster => Ok(Some(cluster.metrics().await?)),
            _ => Ok(None),
        }
    }
}

/// Returns whether a name contains one of the filters, or there are none.
pub(crate) fn is_selected(name: &str, filters: &[String]) -> bool {
    filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()))
}

/// Waits until the servers are idle, for at most `IDLE_TIMEOUT`.
pub(crate) async fn wait_until_idle(pids: &[u32]) -> Result<()> {
    let deadline = Instant::now() + IDLE_TIMEOUT;
    let mut used_us = process::usage(pids)?.cpu_us;
    while Instant::now() < deadline {
        tokio::time::sleep(IDLE_POLL_INTERVAL).await;
        let now_us = process::usage(pids)?.cpu_us;
        if now_us - used_us <= IDLE_CPU_SHARE * IDLE_POLL_INTERVAL.as_secs_f64() * 1e6 {
            return Ok(());
        }
        used_us = now_us;
    }
    Ok(())
}
