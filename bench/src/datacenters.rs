//! Measures two datacenters of three nodes: the latency of local requests and of `EACH_QUORUM` puts, and the
//! bytes that cross the WAN. Clients use only the first datacenter.
//!
//! Local latency is compared with a cluster of one datacenter. Both clusters run all the time and take turns in
//! short windows at the same fixed rate, so that background load affects them equally. The second datacenter
//! would have its own machines, so its nodes run only on otherwise idle processors. They still share the disk.

use crate::{
    cluster::{Cluster, NODES},
    wan::Wan,
};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use hdrhistogram::Histogram;
use merganser_client::{Client, proto::quorum::Level};
use merganser_load::{
    caller::Caller,
    load::{Load, LoadStats},
    metrics::{Latency, ratio, sum},
    point::{Keys, Mix, Point, Policy},
    workload::Records,
};
use rand::rngs::SmallRng;
use serde::Serialize;
use serde_json::json;
use std::{
    path::Path,
    process::Command,
    rc::Rc,
    time::{Duration, Instant},
};
use tokio::time::sleep;

const WINDOW: Duration = Duration::from_secs(2);
/// How long a window's load runs before latencies are recorded.
const WARM_UP: Duration = Duration::from_millis(100);
/// How long idle traffic and `EACH_QUORUM` puts are measured.
const SHORT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const HEALED_WITHIN: Duration = Duration::from_secs(300);

/// Options of the datacenter benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct Datacenters {
    /// Round-trip time between the datacenters, in milliseconds.
    #[arg(long, value_name = "N", default_value_t = 80, value_parser = clap::value_parser!(u64).range(..=1_000))]
    round_trip_ms: u64,
    /// Requests per second, each with a value of 1 KiB.
    #[arg(long, value_name = "PER_SECOND", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Number of two-second windows for each cluster, both before and during the network partition.
    #[arg(long, value_name = "N", default_value_t = 15, value_parser = clap::value_parser!(u32).range(1..))]
    windows: u32,
    /// How long WAN bytes are counted for each policy. Anti-entropy compares all pairs of nodes in a minute.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    traffic_seconds: u64,
}

#[derive(Serialize)]
struct Results {
    round_trip_ms: u64,
    connected: Comparison,
    partitioned: Comparison,
    each_quorum_put: Latency,
    idle_wan_bytes_per_s: f64,
    steady: Vec<Traffic>,
    healing: Vec<Traffic>,
}

/// The latency of `LOCAL_QUORUM` requests in both clusters.
#[derive(Serialize)]
struct Comparison {
    one_datacenter: Latencies,
    two_datacenters: Latencies,
}

#[derive(Serialize)]
struct Latencies {
    gets: Latency,
    puts: Latency,
}

/// What crossed the WAN for some acknowledged puts.
#[derive(Serialize)]
struct Traffic {
    policy: Policy,
    seconds: f64,
    puts: u64,
    /// The mean size of a state: a key, its value and their causal metadata.
    state_bytes: f64,
    states_sent_per_put: f64,
    /// TCP payload in both directions, without TLS.
    wan_bytes: u64,
    /// `wan_bytes` over the size of the states written.
    ratio: f64,
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(options: &Datacenters, binary: &Path, dir: &Path, as_json: bool) -> Result<()> {
    let wan = &Wan::new(Duration::from_millis(options.round_trip_ms))?;
    let two = &Cluster::start_across(binary, dir, json!({}), false, None, Some(wan)).await?;
    two.pids()[NODES..].iter().try_for_each(|pid| run_when_idle(*pid))?;
    let one = Cluster::start(binary, dir, json!({}), false).await?;
    let point = |policy, mix| Point {
        policy,
        mix,
        keys: Keys::Uniform,
        rate: Some(options.rate),
        level: Some(Level::LocalQuorum),
        ..Point::default()
    };
    sleep(WINDOW).await;
    let before = wan.bytes();
    sleep(SHORT).await;
    let idle_wan_bytes_per_s = (wan.bytes() - before) as f64 / SHORT.as_secs_f64();

    eprintln!("measuring latency");
    let mixed = point(Policy::Siblings, Mix::A);
    let sides = [Workload::store(&one, &mixed).await?, Workload::store(two, &mixed).await?];
    let connected = compare(&sides, &mixed, options.windows).await?;
    let each = Point { mix: Mix::W, level: Some(Level::EachQuorum), ..mixed.clone() };
    let each_quorum_put = Latency::of(&sides[1].run(&each, WARM_UP, SHORT).await?.puts);
    wan.set_partitioned(true);
    let partitioned = compare(&sides, &mixed, options.windows).await?;
    drop(one);
    heal(two, wan).await?;

    let (mut steady, mut healing) = (Vec::new(), Vec::new());
    for policy in [Policy::Siblings, Policy::Lww] {
        eprintln!("counting WAN bytes for {}", policy.name());
        let puts = point(policy, Mix::W);
        let workload = Workload::store(two, &puts).await?;
        sleep(WINDOW).await;
        let before = Sample::take(two, wan).await?;
        let stats = workload.run(&puts, Duration::ZERO, Duration::from_secs(options.traffic_seconds)).await?;
        // The last puts are still crossing.
        sleep(Duration::from_millis(options.round_trip_ms)).await;
        steady.push(Sample::take(two, wan).await?.since(&before, policy, stats.puts.len()));

        // Each key is written once, because overwritten states need not cross at all.
        wan.set_partitioned(true);
        let missed = Workload::store(two, &puts).await?;
        let before = Sample::take(two, wan).await?;
        heal(two, wan).await?;
        healing.push(Sample::take(two, wan).await?.since(&before, policy, missed.records.count() as u64));
        missed.check_other_datacenter().await?;
    }
    let round_trip_ms = options.round_trip_ms;
    let results = Results {
        round_trip_ms,
        connected,
        partitioned,
        each_quorum_put,
        idle_wan_bytes_per_s,
        steady,
        healing,
    };
    match as_json {
        true => println!("{}", serde_json::to_string_pretty(&results)?),
        false => results.print(),
    }
    Ok(())
}

/// Gives all threads of a process the idle scheduling policy.
fn run_when_idle(pid: u32) -> Result<()> {
    let status =
        Command::new("chrt").args(["--all-tasks", "--idle", "--pid", "0", &pid.to_string()]).status();
    ensure!(status.context("failed to run chrt; install util-linux")?.success(), "chrt failed");
    Ok(())
}

/// Records that are stored in a cluster.
struct Workload<'a> {
    cluster: &'a Cluster,
    records: Rc<Records>,
}

impl Workload<'_> {
    /// Writes each of a new set of records once.
    async fn store<'a>(cluster: &'a Cluster, point: &Point) -> Result<Workload<'a>> {
        let Point { policy, value_bytes, records, .. } = *point;
        let node_of = |key: &[u8]| cluster.node_of(policy, key);
        let records = Records::new(policy, value_bytes, records, &mut rand::make_rng::<SmallRng>(), node_of)?;
        let workload = Workload { cluster, records: Rc::new(records) };
        let stored = workload.load(point).await?.store_all().await;
        stored.map(|()| workload).map_err(|error| anyhow!("failed to store the records: {error}"))
    }

    async fn load(&self, point: &Point) -> Result<Rc<Load>> {
        let callers = Caller::connect_all(&self.cluster.addresses()[..NODES], None, 1, false).await?;
        Ok(Load::new(point.clone(), callers, Rc::clone(&self.records), rand::make_rng::<SmallRng>()))
    }

    /// Sends requests, none of which may fail, and records those that end after the warm-up.
    async fn run(&self, point: &Point, warm_up: Duration, time: Duration) -> Result<LoadStats> {
        let load = self.load(point).await?;
        let tasks = load.start();
        sleep(warm_up).await;
        load.start_recording();
        sleep(time).await;
        load.stop();
        try_join_all(tasks).await?;
        let stats = load.stop_recording();
        ensure!(!stats.overrun, "the nodes did not keep up; lower --rate");
        if let Some(error) = &stats.error {
            bail!("{} requests failed, the first with {error}", stats.errors);
        }
        Ok(stats)
    }

    /// Checks that the second datacenter has every record.
    async fn check_other_datacenter(&self) -> Result<()> {
        let client = Client::builder()
            .in_flight_max(usize::MAX)
            .pipelined(true)
            .connect(&self.cluster.addresses()[NODES..])
            .await?;
        let keys = client.keyspace(self.records.policy.keyspace());
        let check = async |record| {
            let entry = keys.get(self.records.key(record)).await?;
            entry.value()?.map(drop).context("a write is missing in the other datacenter after healing")
        };
        stream::iter(0..self.records.count()).map(check).buffer_unordered(64).try_collect().await
    }
}

/// Runs the same load against one datacenter and against two, in alternating windows.
async fn compare(sides: &[Workload<'_>; 2], point: &Point, windows: u32) -> Result<Comparison> {
    let mut totals: [[Histogram<u64>; 2]; 2] = [(); 2].map(|()| [(); 2].map(|()| Latency::histogram()));
    for _ in 0..windows {
        // Two datacenters go first, so that their windows include the start of a network partition.
        for (side, [gets, puts]) in sides.iter().zip(&mut totals).rev() {
            let stats = side.run(point, WARM_UP, WINDOW).await?;
            *gets += stats.gets;
            *puts += stats.puts;
        }
    }
    let [one_datacenter, two_datacenters] =
        totals.map(|[gets, puts]| Latencies { gets: Latency::of(&gets), puts: Latency::of(&puts) });
    Ok(Comparison { one_datacenter, two_datacenters })
}

/// Ends the network partition, and waits until all hints are delivered.
async fn heal(cluster: &Cluster, wan: &Wan) -> Result<()> {
    wan.set_partitioned(false);
    let deadline = Instant::now() + HEALED_WITHIN;
    loop {
        let hints = sum(&cluster.metrics().await?, "hints");
        if hints == 0.0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{hints} hints are left {HEALED_WITHIN:?} after healing");
        sleep(POLL_INTERVAL).await;
    }
}

/// The counters of the WAN and the nodes at one time.
struct Sample {
    at: Instant,
    wan_bytes: u64,
    states: f64,
    state_bytes: f64,
}

impl Sample {
    async fn take(cluster: &Cluster, wan: &Wan) -> Result<Sample> {
        let metrics = cluster.metrics().await?;
        let (states, state_bytes) = (sum(&metrics, "wan_states"), sum(&metrics, "wan_state_bytes"));
        Ok(Sample { at: Instant::now(), wan_bytes: wan.bytes(), states, state_bytes })
    }

    fn since(&self, before: &Sample, policy: Policy, puts: u64) -> Traffic {
        let (states, wan_bytes) = (self.states - before.states, self.wan_bytes - before.wan_bytes);
        let state_bytes = ratio(self.state_bytes - before.state_bytes, states);
        Traffic {
            policy,
            seconds: (self.at - before.at).as_secs_f64(),
            puts,
            state_bytes,
            states_sent_per_put: ratio(states, puts as f64),
            wan_bytes,
            ratio: ratio(wan_bytes as f64, state_bytes * puts as f64),
        }
    }
}

impl Results {
    fn print(&self) {
        println!("LOCAL_QUORUM latency in ms, one datacenter and two (target: p99 within 10 %)");
        for (when, both) in [("connected", &self.connected), ("partitioned", &self.partitioned)] {
            let Comparison { one_datacenter: one, two_datacenters: two } = both;
            for (what, one, two) in [("gets", one.gets, two.gets), ("puts", one.puts, two.puts)] {
                let added = (ratio(two.p99_ms, one.p99_ms) - 1.0) * 100.0;
                println!(
                    "  {what}, {when}: p50 {:.2} and {:.2}, p99 {:.2} and {:.2} ({added:+.0} %)",
                    one.p50_ms, two.p50_ms, one.p99_ms, two.p99_ms
                );
            }
        }
        let (Latency { p50_ms, p99_ms, .. }, target) = (self.each_quorum_put, self.round_trip_ms + 10);
        println!("EACH_QUORUM puts: p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms (target: p50 within {target} ms)");
        println!("WAN bytes over the states written (target: 1.2, and 1.5 when healing)");
        for (when, all) in [("steady", &self.steady), ("healing", &self.healing)] {
            for Traffic { policy, seconds, puts, state_bytes, states_sent_per_put, ratio, .. } in all {
                println!(
                    "  {}, {when}: {ratio:.2}; {puts} states of {state_bytes:.0} B, each sent \
                     {states_sent_per_put:.2} times, in {seconds:.1} s",
                    policy.name()
                );
            }
        }
        println!("WAN bytes of an idle cluster: {:.0} per second", self.idle_wan_bytes_per_s);
    }
}
