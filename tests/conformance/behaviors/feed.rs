//! The change feed. Each cell has a keyspace of its own, because a feed covers a whole one.

use super::{Cell, MILK, Policy, TEA};
use crate::{
    data::sorted,
    driver::{Key, with},
    eventually,
    rust::{decode, encode, text},
};
use anyhow::{Result, bail, ensure};
use merganser_client::{Error, Keyspace, Level};
use serde_json::{Map, Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};

const HOUR_MS: u64 = 3_600_000;

/// What a consumer stores.
#[derive(Clone)]
struct Consumer {
    /// The command that continues the feed, with its cursor.
    command: Value,
    /// The values of each `KEY/SORT_KEY`.
    keys: Map<String, Value>,
    /// The types of all events other than those of keys and checkpoints.
    marks: Vec<String>,
}

impl Consumer {
    fn new(keyspace: &Keyspace, fields: Value) -> Consumer {
        let command = with(json!({"op": "changes", "keyspace": keyspace.name()}), fields);
        Consumer { command, keys: Map::new(), marks: Vec::new() }
    }

    /// Returns a consumer with the same cursor, which has seen nothing.
    fn continued(&self, fields: Value) -> Consumer {
        Consumer { command: with(self.command.clone(), fields), keys: Map::new(), marks: Vec::new() }
    }

    async fn catch_up(&mut self, cell: &mut Cell<'_>) -> Result<()> {
        let events = cell.driver.ok(self.command.clone()).await?["events"].take();
        for mut event in serde_json::from_value::<Vec<Value>>(events)? {
            let key = format!("{}/{}", text(&event["key"]), text(&event["sort_key"]));
            match text(&event["type"]) {
                "changed" => drop(self.keys.insert(key, sorted(event["values"].take()))),
                "removed" => drop(self.keys.remove(&key)),
                "checkpoint" => self.command["cursor"] = event["cursor"].take(),
                "interrupted" => {}
                mark @ ("reset" | "listing_done") => self.marks.push(mark.into()),
                other => bail!("unknown event {other}"),
            }
        }
        Ok(())
    }

    async fn await_keys(&mut self, cell: &mut Cell<'_>, expected: Value) -> Result<()> {
        eventually(async || {
            self.catch_up(cell).await?;
            same!(Value::Object(self.keys.clone()), expected);
            Ok(())
        })
        .await
    }
}

/// Creates a keyspace without a feed.
async fn create(cell: &Cell<'_>) -> Result<Keyspace> {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let name = format!("feed-{}", COUNT.fetch_add(1, Ordering::Relaxed));
    eventually(async || match cell.client.admin().create_keyspace(&name, cell.policy.settings()).await {
        Ok(_) | Err(Error::AlreadyExists { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    })
    .await?;
    await_all_nodes(cell, &name).await?;
    Ok(cell.client.keyspace(name))
}

async fn await_all_nodes(cell: &Cell<'_>, name: &str) -> Result<()> {
    eventually(async || {
        let waiting = cell.client.admin().keyspace(name).await?.prepared.unwrap_or_default().waiting;
        ensure!(waiting.is_empty(), "{waiting:?} are not ready");
        Ok(())
    })
    .await
}

/// Sets the retention through the route, and waits until the route's node acts on it.
async fn set_feed(cell: &mut Cell<'_>, keyspace: &Keyspace, ms: u64) -> Result<()> {
    let command = json!({"op": "set_change_feed", "name": keyspace.name(), "change_feed_ms": ms});
    same!(eventually(async || cell.driver.ok(command.clone()).await).await?["change_feed_ms"], ms);
    await_all_nodes(cell, keyspace.name()).await?;
    let expected = if ms == 0 { "invalid_argument" } else { "ok" };
    eventually(async || {
        same!(cell.driver.code(Consumer::new(keyspace, json!({})).command).await?, expected);
        Ok(())
    })
    .await
}

/// The feed lists what was there before it, and then delivers puts, operations and deletes as a get shows them.
pub(super) async fn states(cell: &mut Cell<'_>) -> Result<()> {
    let keyspace = create(cell).await?;
    let is_lattice = cell.policy == Policy::Lattice;
    let mut consumer = Consumer::new(&keyspace, if is_lattice { json!({"query": ""}) } else { json!({}) });
    same!(cell.driver.code(consumer.command.clone()).await?, "invalid_argument");

    let [kept, deleted, added] = ["kept", "deleted", "added"].map(|key| Key::new(keyspace.name(), key));
    let added = added.with(json!({"sort_key": "1"}));
    cell.driver.ok(cell.write(&kept)).await?;
    cell.driver.ok(cell.write(&deleted)).await?;
    set_feed(cell, &keyspace, HOUR_MS).await?;
    let first = if is_lattice { "1" } else { MILK };
    consumer.await_keys(cell, json!({"kept/": [first], "deleted/": [first]})).await?;

    cell.driver.ok(cell.write(&added)).await?;
    keyspace.get("deleted").await?.delete().await?;
    cell.driver.ok(if is_lattice { kept.apply("+1") } else { kept.put(TEA, "blind") }).await?;
    let both = match cell.policy {
        Policy::Lattice => json!(["2"]),
        Policy::Siblings => json!([MILK, TEA]),
        Policy::MergeAtRead => json!([encode(keyspace.get("kept").await?.value()?.map_or(&[], |it| it))]),
        _ => json!([TEA]),
    };
    consumer.await_keys(cell, json!({"kept/": both, "added/1": [first]})).await?;
    same!(consumer.marks, ["reset", "listing_done"]);
    Ok(())
}

/// A start from now lists nothing, and neither does its reset.
pub(super) async fn from_now(cell: &mut Cell<'_>) -> Result<()> {
    let keyspace = create(cell).await?;
    let mut consumer = Consumer::new(&keyspace, json!({"from_now": true, "allow_reset": true}));
    for round in ["first", "second"] {
        keyspace.with_write_level(Level::All).put_blind(format!("before-{round}"), MILK).await?;
        set_feed(cell, &keyspace, HOUR_MS).await?;
        consumer = consumer.continued(json!({}));
        consumer.catch_up(cell).await?;
        keyspace.put_blind(round, TEA).await?;
        consumer.await_keys(cell, json!({format!("{round}/"): [TEA]})).await?;
        same!(consumer.marks, ["reset"]);
        set_feed(cell, &keyspace, 0).await?;
    }
    Ok(())
}

/// Two consumers can continue from one cursor. Each key then goes to one of them.
pub(super) async fn segments(cell: &mut Cell<'_>) -> Result<()> {
    const KEYS: usize = 40;
    let keyspace = create(cell).await?;
    set_feed(cell, &keyspace, HOUR_MS).await?;
    let mut whole = Consumer::new(&keyspace, json!({}));
    whole.catch_up(cell).await?;
    for key in 0..KEYS {
        keyspace.put_blind(key.to_string(), MILK).await?;
    }
    let [mut low, mut high] = [0, 1].map(|index| whole.continued(json!({"segment": index, "segments": 2})));
    eventually(async || {
        low.catch_up(cell).await?;
        high.catch_up(cell).await?;
        same!(low.keys.len() + high.keys.len(), KEYS);
        Ok(())
    })
    .await?;
    ensure!(!low.keys.is_empty() && !high.keys.is_empty(), "one segment has all keys");
    ensure!(low.keys.keys().all(|key| !high.keys.contains_key(key)), "the segments overlap");
    same!(low.marks.len() + high.marks.len(), 0);
    same!(cell.driver.code(low.continued(json!({"segment": 1})).command).await?, "invalid_argument");
    Ok(())
}

/// A cursor from which the feed cannot continue gets an error or a reset.
pub(super) async fn bad_cursors(cell: &mut Cell<'_>) -> Result<()> {
    let (keyspace, other) = (create(cell).await?, create(cell).await?);
    set_feed(cell, &keyspace, HOUR_MS).await?;
    set_feed(cell, &other, HOUR_MS).await?;
    let mut consumer = Consumer::new(&keyspace, json!({}));
    consumer.catch_up(cell).await?;
    let cursor = decode(&consumer.command["cursor"]);
    let mut altered = cursor.to_vec();
    altered[cursor.len() / 2] ^= 1;
    for fields in [
        json!({"cursor": encode(&altered)}),
        json!({"cursor": encode(&cursor[..cursor.len() - 1])}),
        json!({"keyspace": other.name()}),
    ] {
        let command = consumer.continued(with(fields, json!({"allow_reset": true}))).command;
        same!(cell.driver.code(command).await?, "invalid_argument");
    }

    set_feed(cell, &keyspace, 0).await?;
    keyspace.put_blind("unlogged", MILK).await?;
    set_feed(cell, &keyspace, HOUR_MS).await?;
    // These two routes always pass a reset on.
    let expected = if ["http", "cli"].contains(&cell.driver.client) { "ok" } else { "invalid_argument" };
    same!(cell.driver.code(consumer.command.clone()).await?, expected);
    let mut consumer = consumer.continued(json!({"allow_reset": true}));
    consumer.await_keys(cell, json!({"unlogged/": [MILK]})).await?;
    same!(consumer.marks, ["reset", "listing_done"]);
    Ok(())
}
