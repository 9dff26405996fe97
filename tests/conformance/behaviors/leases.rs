//! The lease helper, which HTTP and the command line lack.

use super::{Cell, Policy};
use crate::{
    eventually,
    rust::{decode, text},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;

/// Longer than the test, so that only a release frees the lease.
const HOUR_MS: u64 = 3_600_000;
/// Such a lease is renewed every two seconds.
const SHORT_MS: u64 = 9000;

fn acquire(cell: &Cell<'_>, ttl_ms: u64, wait: bool) -> Value {
    cell.key.op("acquire_lease", json!({"value": "ada", "ttl_ms": ttl_ms, "wait": wait}))
}

pub(super) async fn one_holder(cell: &mut Cell<'_>) -> Result<()> {
    if ["http", "cli"].contains(&cell.driver.client) {
        return Ok(());
    }
    same!(cell.driver.code(acquire(cell, 1000, true)).await?, "invalid_argument");
    if cell.policy != Policy::Atomic {
        same!(cell.driver.code(acquire(cell, HOUR_MS, true)).await?, "invalid_argument");
        same!(cell.values().await?, json!([]));
        return Ok(());
    }
    let expiring = cell.observer.with_ttl(Duration::from_millis(500));
    let former = expiring.put_blind(decode(&cell.key.0["key"]), "ben").await?;
    let lease = cell.driver.ok(acquire(cell, HOUR_MS, true)).await?;
    ensure!(former.revision().is_some_and(|token| *token.to_string() < *text(&lease["token"])), "{lease}");
    same!(cell.driver.code(acquire(cell, HOUR_MS, false)).await?, "changed");
    same!(cell.driver.ok(cell.key.op("lease_held", json!({}))).await?["held"], true);
    same!(cell.values().await?, json!(["ada"]));
    cell.driver.ok(cell.key.op("release_lease", json!({}))).await?;
    same!(cell.values().await?, json!([]));
    Ok(())
}

pub(super) async fn renewal_and_loss(cell: &mut Cell<'_>) -> Result<()> {
    if ["http", "cli"].contains(&cell.driver.client) {
        return Ok(());
    }
    let lease = cell.driver.ok(acquire(cell, SHORT_MS, true)).await?;
    eventually(async || {
        let revision = cell.stored().await?.revision();
        ensure!(
            revision.is_some_and(|revision| lease["token"] != revision.to_string()),
            "it was not renewed"
        );
        Ok(())
    })
    .await?;
    cell.observer.put_blind(decode(&cell.key.0["key"]), "ben").await?;
    same!(cell.driver.ok(cell.key.op("lease_held", json!({"wait": true}))).await?["held"], false);
    cell.driver.ok(cell.key.op("release_lease", json!({}))).await?;
    same!(cell.values().await?, json!(["ben"]));
    Ok(())
}
