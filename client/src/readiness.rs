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
            while !self.compiling_nodes(&keyspace).await?.is_empty() {
                tokio::time::sleep(POLL).await;
                keyspace = self.keyspace(&keyspace.name).await?;
            }
            Ok::<(), Error>(())
        };
        // The keyspace exists, so its creation must not be reported as failed.
        let _ = tokio::time::timeout(self.timeout, polling).await;
        keyspace
    }

    /// Returns the names of the reachable nodes that, by this description of a keyspace, have yet to compile its plugin.
    pub async fn compiling_nodes(&self, keyspace: &Keyspace) -> Result<Vec<String>, Error> {
        let Some(prepared) = &keyspace.prepared else { return Ok(Vec::new()) };
        if keyspace.plugin_hash.is_empty() || prepared.waiting.is_empty() {
            return Ok(Vec::new());
        }
        let mut nodes = self.status().await?.nodes;
        nodes.retain(|node| {
            matches!(node.link(), Link::Self_ | Link::Up) && prepared.waiting.contains(&node.name)
        });
        Ok(nodes.into_iter().map(|node| node.name).collect())
    }
}
