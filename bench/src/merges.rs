//! Measures how many puts a second are merged into one contended document of 10 KB.
//!
//! Each writer keeps saving its own copy with a new value in its own field, and never reads. Every put therefore
//! lacks the others' edits, and calls the plugin.

use crate::cluster::Cluster;
use crate::runner::Settings;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use futures::future::try_join_all;
use merganser_client::{Context, Keyspace, proto as v1};
use merganser_load::keyspace::create_named_keyspace;
use merganser_load::process;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

const KEYSPACE: &str = "documents";
const KEY: &str = "contended";
/// Each field takes 25 bytes.
const FIELDS: u16 = 400;

/// Options of the benchmark of merges at write.
#[derive(Clone, Debug, Args)]
pub(crate) struct Merges {
    /// Number of clients that edit the document at once.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(2..=i64::from(FIELDS)))]
    writers: u16,
}

struct Writer {
    field: String,
    document: Value,
    context: Context,
}

fn field_name(number: u16) -> String {
    format!("{number:03}")
}

fn random_text() -> Value {
    format!("{:016x}", rand::random::<u64>()).into()
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(options: &Merges, binary: &Path, settings: &Settings, as_json: bool) -> Result<()> {
    let cluster = Cluster::start(binary, &settings.dir, json!({}), false).await?;
    let policy = v1::KeyspaceSettings { policy: "json-merge".into(), ..Default::default() };
    create_named_keyspace(&cluster.client, KEYSPACE, policy).await?;
    let keyspace = cluster.client.keyspace(KEYSPACE).with_timeout(Duration::from_secs(30));
    let document: Value = (0..FIELDS).map(|number| (field_name(number), random_text())).collect();
    let context = keyspace.put_if_absent(KEY, document.to_string()).await?.context;
    let writer =
        |number| Writer { field: field_name(number), document: document.clone(), context: context.clone() };
    let mut writers: Vec<_> = (0..options.writers).map(writer).collect();

    edit(&keyspace, &mut writers, settings.times.warm_up).await?;
    let (before, began) = (process::usage(&cluster.pids())?, Instant::now());
    let merges = edit(&keyspace, &mut writers, settings.times.seconds).await? as f64;
    let per_s = merges / began.elapsed().as_secs_f64();
    let server_us = process::usage(&cluster.pids())?.since(&before).cpu_us / merges;

    let entry = keyspace.get(KEY).await?;
    let stored: Value = serde_json::from_slice(entry.value()?.context("the document is gone")?)?;
    for Writer { field, document, .. } in &writers {
        ensure!(stored[field] == document[field], "the last edit of field {field} was lost");
    }
    if as_json {
        println!(
            "{:#}",
            json!({ "writers": options.writers, "merges_per_s": per_s, "server_us": server_us })
        );
    } else {
        println!("{} writers: {per_s:.0} merges/s, {server_us:.0} server µs each", options.writers);
    }
    Ok(())
}

/// Lets all writers edit for this time, and returns the number of puts that were merged.
async fn edit(keyspace: &Keyspace, writers: &mut [Writer], seconds: u64) -> Result<u64> {
    let until = Instant::now() + Duration::from_secs(seconds);
    let edits = writers.iter_mut().map(async |writer| {
        let mut merges = 0;
        while Instant::now() < until {
            writer.document[&writer.field] = random_text();
            let written = keyspace.put(KEY, writer.document.to_string(), &writer.context).await?;
            merges += u64::from(written.merge().is_some());
            writer.context = written.context;
        }
        anyhow::Ok(merges)
    });
    Ok(try_join_all(edits).await?.iter().sum())
}
