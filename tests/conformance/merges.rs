//! Scenarios on scripted nodes: bases, updates of documents, and patches.

use crate::{
    driver::{Driver, Key, with},
    script::{Answer, Script, found},
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use merganser_proto::v1::{self, put_request::UpdateRun};
use serde_json::{Value, json};

const BASE: &str = r#"{"n":1}"#;

fn ada() -> Key {
    Key::new("lists", "ada")
}

fn increment() -> Value {
    ada().op("document_edit", json!({"field": "n"}))
}

/// Returns the answer to a get in a keyspace that merges at write.
fn document(values: &[&'static str]) -> Answer {
    Answer::Get(v1::GetReply {
        merges_at_write: true,
        accepts_base: values.len() == 1,
        ..found(values, "read")
    })
}

pub(crate) async fn an_accepted_base_is_sent(driver: &mut Driver, script: &Script) -> Result<()> {
    use v1::resolution::Kind::{NoneNeeded, Resolved};
    script.connect(driver, json!({})).await?;
    let rows = [
        (true, Resolved, "entry", "base"),
        (true, Resolved, "if_unchanged", ""),
        (true, NoneNeeded, "entry", "base"),
        (false, Resolved, "entry", "base"),
    ];
    for row @ (accepts_base, kind, mode, value) in rows {
        let resolution = Some(v1::Resolution { kind: kind.into(), ..Default::default() });
        script.answer([Answer::Get(v1::GetReply { accepts_base, resolution, ..found(&[value], "read") })]);
        for command in [ada().get(), ada().put("first", mode), ada().put("second", mode)] {
            driver.ok(command).await?;
        }
        let [_, first, second] = script.exactly()?;
        same!((row, &first.put()?.base), (row, &accepts_base.then(|| Bytes::from(value))));
        same!((row, &second.put()?.base), (row, &accepts_base.then(|| Bytes::from("first"))));
    }
    Ok(())
}

pub(crate) async fn the_base_is_sent_on_demand(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 1})).await?;
    script.answer([document(&[BASE])]);
    driver.ok(ada().get()).await?;
    for (base, value) in [(BASE, "first"), ("first", "second")] {
        script.answer([Answer::failure("base_needed")]);
        driver.ok(ada().put(value, "entry")).await?;
        let [first, second] = script.exactly()?;
        same!((first.put()?.can_send_base, &first.put()?.base), (true, &None));
        same!(second.put()?.base, Some(Bytes::from(base)));
        same!(second.put()?.request_id, first.put()?.request_id);
    }
    script.answer([Answer::failure("base_needed"), Answer::failure("base_needed")]);
    same!(driver.code(ada().put("third", "entry")).await?, "base_needed");
    Ok(())
}

pub(crate) async fn updates_choose_their_check(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    let merged_at_read = Answer::Get(v1::GetReply { accepts_base: true, ..found(&[BASE], "read") });
    let rows = [
        (document(&[BASE]), json!({}), true, ""),
        (document(&[BASE]), json!({"if_unchanged": true}), false, "read"),
        (document(&[BASE]), json!({"if_unchanged": false}), false, ""),
        (document(&[]), json!({}), false, "read"),
        (merged_at_read, json!({}), false, "read"),
    ];
    for (read, options, refuse_overlap, condition) in rows {
        script.answer([read]);
        driver.ok(with(increment(), options)).await?;
        let [_, put] = script.exactly()?;
        same!(put.put()?.refuse_overlap, refuse_overlap);
        same!(put.put()?.if_unchanged_since, condition);
    }
    Ok(())
}

/// A keyspace that does not merge at write would take a rerun for another write.
pub(crate) async fn an_uncertain_edit_runs_once(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 3})).await?;
    script.answer(
        [Answer::Get(found(&[BASE], "read"))]
            .into_iter()
            .chain(["disk_full", "lost_reply", "changed"].map(Answer::failure)),
    );
    same!(driver.code(increment()).await?, "uncertain");
    driver.ok(json!({"op": "retry"})).await?;
    let [_, puts @ ..] = script.exactly::<5>()?;
    for put in &puts {
        same!(put.put()?.if_unchanged_since, "read");
        same!(put.put()?.update_run(), UpdateRun::Unspecified);
        same!(put.put()?.request_id, puts[0].put()?.request_id);
    }
    Ok(())
}

pub(crate) async fn a_rerun_continues_its_request(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for values in [vec![BASE], vec![]] {
        script.answer([
            document(&values),
            Answer::failure("lost_reply"),
            Answer::failure("changed"),
            document(&[r#"{"n":5}"#]),
            Answer::failure("changed"),
            document(&[r#"{"n":7}"#]),
        ]);
        driver.ok(increment()).await?;
        let [_, first, retry, _, second, _, third] = script.exactly()?;
        for put in [first.put()?, retry.put()?] {
            same!((put.refuse_overlap, put.update_run()), (!values.is_empty(), UpdateRun::First));
        }
        for put in [second.put()?, third.put()?] {
            same!((put.refuse_overlap, put.update_run()), (true, UpdateRun::Rerun));
            same!(put.request_id, first.put()?.request_id);
            ensure!(put.retry_of_ms_ago >= retry.put()?.retry_of_ms_ago, "the rerun is not marked");
        }
        same!(third.put()?.value, r#"{"n":8}"#);
    }
    Ok(())
}

pub(crate) async fn a_failed_rerun_resends_the_put(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for read in [document(&[BASE, "{}"]), document(&["not JSON"])] {
        script.answer([document(&[BASE]), Answer::failure("lost_reply"), Answer::failure("changed"), read]);
        driver.ok(increment()).await?;
        let [_, first, _, _, last] = script.exactly()?;
        same!(last.put()?.request_id, first.put()?.request_id);
        same!(last.put()?.value, first.put()?.value);
        same!((last.put()?.refuse_overlap, last.put()?.update_run()), (true, UpdateRun::First));
    }
    Ok(())
}

pub(crate) async fn a_resent_put_keeps_its_check(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    for (values, refuse_overlap, condition) in [(vec![BASE], true, ""), (vec![], false, "read")] {
        script.answer([
            document(&values),
            Answer::failure("lost_reply"),
            Answer::failure("changed"),
            document(&["not JSON"]),
            Answer::failure("not_enough_replicas"),
            Answer::failure("not_enough_replicas"),
            Answer::failure("changed"),
        ]);
        same!(driver.code(increment()).await?, "uncertain");
        driver.ok(json!({"op": "retry"})).await?;
        let [.., resent, retried] = script.exactly::<8>()?;
        for put in [resent.put()?, retried.put()?] {
            same!(put.if_unchanged_since, condition);
            same!(put.refuse_overlap, refuse_overlap);
        }
    }
    Ok(())
}

/// `Changed` does not rule out that the first attempt took effect, so the caller must not edit again.
pub(crate) async fn a_later_retry_keeps_its_check(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 1})).await?;
    script.answer([document(&[BASE]), Answer::failure("lost_reply"), Answer::failure("changed")]);
    same!(driver.code(increment()).await?, "uncertain");
    same!(driver.code(json!({"op": "retry"})).await?, "uncertain");
    let [_, _, retry] = script.exactly()?;
    same!((retry.put()?.refuse_overlap, retry.put()?.update_run()), (true, UpdateRun::First));
    Ok(())
}

/// An uncertain resolution is not reported, because the caller's retry would not store the edit.
pub(crate) async fn a_resolution_precedes_the_edit(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 1})).await?;
    let command = with(increment(), json!({"resolve": true}));
    script.answer([document(&[BASE, "{}"]), Answer::failure("lost_reply"), document(&[BASE])]);
    driver.ok(command.clone()).await?;
    let [_, resolution, _, edit] = script.exactly()?;
    same!(resolution.put()?.value, r#"{"siblings":2}"#);
    same!(resolution.put()?.if_unchanged_since, "read");
    same!(edit.put()?.value, r#"{"n":2}"#);

    // The last round's failure ends the update.
    for (read, write, code) in [
        (document(&[BASE, "{}"]), Answer::Healthy, "unresolved"),
        (document(&[BASE]), Answer::failure("changed"), "changed"),
    ] {
        script.answer((1..100).flat_map(|_| [document(&[BASE, "{}"]), Answer::Healthy]).chain([read, write]));
        same!(driver.code(command.clone()).await?, code);
        same!(script.seen().len(), 200);
    }
    Ok(())
}

pub(crate) async fn a_patch_is_retried(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 2})).await?;
    script.answer(
        [document(&[BASE])]
            .into_iter()
            .chain(["lost_reply", "lost_reply", "base_needed"].map(Answer::failure)),
    );
    driver.ok(ada().get()).await?;
    same!(driver.code(ada().op("merge_patch", json!({"json": {}, "mode": "saved"}))).await?, "uncertain");
    driver.ok(json!({"op": "retry"})).await?;
    let [_, first, second, _, last] = script.exactly()?;
    same!(first.put()?.base, None);
    ensure!(first.put()?.until.is_some(), "the patch has no deadline");
    ensure!(second.put()?.retry_of_ms_ago > 0, "the retry is not marked");
    same!(last.put()?.context, "read");
    same!(last.put()?.base, Some(Bytes::from(BASE)));
    same!(last.put()?.request_id, first.put()?.request_id);
    Ok(())
}

pub(crate) async fn batch_items_carry_bases_and_ids(driver: &mut Driver, script: &Script) -> Result<()> {
    script.connect(driver, json!({})).await?;
    script.answer([document(&[BASE])]);
    driver.ok(ada().get()).await?;
    let id = "07".repeat(16);
    for item in [ada().put("{}", "saved"), with(ada().apply("+1"), json!({"request_id": id}))] {
        driver.ok(json!({"op": "batch_write", "keyspace": "lists", "items": [item]})).await?;
    }
    let [_, put, apply] = script.exactly()?;
    same!(put.put()?.base, Some(Bytes::from(BASE)));
    same!(apply.write().map(|(id, ..)| hex::encode(id)), Some(id));
    Ok(())
}

pub(crate) async fn a_condition_outlasts_missing_primaries(
    driver: &mut Driver,
    script: &Script,
) -> Result<()> {
    script.connect(driver, json!({"attempts_max": 4})).await?;
    let merged_at_read = v1::GetReply { accepts_base: true, ..found(&[BASE], "read") };
    let missing = v1::GetReply { merges_at_write: true, ..found(&[], "") };
    for (read, condition) in [(merged_at_read, "read"), (missing, "")] {
        script.answer([Answer::Get(read)].into_iter().chain(vec![Answer::failure("not_enough_replicas"); 4]));
        same!(driver.code(increment()).await?, "not_enough_replicas");
        let [.., last] = script.exactly::<5>()?;
        same!(last.put()?.if_unchanged_since, condition);
        same!(last.put()?.if_absent, condition.is_empty());
    }
    Ok(())
}
