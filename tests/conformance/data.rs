//! Scenarios on a healthy cluster. All clients run them at once, each on its own keys.

use crate::{
    driver::{Driver, Key, file},
    eventually,
    watch::events,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};

/// The keyspaces of these scenarios, with their policies.
pub(crate) const KEYSPACES: [(&str, &str); 7] = [
    ("kept", "siblings"),
    ("latest", "lww"),
    ("counters", "lattice:pn-counter"),
    ("sets", "lattice:or-set"),
    ("maps", "lattice:lww-map"),
    ("documents", "json-merge"),
    ("lists", "json-merge"),
];

fn own(driver: &Driver, keyspace: &str, key: &str) -> Key {
    Key::new(keyspace, format!("{} {key}", driver.client))
}

/// Reads a key, and returns its values in a fixed order.
pub(crate) async fn values(driver: &mut Driver, key: &Key) -> Result<Value> {
    Ok(sorted(driver.ok(key.get()).await?["values"].take()))
}

pub(crate) fn sorted(mut values: Value) -> Value {
    if let Some(values) = values.as_array_mut() {
        values.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
    }
    values
}

async fn value(driver: &mut Driver) -> Result<Value> {
    Ok(driver.ok(json!({"op": "value"})).await?["value"].take())
}

pub(crate) async fn siblings_are_never_the_value(driver: &mut Driver) -> Result<()> {
    let key = own(driver, "kept", "siblings");
    same!((values(driver, &key).await?, value(driver).await?), (json!([]), Value::Null));
    driver.ok(key.put("tea", "entry")).await?;
    driver.ok(key.put("milk", "blind")).await?;
    same!(values(driver, &key).await?, json!(["milk", "tea"]));
    same!(driver.code(json!({"op": "value"})).await?, "unresolved");
    driver.ok(key.op("update", json!({"append": "eggs"}))).await?;
    driver.ok(key.get()).await?;
    same!(value(driver).await?, "milk,tea,eggs");
    // An empty value is a value.
    driver.ok(key.put("", "entry")).await?;
    same!((values(driver, &key).await?, value(driver).await?), (json!([""]), json!("")));
    driver.ok(key.delete("entry")).await?;
    same!((values(driver, &key).await?, value(driver).await?), (json!([]), Value::Null));
    driver.ok(key.op("update", json!({"append": "anew"}))).await?;
    same!(values(driver, &key).await?, json!(["anew"]));
    Ok(())
}

pub(crate) async fn conditions_hold(driver: &mut Driver) -> Result<()> {
    let key = own(driver, "kept", "conditions");
    driver.ok(key.put("1", "if_absent")).await?;
    same!(driver.code(key.put("2", "if_absent")).await?, "changed");
    driver.ok(key.get()).await?;
    driver.ok(key.put("3", "if_unchanged")).await?;
    driver.ok(key.put("4", "blind")).await?;
    same!(driver.code(key.put("5", "if_unchanged")).await?, "changed");
    same!(driver.code(key.delete("if_unchanged")).await?, "changed");
    same!(values(driver, &key).await?, json!(["3", "4"]));
    driver.ok(key.delete("if_unchanged")).await?;
    same!(values(driver, &key).await?, json!([]));
    Ok(())
}

pub(crate) async fn values_expire_or_are_deleted(driver: &mut Driver) -> Result<()> {
    let (brief, lasting) = (own(driver, "kept", "brief"), own(driver, "latest", "lasting"));
    driver.ok(lasting.with(json!({"ttl_ms": 3_600_000})).put("milk", "blind")).await?;
    driver.ok(brief.with(json!({"ttl_ms": 100})).put("milk", "blind")).await?;
    eventually(async || {
        same!(values(driver, &brief).await?, json!([]));
        Ok(())
    })
    .await?;
    same!(values(driver, &lasting).await?, json!(["milk"]));
    driver.ok(lasting.delete("blind")).await?;
    same!(values(driver, &lasting).await?, json!([]));
    Ok(())
}

pub(crate) async fn any_bytes_make_the_round_trip(driver: &mut Driver) -> Result<()> {
    let suffix = hex::encode(driver.client);
    let texts = ["a/b/../", "100%25 %", " two  words ", "crème brûlée 🦆", "\u{feff}\0\r\n"];
    let mut keys = texts.map(|text| json!(format!("{text}{}", driver.client))).to_vec();
    keys.push(json!({"hex": format!("00ff80c1{suffix}")}));
    for bytes in keys {
        let partition = Key::new("kept", bytes.clone());
        for key in [&partition, &partition.with(json!({"sort_key": bytes}))] {
            driver.ok(key.put(bytes.clone(), "blind")).await?;
            same!(values(driver, key).await?, json!([bytes]));
        }
        let items =
            [json!(""), bytes.clone()].map(|sort| json!({"key": bytes, "sort_key": sort, "values": [bytes]}));
        same!(driver.ok(partition.op("scan", json!({}))).await?["items"], json!(items));
    }
    Ok(())
}

pub(crate) async fn bad_requests_get_typed_errors(driver: &mut Driver) -> Result<()> {
    let rows = [
        (Key::new("kept", "").get(), "invalid_argument"),
        (Key::new("kept", "é".repeat(129)).get(), "too_large"),
        (Key::new("kept", "k".repeat(200)).with(json!({"sort_key": "s".repeat(56)})).get(), "ok"),
        (own(driver, "kept", "huge").put("v".repeat((1 << 20) + 1), "blind"), "too_large"),
        (own(driver, "missing", "key").put("milk", "blind"), "unknown_keyspace"),
        (own(driver, "counters", "key").apply("one more"), "invalid_value"),
    ];
    for (command, code) in rows {
        same!(driver.code(command).await?, code);
    }
    Ok(())
}

pub(crate) async fn large_siblings_are_read(driver: &mut Driver) -> Result<()> {
    let key = own(driver, "kept", "large");
    // Together they exceed the limit on a reply.
    let large = ["a", "b", "c", "d"].map(|letter| letter.repeat(1 << 20));
    for value in &large {
        driver.ok(key.put(value.as_str(), "blind")).await?;
    }
    same!(values(driver, &key).await?, json!(large));
    let mut batch = driver.ok(json!({"op": "batch_get", "keyspace": "kept", "keys": [key.0["key"]]})).await?;
    same!(sorted(batch["items"][0]["values"].take()), json!(large));
    driver.ok(key.op("watch", json!({}))).await?;
    same!(sorted(driver.ok(json!({"op": "events"})).await?["events"][1]["values"].clone()), json!(large));
    driver.ok(key.delete("entry")).await.map(drop)
}

pub(crate) async fn scans_follow_sort_keys(driver: &mut Driver) -> Result<()> {
    let partition = own(driver, "latest", "orders");
    for day in ["11-02", "12-01", "10-31", "11-30", "11-01"] {
        driver.ok(partition.with(json!({"sort_key": day})).put(day, "blind")).await?;
    }
    let rows: [(Value, &[&str]); 4] = [
        (json!({"page_limit": 2}), &["10-31", "11-01", "11-02", "11-30", "12-01"]),
        (json!({"prefix": "11-", "backwards": true, "page_limit": 1}), &["11-30", "11-02", "11-01"]),
        (json!({"from": "11-02", "to": "12-01"}), &["11-02", "11-30"]),
        (json!({"prefix": "13"}), &[]),
    ];
    for (range, days) in rows {
        let items =
            days.iter().map(|day| json!({"key": partition.0["key"], "sort_key": day, "values": [day]}));
        same!(driver.ok(partition.op("scan", range)).await?["items"], Value::from_iter(items));
    }
    let all = driver.ok(json!({"op": "scan", "keyspace": "latest", "page_limit": 3})).await?;
    let own = all["items"].as_array().into_iter().flatten().filter(|item| item["key"] == partition.0["key"]);
    same!(own.count(), 5);
    Ok(())
}

/// Takes events until one is `expected`, and returns them all.
pub(crate) async fn await_event(driver: &mut Driver, expected: &str) -> Result<String> {
    let mut all = String::new();
    eventually(async || {
        all += &format!(" {}", events(driver).await?);
        ensure!(all.contains(&format!(" {expected} ")), "no `{expected}` among{all}");
        Ok(all.clone())
    })
    .await
}

pub(crate) async fn a_watch_follows_a_prefix(driver: &mut Driver) -> Result<()> {
    let partition = own(driver, "latest", "watched");
    let key = |sort_key: &str| partition.with(json!({"sort_key": sort_key, "write": "all"}));
    let watch = |cursor: &Value| partition.op("watch_partition", json!({"prefix": "in", "cursor": cursor}));
    driver.ok(key("in1").put("milk", "blind")).await?;
    driver.ok(watch(&json!("not a cursor"))).await?;
    let listed = driver.ok(json!({"op": "events"})).await?["events"].take();
    same!([&listed[0]["type"], &listed[1]["values"][0], &listed[2]["type"]], ["reset", "milk", "synced"]);

    driver.ok(key("outside").put("tea", "blind")).await?;
    driver.ok(key("in2").put("tea", "blind")).await?;
    driver.ok(watch(&listed[2]["cursor"])).await?;
    let resumed = await_event(driver, "in2=tea").await?;
    ensure!(!resumed.contains("outside"), "{resumed}");
    driver.ok(key("in1").delete("blind")).await?;
    await_event(driver, "-in1").await?;
    driver.ok(key("in2").with(json!({"ttl_ms": 300})).put("brief", "blind")).await?;
    await_event(driver, "-in2").await.map(drop)
}

pub(crate) async fn items_of_a_batch_fail_alone(driver: &mut Driver) -> Result<()> {
    let [one, two, missing] = ["one", "two", "missing"].map(|key| format!("{} {key}", driver.client));
    let errors = |reply: Value| Value::from_iter((0..3).map(|index| reply["items"][index]["error"].clone()));
    let items = json!([{"key": one, "value": "1"}, {"key": "", "value": "0"}, {"key": two, "value": "2"}]);
    let written = driver.ok(json!({"op": "batch_write", "keyspace": "kept", "items": items})).await?;
    same!(errors(written), json!([null, "invalid_argument", null]));
    let read = driver.ok(json!({"op": "batch_get", "keyspace": "kept", "keys": [two, missing, one]})).await?;
    same!(read["items"], json!([{"values": ["2"]}, {"values": []}, {"values": ["1"]}]));

    let items = ["+2", "nonsense", "+3"].map(|operation| json!({"key": one, "operation": operation}));
    let applied = driver.ok(json!({"op": "batch_write", "keyspace": "counters", "items": items})).await?;
    same!(errors(applied), json!([null, "invalid_value", null]));
    same!(driver.ok(Key::new("counters", one).op("query", json!({"path": ""}))).await?["result"], "5");
    Ok(())
}

pub(crate) async fn a_session_reads_its_writes(driver: &mut Driver) -> Result<()> {
    let key = own(driver, "kept", "session").with(json!({"session": true, "read": "one", "write": "one"}));
    driver.ok(key.get()).await?;
    for round in 0..5 {
        driver.ok(own(driver, "kept", "session").put(round.to_string(), "entry")).await?;
        same!(values(driver, &key).await?, json!([round.to_string()]));
    }
    Ok(())
}

pub(crate) async fn typed_helpers_work(driver: &mut Driver) -> Result<()> {
    let (name, odd) = (json!({"name": "Ada \"L\" é", "tags": [1, 2.5, null]}), "a/\"b\" <é>");
    let rows = [
        (
            ("counters", "counter_get", "value", json!(0), json!(4_999_999_997_u64)),
            vec![
                ("counter_add", json!({"amount": 5_000_000_000_u64})),
                ("counter_add", json!({"amount": -3})),
            ],
        ),
        (
            ("sets", "set_members", "members", json!([]), json!([odd, "tea"])),
            vec![
                ("set_add", json!({"member": "tea"})),
                ("set_add", json!({"member": "milk"})),
                ("set_add", json!({"member": odd})),
                ("set_remove", json!({"member": "milk"})),
            ],
        ),
        (
            ("maps", "map_get", "json", json!({}), json!({odd: name})),
            vec![
                ("map_set", json!({"field": odd, "json": name})),
                ("map_set", json!({"field": "age", "json": 36})),
                ("map_remove", json!({"field": "age"})),
            ],
        ),
        (
            ("documents", "document_get", "json", Value::Null, json!({odd: name, "age": 36})),
            vec![
                ("document_set", json!({"field": odd, "json": name})),
                ("document_set", json!({"field": "age", "json": 36})),
            ],
        ),
    ];
    for ((keyspace, read, field, missing, expected), changes) in rows {
        let key = own(driver, keyspace, "typed");
        same!(driver.ok(key.op(read, json!({}))).await?[field], missing);
        for (op, fields) in changes {
            driver.ok(key.op(op, fields)).await?;
        }
        same!(driver.ok(key.op(read, json!({}))).await?[field], expected);
    }
    Ok(())
}

pub(crate) async fn concurrent_edits_of_a_document_merge(driver: &mut Driver) -> Result<()> {
    let key = own(driver, "documents", "list");
    driver.ok(key.put(r#"{"milk":1,"tea":1}"#, "blind")).await?;
    let rounds = [
        ("eggs", r#"{"tea":1}"#, json!({"eggs": 6, "tea": 1})),
        ("jam", r#"{"eggs":6}"#, json!({"eggs": 6, "jam": 6})),
    ];
    for (added, edited, merged) in rounds {
        driver.ok(key.get()).await?;
        driver.ok(key.op("document_set", json!({"field": added, "json": 6}))).await?;
        driver.ok(key.put(edited, "entry")).await?;
        same!(driver.ok(key.op("document_get", json!({}))).await?["json"], merged);
    }
    Ok(())
}

/// Clients take turns at this, because concurrent administrative changes may conflict.
pub(crate) async fn a_plugin_is_uploaded_and_attached(driver: &mut Driver) -> Result<()> {
    let (name, module) = (format!("of-{}", driver.client), file("plugins/artifacts/template-cart.wasm"));
    let uploaded = driver.ok(json!({"op": "upload_plugin", "name": name, "file": module})).await?;
    same!(uploaded["hash"], blake3::hash(&std::fs::read(module)?).to_string());
    let code = driver.code(json!({"op": "upload_plugin", "name": "text", "file": file("LICENSE")})).await?;
    ensure!(code.starts_with("invalid_"), "a text was uploaded as a plugin: {code}");

    let create = json!({"op": "create_keyspace", "name": name, "policy": format!("resolver:{name}")});
    same!(driver.ok(create.clone()).await?["waiting"], 0);
    same!(driver.code(create).await?, "already_exists");
    let configured = driver.ok(json!({"op": "configure_keyspace", "name": name, "siblings_max": 7})).await?;
    same!(configured["siblings_max"], 7);
    let key = Key::new(&name, "ada");
    eventually(async || {
        driver.ok(key.put(r#"{"milk":1,"tea":1}"#, "blind")).await?;
        driver.ok(key.put(r#"{"milk":2}"#, "blind")).await?;
        same!(values(driver, &key).await?, json!([r#"{"milk":2,"tea":1}"#]));
        Ok(())
    })
    .await
}
