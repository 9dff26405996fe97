//! Empty, absent and oversized arguments.

use super::{Cell, MILK, Policy};
use crate::rust::text;
use anyhow::Result;
use merganser_client::{KEY_BYTES_MAX, State, VALUE_BYTES_MAX};
use serde_json::json;

pub(super) async fn absent_key(cell: &mut Cell<'_>) -> Result<()> {
    same!(cell.values().await?, json!([]));
    same!(cell.driver.ok(cell.key.op("scan", json!({}))).await?["items"], json!([]));
    Ok(())
}

/// The command line refuses an empty argument while parsing, because it is mostly an unset shell variable.
fn refusal_of_empty(cell: &Cell<'_>) -> &'static str {
    if cell.driver.client == "cli" { "usage" } else { "invalid_argument" }
}

pub(super) async fn empty_key(cell: &mut Cell<'_>) -> Result<()> {
    let empty = cell.key.with(json!({"key": ""}));
    let expected = if cell.driver.client == "http" { "unknown_path" } else { refusal_of_empty(cell) };
    same!(cell.driver.code(empty.get()).await?, expected);
    same!(cell.driver.code(empty.put(MILK, "blind")).await?, expected);
    same!(cell.driver.code(empty.with(json!({"sort_key": "a"})).get()).await?, expected);
    Ok(())
}

/// An empty sort key is the same as none.
pub(super) async fn empty_sort_key(cell: &mut Cell<'_>) -> Result<()> {
    let write = cell.write(&cell.key.with(json!({"sort_key": ""})));
    if cell.driver.client == "cli" {
        same!(cell.driver.code(write).await?, refusal_of_empty(cell));
        return Ok(());
    }
    cell.driver.ok(write).await?;
    same!(cell.stored().await?.state(), State::Found);
    Ok(())
}

/// An empty value is a value, which a plugin may refuse like any other.
pub(super) async fn empty_value(cell: &mut Cell<'_>) -> Result<()> {
    match cell.policy {
        Policy::Siblings | Policy::Lww | Policy::Atomic => {
            cell.driver.ok(cell.key.put("", "blind")).await?;
            same!(cell.values().await?, json!([""]));
        }
        Policy::Resolver | Policy::MergeAtRead | Policy::Undecided => {
            same!(cell.driver.code(cell.key.put("", "blind")).await?, "invalid_value")
        }
        Policy::Lattice => same!(cell.driver.code(cell.key.apply("")).await?, "invalid_value"),
    }
    Ok(())
}

/// The context of a read that found nothing covers nothing.
pub(super) async fn context_of_absent_key(cell: &mut Cell<'_>) -> Result<()> {
    same!(cell.values().await?, json!([]));
    cell.driver.ok(cell.key.put(MILK, "blind")).await?;
    same!(cell.driver.code(cell.key.put(MILK, "if_unchanged")).await?, "changed");
    let expected = if cell.policy == Policy::Atomic { "changed" } else { "ok" };
    same!(cell.driver.code(cell.key.delete("context")).await?, expected);
    // In `lww`, the later write wins whatever it has seen.
    same!(cell.values().await?, if cell.policy == Policy::Lww { json!([]) } else { json!([MILK]) });
    Ok(())
}

/// An unset variable must not turn the scan of one user's keys into a scan of everybody's.
pub(super) async fn empty_partition(cell: &mut Cell<'_>) -> Result<()> {
    let empty = cell.key.with(json!({"key": ""}));
    // In Go, the zero `Range` is how a caller asks for the whole keyspace.
    let expected = if cell.driver.client == "go" { "ok" } else { refusal_of_empty(cell) };
    same!(cell.driver.code(empty.op("scan", json!({}))).await?, expected);
    let watch = empty.op("watch_partition", json!({}));
    same!(cell.driver.code_after(watch, json!({"op": "events"})).await?, refusal_of_empty(cell));
    Ok(())
}

pub(super) async fn binary_data(cell: &mut Cell<'_>) -> Result<()> {
    let bytes = json!({"hex": hex::encode([b"\0\xff/../%25+ ", cell.driver.client.as_bytes()].concat())});
    cell.key = cell.key.with(json!({"key": bytes}));
    cell.driver.ok(cell.key.put(bytes.clone(), "blind")).await?;
    same!(cell.values().await?, json!([bytes]));
    same!(cell.stored().await?.state(), State::Found);
    Ok(())
}

/// The limit counts the bytes of the key and the sort key together.
pub(super) async fn key_limit(cell: &mut Cell<'_>) -> Result<()> {
    let left = KEY_BYTES_MAX - text(&cell.key.0["key"]).len();
    for (last, expected) in [("e", "ok"), ("é", "too_large")] {
        let key = cell.key.with(json!({"sort_key": "s".repeat(left - 1) + last}));
        same!(cell.driver.code(cell.write(&key)).await?, expected);
    }
    Ok(())
}

pub(super) async fn value_limit(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.put("v".repeat(VALUE_BYTES_MAX), "blind")).await?;
    same!(cell.driver.code(cell.key.put("v".repeat(VALUE_BYTES_MAX + 1), "blind")).await?, "too_large");
    same!(cell.stored().await?.value()?.map(|value| value.len()), Some(VALUE_BYTES_MAX));
    cell.driver.ok(cell.key.delete("blind")).await?;
    Ok(())
}

pub(super) async fn unknown_keyspace(cell: &mut Cell<'_>) -> Result<()> {
    let key = cell.key.with(json!({"keyspace": "missing"}));
    for command in [key.get(), key.put(MILK, "blind"), key.op("scan", json!({}))] {
        same!(cell.driver.code(command).await?, "unknown_keyspace");
    }
    Ok(())
}

pub(super) async fn operation_without_a_type(cell: &mut Cell<'_>) -> Result<()> {
    same!(cell.driver.code(cell.key.apply("+1")).await?, "invalid_argument");
    Ok(())
}
