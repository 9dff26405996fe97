//! Scenarios on scripted nodes: what an operation says about its earlier attempts, and about earlier operations.

use crate::{
    driver::{Driver, Key},
    script::{Answer, Script},
};
use anyhow::Result;
use merganser_proto::v1::Dot;
use serde_json::{Value, json};

fn ada() -> Key {
    Key::new("sets", "ada")
}

fn batch() -> Value {
    json!({"op": "batch_write", "keyspace": "sets", "items": [{"key": "ada", "operation": "+1"}]})
}

fn marks(script: &Script) -> Result<Vec<bool>> {
    script.seen().iter().map(|seen| Ok(seen.apply()?.retry_of_ms_ago > 0)).collect()
}

pub(crate) async fn marks_follow_an_unknown_effect(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for command in [ada().apply("+1"), batch()] {
        for (failures, expected) in [
            (["not_serving", "lost_reply"], [false, false, true]),
            (["uncertain", "not_serving"], [false, true, true]),
        ] {
            script.answer(failures.map(Answer::failure));
            driver.ok(command.clone()).await?;
            same!(marks(script)?, expected);
        }
    }
    script.connect(driver, json!({"attempts_max": 1})).await?;
    script.answer([Answer::failure("lost_reply")]);
    same!(driver.code(ada().apply("+1")).await?, "uncertain");
    driver.ok(json!({"op": "retry"})).await?;
    same!(marks(script)?, [false, true]);
    Ok(())
}

pub(crate) async fn a_chosen_id_may_be_a_retry(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let chosen = ada().with(driver.ok(json!({"op": "new_request_id"})).await?);
    for (key, expected) in [(ada(), false), (chosen, true)] {
        script.answer([]);
        driver.ok(key.apply("+1")).await?;
        driver.ok(key.op("merge_patch", json!({"json": {}}))).await?;
        let [apply, patch] = script.exactly()?;
        same!([apply.apply()?.may_be_retry, patch.put()?.may_be_retry], [expected; 2]);
    }
    Ok(())
}

pub(crate) async fn earlier_dots_are_named(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let observed = || -> Result<Vec<Vec<Dot>>> {
        script.seen().iter().map(|seen| Ok(seen.apply()?.observed.clone())).collect()
    };
    let dot = |counter| vec![Dot { actor: u64::MAX, counter }];
    let [add, remove] = ["set_add", "set_remove"].map(|op| ada().op(op, json!({"member": "milk"})));
    let [other_key, other_keyspace] =
        [Key::new("sets", "ben"), Key::new("maps", "ada")].map(|key| key.apply("+1"));
    script.answer([]);
    for command in [add, batch(), other_key, other_keyspace, remove.clone()] {
        driver.ok(command).await?;
    }
    same!(observed()?, [vec![], dot(1), vec![], vec![], dot(2)]);

    // The nodes count from 1 again, as if a reply had been overtaken.
    script.answer([]);
    driver.ok(remove.clone()).await?;
    driver.ok(remove).await?;
    same!(observed()?, [dot(5), dot(5)]);
    Ok(())
}
