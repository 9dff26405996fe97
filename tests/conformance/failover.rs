//! Scenarios on scripted nodes: when a client leaves a node that has returned no error.

use crate::{
    driver::{Driver, Key},
    eventually,
    script::{Answer, Hang, RUNNING_MS, Script, Seen, found},
    tables,
};
use anyhow::{Context as _, Result, ensure};
use merganser_proto::v1;
use serde_json::{Value, json};
use std::time::Duration;

fn ada() -> Key {
    Key::new("carts", "ada")
}

/// Connects with the default timeout for attempts. A loaded machine can reach that, so such scenarios are repeated.
async fn connect(driver: &mut Driver, script: &Script, options: Value) -> Result<()> {
    let mut command = script.connect_command(options);
    command.as_object_mut().context("not a command")?.remove("attempt_timeout_ms");
    driver.ok(command).await.map(drop)
}

fn store_by_ms(seen: &Seen) -> Result<u64> {
    let (_, until, _) = seen.write().context("not a write")?;
    Ok(until.context("no deadline")?.store_by_ms)
}

pub(crate) async fn a_hung_node_is_left_after_store_by(driver: &mut Driver, script: &Script) -> Result<()> {
    for hang in [Hang::Paused, Hang::StalledDisk] {
        let [first, retry] = eventually(async || {
            // The retry fails, so that the error tells why the first attempt ended.
            script.answer([Answer::Hang(hang), Answer::failure("overloaded")]);
            connect(driver, script, json!({"attempts_max": 2})).await?;
            let reply = driver.send(&ada().put("milk", "blind")).await?;
            same!(reply["error"], "uncertain");
            ensure!(reply["message"].to_string().contains("stopped responding"), "{hang:?}: {reply}");
            script.exactly()
        })
        .await?;
        let read_at = script.state().clock_read_at[first.node].context("the clock was not read")?;
        let allowed_ms = store_by_ms(&first)?.checked_sub(RUNNING_MS).context("no `store_by_ms`")?;
        ensure!(retry.at > read_at + Duration::from_millis(allowed_ms), "both attempts could be stored");
        ensure!(retry.node != first.node && retry.put()?.retry_of_ms_ago > 0, "{retry:?}");

        driver.ok(ada().get()).await?;
        ensure!(script.seen()[2].node != first.node, "the hung node was tried first");
    }
    script.answer([]);
    Ok(())
}

pub(crate) async fn a_slow_write_gets_the_whole_attempt(driver: &mut Driver, script: &Script) -> Result<()> {
    eventually(async || {
        script.answer([Answer::failure("late")]);
        connect(driver, script, json!({})).await?;
        driver.ok(ada().put("milk", "blind")).await?;
        let [first, second] = script.exactly()?;
        same!((store_by_ms(&first)? > 0, store_by_ms(&second)?, second.node), (true, 0, first.node));
        Ok(())
    })
    .await
}

/// A slow node still answers probes.
/// An operation also stays if a module could not cancel its duplicate.
pub(crate) async fn a_write_stays_at_a_slow_node(driver: &mut Driver, script: &Script) -> Result<()> {
    // Each case waits for a whole attempt.
    if !merganser_long_tests::exhaustive() {
        return Ok(());
    }
    for (write, answer, cancels_duplicates) in [
        (ada().put("milk", "blind"), Answer::Silence, false),
        (ada().apply("+1"), Answer::Silence, true),
        (ada().apply("+1"), Answer::Hang(Hang::Paused), false),
    ] {
        let hangs = matches!(answer, Answer::Hang(_));
        script.state().cancels_duplicate_operations = cancels_duplicates;
        eventually(async || {
            script.answer([answer.clone(), Answer::failure("overloaded")]);
            connect(driver, script, json!({"attempts_max": 2})).await?;
            let reply = driver.send(&write).await?;
            same!(reply["error"], "uncertain");
            ensure!(!reply["message"].to_string().contains("stopped responding"), "{answer:?}: {reply}");
            let [first, _] = script.exactly()?;
            same!(store_by_ms(&first)? == 0, hangs);
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// The node may be cut off from its peers. The retry stays only if it could count twice elsewhere.
pub(crate) async fn an_unacknowledged_write_moves_on(driver: &mut Driver, script: &Script) -> Result<()> {
    let mut failure = tables::failures()["uncertain_dot_3"].clone();
    failure["cause"] = i32::from(v1::uncertain::Cause::Unacknowledged).into();
    let problem = tables::problem(&failure).context("not a problem")?;
    for (write, cancels_duplicates, moves) in [
        (ada().apply("+1"), true, true),
        (ada().apply("+1"), false, false),
        (ada().put("milk", "blind"), false, true),
    ] {
        script.state().cancels_duplicate_operations = cancels_duplicates;
        script.connect(driver, json!({})).await?;
        script.answer([Answer::Problem(problem.clone())]);
        driver.ok(write).await?;
        let [first, retry] = script.exactly()?;
        ensure!((retry.node != first.node) == moves, "expected to move: {moves}; {first:?}, then {retry:?}");
    }
    Ok(())
}

pub(crate) async fn an_old_node_gets_no_write(driver: &mut Driver, script: &Script) -> Result<()> {
    script.answer([]);
    script.state().ignores_store_by = true;
    script.connect(driver, json!({"attempts_max": 2})).await?;
    let reply = driver.send(&ada().put("milk", "blind")).await?;
    same!(reply["error"], "unavailable");
    ensure!(reply["message"].to_string().contains("too old"), "{reply}");
    let [] = script.exactly()?;

    script.state().ignores_store_by = false;
    driver.ok(ada().put("milk", "blind")).await?;
    Ok(())
}

pub(crate) async fn explicit_limits_hold(driver: &mut Driver, script: &Script) -> Result<()> {
    script.answer([]);
    script.connect(driver, json!({"attempt_timeout_ms": 20_000})).await?;
    driver.ok(ada().put("milk", "blind")).await?;
    for options in [
        json!({"timeout_ms": 5_900}),
        json!({"attempts_max": 1}),
        json!({"addresses": script.addresses[..1]}),
    ] {
        eventually(async || {
            connect(driver, script, options.clone()).await?;
            driver.ok(ada().put("milk", "blind")).await
        })
        .await?;
    }
    for seen in script.seen() {
        same!(store_by_ms(&seen)?, 0);
    }
    Ok(())
}

pub(crate) async fn a_read_leaves_a_node_without_primaries(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    let cut_off = || Answer::failure("not_enough_replicas");
    let milk = || Answer::Get(found(&["milk"], ""));
    script.connect(driver, json!({"attempts_max": 3})).await?;

    script.answer([cut_off(), cut_off(), milk()]);
    same!(driver.ok(ada().get()).await?["values"], json!(["milk"]));

    script.answer([cut_off(), milk()]);
    let batch = json!({"op": "batch_get", "keyspace": "carts", "keys": ["ada"]});
    same!(driver.ok(batch).await?["items"][0]["values"], json!(["milk"]));

    script.answer([cut_off(), cut_off(), cut_off()]);
    same!(driver.code(ada().get()).await?, "not_enough_replicas");
    Ok(())
}
