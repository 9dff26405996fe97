//! Expiry of replicated types, and the queries that operations, scans and watches carry.

use super::Cell;
use super::ranges::{catch_up, fill};
use crate::{
    driver::Key,
    eventually,
    rust::{decode, text},
};
use anyhow::{Context as _, Result, ensure};
use merganser_client::{KeyspaceUpdate, proto::KeyspaceSettings};
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;

/// Adds 1 with further fields. Returns the new total, and when it expires.
async fn add(cell: &mut Cell<'_>, fields: Value) -> Result<(String, u64)> {
    // A slow coordinator is passed over, and the next one must have all earlier additions.
    let key = cell.key.with(json!({"query": "", "write": "all"}));
    let answer = cell.driver.ok(key.with(fields).apply("+1")).await?;
    Ok((text(&answer["result"]).into(), answer["expires_at_ms"].as_u64().context("no time of expiry")?))
}

async fn await_expiry(cell: &mut Cell<'_>) -> Result<()> {
    eventually(async || {
        same!(cell.values().await?, json!([]));
        Ok(())
    })
    .await
}

/// An operation returns the new total, and so does its retry.
pub(super) async fn answers(cell: &mut Cell<'_>) -> Result<()> {
    same!(add(cell, json!({})).await?, ("1".into(), 0));
    let id = json!({"request_id": cell.with_request_id().await?.0["request_id"]});
    same!(add(cell, id.clone()).await?.0, "2");
    same!(add(cell, id).await?.0, "2");
    same!(add(cell, json!({})).await?.0, "3");
    // Only the libraries have typed counters.
    if !["http", "cli"].contains(&cell.driver.client) {
        same!(cell.driver.ok(cell.key.op("counter_add_and_get", json!({"amount": -5}))).await?["value"], -2);
    }
    Ok(())
}

/// A delete that has not seen the latest increment would leave the whole counter.
pub(super) async fn outdated_delete(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.apply("+10")).await?;
    cell.values().await?;
    cell.observer.apply(decode(&cell.key.0["key"]), "+1").await?;
    same!(cell.driver.code(cell.key.delete("context")).await?, "changed");
    same!(cell.driver.ok(cell.key.op("query", json!({"path": ""}))).await?["result"], "11");
    cell.values().await?;
    cell.driver.ok(cell.key.delete("context")).await?;
    same!(cell.values().await?, json!([]));
    Ok(())
}

/// An operation whose query is refused has no effect.
pub(super) async fn bad_query(cell: &mut Cell<'_>) -> Result<()> {
    let bad = cell.key.with(json!({"query": "no such query"}));
    same!(cell.driver.code(bad.apply("+1")).await?, "invalid_argument");
    same!(add(cell, json!({})).await?.0, "1");
    Ok(())
}

/// The first operation after the expiry starts from zero.
pub(super) async fn expiry(cell: &mut Cell<'_>) -> Result<()> {
    add(cell, json!({"ttl_ms": 1})).await?;
    await_expiry(cell).await?;
    same!(add(cell, json!({})).await?, ("1".into(), 0));
    Ok(())
}

/// A later operation moves the time of expiry only on request, and never to an earlier time.
pub(super) async fn extension(cell: &mut Cell<'_>) -> Result<()> {
    let (_, first) = add(cell, json!({"ttl_ms": HOUR_MS})).await?;
    ensure!(first > 0, "the value does not expire");
    same!(add(cell, json!({"ttl_ms": 2 * HOUR_MS})).await?, ("2".into(), first));
    same!(add(cell, json!({"ttl_ms": 1, "extend_ttl": true})).await?, ("3".into(), first));
    let (_, extended) = add(cell, json!({"ttl_ms": 3 * HOUR_MS, "extend_ttl": true})).await?;
    ensure!(extended > first + HOUR_MS, "{first} was extended to {extended}");
    let without_ttl = cell.key.with(json!({"extend_ttl": true}));
    same!(cell.driver.code(without_ttl.apply("+1")).await?, "invalid_argument");
    Ok(())
}

/// A state that is put with a time to live expires.
pub(super) async fn expiring_put(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.apply("+1")).await?;
    let state = cell.values().await?[0].take();
    cell.driver.ok(cell.key.delete("context")).await?;
    cell.driver.ok(cell.key.with(json!({"ttl_ms": 1})).put(state, "blind")).await?;
    await_expiry(cell).await
}

/// With a query, scans and watches show totals instead of encoded states.
pub(super) async fn scan_and_watch(cell: &mut Cell<'_>) -> Result<()> {
    fill(cell, 2).await?;
    fill(cell, 1).await?;
    let scanned = cell.driver.ok(cell.key.op("scan", json!({"query": ""}))).await?;
    let items = scanned["items"].as_array().context("no items")?;
    same!(Value::from_iter(items.iter().map(|item| item["values"].clone())), json!([["2"], ["1"]]));
    let mut events = catch_up(cell, json!({"query": ""})).await?;
    events.retain(|event| event["type"] == "changed");
    for (sort_key, total) in [("0", "2"), ("1", "1")] {
        let last = events.iter().rfind(|event| event["sort_key"] == sort_key).context("a key is missing")?;
        same!(last["values"], json!([total]));
    }
    Ok(())
}

pub(super) async fn query_without_a_type(cell: &mut Cell<'_>) -> Result<()> {
    same!(cell.driver.code(cell.key.op("scan", json!({"query": ""}))).await?, "invalid_argument");
    Ok(())
}

/// `partitions` has the operations that miss their quorum.
pub(super) async fn read_quorum(cell: &mut Cell<'_>) -> Result<()> {
    let key = cell.key.with(json!({"require_read_quorum": true}));
    same!(cell.driver.ok(key.apply("reset")).await?["missed_read_quorum"], false);
    Ok(())
}

/// A counter's state is quarantined once it meets a set's. The set alone is not the key's value.
pub(super) async fn quarantined_operand(cell: &mut Cell<'_>) -> Result<()> {
    let name = format!("converted-{}", cell.driver.client);
    let (admin, keys) = (cell.client.admin(), cell.client.keyspace(&name));
    eventually(async || Ok(admin.ensure_keyspace(&name, cell.policy.settings()).await?)).await?;
    eventually(async || Ok(keys.apply("ada", "+1").await?)).await?;
    let settings = KeyspaceSettings { policy: "or-set".into(), ..Default::default() };
    let update = KeyspaceUpdate { settings, force_lattice_change: true, ..Default::default() };
    eventually(async || Ok(admin.change_keyspace(&name, update.clone()).await?)).await?;
    eventually(async || Ok(keys.apply("ben", r#"{"add":"tea"}"#).await?)).await?;
    let set = keys.get("ben").await?.value()?.context("the set is missing")?.clone();
    eventually(async || Ok(keys.join("ada", set.clone()).await?)).await?;
    let key = Key::new(&name, "ada");
    let query = key.op("query", json!({"path": ""}));
    eventually(async || {
        let reply = cell.driver.send(&query).await?;
        same!(reply["error"], "unresolved");
        ensure!(text(&reply["message"]).contains("not in the value"), "{reply}");
        Ok(())
    })
    .await?;
    cell.driver.ok(key.get()).await?;
    same!(cell.driver.code(key.op("value", json!({}))).await?, "unresolved");
    let answering = key.with(json!({"query": ""}));
    same!(cell.driver.code(answering.apply(r#"{"add":"rye"}"#)).await?, "unresolved");
    Ok(())
}
