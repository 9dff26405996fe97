//! Scenarios for watches on scripted nodes.

use crate::{
    driver::{CLIENTS, Driver, Key},
    eventually,
    script::{Answer, CALLS_MAX, Script, found},
    tables,
};
use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use merganser_proto::v1::{self, scan_item::Outcome};
use prost::Message as _;
use serde_json::{Value, json};
use std::future::pending;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

/// The most keys that a client remembers for one watch.
const KEYS_MAX: usize = 65_536;

fn ada() -> Key {
    Key::new("carts", "ada")
}

fn item(sort_key: &str, values: &[&'static str]) -> v1::ScanItem {
    let (sort_key, outcome) = (sort_key.to_owned().into(), Some(Outcome::Reply(found(values, "read"))));
    v1::ScanItem { key: "ada".into(), sort_key, outcome, ..Default::default() }
}

/// Parses a reply such as `reset a=1 -b ?c done @cursor`, in which `b` is gone and `c` must be fetched.
pub(crate) fn reply(words: &'static str) -> v1::WatchReply {
    let mut reply = v1::WatchReply::default();
    for word in words.split(' ') {
        match (word.split_at(1), word.split_once('=')) {
            (_, Some((sort_key, value))) => reply.items.push(item(sort_key, &[value])),
            (("-", sort_key), _) => reply.items.push(item(sort_key, &[])),
            (("?", sort_key), _) => {
                let outcome = tables::problem(&tables::failures()["too_large"]).map(Outcome::Problem);
                reply.items.push(v1::ScanItem { outcome, context: "large".into(), ..item(sort_key, &[]) });
            }
            (("@", cursor), _) => reply.cursor = cursor.into(),
            _ if word == "reset" => reply.reset = true,
            _ if word == "more" => reply.more = true,
            _ => reply.listing_done = true,
        }
    }
    reply
}

/// Returns an event in the notation of [`reply`], with `!code` for an interruption.
pub(crate) fn word(event: &Value) -> String {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match text(&event["type"]).as_str() {
        "changed" => format!("{}={:.40}", text(&event["sort_key"]), text(&event["values"][0])),
        "removed" => format!("-{}", text(&event["sort_key"])),
        "synced" | "checkpoint" => format!("@{}", text(&event["cursor"])),
        "interrupted" => format!("!{}", text(&event["error"])),
        other => other.to_owned(),
    }
}

/// Takes the next events, and returns them as [`word`]s.
pub(crate) async fn events(driver: &mut Driver) -> Result<String> {
    let reply = driver.ok(json!({"op": "events"})).await?;
    Ok(Vec::from_iter(reply["events"].as_array().context("no events")?.iter().map(word)).join(" "))
}

/// Answers with these replies and failures, and returns the events.
async fn after(driver: &mut Driver, script: &Script, answers: &[&'static str]) -> Result<String> {
    script.answer(answers.iter().map(|answer| match *answer {
        "healthy" => Answer::Healthy,
        words if words.contains('@') => Answer::Polled(reply(words)),
        name => Answer::failure(name),
    }));
    events(driver).await
}

pub(crate) async fn listings_become_differences(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    driver.ok(ada().op("watch_partition", json!({"prefix": "p", "from": "f", "to": "t"}))).await?;
    let rows: [(&[&str], &str); 6] = [
        (&["reset a=1 b=1 @1", "@2", "c=1 -never done @3"], "reset a=1 b=1 c=1 @3"),
        (&["@3"], "@3"),
        (&["a=2 b=1 -c @4"], "a=2 -c @4"),
        (&["reset a=2 @5", "c=2 d=1 done @6"], "c=2 d=1 -b @6"),
        // A listing can begin again before it has ended, and can name a key twice.
        (&["reset a=2 e=1 @7", "reset c=2 @8", "-c d=1 done @9"], "e=1 -c -a -e @9"),
        (&["reset done @10"], "-d @10"),
    ];
    for (replies, expected) in rows {
        same!(after(driver, script, replies).await?, expected);
    }
    let [last] = script.exactly()?;
    let poll = last.poll()?;
    same!([&poll.cursor, &poll.sort_prefix, &poll.sort_from, &poll.sort_to], ["9", "p", "f", "t"]);
    same!(poll.sort_key, None);
    Ok(())
}

pub(crate) async fn a_resumed_caller_is_told_of_a_listing(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    script.connect(driver, json!({})).await?;
    driver.ok(ada().op("watch", json!({"cursor": "saved"}))).await?;
    same!(after(driver, script, &["- @1"]).await?, "- @1");
    let [first] = script.exactly()?;
    same!(first.poll()?.cursor, "saved");
    same!(first.poll()?.sort_key, Some("".into()));
    same!(after(driver, script, &["reset =1 done @2"]).await?, "reset =1 @2");
    same!(after(driver, script, &["reset done @3"]).await?, "- @3");
    Ok(())
}

pub(crate) async fn synced_follows_the_backlog(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    driver.ok(ada().op("watch_partition", json!({"cursor": "saved"}))).await?;
    same!(after(driver, script, &["a=1 more @1", "more @2", "b=1 @3"]).await?, "a=1 b=1 @3");
    same!(after(driver, script, &["reset a=1 done more @4", "a=2 @5"]).await?, "reset a=1 a=2 @5");
    Ok(())
}

/// Returns a reply whose token and cursor are `value`, which has one byte. A delta copies all else from `base`.
fn delta(base: &'static str, value: &'static str) -> v1::WatchReply {
    let mut data = item("", &[value]).encode_to_vec();
    if !base.is_empty() {
        let (length, byte) = (data.len() as u8, value.as_bytes()[0]);
        let at = data.iter().position(|other| *other == byte).unwrap() as u8;
        data = vec![length, 0, at, 0, 1, byte, length - at - 1, at + 1];
    }
    let sent = v1::ItemDelta { token: value.into(), base: base.into(), data: data.into() };
    v1::WatchReply { item_delta: Some(sent), cursor: value.into(), ..Default::default() }
}

pub(crate) async fn deltas_are_restored(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    driver.ok(ada().op("watch", json!({"cursor": "saved"}))).await?;
    let mut malformed = delta("E", "X");
    malformed.item_delta.as_mut().unwrap().data.truncate(3);
    // The replies, the events, and the cursor and base of the last poll.
    let rows = [
        (vec![delta("", "A")], "=A @A", "saved", ""),
        (vec![delta("A", "B")], "=B @B", "A", "A"),
        (vec![reply("=C @C")], "=C @C", "B", "B"),
        (vec![delta("B", "D")], "=D @D", "C", "B"),
        (vec![delta("A", "X"), delta("", "E")], "=E @E", "D", ""),
        (vec![malformed, delta("", "F")], "=F @F", "E", ""),
    ];
    for (replies, expected, cursor, base) in rows {
        script.answer(replies.into_iter().map(Answer::Polled));
        same!(events(driver).await?, expected);
        let last = script.seen().pop().context("no poll")?;
        same!(last.poll()?.cursor, cursor);
        same!(last.poll()?.delta_base.as_deref(), Some(base.as_bytes()));
    }
    Ok(())
}

pub(crate) async fn failures_lose_nothing(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 2})).await?;
    let (start, next) = (ada().op("watch_partition", json!({})), json!({"op": "events"}));
    script.answer(vec![Answer::failure("overloaded"); 2]);
    same!(driver.code_after(start.clone(), next.clone()).await?, "overloaded");

    driver.ok(start).await?;
    let answers = ["reset a=1 @1", "lost_reply", "stale", "@2", "done @3"];
    same!(after(driver, script, &answers).await?, "reset a=1 @3");
    let seen = script.exactly::<5>()?;
    for (seen, expected) in seen.iter().zip([("", 0), ("1", 60_000), ("1", 0), ("1", 0), ("2", 60_000)]) {
        same!((&seen.poll()?.cursor[..], seen.poll()?.wait_ms), (expected.0.as_bytes(), Some(expected.1)));
    }
    same!(
        Vec::from_iter(seen.windows(2).map(|pair| pair[0].node == pair[1].node)),
        [true, false, false, true]
    );

    same!(after(driver, script, &["not_enough_replicas"; 3]).await?, "!not_enough_replicas");
    same!(after(driver, script, &["?b @4", "healthy"]).await?, "b=found @4");
    let [poll, get] = script.exactly()?;
    same!(poll.poll()?.cursor, "3");
    same!(get.get()?.at_least, ["large"]);

    same!(after(driver, script, &["a=2 ?c d=1 @5", "stale", "stale"]).await?, "a=2 !stale");
    same!(after(driver, script, &["reset a=2 c=1 d=1 done @6"]).await?, "c=1 d=1 -b @6");
    same!(script.exactly::<1>()?[0].poll()?.cursor, "");

    script.answer(vec![Answer::failure("missing_right"); 2]);
    same!(driver.code(next).await?, "missing_right");
    Ok(())
}

pub(crate) async fn idle_watches_hold_up_no_call(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"addresses": script.addresses[..1]})).await?;
    let count = CALLS_MAX as usize + 5;
    driver.ok(ada().op("idle_watches", json!({"count": count}))).await?;
    eventually(async || {
        let is_long = |poll: &v1::WatchRequest| poll.wait_ms > Some(0);
        same!(script.seen().iter().filter(|seen| seen.poll().is_ok_and(is_long)).count(), count);
        Ok(())
    })
    .await?;
    driver.ok(ada().get()).await?;
    // This waits until the watches have ended.
    script.connect(driver, json!({})).await
}

async fn memory_is_bounded(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    driver.ok(ada().op("watch_partition", json!({}))).await?;
    after(driver, script, &["reset a=1 done @1"]).await?;
    let items = (0..=KEYS_MAX).map(|number| item(&number.to_string(), &["1"])).collect();
    script.answer([Answer::Polled(v1::WatchReply { items, ..reply("reset done @2") })]);
    let listed = events(driver).await?;
    ensure!(listed.starts_with("0=1 ") && listed.ends_with(" 65536=1 -a @2"), "{listed:.100}");
    same!(after(driver, script, &["-7 @3"]).await?, "-7 @3");
    same!(after(driver, script, &["reset 1=1 done @4"]).await?, "reset 1=1 @4");
    Ok(())
}

/// Forwards connections to node `index` until `paused` names it, and then only keeps them open.
async fn forward(listener: TcpListener, to: String, index: usize, paused: watch::Receiver<Option<usize>>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let (mut node, mut paused) = (TcpStream::connect(&to).await.unwrap(), paused.clone());
        connections.spawn(async move {
            tokio::select! {
                biased;
                _ = paused.wait_for(|paused| *paused == Some(index)) => {}
                _ = tokio::io::copy_bidirectional(&mut client, &mut node) => return,
            }
            pending().await
        });
    }
}

async fn a_paused_node_is_left(driver: &mut Driver, script: &Script) -> Result<()> {
    let (pause, mut proxies, mut addresses) = (watch::Sender::new(None), JoinSet::new(), Vec::new());
    for (index, address) in script.addresses.iter().enumerate() {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        addresses.push(listener.local_addr()?.to_string());
        proxies.spawn(forward(listener, address.clone(), index, pause.subscribe()));
    }
    // The poll's own timeout is longer than the suite waits, so only a keepalive can end it.
    script.connect(driver, json!({"addresses": addresses, "attempt_timeout_ms": 3_600_000})).await?;
    driver.ok(ada().op("watch", json!({}))).await?;
    after(driver, script, &["reset =1 done @1"]).await?;
    script.answer([Answer::Silence, Answer::Polled(reply("reset =2 done @2"))]);
    let pause_during_the_poll = eventually(async || Ok(pause.send(Some(script.exactly::<1>()?[0].node))?));
    same!(tokio::try_join!(events(driver), pause_during_the_poll)?.0, "=2 @2");
    Ok(())
}

/// All clients run each slow scenario at once. `memory_is_bounded` keeps the thread busy, which would make the
/// keepalives of another scenario time out.
#[tokio::test]
#[ignore = "exhaustive: waits for a minute"]
async fn exhaustive_slow_watches_with_all_clients() {
    let check = async |client: &'static str, measures_memory: bool| {
        let mut driver = Driver::start(client).await?;
        let failures = if measures_memory {
            scenarios!((&mut driver, &Script::start(false).await); memory_is_bounded)
        } else {
            scenarios!((&mut driver, &Script::start(false).await); a_paused_node_is_left)
        };
        (!failures.is_empty()).then(|| format!("{client}:\n{}\n", failures.join("\n")))
    };
    let paused = join_all(CLIENTS.map(|client| check(client, false))).await;
    let measured = join_all(CLIENTS.map(|client| check(client, true))).await;
    let failures: String = paused.into_iter().chain(measured).flatten().collect();
    assert!(failures.is_empty(), "{failures}");
}
