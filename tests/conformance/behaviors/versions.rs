//! Siblings, conditions, deletes and expiry.

use super::{Cell, MILK, Policy, TEA};
use crate::eventually;
use anyhow::Result;
use serde_json::json;

pub(super) async fn concurrent_puts(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.put(MILK, "blind")).await?;
    cell.driver.ok(cell.key.put(TEA, "blind")).await?;
    let expected = match cell.policy {
        Policy::Siblings => json!([MILK, TEA]),
        Policy::Lww | Policy::Atomic => json!([TEA]),
        _ => json!([r#"{"milk":1,"tea":1}"#]),
    };
    same!(cell.values().await?, expected);
    cell.driver.ok(cell.key.put("{}", "context")).await?;
    same!(cell.values().await?, json!(["{}"]));
    Ok(())
}

pub(super) async fn if_absent(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.put(MILK, "if_absent")).await?;
    same!(cell.driver.code(cell.key.put(TEA, "if_absent")).await?, "changed");
    same!(cell.values().await?, json!([MILK]));
    cell.driver.ok(cell.key.delete("if_unchanged")).await?;
    cell.driver.ok(cell.key.put(TEA, "if_absent")).await?;
    same!(cell.values().await?, json!([TEA]));
    Ok(())
}

pub(super) async fn if_unchanged(cell: &mut Cell<'_>) -> Result<()> {
    same!(cell.values().await?, json!([]));
    cell.driver.ok(cell.key.put(MILK, "if_unchanged")).await?;
    same!(cell.values().await?, json!([MILK]));
    cell.stored().await?.put(TEA).await?;
    same!(cell.driver.code(cell.key.put("{}", "if_unchanged")).await?, "changed");
    same!(cell.driver.code(cell.key.delete("if_unchanged")).await?, "changed");
    same!(cell.values().await?, json!([TEA]));
    cell.driver.ok(cell.key.put("{}", "if_unchanged")).await?;
    Ok(())
}

/// Only an order of all writes can say what a delete without a context removes.
pub(super) async fn deletes(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.write(&cell.key)).await?;
    cell.values().await?;
    cell.driver.ok(cell.key.delete("context")).await?;
    same!(cell.values().await?, json!([]));
    let expected =
        if matches!(cell.policy, Policy::Lww | Policy::Atomic) { "ok" } else { "context_required" };
    same!(cell.driver.code(cell.key.delete("blind")).await?, expected);
    Ok(())
}

/// An expired value is absent, also for a condition.
pub(super) async fn expiry(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.with(json!({"ttl_ms": 1})).put(MILK, "blind")).await?;
    eventually(async || {
        same!(cell.values().await?, json!([]));
        Ok(())
    })
    .await?;
    cell.driver.ok(cell.key.with(json!({"ttl_ms": 0})).put(TEA, "if_absent")).await?;
    same!(cell.values().await?, json!([TEA]));
    Ok(())
}

/// A lattice takes a state that it has returned, but not with a condition.
pub(super) async fn lattice_refusals(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.apply("+1")).await?;
    let state = cell.values().await?[0].take();
    same!(cell.driver.code(cell.key.put(state.clone(), "if_absent")).await?, "invalid_argument");
    same!(cell.driver.code(cell.key.put(state.clone(), "if_unchanged")).await?, "invalid_argument");
    cell.driver.ok(cell.key.put(state, "blind")).await?;
    Ok(())
}
