//! Scenarios on scripted nodes: what a client does after a failure.

use crate::{
    driver::{Driver, Key},
    eventually,
    script::{Answer, Script},
    tables,
};
use anyhow::{Context as _, Result, ensure};
use merganser_proto::v1::{self, outcome_request::Write, pipeline_request::Request as Asked};
use serde_json::{Value, json};
use std::time::Duration;

fn ada() -> Key {
    Key::new("carts", "ada")
}

fn put() -> Value {
    ada().put("milk", "blind")
}

/// Returns whether a node can play this failure. A refused connection has its own scenario, and so has `Late`,
/// after which a client may resend within the same attempt.
fn is_playable(name: &str) -> bool {
    !["refused_connection", "late"].contains(&name)
}

fn playable_failures() -> impl Iterator<Item = (String, Value)> {
    tables::failures().into_iter().filter(|(name, _)| is_playable(name))
}

pub(crate) async fn each_failure_has_its_code(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 1})).await?;
    for (name, failure) in playable_failures() {
        let code = failure["error"].as_str().unwrap();
        // No node answers a read with `Uncertain`.
        if code != "uncertain" {
            script.answer([Answer::failure(&name)]);
            same!((&name, driver.code(ada().get()).await?), (&name, code.to_owned()));
        }
        script.answer([Answer::failure(&name)]);
        let code = if failure["unknown"] == true { "uncertain" } else { code };
        same!((&name, driver.code(put()).await?), (&name, code.to_owned()));
    }
    Ok(())
}

pub(crate) async fn each_failure_has_its_next_node(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for (name, failure) in playable_failures() {
        script.answer([Answer::failure(&name)]);
        let code = driver.code(put()).await?;
        let next = match &script.seen()[..] {
            [_] if code == failure["error"] => "no",
            [first, second] if code == "ok" => {
                same!(second.put()?.request_id, first.put()?.request_id);
                let marks = [first, second].map(|seen| seen.put().is_ok_and(|put| put.retry_of_ms_ago > 0));
                same!((&name, marks), (&name, [false, failure["unknown"] == true]));
                if first.node == second.node { "same_node" } else { "other_node" }
            }
            seen => anyhow::bail!("{name} ended with {code} after {} attempts", seen.len()),
        };
        same!((&name, next), (&name, failure["next"].as_str().unwrap()));
    }
    Ok(())
}

/// Plays each row's failure as often as the row says. Only the lower bound of a pause can be checked.
pub(crate) async fn attempts_follow_the_steps(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for row in tables::steps() {
        let (name, attempts) = (row["failure"].as_str().unwrap(), row["attempts"].as_u64().unwrap() as usize);
        if !is_playable(name) || row.get("remaining_ms").is_some() {
            continue;
        }
        script.answer(vec![Answer::failure(name); attempts]);
        driver.code(put()).await?;
        let seen = script.seen();
        ensure!(
            seen.len() == attempts + usize::from(!row["next"].is_null()),
            "{row}: {} attempts",
            seen.len()
        );
        if let [failed, next] = &seen[attempts - 1..] {
            let least = Duration::from_millis(row["next"]["after_ms"].as_u64().unwrap() * 2 / 5);
            ensure!(next.at - failed.at >= least, "{row}: the pause was {:?}", next.at - failed.at);
            ensure!((next.node == failed.node) == (row["next"]["node"] == row["node"]), "{row}: wrong node");
        }
    }
    script.connect(driver, json!({"attempts_max": 4})).await?;
    script.answer(vec![Answer::failure("not_serving"); 5]);
    same!(driver.code(put()).await?, "not_serving");
    script.exactly::<4>().map(drop)
}

pub(crate) async fn uncertainty_lasts(driver: &mut Driver, script: &Script) -> Result<()> {
    for row in tables::outcomes() {
        let names: Vec<&str> = row["failures"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
        if names.iter().all(|name| is_playable(name)) {
            script.connect(driver, json!({"attempts_max": names.len()})).await?;
            script.answer(names.iter().map(|name| Answer::failure(name)));
            let code = driver.code(put()).await?;
            ensure!(code == row["error"] && script.seen().len() == names.len(), "{row}: {code}");
        }
    }
    Ok(())
}

pub(crate) async fn an_uncertain_write_can_be_retried_and_looked_up(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 1})).await?;
    script.answer([Answer::failure("lost_reply"), Answer::Healthy, Answer::failure("not_enough_replicas")]);
    same!(driver.code(put()).await?, "uncertain");
    same!(driver.ok(json!({"op": "outcome"})).await?["applied"], true);
    // A retry that is refused says nothing about the first attempt.
    same!(driver.code(json!({"op": "retry"})).await?, "uncertain");
    driver.ok(json!({"op": "retry"})).await?;
    let [first, lookup, _, retry] = script.exactly()?;
    let (first, retry) = (first.put()?, retry.put()?);
    let Some(Asked::GetOutcome(lookup)) = lookup.asked else { anyhow::bail!("no lookup: {lookup:?}") };
    same!(lookup.write, Some(Write::RequestId(first.request_id.clone())));
    same!((&retry.request_id, &retry.value), (&first.request_id, &first.value));
    ensure!(retry.retry_of_ms_ago > 0, "{retry:?}");
    Ok(())
}

pub(crate) async fn a_forgotten_write_ends_at_once(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    script.answer(["lost_reply", "forgotten"].map(Answer::failure));
    let reply = driver.send(&put()).await?;
    same!(reply["error"], "uncertain");
    same!(reply["forgotten"], true);
    script.exactly::<2>().map(drop)
}

pub(crate) async fn a_slow_plugin_gets_the_remaining_time(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    script
        .connect(driver, json!({"timeout_ms": 600_000, "attempt_timeout_ms": 20_000, "hedge": false}))
        .await?;
    let is_longer = |first_ms, second_ms| first_ms <= 20_000 && second_ms > 400_000;
    script.answer([Answer::failure("plugin_timeout")]);
    driver.ok(ada().apply("+1")).await?;
    let [first, second] = script.exactly()?.map(|seen| seen.write().map_or(0, |write| write.2));
    ensure!(is_longer(first, second), "{first} ms, then {second} ms");

    // A get does not fail, but returns its siblings. They are the result if the retry fails.
    let kind = v1::resolution::Kind::Unresolved.into();
    let timed_out =
        v1::Resolution { kind, cause: v1::unresolved::Cause::TimedOut.into(), ..Default::default() };
    for retry in [Answer::Healthy, Answer::failure("missing_right")] {
        let unmerged = v1::GetReply { resolution: Some(timed_out.clone()), ..Default::default() };
        script.answer([Answer::Get(unmerged), retry]);
        driver.ok(ada().get()).await?;
        let [first, second] = script.exactly()?;
        same!(first.node, second.node);
        ensure!(is_longer(first.get()?.timeout_ms, second.get()?.timeout_ms), "{second:?}");
    }
    Ok(())
}

pub(crate) async fn a_silent_node_is_left(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempt_timeout_ms": 500})).await?;
    script.answer([Answer::Silence]);
    driver.ok(ada().apply("+1")).await?;
    let seen = script.seen();
    let [first, second, ..] = &seen[..] else { anyhow::bail!("no second attempt") };
    ensure!(first.node != second.node, "the silent node was tried again");
    same!(second.write().context("no write")?.0, first.write().context("no write")?.0);
    Ok(())
}

/// The caller gives up long before the attempt's timeout, in the way that is usual in its language.
pub(crate) async fn an_abandoned_node_is_left(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    driver.ok(put()).await?;
    let [first] = script.exactly()?;
    script.state().silent = Some(first.node);
    let impatient = ada().with(json!({"abandon_ms": 200})).put("milk", "blind");
    eventually(async || driver.ok(impatient.clone()).await).await.map(drop)
}

pub(crate) async fn a_drained_node_is_tried_last(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    script.answer([Answer::failure("not_serving")]);
    for _ in 0..4 {
        driver.ok(put()).await?;
    }
    let [refused, later @ ..] = script.exactly::<5>()?;
    let is_soon = |at| at - refused.at < Duration::from_secs(2);
    ensure!(later.iter().all(|seen| seen.node != refused.node || !is_soon(seen.at)), "{later:?}");
    Ok(())
}

/// A partitioned node may still answer gets, with an old value. An update that kept reading there would never succeed.
pub(crate) async fn an_update_leaves_a_partitioned_node(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    script.answer([Answer::Healthy, Answer::failure("not_enough_replicas"), Answer::failure("changed")]);
    driver.ok(ada().op("update", json!({"append": "tea"}))).await?;
    let [_, refused, later @ ..] = script.exactly::<5>()?;
    let is_soon = |at| at - refused.at < Duration::from_secs(2);
    ensure!(later.iter().all(|seen| seen.node != refused.node || !is_soon(seen.at)), "{later:?}");
    Ok(())
}

pub(crate) async fn an_unsent_write_is_not_uncertain(driver: &mut Driver, script: &Script) -> Result<()> {
    // A socket that is bound but does not listen refuses connections.
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let refusing = socket.local_addr()?.to_string();
    let connect = |addresses: &[&String]| json!({"op": "connect", "addresses": addresses, "attempts_max": 2});
    same!(driver.code_after(connect(&[&refusing]), put()).await?, "unavailable");
    same!(driver.code_after(connect(&[&refusing, &script.addresses[0]]), put()).await?, "ok");

    script.answer([]);
    script.state().now_fails = true;
    same!(driver.code_after(connect(&[&script.addresses[0]]), put()).await?, "unavailable");
    script.exactly::<0>().map(drop)
}

pub(crate) async fn a_change_is_repeated_only_without_effect(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let create = json!({"op": "create_keyspace", "name": "carts", "policy": "siblings"});
    for (failure, code, attempts) in [("no_majority", "ok", 2), ("lost_reply", "uncertain", 1)] {
        script.answer([Answer::failure(failure)]);
        same!(driver.code(create.clone()).await?, code);
        same!(script.seen().len(), attempts);
    }
    Ok(())
}
