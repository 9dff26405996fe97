//! Scenarios on scripted nodes: which requests share a stream, and which node they go to.

use crate::{
    driver::{Driver, Key},
    eventually,
    script::{Answer, Script, Seen, Streams},
    topology::ROUTED,
};
use anyhow::{Result, ensure};
use futures::future::join;
use merganser_client::Client;
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::Notify;

/// Enough requests for a client to open a stream, if they overlap.
const MANY: usize = 100;

fn ada() -> Key {
    Key::new("carts", "ada")
}

/// Makes [`MANY`] increments, all of which must succeed.
async fn increment(driver: &mut Driver, concurrency: usize) -> Result<()> {
    let reply = driver.ok(ada().op("increments", json!({"count": MANY, "concurrency": concurrency}))).await?;
    ensure!(reply["acknowledged"] == MANY, "{reply}");
    Ok(())
}

/// Like [`increment`], but the node answers the first request only after it has received all others.
async fn increment_past_a_slow_one(driver: &mut Driver, script: &Script) -> Result<Vec<Seen>> {
    let release = Arc::new(Notify::new());
    script.answer([Answer::After(Arc::clone(&release))]);
    let others_arrive = async {
        let arrived = eventually(async || script.exactly::<MANY>().map(drop)).await;
        release.notify_one();
        arrived
    };
    let (incremented, arrived) = join(increment(driver, 8), others_arrive).await;
    incremented.and(arrived).map(|()| script.seen())
}

async fn connect(driver: &mut Driver, script: &Script, pipelined: Option<bool>) -> Result<()> {
    let mut options = json!({"addresses": script.addresses[..1], "attempts_max": 1});
    if let Some(pipelined) = pipelined {
        options["pipelined"] = pipelined.into();
    }
    script.connect(driver, options).await
}

pub(crate) async fn only_overlapping_requests_are_pipelined(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    connect(driver, script, None).await?;
    increment(driver, 1).await?;
    same!(script.state().streams_opened, 0);
    eventually(async || {
        let seen = increment_past_a_slow_one(driver, script).await?;
        ensure!(seen.iter().any(|seen| seen.stream().is_some()), "no request was pipelined");
        Ok(())
    })
    .await
}

pub(crate) async fn it_can_be_switched_off(driver: &mut Driver, script: &Script) -> Result<()> {
    connect(driver, script, Some(false)).await?;
    increment_past_a_slow_one(driver, script).await?;
    same!(script.state().streams_opened, 0);
    Ok(())
}

pub(crate) async fn a_slow_request_holds_up_no_other(driver: &mut Driver, script: &Script) -> Result<()> {
    connect(driver, script, Some(true)).await?;
    let seen = increment_past_a_slow_one(driver, script).await?;
    ensure!(seen.iter().all(|seen| seen.stream().is_some()), "a request was unary");
    Ok(())
}

pub(crate) async fn a_path_without_streams_fails_no_write(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    for streams in [Streams::Refused, Streams::Buffered] {
        let opened = script.state().streams_opened;
        script.state().streams = streams;
        connect(driver, script, None).await?;
        eventually(async || {
            let result = increment_past_a_slow_one(driver, script).await;
            ensure!(result.is_err() || script.state().streams_opened > opened, "no stream was opened");
            Ok(result)
        })
        .await??;
    }
    Ok(())
}

pub(crate) async fn a_streams_status_is_not_a_writes(driver: &mut Driver, script: &Script) -> Result<()> {
    connect(driver, script, Some(true)).await?;
    script.answer([Answer::Status(tonic::Code::InvalidArgument)]);
    same!(driver.code(ada().put("milk", "blind")).await?, "uncertain");
    driver.ok(ada().put("milk", "blind")).await?;
    let [broken, next] = script.exactly()?;
    ensure!(next.stream().is_some() && next.stream() != broken.stream(), "{next:?}");
    Ok(())
}

pub(crate) async fn a_large_value_is_unary(driver: &mut Driver, script: &Script) -> Result<()> {
    connect(driver, script, Some(true)).await?;
    for command in
        [ada().put("x".repeat(40_000), "blind"), ada().put("x", "blind"), ada().delete("blind"), ada().get()]
    {
        driver.ok(command).await?;
    }
    same!(script.exactly()?.map(|seen| seen.stream().is_some()), [false, true, true, true]);
    Ok(())
}

pub(crate) async fn a_stream_stays_below_a_mebibyte(driver: &mut Driver, script: &Script) -> Result<()> {
    const VALUE_BYTES: usize = 30_000;
    connect(driver, script, Some(true)).await?;
    for _ in 0..40 {
        driver.ok(ada().put("x".repeat(VALUE_BYTES), "blind")).await?;
    }
    let seen = script.seen();
    for stream in seen.iter().map(Seen::stream).collect::<BTreeSet<_>>() {
        let puts = seen.iter().filter(|seen| seen.stream() == stream).count();
        ensure!(stream.is_some() && puts * VALUE_BYTES < 1 << 20, "{puts} puts on stream {stream:?}");
    }
    Ok(())
}

pub(crate) async fn requests_go_to_a_primary(driver: &mut Driver, script: &Script) -> Result<()> {
    let topology = Client::connect(&script.addresses).await?.topology();
    let keys: Vec<String> = (0..20).map(|number| format!("key-{number}")).collect();
    let mut expected = Vec::new();
    for key in &keys {
        expected.extend([&*topology.primaries(ROUTED, key.as_bytes())[0].address; 2]);
    }
    ensure!(expected.iter().any(|address| *address != expected[0]), "one node has all keys");

    script.connect(driver, json!({"follow_topology": true})).await?;
    eventually(async || {
        script.answer([]);
        for key in &keys {
            driver.ok(Key::new(ROUTED, &**key).put("milk", "blind")).await?;
            driver.ok(Key::new(ROUTED, &**key).get()).await?;
        }
        let reached: Vec<&str> = script.seen().iter().map(|seen| &*script.addresses[seen.node]).collect();
        same!(reached, expected);
        Ok(())
    })
    .await
}
