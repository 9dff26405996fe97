//! The outage benchmark: kills one node, writes while it is down, restarts it and waits for repair.
//!
//! ```text
//!   healthy ─▶ kill -9 ─▶ one down ─▶ writes that it misses ─▶ restart ─▶ hint replay
//!                                               repaired ◀─ anti-entropy ◀─┘
//! ```
//!
//! It reports the latency and errors that users of the client library see in each phase, and how long the
//! repair took. The nemesis tests cover other faults.

use crate::{
    cluster::Cluster,
    steady::{Clients, connect},
};
use anyhow::{Context, Result, bail};
use clap::Args;
use merganser_client::{Client, Quorum};
use merganser_load::point::Policy;
use rand::{Rng, SeedableRng, rngs::SmallRng};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    path::Path,
    rc::Rc,
    time::{Duration, Instant},
};

/// Options of the outage benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct Outage {
    /// Number of keys to write while the node is down.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Size of each value, in bytes.
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Requests per second of the clients whose latency is measured, half of them puts.
    #[arg(long, default_value_t = 400)]
    rate: u32,
    /// Duration of each phase without repair, in seconds.
    #[arg(long, default_value_t = 20)]
    phase_seconds: u64,
    /// Limit on the hints stored for the down node (`repair.hint_mb`); anti-entropy repairs the rest.
    #[arg(long, default_value_t = 256)]
    hint_mb: u64,
    /// Fail if the repair takes longer than this many minutes.
    #[arg(long, default_value_t = 30)]
    minutes_max: u64,
}

const PHASES: [&str; 6] =
    ["healthy", "one_dead", "one_dead_while_writing", "hints_go_home", "trees_are_compared", "whole_again"];
const DEAD: usize = 2;
const WRITERS: usize = 128;
const SAMPLES: u64 = 2_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the benchmark and prints the results.
pub(crate) async fn run(outage: &Outage, binary: &Path, dir: &Path, as_json: bool) -> Result<()> {
    if outage.rate == 0 || outage.value_bytes > 1 << 20 || outage.keys == 0 {
        bail!("--rate and --keys must be at least 1, and --value-bytes at most 1 MiB");
    }
    let log = |text: String| eprintln!("{text}");
    let mut cluster =
        Cluster::start(binary, dir, json!({ "repair": { "hint_mb": outage.hint_mb } }), false).await?;
    let client = connect(&cluster.addresses()).await?;
    let keys = client.keyspace(Policy::Lww.keyspace());
    let clients = Clients::start(keys, outage.rate);
    let phase = Duration::from_secs(outage.phase_seconds);

    tokio::time::sleep(Duration::from_secs(3)).await;
    drop(clients.phase());
    tokio::time::sleep(phase).await;
    let healthy = clients.phase();
    log("healthy phase finished; killing one node".into());

    cluster.kill(DEAD)?;
    tokio::time::sleep(phase).await;
    let dead = clients.phase();
    log(format!("writing {} keys while the node is down", outage.keys));
    let wrote_in = write_all(outage, &client).await?;
    let writing = clients.phase();

    log(format!("written in {:.0} s; restarting the node", wrote_in.as_secs_f64()));
    cluster.restart(DEAD)?;
    let returned = Instant::now();
    let hints_replayed = |left: &RepairBacklog| left.hints == 0;
    let replayed_in = wait_for_repair(outage, &cluster, &client, returned, &log, hints_replayed).await?;
    let hints = clients.phase();
    let repaired_in =
        wait_for_repair(outage, &cluster, &client, returned, &log, RepairBacklog::is_empty).await?;
    let trees = clients.phase();
    tokio::time::sleep(phase).await;
    let whole = clients.phase();
    clients.stop();
    let missing = sample(outage, &cluster.addresses()[DEAD]).await?;

    let document = json!({
        "keys": outage.keys,
        "value_bytes": outage.value_bytes,
        "rate_per_second": outage.rate,
        "healthy": healthy.json(),
        "one_dead": dead.json(),
        "one_dead_while_writing": writing.json(),
        "hints_go_home": hints.json(),
        "trees_are_compared": trees.json(),
        "whole_again": whole.json(),
        "written_in_s": wrote_in.as_secs_f64(),
        "hints_home_in_s": replayed_in.as_secs_f64(),
        "whole_in_s": repaired_in.as_secs_f64(),
        "missing_of_sample": missing,
        "sample": SAMPLES,
    });
    match as_json {
        true => println!("{document}"),
        false => println!("{}", text(&document)),
    }
    if missing > 0 || dead.errors > 0 {
        bail!("{missing} keys of {SAMPLES} are missing on the node, {} errors were seen", dead.errors);
    }
    Ok(())
}

fn text(document: &Value) -> String {
    let mut lines = vec![format!(
        "{:<24}{:>12}{:>12}{:>12}{:>12}{:>9}",
        "phase", "put p50 ms", "put p99 ms", "get p50 ms", "get p99 ms", "errors"
    )];
    for phase in PHASES {
        let stats = &document[phase];
        let number = |kind: &str, what: &str| stats[kind][what].as_f64().unwrap_or_default();
        lines.push(format!(
            "{:<24}{:>12.2}{:>12.2}{:>12.2}{:>12.2}{:>9}",
            phase.replace('_', " "),
            number("puts", "p50_ms"),
            number("puts", "p99_ms"),
            number("gets", "p50_ms"),
            number("gets", "p99_ms"),
            stats["errors"].as_u64().unwrap_or_default()
        ));
    }
    lines.push(format!(
        "{} keys of {} bytes missed in {:.0} s; repaired {:.0} s after the restart; {} of {} sampled \
         keys missing on the node",
        document["keys"],
        document["value_bytes"],
        document["written_in_s"].as_f64().unwrap_or_default(),
        document["whole_in_s"].as_f64().unwrap_or_default(),
        document["missing_of_sample"],
        document["sample"],
    ));
    lines.join("\n")
}

fn missed(index: u64) -> String {
    format!("missed-{index:010}")
}

async fn write_all(outage: &Outage, client: &Client) -> Result<Duration> {
    let began = Instant::now();
    let next = Rc::new(Cell::new(0));
    let mut value = vec![0; outage.value_bytes];
    SmallRng::seed_from_u64(outage.keys).fill_bytes(&mut value);
    let value = bytes::Bytes::from(value);
    let bar = indicatif::ProgressBar::new(outage.keys);
    let writers: Vec<_> = (0..WRITERS)
        .map(|_| {
            let keys = client.keyspace(Policy::Lww.keyspace());
            let (next, value, bar, count) = (Rc::clone(&next), value.clone(), bar.clone(), outage.keys);
            tokio::task::spawn_local(async move {
                while next.get() < count {
                    let index = next.replace(next.get() + 1);
                    keys.put_blind(missed(index), value.clone()).await?;
                    bar.inc(1);
                }
                Ok::<(), merganser_client::Error>(())
            })
        })
        .collect();
    for writer in writers {
        writer.await?.context("a write failed while one node was down")?;
    }
    bar.finish_and_clear();
    Ok(began.elapsed())
}

/// The remaining repair work, as reported by the nodes.
struct RepairBacklog {
    hints: u64,
    /// Pairs of nodes that have not been proven equal since the restart.
    unproven: usize,
    differing: u32,
}

impl RepairBacklog {
    /// Returns whether repair is complete. Differing ranges are ignored, because ranges that clients are
    /// writing to differ briefly.
    fn is_empty(&self) -> bool {
        self.hints == 0 && self.unproven == 0
    }
}

/// Polls until `is_done` holds, and returns the time since the restart.
async fn wait_for_repair(
    outage: &Outage,
    cluster: &Cluster,
    client: &Client,
    returned: Instant,
    log: &impl Fn(String),
    is_done: impl Fn(&RepairBacklog) -> bool,
) -> Result<Duration> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let since = returned.elapsed();
        if since.as_secs() > outage.minutes_max * 60 {
            bail!("node not repaired after {} minutes", outage.minutes_max);
        }
        let Some(left) = repair_backlog(cluster, client, since).await else { continue };
        if is_done(&left) {
            return Ok(since);
        }
        if since.as_secs().is_multiple_of(5) {
            log(format!(
                "{} s: {} hints, {} ranges differ, {} pairs not proven equal yet",
                since.as_secs(),
                left.hints,
                left.differing,
                left.unproven
            ));
        }
    }
}

/// Returns the remaining repair work, or `None` if a node does not respond yet.
async fn repair_backlog(cluster: &Cluster, client: &Client, since: Duration) -> Option<RepairBacklog> {
    let admin = client.admin();
    let mut left = RepairBacklog { hints: 0, unproven: 0, differing: 0 };
    for address in cluster.addresses() {
        let held = admin.hints_of(&address).await.ok()?;
        let repair = admin.repair_of(&address).await.ok()?;
        left.hints += held.targets.iter().map(|target| target.count).sum::<u64>();
        let is_stale = |at: Option<u64>| at.is_none_or(|ago_ms| u128::from(ago_ms) >= since.as_millis());
        left.unproven += repair.equalities.iter().filter(|e| is_stale(e.proven_equal_ms_ago)).count();
        left.differing += repair.equalities.iter().map(|e| e.ranges_differing).max().unwrap_or(0);
    }
    Some(left)
}

/// Returns how many of the sampled keys are missing on the node at `address`.
async fn sample(outage: &Outage, address: &str) -> Result<u64> {
    let client =
        Client::builder().in_flight_max(usize::MAX).follow_topology(false).connect([address]).await?;
    let keys = client.keyspace(Policy::Lww.keyspace()).with_read(Quorum::One);
    let mut missing = 0;
    for number in 0..SAMPLES {
        let index = number * outage.keys.div_ceil(SAMPLES) % outage.keys;
        missing += u64::from(keys.get(missed(index)).await?.value()?.is_none());
    }
    Ok(missing)
}
