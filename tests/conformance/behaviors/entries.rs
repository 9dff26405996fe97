//! Overlapping writes through one entry. HTTP and the command line have no entries, and Rust's cannot be shared.

use super::Cell;
use anyhow::Result;
use serde_json::json;

const OPEN: &str = r#"{"done":false}"#;
const DONE: &str = r#"{"done":true}"#;

/// The clients whose overlapping calls have an order.
const EVENT_LOOPS: [&str; 2] = ["python-asyncio", "typescript"];
const THREADS: [&str; 2] = ["python", "go"];

pub(super) async fn overlapping_saves(cell: &mut Cell<'_>) -> Result<()> {
    let is_ordered = EVENT_LOOPS.contains(&cell.driver.client);
    if !is_ordered && !THREADS.contains(&cell.driver.client) {
        return Ok(());
    }
    cell.driver.ok(cell.key.put(OPEN, "blind")).await?;
    cell.values().await?;
    let saves = cell.key.op("overlapping_puts", json!({"values": [DONE, OPEN]}));
    same!(cell.driver.ok(saves).await?["codes"], json!(["ok", "ok"]));
    let last = cell.driver.ok(json!({"op": "value"})).await?["value"].take();
    if is_ordered {
        same!(last, OPEN);
    }
    same!(cell.values().await?, json!([last]));
    Ok(())
}

/// Both callers have decided on the same value, so only one may succeed.
pub(super) async fn overlapping_conditions(cell: &mut Cell<'_>) -> Result<()> {
    if !EVENT_LOOPS.contains(&cell.driver.client) {
        return Ok(());
    }
    cell.values().await?;
    let saves = cell.key.op("overlapping_puts", json!({"values": [DONE, OPEN], "mode": "if_unchanged"}));
    same!(cell.driver.ok(saves).await?["codes"], json!(["ok", "changed"]));
    same!(cell.values().await?, json!([DONE]));
    Ok(())
}

/// In an atomic keyspace, every put has that condition. The key is missing in the first round.
pub(super) async fn overlapping_claims(cell: &mut Cell<'_>) -> Result<()> {
    if !EVENT_LOOPS.contains(&cell.driver.client) {
        return Ok(());
    }
    cell.values().await?;
    for values in [[DONE, OPEN], [OPEN, DONE]] {
        let saves = cell.key.op("overlapping_puts", json!({"values": values}));
        same!(cell.driver.ok(saves).await?["codes"], json!(["ok", "changed"]));
        same!(cell.values().await?, json!([values[0]]));
    }
    Ok(())
}
