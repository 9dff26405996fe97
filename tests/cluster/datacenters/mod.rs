//! Tests clusters of several datacenters, and changes of a keyspace's copies.

mod copies;
mod errors;
mod partition;

use crate::eventually;
use anyhow::ensure;
use merganser_client::Admin;
use merganser_examples::ensure_keyspace;

/// Creates a keyspace, and waits until every node has compiled its plugin. Six nodes on a busy machine take
/// longer for that than a request may wait.
pub(crate) async fn create_ready(admin: &Admin, name: &str, policy: &str) {
    ensure_keyspace(admin, name, policy).await.unwrap();
    eventually("every node has compiled the plugin", async || {
        let prepared = admin.keyspace(name).await?.prepared;
        ensure!(prepared.as_ref().is_some_and(|prepared| prepared.waiting.is_empty()), "{prepared:?}");
        Ok(())
    })
    .await;
}
