//! One keyspace on a real cluster, from its first conflict to its truncation. Clients take turns at this,
//! because concurrent administrative changes may conflict.

use crate::{
    data::{await_event, sorted, values},
    driver::{Driver, Key, file},
    eventually,
};
use anyhow::{Result, ensure};
use merganser_client::{Admin, proto::Compaction};
use serde_json::{Value, json};

const CARTS: [&str; 2] = [r#"{"milk":1}"#, r#"{"tea":1}"#];

pub(crate) async fn run(driver: &mut Driver, admin: &Admin) -> Result<()> {
    let name = format!("conflicts-of-{}", driver.client);
    driver.ok(json!({"op": "create_keyspace", "name": name, "policy": "siblings"})).await?;
    let key = |sort_key| Key::new(&name, "ada").with(json!({"sort_key": sort_key, "write": "all"}));
    let all = ["deleted", "edited", "open", "picked"];
    for (sort_key, cart) in all.into_iter().flat_map(|sort_key| CARTS.map(|cart| (sort_key, cart))) {
        eventually(async || driver.ok(key(sort_key).put(cart, "blind")).await).await?;
    }
    let list = json!({"op": "conflicts", "keyspace": name});
    same!(sorted(driver.ok(list.clone()).await?["sort_keys"].take()), json!(all));

    let versions = driver.ok(key("picked").op("explain", json!({}))).await?["values"].take();
    same!(sorted(versions.clone()), json!(CARTS));
    let choices = [
        ("picked", json!({"pick": 1}), json!([versions[1]])),
        ("edited", json!({"value": "{}"}), json!(["{}"])),
        ("deleted", json!({}), json!([])),
    ];
    for (sort_key, choice, expected) in choices {
        driver.ok(key(sort_key).op("resolve", choice)).await?;
        same!(values(driver, &key(sort_key)).await?, expected);
    }
    same!(driver.ok(list).await?["sort_keys"], json!(["open"]));

    let (open, module) = (key("open"), file("plugins/artifacts/template-cart.wasm"));
    let merged = driver.ok(open.op("dry_run", json!({"file": module}))).await?;
    // One conflict is open, and the three resolutions by hand are logged.
    same!(merged["values"], json!(vec![r#"{"milk":1,"tea":1}"#; 4]));
    // Only answers that would change are listed.
    let changed = if versions[1] == CARTS[1] { 3 } else { 4 };
    same!(
        driver.ok(open.op("dry_run", json!({"name": "lww"}))).await?["values"],
        json!(vec![CARTS[1]; changed])
    );

    driver.ok(attach(&name, "lww")).await?;
    a_resolution_is_undone(driver, &open).await?;
    a_plugin_is_rolled_back(driver, admin, &name).await?;

    let in_session = open.with(json!({"session": true}));
    driver.ok(in_session.get()).await?;
    driver.ok(Key::new(&name, "ada").op("watch_partition", json!({}))).await?;
    await_event(driver, "edited={}").await?;
    admin.truncate_keyspace(&name).await?;
    await_event(driver, "-edited -open -picked").await?;
    eventually(async || {
        same!(values(driver, &in_session).await?, json!([]));
        Ok(())
    })
    .await
}

fn attach(name: &str, plugin: &str) -> Value {
    let policy = format!("resolver:{plugin}");
    json!({"op": "attach", "name": name, "policy": policy, "conflict_log_ms": 3_600_000, "compaction": "leveled"})
}

async fn a_resolution_is_undone(driver: &mut Driver, key: &Key) -> Result<()> {
    let id = eventually(async || {
        same!(values(driver, key).await?, json!([CARTS[1]]));
        let id = driver.ok(key.op("conflict_log", json!({}))).await?["ids"][0].clone();
        ensure!(id.is_string(), "the log is empty");
        Ok(id)
    })
    .await?;
    let inputs = driver.ok(key.op("undo", json!({"id": id}))).await?["values"].take();
    same!(values(driver, key).await?, json!([CARTS[0]]));
    driver.ok(key.put("{}", "entry")).await?;
    same!(driver.code(key.op("undo", json!({"id": id, "pick": 1}))).await?, "changed");
    driver.ok(key.op("undo", json!({"id": id, "pick": 1, "force": true}))).await?;
    same!(values(driver, key).await?, json!([inputs[1]]));
    Ok(())
}

async fn a_plugin_is_rolled_back(driver: &mut Driver, admin: &Admin, name: &str) -> Result<()> {
    driver.ok(attach(name, &format!("of-{}", driver.client))).await?;
    driver.ok(json!({"op": "rollback_keyspace", "name": name})).await?;
    eventually(async || {
        let settings = admin.keyspace(name).await?.settings.unwrap_or_default();
        same!(settings.policy, "resolver:lww");
        same!((settings.conflict_log_ms, settings.compaction()), (Some(3_600_000), Compaction::Leveled));
        Ok(())
    })
    .await
}
