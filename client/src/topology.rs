//! Keeps the client's [`Topology`] up to date.
//!
//! A background task subscribes to `Cluster.Topology` on one node, and resubscribes whenever the stream ends.
//! Requests do not depend on it: without a topology they go to any node, at the cost of one hop.

use crate::{
    client::{Client, RetryMode, Timeouts},
    error::Error,
    routing::Topology,
    shared::Shared,
};
use merganser_proto::v1::{self, cluster_client::ClusterClient};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tonic::Streaming;

/// The delay before resubscribing after the stream ends.
const REOPEN_AFTER: Duration = Duration::from_millis(200);
/// The delay before trying again if no node accepted the subscription.
const REOPEN_LATER: Duration = Duration::from_secs(1);

/// Waits for the first topology, and then follows updates until the client is dropped.
pub(crate) async fn follow(client: &Client) -> Result<(), Error> {
    let stream = open(client).await?;
    let shared = Arc::downgrade(&client.shared);
    let follower = tokio::spawn(run(shared, stream));
    client.shared.set_follower(follower.abort_handle());
    Ok(())
}

async fn run(shared: Weak<Shared>, mut stream: Streaming<v1::TopologyReply>) {
    loop {
        while let Ok(Some(reply)) = stream.message().await {
            let Some(shared) = shared.upgrade() else { return };
            shared.set_topology(Topology::from_wire(reply));
        }
        let mut pause = REOPEN_AFTER;
        stream = loop {
            tokio::time::sleep(pause).await;
            let Some(shared) = shared.upgrade() else { return };
            match open(&Client::new(shared)).await {
                Ok(stream) => break stream,
                Err(error) => tracing::debug!(%error, "failed to fetch the topology from any node"),
            }
            pause = REOPEN_LATER;
        };
    }
}

/// Opens a topology stream and applies its first reply.
async fn open(client: &Client) -> Result<Streaming<v1::TopologyReply>, Error> {
    let settings = &client.shared.settings;
    let times = Timeouts { total: settings.timeout, attempt: settings.attempt_timeout, hedged: true };
    let (reply, stream) = client
        .call_with_retries(None, times, RetryMode::Read, |link, _| async move {
            let mut cluster = ClusterClient::new(link.channel.clone());
            let reply = cluster.topology(v1::TopologyRequest {}).await;
            let mut stream = reply.map_err(|status| link.error(&status))?.into_inner();
            match stream.message().await.map_err(|status| link.error(&status))? {
                Some(reply) => Ok((reply, stream)),
                None => Err(Error::Unavailable {
                    node: link.address.to_string(),
                    reason: "the topology stream ended without a reply".into(),
                    sent: true,
                }),
            }
        })
        .await?;
    client.shared.set_topology(Topology::from_wire(reply));
    Ok(stream)
}
