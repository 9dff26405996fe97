//! Measures how long it takes to list a few conflicts among many keys, to try a plugin on many conflicts, and to
//! settle those by attaching it.

use crate::cluster::Cluster;
use anyhow::{Result, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use merganser_client::proto::{self as v1, dry_run_request::Candidate, policy_answer::Kind};
use merganser_client::{Client, KeyspaceUpdate, Quorum, Write};
use merganser_load::keyspace::create_named_keyspace;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

const PLUGIN: &str = "json-merge";
const BATCH: usize = 250;
const BATCHES_IN_FLIGHT: usize = 2;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Options of the benchmark of open conflicts.
#[derive(Clone, Debug, Args)]
pub(crate) struct OpenConflicts {
    /// Number of keys among which conflicts are listed.
    #[arg(long, default_value_t = 1_000_000)]
    keys: usize,
    /// Number of those keys that have a conflict.
    #[arg(long, default_value_t = 100)]
    listed: usize,
    /// Number of conflicts on which the plugin is tried.
    #[arg(long, default_value_t = 10_000)]
    tried: usize,
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(sizes: &OpenConflicts, binary: &Path, dir: &Path, as_json: bool) -> Result<()> {
    let OpenConflicts { keys, listed, tried } = *sizes;
    ensure!(listed <= keys, "--listed must not exceed --keys");
    let cluster = Cluster::start(binary, dir, json!({}), false).await?;
    let client = &cluster.client;

    fill(client, "sparse", keys, listed).await?;
    let list_s = seconds(listed, list(client, "sparse")).await?;
    fill(client, "dense", tried, tried).await?;
    let dry_run_s = seconds(tried, dry_run(client, "dense")).await?;
    let settle_s = seconds(0, settle(client, "dense")).await?;
    let logged_s = seconds(tried, dry_run(client, "dense")).await?;

    let rows = [
        (format!("list {listed} conflicts among {keys} keys"), list_s),
        (format!("try {PLUGIN} on {tried} open conflicts"), dry_run_s),
        (format!("attach it, and settle and log {tried} conflicts"), settle_s),
        (format!("try it on {tried} logged conflicts"), logged_s),
    ];
    if as_json {
        println!(
            "{:#}",
            json!({ "cases": rows.map(|(case, seconds)| json!({ "case": case, "seconds": seconds })) })
        );
    } else {
        rows.iter().for_each(|(case, seconds)| println!("{case:<48} {seconds:>7.3} s"));
    }
    Ok(())
}

/// Times `work`, and checks the number of conflicts that it returns.
async fn seconds(expected: usize, work: impl Future<Output = Result<usize>>) -> Result<f64> {
    let started = Instant::now();
    let count = work.await?;
    ensure!(count == expected, "expected {expected} conflicts, found {count}");
    Ok(started.elapsed().as_secs_f64())
}

/// Creates a keyspace with documents of 100 bytes on all replicas, of which the first have a sibling.
async fn fill(client: &Client, name: &str, keys: usize, conflicts: usize) -> Result<()> {
    let settings = v1::KeyspaceSettings {
        conflict_log_ms: Some(3_600_000),
        write_back_delay_ms: Some(0),
        ancestors: Some(16),
        ..Default::default()
    };
    create_named_keyspace(client, name, settings).await?;
    let keyspace = client.keyspace(name).with_write(Quorum::All).with_timeout(Duration::from_secs(60));
    for (field, count) in [("a", keys), ("b", conflicts)] {
        let put = |key| Write::PutBlind {
            key: format!("key-{key}").into(),
            value: format!(r#"{{"{field}":"{key:092}"}}"#).into(),
        };
        let batch = async |first: usize| {
            let outcomes = keyspace.batch_write((first..count.min(first + BATCH)).map(put)).await;
            outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
        };
        stream::iter((0..count).step_by(BATCH))
            .map(&batch)
            .buffer_unordered(BATCHES_IN_FLIGHT)
            .try_collect::<()>()
            .await?;
    }
    Ok(())
}

async fn list(client: &Client, name: &str) -> Result<usize> {
    let (mut request, mut count) =
        (v1::ListConflictsRequest { keyspace: name.into(), ..Default::default() }, 0);
    loop {
        let page = client.conflicts().list(request.clone()).await?;
        (request.page, count) = (page.next, count + page.conflicts.len());
        if request.page.is_empty() {
            return Ok(count);
        }
    }
}

async fn dry_run(client: &Client, name: &str) -> Result<usize> {
    let candidate = Some(Candidate::Plugin(PLUGIN.into()));
    let (mut request, mut count) =
        (v1::DryRunRequest { keyspace: name.into(), candidate, ..Default::default() }, 0);
    loop {
        let page = client.conflicts().dry_run(request.clone()).await?;
        for answer in page.findings.iter().flat_map(|finding| &finding.after) {
            ensure!(answer.kind() == Kind::Value, "the plugin did not merge a conflict: {}", answer.reason);
        }
        (request.page, count) = (page.next, count + (page.open + page.logged) as usize);
        if request.page.is_empty() {
            return Ok(count);
        }
    }
}

/// Attaches the plugin and waits, without reading any key. Returns the number of conflicts that remain.
async fn settle(client: &Client, name: &str) -> Result<usize> {
    let settings =
        v1::KeyspaceSettings { policy: PLUGIN.into(), merge: v1::Merge::Read.into(), ..Default::default() };
    client.admin().change_keyspace(name, KeyspaceUpdate { settings, ..Default::default() }).await?;
    let (started, mut ticks) = (Instant::now(), tokio::time::interval(Duration::from_millis(250)));
    while started.elapsed() < SETTLE_TIMEOUT
        && client.keyspace(name).scan().count(|_| {}).await?.conflicts > 0
    {
        ticks.tick().await;
    }
    list(client, name).await
}
