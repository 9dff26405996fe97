//! Waits for the nodes to compile a new keyspace's plugin.

use crate::{admin::Admin, error::Error};
use merganser_proto::v1::{Keyspace, node_status::Link};
use std::time::Duration;

const POLL: Duration = Duration::from_millis(100);

impl Admin {
    /// Waits until every reachable node has compiled the keyspace's plugin, because puts are neither validated
    /// nor merged before that. Returns the keyspace's latest description. After the timeout or a failure, its
    /// `prepared` lists the nodes that are not ready.
    pub async fn wait_until_prepared(&self, mut keyspace: Keyspace) -> Keyspace {
        let polling = async {
            while self.is_compiling(&keyspace).await? {
                tokio::time::sleep(POLL).await;
                keyspace = self.keyspace(&keyspace.name).await?;
            }
            Ok::<(), Error>(())
        };
        // The keyspace exists, so its creation must not be reported as failed.
        let _ = tokio::time::timeout(self.timeout, polling).await;
        keyspace
    }

    async fn is_compiling(&self, keyspace: &Keyspace) -> Result<bool, Error> {
        let Some(prepared) = &keyspace.prepared else { return Ok(false) };
        if keyspace.plugin_hash.is_empty() || prepared.waiting.is_empty() {
            return Ok(false);
        }
        let nodes = self.status().await?.nodes;
        Ok(nodes.iter().any(|node| {
            matches!(node.link(), Link::Self_ | Link::Up) && prepared.waiting.contains(&node.name)
        }))
    }
}
