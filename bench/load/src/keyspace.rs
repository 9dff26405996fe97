//! Creates the keyspaces that a benchmark writes to.

use crate::point::Policy;
use anyhow::{Context, Result, bail};
use merganser_client::{Client, Error, proto as v1};
use std::time::{Duration, Instant};

const READY_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Creates a keyspace with sync durability, or reuses one from an earlier run, and waits until every node and
/// the client's ring know it. Returns its replica count: three, or the number of nodes if there are fewer.
pub async fn create_keyspace(client: &Client, policy: Policy, settings: v1::KeyspaceSettings) -> Result<u32> {
    let settings = v1::KeyspaceSettings {
        policy: policy.name().into(),
        durability: v1::Durability::Sync as i32,
        ..settings
    };
    create_named_keyspace(client, policy.keyspace(), settings).await
}

/// Like [`create_keyspace`], with any name and settings.
pub async fn create_named_keyspace(
    client: &Client,
    name: &str,
    settings: v1::KeyspaceSettings,
) -> Result<u32> {
    let admin = client.admin();
    match admin.create_keyspace(name, settings).await {
        Ok(_) | Err(Error::AlreadyExists { .. }) => {}
        Err(error) => return Err(error).context("failed to create a keyspace"),
    }
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        let is_ready =
            admin.keyspace(name).await?.prepared.is_some_and(|prepared| prepared.waiting.is_empty());
        let copies = client.topology().primaries(name, b"any").len();
        if is_ready && copies > 0 {
            return Ok(u32::try_from(copies)?);
        }
        if Instant::now() > deadline {
            bail!("not all nodes became ready for keyspace {name}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
