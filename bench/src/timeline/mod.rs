//! Records latency over time beside the storage engine's background work, to show what causes a stall.
//!
//! The load is two gets to one put of uniformly chosen keys, in an open loop. Every put overwrites a value, so
//! the run also shows how much a replica writes and keeps for each byte of data.

pub(crate) mod plot;
mod summary;

use crate::{
    cluster::Cluster,
    runner::{Runner, Settings},
};
use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use merganser_client::proto as v1;
use merganser_load::{
    load::Load,
    measurement::Times,
    metrics::{self, Latency, NodeCounters},
    point::{self, Keys, Mix, Point, Policy},
};
use serde::Serialize;
use std::{collections::BTreeMap, fs::File, io::Write, path::PathBuf, time::Duration};
use summary::Summary;

/// The closed loop that finds the saturation rate.
const SATURATION: Times = Times { seconds: 8, warm_up: 1 };
/// The events that are recorded beside latency, each with the metric that counts it.
const EVENTS: [(&str, &str); 4] = [
    ("flushes", "storage_flushes"),
    ("compactions", "storage_compactions"),
    ("log rotations", "storage_log_rotations"),
    ("slow syncs", "storage_log_syncs_slow"),
];

/// The options of the benchmark.
#[derive(Debug, Args)]
pub(crate) struct Timeline {
    /// Duration of the measurement, in seconds.
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u64).range(2..=86_400))]
    seconds: u64,
    /// Requests per second [default: a third of the saturation rate, which is measured first].
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<u32>,
    /// Size of a value. Values are incompressible.
    #[arg(long = "value", value_name = "SIZE", value_parser = point::size, default_value = "10KiB")]
    value_bytes: usize,
    /// Number of keys.
    #[arg(long, default_value_t = 20_000)]
    records: u32,
    /// Conflict policy of the keyspace.
    #[arg(long, value_enum, default_value_t = Policy::Siblings)]
    policy: Policy,
    /// Compaction strategy of the keyspace.
    #[arg(long, value_enum, default_value_t = Compaction::Leveled)]
    compaction: Compaction,
    /// Change to this strategy after half of the time, and compare the two halves.
    #[arg(long, value_enum, value_name = "COMPACTION")]
    switch_to: Option<Compaction>,
    /// Write a plot to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    /// Directory for the nodes' temporary data; must be on a disk, not in memory.
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    /// Print the results, with every second, as one JSON document.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Compaction {
    SizeTiered,
    Leveled,
}

/// What happened in one second, on all nodes together.
#[derive(Clone, Debug, Default, Serialize)]
struct Second {
    latency: Latency,
    puts: u64,
    errors: u64,
    events: BTreeMap<&'static str, u64>,
    written_bytes: f64,
    /// The size of tables and value files at its end.
    stored_bytes: u64,
}

/// The measurements of a run.
#[derive(Debug, Default, Serialize)]
struct Recording {
    latency: Latency,
    halves: [Latency; 2],
    /// The first error, if any.
    error: Option<String>,
    seconds: Vec<Second>,
}

impl Timeline {
    /// Runs the benchmark and prints the results.
    pub(crate) async fn run(self) -> Result<()> {
        let Timeline { rate, value_bytes, records, policy, .. } = self;
        let mut point = Point {
            mix: Mix::TwoToOne,
            keys: Keys::Uniform,
            rate,
            value_bytes,
            records,
            policy,
            ..Point::default()
        };
        point.check()?;
        let dir =
            self.dir.canonicalize().with_context(|| format!("failed to find {}", self.dir.display()))?;
        // Fail before the run, not after it.
        let create = |file: &PathBuf| {
            File::create(file).with_context(|| format!("failed to create {}", file.display()))
        };
        let plot_file = self.plot.as_ref().map(create).transpose()?;

        let mut runner = Runner::new(Settings { dir, times: SATURATION }).without_preconditioning();
        runner.pids(&point).await?;
        self.set_compaction(runner.cluster()?, self.compaction).await?;
        if rate.is_none() {
            let saturation = runner.measure(&point).await?.per_second;
            eprintln!("saturation: {saturation:.0} requests per second");
            point.rate = Some((saturation / 3.0).ceil() as u32);
        }
        let load = runner.prepare(&point).await?;
        load.start();
        let recording = self.record(runner.cluster()?, &load).await;
        load.stop();

        let summary = Summary::new(point, recording?);
        match self.json {
            true => println!("{}", serde_json::to_string_pretty(&summary)?),
            false => print!("{summary}"),
        }
        if let Some(mut file) = plot_file {
            file.write_all(plot::svg(&summary.recording.seconds)?.as_bytes())?;
        }
        Ok(())
    }

    async fn set_compaction(&self, cluster: &Cluster, compaction: Compaction) -> Result<()> {
        let mut settings = v1::KeyspaceSettings::default();
        settings.set_compaction(match compaction {
            Compaction::SizeTiered => v1::Compaction::SizeTiered,
            Compaction::Leveled => v1::Compaction::Leveled,
        });
        let updated =
            cluster.client.admin().update_keyspace(self.policy.keyspace(), settings, Vec::new()).await;
        updated.map(drop).context("failed to set the compaction strategy")
    }

    async fn record(&self, cluster: &Cluster, load: &Load) -> Result<Recording> {
        let (mut seconds, mut error) = (Vec::new(), None);
        let mut halves = [Latency::histogram(), Latency::histogram()];
        let mut before = cluster.metrics().await?;
        let began = tokio::time::Instant::now();
        load.start_recording();
        for second in 0..self.seconds {
            if let Some(compaction) = self.switch_to.filter(|_| second == self.seconds / 2) {
                self.set_compaction(cluster, compaction).await?;
            }
            tokio::time::sleep_until(began + Duration::from_secs(second + 1)).await;
            let stats = load.stop_recording();
            load.start_recording();
            ensure!(!stats.overrun, "the servers cannot keep up with the rate after {second} s");
            let (after, all) = (cluster.metrics().await?, stats.gets + &stats.puts);
            let grown = |metric| (metrics::sum(&after, metric) - metrics::sum(&before, metric)) as u64;
            seconds.push(Second {
                latency: Latency::of(&all),
                puts: stats.puts.len(),
                errors: stats.errors,
                events: EVENTS.map(|(event, metric)| (event, grown(metric))).into(),
                written_bytes: NodeCounters::between(&before, &after, 1).written_bytes,
                stored_bytes: cluster.stored_bytes()?,
            });
            halves[usize::from(second >= self.seconds / 2)] += all;
            (before, error) = (after, error.or(stats.error));
        }
        let latency = Latency::of(&(halves[0].clone() + &halves[1]));
        Ok(Recording { latency, halves: halves.each_ref().map(Latency::of), error, seconds })
    }
}
