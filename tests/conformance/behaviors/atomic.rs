//! What only atomic keyspaces do.

use super::{Cell, MILK, TEA};
use crate::rust::text;
use anyhow::{Result, ensure};
use merganser_core::model::version::acceptor::HISTORY_MAX;
use serde_json::json;

pub(super) async fn context_is_a_condition(cell: &mut Cell<'_>) -> Result<()> {
    cell.driver.ok(cell.key.put(MILK, "blind")).await?;
    cell.values().await?;
    cell.stored().await?.put(TEA).await?;
    same!(cell.driver.code(cell.key.put("{}", "context")).await?, "changed");
    same!(cell.driver.code(cell.key.delete("context")).await?, "changed");
    same!(cell.values().await?, json!([TEA]));
    Ok(())
}

/// Drivers report a revision in hexadecimal.
pub(super) async fn revisions_grow(cell: &mut Cell<'_>) -> Result<()> {
    let mut revisions = Vec::new();
    for write in [cell.key.put(MILK, "if_absent"), cell.key.delete("blind"), cell.key.put(TEA, "if_absent")] {
        revisions.push(text(&cell.driver.ok(write).await?["revision"]).to_owned());
    }
    ensure!(revisions.is_sorted_by(|one, next| one < next), "{revisions:?}");
    same!(cell.driver.ok(cell.key.get()).await?["revision"], revisions[2]);
    same!(cell.stored().await?.revision().map(|revision| revision.to_string()), revisions.pop());
    Ok(())
}

/// `changed` would make the caller repeat a write that has taken effect.
pub(super) async fn forgotten_retry(cell: &mut Cell<'_>) -> Result<()> {
    let create = cell.with_request_id().await?.put(MILK, "if_absent");
    cell.driver.ok(create.clone()).await?;
    cell.values().await?;
    let swap = cell.with_request_id().await?.put(TEA, "context");
    cell.driver.ok(swap.clone()).await?;
    for _ in 0..=HISTORY_MAX {
        cell.stored().await?.put("{}").await?;
    }
    same!(cell.driver.code(create).await?, "ok");
    let reply = cell.driver.send(&swap).await?;
    same!(reply["error"], "uncertain");
    same!(reply["forgotten"], true);
    same!(cell.values().await?, json!(["{}"]));
    Ok(())
}
