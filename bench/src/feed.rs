//! Measures the change feed: what reading changes costs among few and many keys, how soon a consumer learns of a
//! write, and what the feed adds to the cost of a put.

use crate::{cluster::Cluster, runner::Settings};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use hdrhistogram::Histogram;
use merganser_client::{FeedEvent, Keyspace, Write, proto::KeyspaceSettings};
use merganser_load::{keyspace::create_named_keyspace, point::Policy, process, workload::random_value};
use rand::RngExt as _;
use serde_json::{Value, json};
use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

const RETENTION_MS: u64 = 86_400_000;
const IN_FLIGHT: usize = 64;
const BATCH_KEYS: usize = 500;
/// The size of the values among which changes are read.
const SMALL_VALUE_BYTES: usize = 100;
/// The size of the values whose puts are measured.
const PUT_VALUE_BYTES: usize = 1 << 10;
/// How often the reading of changes is measured. The median leaves out rounds that met a compaction.
const ROUNDS: usize = 5;
/// The pause between timed writes. It is random, so that they do not keep step with the nodes' polls of the logs.
const PAUSE_MS: Range<u64> = 0..20;

/// Options of the change feed benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct Sizes {
    /// Number of keys at the first measurement of reading.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    few_keys: u32,
    /// Number of keys at the second.
    #[arg(long, default_value_t = 1_000_000)]
    many_keys: u32,
    /// Number of keys that change before each reading.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    changes: u32,
    /// Number of writes whose delay is timed.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..))]
    writes: u32,
    /// Number of 1 KiB puts whose cost is measured, for each policy with and without the feed.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    puts: u32,
}

/// Runs the benchmark and prints the results. Background work gets the time of the warm-up to end.
pub(crate) async fn run(sizes: &Sizes, binary: &Path, settings: &Settings, as_json: bool) -> Result<()> {
    ensure!(
        sizes.changes <= sizes.few_keys && sizes.few_keys <= sizes.many_keys,
        "--changes must not exceed --few-keys, nor that --many-keys"
    );
    let settling = Duration::from_secs(settings.times.warm_up);
    let start = async || Cluster::start(binary, &settings.dir, json!({}), false).await;

    let cluster = start().await?;
    let keys = create(&cluster, Policy::Lww, RETENTION_MS).await?;
    let delays = delays(&create(&cluster, Policy::Siblings, RETENTION_MS).await?, sizes.writes).await?;
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|quantile| delays.value_at_quantile(quantile) as f64 / 1e3);
    fill(&keys, 0..sizes.few_keys).await?;
    let few = Reading::measure(&cluster, &keys, sizes.few_keys, sizes.changes, settling).await?;
    fill(&keys, sizes.few_keys..sizes.many_keys).await?;
    let many = Reading::measure(&cluster, &keys, sizes.many_keys, sizes.changes, settling).await?;
    drop(cluster);

    let mut puts = Vec::new();
    for policy in [Policy::Siblings, Policy::Lww] {
        let (with, without) =
            put_cpu_us(&start().await?, &start().await?, policy, sizes.puts, settling).await?;
        puts.push((policy.name(), with, without, (with / without - 1.0) * 100.0));
    }

    let ratio = many.cpu_ms / few.cpu_ms;
    if as_json {
        let put = |&(policy, with, without, added): &(&str, f64, f64, f64)| json!({ "policy": policy, "cpu_us": with, "cpu_us_without_feed": without, "added_percent": added });
        let results = json!({
            "reading": { "changes": sizes.changes, "few": few.json(), "many": many.json(), "cpu_ratio": ratio },
            "delay_ms": { "p50": p50, "p99": p99, "max": max },
            "puts": Value::from_iter(puts.iter().map(put)),
        });
        println!("{results:#}");
        return Ok(());
    }
    for Reading { keys, listed_per_s, ms, cpu_ms, gets_cpu_ms, deliveries } in [few, many] {
        println!(
            "{} changes among {keys} keys: {ms:.0} ms, {cpu_ms:.1} ms of server CPU ({gets_cpu_ms:.1} ms for as many \
             gets), {deliveries:.2} deliveries each; the listing took {listed_per_s:.0} keys/s",
            sizes.changes
        );
    }
    println!("server CPU among many keys: {ratio:.2} times that among few (target: at most 1.5)");
    println!(
        "acknowledgement to delivery: p50 {p50:.0} ms, p99 {p99:.0} ms, max {max:.0} ms (target: p99 under 250 ms)"
    );
    for (policy, with, without, added) in puts {
        println!(
            "server CPU of a put ({policy}): {with:.1} µs, {without:.1} µs without the feed, {added:+.1} % (target: at most 10 %)"
        );
    }
    Ok(())
}

/// Creates a keyspace. With a retention of 0, it has no feed.
async fn create(cluster: &Cluster, policy: Policy, retention_ms: u64) -> Result<Keyspace> {
    let name = format!("feed-{}", policy.name());
    let settings = KeyspaceSettings {
        policy: policy.name().into(),
        change_feed_ms: Some(retention_ms),
        ..Default::default()
    };
    create_named_keyspace(&cluster.client, &name, settings).await?;
    Ok(cluster.client.keyspace(name).with_timeout(Duration::from_secs(60)))
}

fn key(number: u32) -> Bytes {
    format!("key-{number}").into()
}

/// Gives these keys new values.
async fn fill(keys: &Keyspace, numbers: impl Iterator<Item = u32>) -> Result<()> {
    let put = |number| Write::PutBlind { key: key(number), value: random_value(SMALL_VALUE_BYTES) };
    let mut batches = stream::iter(numbers.map(put)).chunks(BATCH_KEYS);
    while let Some(batch) = batches.next().await {
        for written in keys.batch_write(batch).await {
            written?;
        }
    }
    Ok(())
}

/// Reads the feed until it has caught up, advances `cursor`, and passes each delivered key to `on_key`.
async fn catch_up(keys: &Keyspace, cursor: &mut Bytes, mut on_key: impl FnMut(&[u8])) -> Result<()> {
    let mut events = keys.changes().resume(cursor.clone()).events();
    while let Some(event) = events.try_next().await? {
        match event {
            FeedEvent::Changed(entry) => on_key(entry.key()),
            FeedEvent::Checkpoint { cursor: next, caught_up: true, .. } => {
                *cursor = next;
                break;
            }
            FeedEvent::Interrupted(error) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// The medians of reading changes in a keyspace of one size.
#[derive(Clone, Copy)]
struct Reading {
    keys: u32,
    listed_per_s: f64,
    ms: f64,
    cpu_ms: f64,
    /// The servers' CPU time for gets of the same keys.
    gets_cpu_ms: f64,
    /// How often each change was delivered.
    deliveries: f64,
}

impl Reading {
    async fn measure(
        cluster: &Cluster,
        keys: &Keyspace,
        count: u32,
        changes: u32,
        settling: Duration,
    ) -> Result<Reading> {
        let cpu_ms = || anyhow::Ok(process::exact_cpu_us(&cluster.pids())? / 1e3);
        let (mut cursor, mut listed, began) = (Bytes::new(), 0, Instant::now());
        catch_up(keys, &mut cursor, |_| listed += 1).await?;
        let listed_per_s = f64::from(count) / began.elapsed().as_secs_f64();
        ensure!(listed >= count, "the listing had {listed} of {count} keys");

        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            // The changed keys are spread evenly, and differ from round to round.
            let step = count / changes;
            let offset = rand::rng().random_range(0..step);
            let numbers = (0..changes).map(|index| index * step + offset);
            fill(keys, numbers.clone()).await?;
            tokio::time::sleep(settling).await;

            let mut missing: HashSet<Bytes> = numbers.clone().map(key).collect();
            let (mut delivered, began, before) = (0, Instant::now(), cpu_ms()?);
            catch_up(keys, &mut cursor, |key| {
                missing.remove(key);
                delivered += 1;
            })
            .await?;
            let (ms, after_feed) = (began.elapsed().as_secs_f64() * 1e3, cpu_ms()?);
            ensure!(missing.is_empty(), "the feed caught up without {} changes", missing.len());
            let gets = stream::iter(numbers).map(|number| keys.get(key(number))).buffer_unordered(IN_FLIGHT);
            gets.try_collect::<Vec<_>>().await?;
            let deliveries = f64::from(delivered) / f64::from(changes);
            rounds.push([ms, after_feed - before, cpu_ms()? - after_feed, deliveries]);
        }
        let [ms, cpu_ms, gets_cpu_ms, deliveries] = [0, 1, 2, 3].map(|column| {
            rounds.sort_by(|one, other| one[column].total_cmp(&other[column]));
            rounds[ROUNDS / 2][column]
        });
        Ok(Reading { keys: count, listed_per_s, ms, cpu_ms, gets_cpu_ms, deliveries })
    }

    fn json(&self) -> Value {
        json!({
            "keys": self.keys,
            "listed_per_s": self.listed_per_s,
            "ms": self.ms,
            "cpu_ms": self.cpu_ms,
            "gets_cpu_ms": self.gets_cpu_ms,
            "deliveries_per_change": self.deliveries,
        })
    }
}

/// Returns the µs from each acknowledgement to the key's first delivery, or 0 if the delivery came first.
async fn delays(keys: &Keyspace, writes: u32) -> Result<Histogram<u64>> {
    let mut cursor = Bytes::new();
    catch_up(keys, &mut cursor, |_| ()).await?;
    let consume = async {
        let (mut events, mut delivered) = (keys.changes().resume(cursor).events(), HashMap::new());
        while delivered.len() < writes as usize {
            match events.try_next().await? {
                Some(FeedEvent::Changed(entry)) => {
                    delivered.entry(Bytes::copy_from_slice(entry.key())).or_insert_with(Instant::now);
                }
                Some(FeedEvent::Checkpoint { .. }) => {}
                other => bail!("unexpected {other:?}"),
            }
        }
        Ok(delivered)
    };
    let write = async {
        let mut acknowledged = Vec::new();
        for key in (0..writes).map(key) {
            let pause_ms = rand::rng().random_range(PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            keys.put_blind(&key, random_value(SMALL_VALUE_BYTES)).await?;
            acknowledged.push((key, Instant::now()));
        }
        Ok(acknowledged)
    };
    let (delivered, acknowledged) = tokio::try_join!(consume, write)?;
    let mut delays = Histogram::new(3)?;
    for (key, at) in acknowledged {
        delays.record(delivered[&key].duration_since(at).as_micros() as u64)?;
    }
    Ok(delays)
}

/// Returns the servers' CPU time for a put with and without the feed, including the background work that it causes.
///
/// Two clusters get the same puts in lockstep, so that they batch alike and other load on the machine affects them
/// equally.
async fn put_cpu_us(
    fed: &Cluster,
    control: &Cluster,
    policy: Policy,
    puts: u32,
    settling: Duration,
) -> Result<(f64, f64)> {
    let keyspaces = [create(fed, policy, RETENTION_MS).await?, create(control, policy, 0).await?];
    tokio::time::sleep(settling).await;
    let cpu_us = |cluster: &Cluster| process::exact_cpu_us(&cluster.pids());
    let before = (cpu_us(fed)?, cpu_us(control)?);
    for first in (0..puts).step_by(IN_FLIGHT) {
        let mut calls = Vec::new();
        for number in (first..puts).take(IN_FLIGHT) {
            let value = random_value(PUT_VALUE_BYTES);
            calls.extend(keyspaces.iter().map(|keys| keys.put_blind(key(number), value.clone())));
        }
        try_join_all(calls).await?;
    }
    tokio::time::sleep(settling).await;
    Ok(((cpu_us(fed)? - before.0) / f64::from(puts), (cpu_us(control)? - before.1) / f64::from(puts)))
}
