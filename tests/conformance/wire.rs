//! Scenarios on scripted nodes: what a client sends, and how it reads unusual replies.

use crate::{
    driver::{Driver, Key},
    script::{Answer, RUNNING_MS, Script, Seen, found},
};
use anyhow::{Context as _, Result, bail, ensure};
use merganser_proto::v1::{
    self,
    get_frame::{Chunk, Frame},
    pipeline_request::Request as Asked,
    problem::{Detail, Effect, Retry},
    quorum::{Kind, Level},
};
use serde_json::{Value, json};
use std::{collections::HashSet, time::Instant};

fn ada() -> Key {
    Key::new("carts", "ada")
}

pub(crate) async fn writes_carry_ids_and_deadlines(driver: &mut Driver, script: &Script) -> Result<()> {
    let began = Instant::now();
    let options = json!({"addresses": script.addresses[..1]});
    script.connect(driver, options.clone()).await?;
    driver.ok(ada().put("milk", "blind")).await?;
    let now_calls = script.state().now_calls;
    driver.ok(ada().delete("blind")).await?;
    driver.ok(ada().apply("+1")).await?;
    same!(script.state().now_calls, now_calls);
    script.connect(driver, options).await?;
    driver.ok(ada().apply("+1")).await?;

    let mut ids = Vec::new();
    for seen in script.exactly::<4>()? {
        let (id, until, timeout_ms) = seen.write().context("not a write")?;
        ensure!(seen.headers.contains_key("merganser-failover"), "{seen:?}");
        ensure!((10_000..20_000).contains(&timeout_ms), "{seen:?}");
        let ahead_ms = until.context("`until` is missing")?.running_ms.saturating_sub(RUNNING_MS);
        ensure!((10_000..=20_000 + began.elapsed().as_millis() as u64).contains(&ahead_ms), "{seen:?}");
        ids.push(u128::from_be_bytes(id[..].try_into().context("an id has 16 bytes")?));
    }
    same!(ids[..3], [1, 2, 3].map(|sequence| ids[0] >> 64 << 64 | sequence));
    ensure!(ids[3] >> 64 != ids[0] >> 64, "two clients share the prefix of their ids");
    Ok(())
}

pub(crate) async fn a_restarted_node_is_asked_for_its_clock(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    script.connect(driver, json!({"addresses": script.addresses[..1]})).await?;
    let batch = json!({"op": "batch_write", "keyspace": "carts", "items": [{"key": "ada", "value": "milk"}]});
    for command in [ada().put("milk", "blind"), ada().apply("+1"), batch] {
        script.state().restarts += 1;
        script.answer([]);
        driver.ok(command).await?;
        let [seen] = script.exactly()?;
        let boot_id = script.state().boot_id(0);
        same!(seen.write().and_then(|write| write.1).map(|until| until.session), Some(boot_id));
    }
    Ok(())
}

pub(crate) async fn options_reach_the_node(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"token": "merganser_00ff"})).await?;
    let options = json!({"write": "all", "ttl_ms": 5_000_000_000_u64, "content_type": "text/plain"});
    driver.ok(ada().with(options).put("milk", "if_absent")).await?;
    driver.ok(ada().with(json!({"ttl_ms": 0})).put("milk", "blind")).await?;
    driver.ok(ada().put("milk", "blind")).await?;
    driver.ok(ada().with(json!({"read": "quorum"})).get()).await?;
    let [full, lasting, plain, get] = script.exactly()?;
    same!(get.headers.get("authorization").context("no token")?, &"Bearer merganser_00ff");
    same!(get.get()?.read.and_then(|quorum| quorum.kind), Some(Kind::Level(Level::Quorum.into())));
    let put = full.put()?;
    same!(put.write.and_then(|quorum| quorum.kind), Some(Kind::Level(Level::All.into())));
    same!((put.if_absent, put.blind, &*put.content_type), (true, false, "text/plain"));
    // Zero means never, and no TTL means the keyspace's default.
    same!([put.ttl_ms, lasting.put()?.ttl_ms, plain.put()?.ttl_ms], [Some(5_000_000_000), Some(0), None]);
    Ok(())
}

pub(crate) async fn an_entry_writes_with_its_newest_context(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for command in
        [ada().get(), ada().put("1", "entry"), ada().put("2", "if_unchanged"), ada().delete("entry")]
    {
        driver.ok(command).await?;
    }
    let [_, first, second, delete] = script.exactly()?;
    same!(first.put()?.context, "read");
    same!([&second.put()?.if_unchanged_since, &second.put()?.context], ["w2", ""]);
    ensure!(matches!(&delete.asked, Some(Asked::Delete(delete)) if delete.context == "w3"), "{delete:?}");

    for (mode, blind_and_if_absent) in [("entry", (true, false)), ("if_unchanged", (false, true))] {
        script.answer([Answer::Get(found(&[], ""))]);
        driver.ok(ada().get()).await?;
        driver.ok(ada().put("1", mode)).await?;
        let [_, put] = script.exactly()?;
        same!((put.put()?.blind, put.put()?.if_absent), blind_and_if_absent);
    }

    // A value beside a concurrent delete is not the key's value either.
    let mut reply = found(&["milk", ""], "read");
    reply.siblings[1].content = Some(v1::sibling::Content::Tombstone(true));
    script.answer([Answer::Get(reply)]);
    same!(driver.ok(ada().get()).await?["values"], json!(["milk"]));
    same!(driver.code(json!({"op": "value"})).await?, "unresolved");
    Ok(())
}

pub(crate) async fn a_partial_value_is_unresolved(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let kind = v1::resolution::Kind::Unresolved.into();
    let resolution = Some(v1::Resolution { kind, reason: "a:1 is apart".into(), ..Default::default() });
    for (op, result) in [("query", "1"), ("counter_get", "1"), ("set_members", "[]"), ("map_get", "{}")] {
        let (state, resolution) = (v1::State::Found.into(), resolution.clone());
        script.answer([Answer::Queried(v1::QueryReply {
            state,
            result: result.into(),
            resolution,
            ..Default::default()
        })]);
        let reply = driver.send(&ada().op(op, json!({"path": ""}))).await?;
        same!((op, &reply["error"]), (op, &json!("unresolved")));
        ensure!(reply["message"].to_string().contains("a:1 is apart"), "{reply}");
    }

    // A get lists the operands that are apart, and the answer to the query of a scan or watch does not.
    let mut listed = found(&["merged", "operand"], "read");
    listed.siblings[1].apart = "quarantined".into();
    for reply in [listed, found(&["merged"], "read")] {
        script.answer([Answer::Get(v1::GetReply { resolution: resolution.clone(), ..reply })]);
        same!(driver.ok(ada().get()).await?["values"], json!(["merged"]));
        same!(driver.code(json!({"op": "value"})).await?, "unresolved");
    }
    Ok(())
}

pub(crate) async fn an_update_reads_again_after_a_change(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 2})).await?;
    let update = ada().op("update", json!({"append": "c"}));
    script.answer([Answer::Healthy, Answer::failure("changed"), Answer::Get(found(&["b", "a"], "newer"))]);
    driver.ok(update.clone()).await?;
    let [_, refused, _, put] = script.exactly()?;
    same!([&put.put()?.value, &put.put()?.if_unchanged_since], ["a,b,c", "newer"]);
    ensure!(put.put()?.request_id != refused.put()?.request_id, "another value needs another id");

    // The first attempt may be what changed the key, so the function must not run again.
    script.answer([Answer::Healthy, Answer::failure("lost_reply"), Answer::failure("changed")]);
    same!(driver.code(update).await?, "uncertain");
    script.exactly::<3>().map(drop)
}

pub(crate) async fn a_large_reply_is_streamed(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 1})).await?;
    let too_large = Answer::Problem(v1::Problem {
        code: tonic::Code::OutOfRange as u32,
        detail: Some(Detail::TooLarge(v1::TooLarge { what: "reply".into(), ..Default::default() })),
        effect: Effect::None.into(),
        retry: Retry::No.into(),
        ..Default::default()
    });
    let mut header = found(&["", "", "", ""], "streamed");
    header.siblings[1].content = Some(v1::sibling::Content::Tombstone(true));
    let chunk = |index, bytes: &'static str, last| Frame::Chunk(Chunk { index, bytes: bytes.into(), last });
    let frames = vec![
        Frame::Header(header),
        chunk(0, "he", false),
        chunk(2, "wor", false),
        chunk(3, "", true),
        chunk(0, "llo", true),
        chunk(2, "ld", true),
    ];
    script.answer([too_large.clone(), Answer::Frames(frames.clone())]);
    same!(driver.ok(ada().get()).await?["values"], json!(["hello", "world", ""]));

    let stray = [&frames[..], &[chunk(9, "stray", true)]].concat();
    for broken in [&frames[..5], &frames[1..], &stray, &[]] {
        script.answer([too_large.clone(), Answer::Frames(broken.to_vec())]);
        same!(driver.code(ada().get()).await?, "server");
    }
    Ok(())
}

pub(crate) async fn a_scan_follows_empty_pages(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let page = |sort_keys: &[&'static str], next: &'static str| {
        let item = |sort_key: &&'static str| v1::ScanItem {
            key: "ada".into(),
            sort_key: (*sort_key).into(),
            outcome: Some(v1::scan_item::Outcome::Reply(found(&["milk"], "read"))),
            ..Default::default()
        };
        let items = sort_keys.iter().map(item).collect();
        Answer::Page(v1::ScanReply { items, next: next.into(), ..Default::default() })
    };
    let scan = ada().op("scan", json!({}));
    script.answer([
        page(&[], "a"),
        page(&["", "1"], "b"),
        Answer::failure("lost_reply"),
        page(&[], "c"),
        page(&["2"], ""),
    ]);
    let expected =
        ["", "1", "2"].map(|sort_key| json!({"key": "ada", "sort_key": sort_key, "values": ["milk"]}));
    same!(driver.ok(scan.clone()).await?["items"], json!(expected));
    for (seen, token) in script.exactly::<5>()?.iter().zip(["", "a", "b", "b", "c"]) {
        let Some(Asked::Scan(scan)) = &seen.asked else { bail!("not a scan: {seen:?}") };
        same!([&scan.key, &scan.page], ["ada", token]);
    }
    script.answer(vec![page(&[], "stuck"); 20]);
    same!(driver.code(scan).await?, "server");
    Ok(())
}

pub(crate) async fn batches_are_split_and_retried(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let batch = |count: usize| {
        let items = Value::from_iter((0..count).map(|key| json!({"key": key.to_string(), "value": "milk"})));
        json!({"op": "batch_write", "keyspace": "carts", "items": items})
    };
    same!(driver.ok(batch(1001)).await?["items"], json!(vec![json!({}); 1001]));
    let seen = script.seen();
    let writes: Vec<_> = seen.iter().filter_map(|seen| seen.write()).collect();
    ensure!(writes.iter().all(|(_, until, _)| until.is_some()), "an item lacks `until`");
    same!(writes.iter().map(|(id, ..)| id).collect::<HashSet<_>>().len(), 1001);

    // The failures of one item's attempts, and its result.
    let rows: [(&[&str], Value); 3] = [
        (&["uncertain", "not_enough_replicas"], Value::Null),
        (&["sibling_limit"], json!("sibling_limit")),
        (&["uncertain", "sibling_limit"], json!("uncertain")),
    ];
    for (failures, error) in rows {
        script.answer(failures.iter().map(|name| Answer::failure(name)));
        same!(driver.ok(batch(1)).await?["items"][0]["error"], error);
        let seen = script.seen();
        same!(seen.len(), failures.len() + usize::from(error.is_null()));
        for retry in &seen[1..] {
            same!(retry.put()?.request_id, seen[0].put()?.request_id);
            ensure!(retry.put()?.retry_of_ms_ago > 0, "{retry:?}");
        }
    }
    Ok(())
}

/// Returns the contexts and `primary_copies` of a get's session.
fn session_of(seen: &Seen) -> Result<Value> {
    let v1::Session { contexts, primary_copies } = seen.get()?.session.clone().unwrap_or_default();
    let contexts = Vec::from_iter(contexts.iter().map(|context| String::from_utf8_lossy(context)));
    Ok(json!([contexts, primary_copies]))
}

pub(crate) async fn a_client_sends_what_it_has_written(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let (key, other) = (ada(), ada().with(json!({"sort_key": "other"})));
    let elsewhere = ada().with(json!({"keyspace": "orders"}));
    for command in [
        key.put("1", "blind"),
        key.put("2", "blind"),
        key.get(),
        key.get(),
        other.get(),
        other.get(),
        elsewhere.get(),
    ] {
        driver.ok(command).await?;
    }
    let [_, _, after_writes, after_read, _, only_read, other_keyspace] = script.exactly()?;
    same!(session_of(&after_writes)?, json!([["w1", "w2"], 1]));
    same!(session_of(&after_read)?, json!([["read"], 1]));
    for unwritten in [only_read, other_keyspace] {
        same!(session_of(&unwritten)?, json!([[], 0]));
    }

    // The node has given the writes up.
    script.answer([Answer::Get(v1::GetReply::default())]);
    same!(driver.ok(key.get()).await?["values"], json!([]));
    driver.ok(key.get()).await?;
    same!(session_of(&script.exactly::<2>()?[1])?, json!([[], 0]));
    Ok(())
}

pub(crate) async fn a_session_sends_what_it_has_seen(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let key = ada().with(json!({"session": true}));
    let other = key.with(json!({"sort_key": "other"}));
    for command in [key.put("1", "blind"), key.get(), key.get(), other.get(), other.get(), ada().get()] {
        driver.ok(command).await?;
    }
    let [_, after_write, after_read, _, only_read, without_session] = script.exactly()?;
    same!(session_of(&after_write)?, json!([["w1"], 1]));
    for read in [after_read, only_read] {
        same!(session_of(&read)?, json!([["read"], 0]));
    }
    same!(session_of(&without_session)?, json!([[], 0]));
    Ok(())
}

pub(crate) async fn requests_share_lookups(driver: &mut Driver, script: &Script) -> Result<()> {
    // A client may ask each node, and a thread may just miss the end of another's lookup.
    const LOOKUPS_MAX: usize = 6;
    let began = Instant::now();
    script.connect(driver, json!({})).await?;
    let increments = Key::new("hits", "home").op("increments", json!({"count": 50, "concurrency": 50}));
    same!(driver.ok(increments).await?["acknowledged"], 50);
    let state = script.state();
    // While a reply is due, a client also probes its node five times a second.
    let probes = began.elapsed().as_millis() as usize / 200;
    ensure!(state.now_calls <= LOOKUPS_MAX + probes, "{} calls of Now", state.now_calls);
    ensure!(state.topology_calls <= LOOKUPS_MAX, "{} calls of Topology", state.topology_calls);
    Ok(())
}

/// The node's clock is far behind the client's, so a remaining time alone would end the value at once.
pub(crate) async fn an_update_sends_the_expiry(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let rows = [([Some(9_000), Some(7_000)], Some(9_000), None), ([Some(9_000), Some(0)], None, Some(0))];
    for (expiries, expires_at_ms, ttl_ms) in rows {
        let mut reply = found(&["milk", "tea"], "read");
        for (sibling, expiry) in reply.siblings.iter_mut().zip(expiries) {
            sibling.expires_at_ms = expiry;
        }
        reply.siblings[0].content_type = "text/plain".into();
        script.answer([Answer::Get(reply)]);
        driver.ok(Key::new("carts", "ada").op("update", json!({"append": "jam"}))).await?;
        let [_, written] = script.exactly()?;
        same!(written.put()?.expires_at_ms, expires_at_ms);
        same!(written.put()?.ttl_ms, ttl_ms);
        same!(written.put()?.content_type, "");
    }
    Ok(())
}
