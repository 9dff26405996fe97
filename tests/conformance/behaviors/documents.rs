//! Documents lose no edit in silence.

use super::Cell;
use crate::{
    driver::{CLIENTS, Driver, with},
    eventually,
    rust::text,
};
use anyhow::{Result, ensure};
use futures::future::try_join_all;
use merganser_client::{Document, Error};
use serde_json::{Value, json};

/// More writes than a version keeps ancestors by default.
const FAR_BEHIND: usize = 20;

fn setting(variable: &str, default: usize) -> Result<usize> {
    Ok(std::env::var(variable).map_or(Ok(default), |number| number.parse())?)
}

impl Cell<'_> {
    fn observed(&self) -> Document {
        self.observer.document(text(&self.key.0["key"]))
    }

    async fn document(&self) -> Result<Value> {
        Ok(self.observed().get().await?.unwrap_or_default())
    }

    /// Stores a document, and reads it through the route.
    async fn begin_with(&mut self, document: Value) -> Result<()> {
        self.stored().await?.put(document.to_string()).await?;
        self.values().await.map(drop)
    }

    async fn another_client_sets(&self, field: &str, value: Value) -> Result<()> {
        let edit = |document: &mut Value| {
            document[field] = value.clone();
            Ok::<_, Error>(())
        };
        self.observed().update(edit).await?;
        Ok(())
    }

    async fn fall_behind(&self) -> Result<()> {
        let (mut entry, mut document) = (self.stored().await?, self.document().await?);
        for number in 1..=FAR_BEHIND {
            document["theirs"] = json!(number);
            entry.put(document.to_string()).await?;
        }
        Ok(())
    }

    async fn save(&mut self, document: Value, mode: &str) -> Result<Value> {
        self.driver.ok(self.key.put(document.to_string(), mode)).await
    }
}

/// Writers at different nodes increment one field of a new document, and then append to one array.
pub(super) async fn concurrent_updates(cell: &mut Cell<'_>) -> Result<()> {
    /// Increments collide, so each takes many rounds.
    const APPENDS_PER_INCREMENT: usize = 20;
    let (count, appends) = (setting("MERGANSER_WRITERS", 8)?, setting("MERGANSER_EDITS", 3)?);
    let increments = appends.div_ceil(APPENDS_PER_INCREMENT);
    let mut writers = Vec::new();
    for address in cell.connect["addresses"].as_array().unwrap().iter().cycle().take(count) {
        let mut writer = cell.driver.another()?;
        let connect = with(cell.connect.clone(), json!({"addresses": [address], "follow_topology": false}));
        // A handshake can time out while many drivers start.
        eventually(async || writer.ok(connect.clone()).await).await?;
        writers.push(writer);
    }
    let edit = async |writer: &mut Driver, edits: Vec<Value>| {
        for edit in edits {
            writer.ok(cell.key.op("document_edit", edit)).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(writers.iter_mut().map(|writer| edit(writer, vec![json!({"field": "n"}); increments])))
        .await?;
    same!(cell.document().await?["n"], count * increments);

    let items: Vec<String> = (0..count * appends).map(|number| format!("item {number:06}")).collect();
    let shares = items
        .chunks(appends)
        .map(|share| share.iter().map(|item| json!({"field": "items", "json": item})).collect());
    try_join_all(writers.iter_mut().zip(shares).map(|(writer, share)| edit(writer, share))).await?;
    let mut kept: Vec<String> = serde_json::from_value(cell.document().await?["items"].take())?;
    kept.sort();
    same!(kept.len(), items.len());
    same!(kept, items);
    Ok(())
}

pub(super) async fn discard_is_reported(cell: &mut Cell<'_>) -> Result<()> {
    cell.begin_with(json!({"title": "old"})).await?;
    cell.another_client_sets("title", json!("theirs")).await?;
    let written = cell.save(json!({"title": "mine"}), "entry").await?;
    same!(written["discarded"], json!(["/title"]));
    ensure!(!text(&written["log_entry"]).is_empty(), "the discard was not logged");
    same!(cell.document().await?, json!({"title": "mine"}));
    Ok(())
}

/// The second put has the first as its base, and the third has only a saved context and base.
pub(super) async fn writer_far_behind(cell: &mut Cell<'_>) -> Result<()> {
    cell.begin_with(json!({"mine": "", "theirs": 0})).await?;
    for (mine, mode) in [("first", "entry"), ("second", "entry"), ("third", "saved")] {
        cell.fall_behind().await?;
        same!(cell.save(json!({"mine": mine, "theirs": 0}), mode).await?["discarded"], json!([]));
        same!(cell.document().await?, json!({"mine": mine, "theirs": FAR_BEHIND}));
    }
    Ok(())
}

pub(super) async fn saves_without_reading(cell: &mut Cell<'_>) -> Result<()> {
    cell.begin_with(json!({"mine": 0, "theirs": 0})).await?;
    for number in 1..=setting("MERGANSER_EDITS", FAR_BEHIND)? {
        cell.another_client_sets("theirs", json!(number)).await?;
        cell.save(json!({"mine": number, "theirs": 0}), "entry").await?;
        same!(cell.document().await?, json!({"mine": number, "theirs": number}));
    }
    Ok(())
}

/// The resend has a new request id, as after a restart of the application.
pub(super) async fn resend_changes_nothing(cell: &mut Cell<'_>) -> Result<()> {
    cell.begin_with(json!({"items": []})).await?;
    same!(cell.save(json!({"items": ["tea"]}), "saved").await?["duplicate"], false);
    cell.another_client_sets("items", json!([])).await?;
    cell.fall_behind().await?;
    same!(cell.save(json!({"items": ["tea"]}), "saved").await?["duplicate"], true);
    same!(cell.document().await?, json!({"items": [], "theirs": FAR_BEHIND}));
    Ok(())
}

/// A truncation invalidates contexts as a restore does, so each route needs a keyspace of its own.
pub(super) async fn base_stands_in_for_context(cell: &mut Cell<'_>) -> Result<()> {
    let (admin, name) = (cell.client.admin(), format!("truncated-{}", cell.driver.client));
    admin.create_keyspace(&name, cell.policy.settings()).await?;
    cell.key = cell.key.with(json!({"keyspace": name}));
    cell.observer = cell.client.keyspace(&name);
    cell.begin_with(json!({"theirs": 0})).await?;
    admin.truncate_keyspace(&name).await?;
    let mut expected = json!({"theirs": 1});
    cell.stored().await?.put(expected.to_string()).await?;
    // Only the last of these modes gives the kept entry a valid context.
    for mode in ["saved", "base", "empty_context", "entry"] {
        let mut edited = json!({"theirs": 0});
        edited[mode] = json!(true);
        expected[mode] = json!(true);
        same!((mode, cell.save(edited, mode).await?["siblings"].as_u64()), (mode, Some(1)));
        same!(cell.document().await?, expected);
    }
    cell.save(json!({"theirs": 0, "entry": false}), "entry").await?;
    expected["entry"] = json!(false);
    same!(cell.document().await?, expected);
    Ok(())
}

/// The context of a merged put meets no condition, and a delete with it is refused.
pub(super) async fn merged_value_is_unseen(cell: &mut Cell<'_>) -> Result<()> {
    cell.begin_with(json!({})).await?;
    cell.another_client_sets("theirs", json!(1)).await?;
    cell.save(json!({"mine": 1}), "entry").await?;
    same!(cell.driver.code(cell.key.put("{}", "if_unchanged")).await?, "changed");
    same!(cell.driver.code(cell.key.delete("entry")).await?, "changed");
    same!(cell.document().await?["theirs"], 1);
    cell.values().await?;
    same!(cell.driver.ok(cell.key.delete("entry")).await?["siblings"], 1);
    same!(cell.document().await?, Value::Null);
    Ok(())
}

pub(super) async fn patches(cell: &mut Cell<'_>) -> Result<()> {
    for fields in [json!({"items": [], "draft": true}), json!({"draft": null})] {
        cell.driver.ok(cell.key.op("merge_patch", json!({"json": fields}))).await?;
    }
    let append = json!({"json": [{"op": "add", "path": "/items/-", "value": "tea"}]});
    let with_id = cell.with_request_id().await?.op("patch", append.clone());
    for command in [with_id.clone(), with_id, cell.key.op("patch", append)] {
        cell.driver.ok(command).await?;
    }
    let misfit = json!({"json": [{"op": "remove", "path": "/items/0"}, {"op": "remove", "path": "/draft"}]});
    same!(cell.driver.code(cell.key.op("patch", misfit)).await?, "invalid_value");
    same!(cell.document().await?, json!({"items": ["tea", "tea"]}));
    Ok(())
}

/// An index means the element that the client saw there.
pub(super) async fn patch_of_a_read(cell: &mut Cell<'_>) -> Result<()> {
    cell.begin_with(json!({"items": ["milk", "tea"]})).await?;
    cell.another_client_sets("items", json!(["eggs", "milk", "tea"])).await?;
    cell.fall_behind().await?;
    let remove = json!({"json": [{"op": "remove", "path": "/items/1"}], "mode": "saved"});
    cell.driver.ok(cell.key.op("patch", remove)).await?;
    same!(cell.document().await?["items"], json!(["eggs", "milk"]));
    Ok(())
}

pub(super) async fn patch_needs_merge_at_write(cell: &mut Cell<'_>) -> Result<()> {
    same!(cell.driver.code(cell.key.op("merge_patch", json!({"json": {}}))).await?, "invalid_argument");
    Ok(())
}

/// Only HTTP and the command line offer this option by itself.
pub(super) async fn overlap_is_always_checked(cell: &mut Cell<'_>) -> Result<()> {
    if CLIENTS.contains(&cell.driver.client) {
        return Ok(());
    }
    cell.begin_with(json!({"n": 0})).await?;
    cell.another_client_sets("n", json!(5)).await?;
    same!(cell.driver.code(cell.key.put(r#"{"n":1}"#, "refuse_overlap")).await?, "changed");
    same!(cell.document().await?, json!({"n": 5}));
    Ok(())
}

pub(super) async fn conflict_callback(cell: &mut Cell<'_>) -> Result<()> {
    cell.begin_with(json!({"title": "old"})).await?;
    cell.another_client_sets("title", json!("theirs")).await?;
    cell.save(json!({"title": "mine"}), "entry").await?;
    let increment = cell.key.op("document_edit", json!({"field": "n"}));
    same!(cell.driver.code(increment.clone()).await?, "unresolved");
    cell.driver.ok(with(increment, json!({"resolve": true}))).await?;
    same!(cell.document().await?, json!({"siblings": 2, "n": 1}));
    Ok(())
}
