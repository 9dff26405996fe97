//! Scans and watches.

use super::{Cell, Policy};
use crate::{data::sorted, eventually, rust::text};
use anyhow::{Context as _, Result};
use merganser_client::{Quorum, VALUE_BYTES_MAX, Write};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// More changes than fit into one reply of a watch.
const BACKLOG: usize = 80;

/// Writes the sort keys 0, 1, … to all replicas. Each value is its sort key, and each counter is 1.
pub(super) async fn fill(cell: &Cell<'_>, count: usize) -> Result<()> {
    let mut writes = Vec::new();
    for number in 0..count {
        let key = merganser_client::key(text(&cell.key.0["key"]), number.to_string())?;
        writes.push(match cell.policy {
            Policy::Lattice => Write::Apply { key, op: "+1".into() },
            _ => Write::PutBlind { key, value: number.to_string().into() },
        });
    }
    // An atomic keyspace refuses ALL, and its scans see every write anyway.
    let level = if matches!(cell.policy, Policy::Atomic) { Quorum::Majority } else { Quorum::All };
    for written in cell.observer.with_write(level).batch_write(writes).await {
        written?;
    }
    Ok(())
}

/// An empty bound is no bound.
pub(super) async fn bounds(cell: &mut Cell<'_>) -> Result<()> {
    fill(cell, 3).await?;
    let rows = [
        (json!({"prefix": "", "from": ""}), "012"),
        (json!({"from": "1", "to": "2"}), "1"),
        (json!({"prefix": "2"}), "2"),
    ];
    let expected = if cell.driver.client == "cli" { "usage" } else { "ok" };
    same!(cell.driver.code(cell.key.op("scan", json!({"to": ""}))).await?, expected);
    for (range, expected) in rows {
        let scanned = cell.driver.ok(cell.key.op("scan", range)).await?;
        let items = scanned["items"].as_array().context("no items")?;
        same!(String::from_iter(items.iter().map(|item| text(&item["values"][0]))), expected);
    }
    Ok(())
}

/// Together, the siblings exceed a page.
pub(super) async fn large_siblings(cell: &mut Cell<'_>) -> Result<()> {
    let large = ["a", "b", "c", "d"].map(|letter| letter.repeat(VALUE_BYTES_MAX));
    for value in &large {
        cell.observer.put_blind(text(&cell.key.0["key"]), value.clone()).await?;
    }
    let scan = cell.key.op("scan", json!({}));
    if cell.driver.client == "http" {
        // No library stands in between, so the caller gets the key.
        same!(cell.driver.code(scan).await?, "too_large");
        same!(cell.values().await?, json!(large));
    } else {
        same!(sorted(cell.driver.ok(scan).await?["items"][0]["values"].take()), json!(large));
    }
    Ok(())
}

/// Starts a watch, and returns its events up to `synced`.
pub(super) async fn catch_up(cell: &mut Cell<'_>, fields: Value) -> Result<Vec<Value>> {
    cell.driver.ok(cell.key.op("watch_partition", fields)).await?;
    Ok(serde_json::from_value(cell.driver.ok(json!({"op": "events"})).await?["events"].take())?)
}

/// A job that resumes a watch and stops at `synced` has all changes that the watch's replica has stored. It also
/// stops if there are none.
pub(super) async fn watch_backlog(cell: &mut Cell<'_>) -> Result<()> {
    let mut events = catch_up(cell, json!({})).await?;
    for count in [0, BACKLOG] {
        fill(cell, count).await?;
        let from = json!({"cursor": events.last().context("no events")?["cursor"]});
        let is_on_all_replicas = !matches!(cell.policy, Policy::Atomic);
        let mut resume = async || {
            let events = catch_up(cell, from.clone()).await?;
            let changed = events.iter().filter(|event| event["type"] == "changed");
            same!(BTreeSet::from_iter(changed.map(|event| text(&event["sort_key"]))).len(), count);
            Ok(events)
        };
        // The watch's replica may still be storing what a majority has acknowledged. Each attempt starts from the
        // same cursor, so a client that stops after one reply never passes.
        events = if is_on_all_replicas { resume().await? } else { eventually(resume).await? };
    }
    Ok(())
}
