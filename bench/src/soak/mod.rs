//! The soak benchmark: a long, mixed load with a constant amount of live data, to show whatever keeps growing.
//!
//! ```text
//!   load ─▶ kill -9 ─▶ restart ─▶ second to last quarter ─▶ load ends ─▶ backlogs drain ─▶ final check
//! ```
//!
//! Each workload remembers what was acknowledged, in bounded memory, and checks every read against that.

mod consumer;
mod counters;
mod documents;
mod leases;
mod ledger;
mod mix;
mod plot;
mod queue;
mod sample;
mod sessions;
mod summary;

use crate::cluster::{Cluster, ClusterOptions, NODES};
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use consumer::Consumer;
use hdrhistogram::Histogram;
use merganser_load::metrics::{Latency, ratio};
use mix::Mix;
use sample::Sample;
use std::{
    cell::Cell,
    fs::File,
    io::Write as _,
    path::PathBuf,
    time::{Duration, Instant},
};

const KILLED: usize = NODES - 1;
const OUTAGE_S: u64 = 300;
/// The default of `repair.grave_s`.
const MARKER_LIFETIME_S: u64 = 300;
const SHARE_OF_SATURATION: f64 = 0.25;

/// The options of the benchmark.
#[derive(Debug, Args)]
pub(crate) struct Soak {
    /// Duration of the load. Below 1,800 seconds, the outage takes a sixth of it instead of five minutes.
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600, value_parser = clap::value_parser!(u64).range(20..=604_800))]
    duration: u64,
    /// Operations per second [default: a quarter of the saturation rate, which is measured first].
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// How long to wait for the backlogs to drain after the load.
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    drain_timeout: u64,
    /// Write a plot to this SVG file.
    #[arg(long, value_name = "FILE", default_value = "soak.svg")]
    plot: PathBuf,
    #[command(flatten)]
    cluster: ClusterOptions,
}

/// The times of a run, scaled to its duration.
struct Schedule {
    load_s: u64,
    saturation_s: u64,
    sample_period_s: u64,
    kill_s: u64,
    restart_s: u64,
    ttl_s: u64,
    retention_s: u64,
    awaits_markers: bool,
}

impl Schedule {
    fn new(load_s: u64) -> Schedule {
        let (kill_s, outage_s) = ((load_s / 60).clamp(3, 60), (load_s / 6).min(OUTAGE_S));
        Schedule {
            load_s,
            saturation_s: (load_s / 10).min(20),
            sample_period_s: (load_s / 60).clamp(1, 10),
            kill_s,
            restart_s: kill_s + outage_s,
            ttl_s: (load_s / 60).clamp(5, 60),
            // The change logs outlast the outage, and yet stop growing within the first quarter.
            retention_s: (outage_s * 4 / 3).max(30),
            awaits_markers: load_s > MARKER_LIFETIME_S,
        }
    }

    /// Returns the quarter, counted from 0, of the period that ends at `at_s`. After the load, it is 4 or more.
    fn quarter(&self, at_s: u64) -> usize {
        (at_s.saturating_sub(1) * 4 / self.load_s) as usize
    }
}

struct Recording {
    samples: Vec<Sample>,
    /// The latencies of each quarter of the load.
    quarters: [Histogram<u64>; 4],
}

impl Soak {
    /// Runs the benchmark and prints the results. Fails if the ledger is violated, a workload keeps failing,
    /// or a backlog does not drain.
    pub(crate) async fn run(self) -> Result<()> {
        // Fail before the run, not after it.
        let mut plot_file =
            File::create(&self.plot).with_context(|| format!("failed to create {}", self.plot.display()))?;
        let schedule = Schedule::new(self.duration);
        let rate = match self.rate {
            Some(rate) => rate,
            None => (self.saturation(&schedule).await? * SHARE_OF_SATURATION).max(1.0) as u32,
        };
        let Schedule { load_s, kill_s, restart_s, .. } = schedule;
        println!("{rate} operations/s for {load_s} s; one node is down from {kill_s} to {restart_s} s");

        let (mut cluster, client) = self.cluster.start().await?;
        let mix = Mix::create(&client, &schedule).await?;
        let load_ended = Cell::new(None);
        let load = async {
            mix.run(rate, load_s).await;
            load_ended.set(Some(Instant::now()));
            anyhow::Ok(())
        };
        // Boxed, because an unoptimized build copies such a large future on the stack many times.
        let record = Box::pin(self.record(&mut cluster, &mix, &schedule, &load_ended));
        let ((), recording) = mix.with_consumers(futures::future::try_join(load, record)).await??;

        summary::print(&recording, &schedule);
        let (checks, violations) = (mix.ledger.checks.get(), mix.ledger.violations.get());
        let (granted, resets) =
            (mix.leases.granted.get(), mix.consumers.iter().map(Consumer::resets).sum::<u64>());
        println!(
            "ledger: {checks} checks, {violations} violations; {granted} lease grants, {resets} feed resets"
        );
        plot_file.write_all(plot::svg(&recording.samples, &schedule)?.as_bytes())?;
        ensure!(violations == 0, "the ledger was violated {violations} times");
        let failing = mix.failing();
        ensure!(failing.is_empty(), "these operations mostly failed: {}", failing.join(", "));
        ensure!(granted > 0, "the lease was never granted");
        let undrained =
            recording.samples.last().context("there are no samples")?.undrained(schedule.awaits_markers);
        ensure!(undrained.is_empty(), "these backlogs did not drain: {}", undrained.join(", "));
        Ok(())
    }

    /// Returns the most operations per second. It uses a cluster of its own, to leave no backlog to the run.
    async fn saturation(&self, schedule: &Schedule) -> Result<f64> {
        let (_cluster, client) = self.cluster.start().await?;
        let mix = Mix::create(&client, schedule).await?;
        let began = Instant::now();
        mix.with_consumers(mix.run(0, schedule.saturation_s)).await?;
        let per_s = mix.succeeded.get() as f64 / began.elapsed().as_secs_f64();
        println!("saturation: {per_s:.0} operations/s");
        ensure!(mix.ledger.violations.get() == 0, "the ledger was violated at saturation");
        Ok(per_s)
    }

    /// Causes the outage, takes samples until the backlogs have drained, and then checks all data.
    async fn record(
        &self,
        cluster: &mut Cluster,
        mix: &Mix,
        schedule: &Schedule,
        load_ended: &Cell<Option<Instant>>,
    ) -> Result<Recording> {
        let mut recording =
            Recording { samples: Vec::new(), quarters: std::array::from_fn(|_| Latency::histogram()) };
        let began = Instant::now();
        let (mut at_s, mut sampled) = (0_u64, began);
        loop {
            at_s += 1;
            tokio::time::sleep_until((began + Duration::from_secs(at_s)).into()).await;
            if at_s == schedule.kill_s {
                cluster.kill(KILLED)?;
            } else if at_s == schedule.restart_s {
                cluster.restart(KILLED)?;
            }
            // Skip the samples that a slow one has overrun, so that the outage keeps its times.
            let is_overrun = began.elapsed().as_secs() >= at_s + schedule.sample_period_s;
            if is_overrun || !at_s.is_multiple_of(schedule.sample_period_s) {
                continue;
            }
            let (ended, latencies) = (load_ended.get(), mix.take_latencies());
            let ops_per_s = ratio(mix.succeeded.take() as f64, sampled.elapsed().as_secs_f64());
            sampled = Instant::now();
            let sample = Sample::take(cluster, mix, at_s, &latencies, ops_per_s).await?;
            println!("{sample}");
            let is_drained = sample.undrained(schedule.awaits_markers).is_empty();
            recording.samples.push(sample);
            if let Some(quarter) = recording.quarters.get_mut(schedule.quarter(at_s)) {
                *quarter += latencies;
            }
            if let Some(ended) = ended
                && (is_drained || ended.elapsed().as_secs() >= self.drain_timeout)
            {
                mix.verify(ended).await;
                return Ok(recording);
            }
        }
    }
}
