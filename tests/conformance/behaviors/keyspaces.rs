//! Creating a keyspace that exists. HTTP has no "if absent".

use super::Cell;
use crate::rust::text;
use anyhow::{Result, ensure};
use serde_json::json;

pub(super) async fn settings_must_match(cell: &mut Cell<'_>) -> Result<()> {
    if cell.driver.client == "http" {
        return Ok(());
    }
    let (name, policy) = (cell.policy.keyspace(), cell.policy.settings().policy);
    let create = |policy: &str, ttl_ms: u64| json!({"op": "ensure_keyspace", "name": name, "policy": policy, "ttl_ms": ttl_ms});
    cell.driver.ok(create(&policy.to_uppercase(), 0)).await?;
    let hash = hex::encode(&cell.client.admin().keyspace(name).await?.plugin_hash);
    if !hash.is_empty() {
        cell.driver.ok(create(&format!("three-way:{hash}"), 0)).await?;
    }
    for (command, setting) in [(create("atomic", 0), "policy"), (create(&policy, 60_000), "ttl")] {
        let reply = cell.driver.send(&command).await?;
        same!(reply["error"], "already_exists");
        ensure!(text(&reply["message"]).contains(&format!("settings: {setting}")), "{reply}");
    }
    Ok(())
}
