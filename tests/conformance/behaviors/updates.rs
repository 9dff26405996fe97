//! An update changes only what the caller changed.

use super::Cell;
use anyhow::{Result, bail, ensure};
use merganser_client::Expiry;
use serde_json::json;

const DAY_MS: u64 = 86_400_000;
/// A kept expiry moves by the time that the put waits inside the cluster, which an attempt's timeout limits.
const DRIFT_MS_MAX: u64 = 20_000;
const CONTENT_TYPE: &str = "application/x-cart";

/// Stores a value with an expiry and a content type, and returns that expiry.
async fn put_with_metadata(cell: &mut Cell<'_>, value: &str) -> Result<Expiry> {
    cell.driver
        .ok(cell.key.with(json!({"ttl_ms": DAY_MS, "content_type": CONTENT_TYPE})).put(value, "blind"))
        .await?;
    Ok(cell.stored().await?.expiries()[0])
}

async fn check_metadata(cell: &Cell<'_>, before: Expiry) -> Result<()> {
    let stored = cell.stored().await?;
    let (Expiry::AtMs(before_ms), &[Expiry::AtMs(after_ms)]) = (before, stored.expiries()) else {
        bail!("the expiry was {before:?}, and is {:?}", stored.expiries());
    };
    ensure!(before_ms.abs_diff(after_ms) <= DRIFT_MS_MAX, "the expiry moved from {before_ms} to {after_ms}");
    same!(stored.siblings()[0].content_type, CONTENT_TYPE);
    Ok(())
}

pub(super) async fn metadata_stays(cell: &mut Cell<'_>) -> Result<()> {
    let expiry = put_with_metadata(cell, "milk").await?;
    cell.driver.ok(cell.key.op("update", json!({"append": "tea"}))).await?;
    same!(cell.values().await?, json!(["milk,tea"]));
    check_metadata(cell, expiry).await
}

pub(super) async fn metadata_can_be_set(cell: &mut Cell<'_>) -> Result<()> {
    put_with_metadata(cell, "milk").await?;
    cell.driver
        .ok(cell.key.op("update", json!({"append": "tea", "ttl_ms": 0, "content_type": "text/csv"})))
        .await?;
    let stored = cell.stored().await?;
    same!(stored.expiries(), [Expiry::Never]);
    same!(stored.siblings()[0].content_type, "text/csv");
    Ok(())
}

/// The keyspace has no TTL, so a renewed value never expires. On the other routes, that is a plain put.
pub(super) async fn expiry_can_be_renewed(cell: &mut Cell<'_>) -> Result<()> {
    if ["http", "cli"].contains(&cell.driver.client) {
        return Ok(());
    }
    put_with_metadata(cell, "milk").await?;
    cell.driver.ok(cell.key.op("update", json!({"append": "tea", "renew_ttl": true}))).await?;
    let stored = cell.stored().await?;
    same!(stored.expiries(), [Expiry::Never]);
    same!(stored.siblings()[0].content_type, CONTENT_TYPE);
    Ok(())
}

pub(super) async fn untouched_fields_stay(cell: &mut Cell<'_>) -> Result<()> {
    let document = |n| {
        let numbers =
            "[0.10000000000000001, 12345678901234567.89, 1.0, 1E3, -0, 1e400, 123456789012345678901]";
        format!(r#"{{ "z": null, "n": {n}, "7": {numbers}, "\u00e9": "cut \ud83d", "__proto__": {{}} }}"#)
            + "\n"
    };
    let expiry = put_with_metadata(cell, &document(1)).await?;
    // The other routes have no documents: they pass bytes, and the caller parses them.
    let has_documents = !["http", "cli"].contains(&cell.driver.client);
    if has_documents {
        cell.driver.ok(cell.key.op("document_set", json!({"field": "n", "json": 2}))).await?;
    }
    same!(cell.values().await?, json!([document(if has_documents { 2 } else { 1 })]));
    check_metadata(cell, expiry).await
}
