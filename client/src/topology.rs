//! Keeps the client's [`Topology`] up to date.
//!
//! A background task subscribes to `Cluster.Topology` on one node of the client's datacenter, and resubscribes
//! whenever the stream ends. Nodes of other datacenters only tell it where to find such a node. Requests do
//! not wait for the task: with an outdated topology they cost one more hop.

use crate::{
    client::{Client, RetryMode, Timeouts},
    error::Error,
    link::Link,
    routing::Topology,
    shared::Shared,
};
use futures::future::{join_all, select_ok};
use merganser_proto::v1::{self, cluster_client::ClusterClient};
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::Instant;
use tonic::Streaming;

/// The delay before resubscribing after the stream ends.
const REOPEN_AFTER: Duration = Duration::from_millis(200);
/// The delay before trying again if no node accepted the subscription.
const REOPEN_LATER: Duration = Duration::from_secs(1);
/// The most members of the client's datacenter that are asked at once.
const ASKED_MAX: usize = 32;

/// The topology stream of one node.
struct Subscription {
    address: Arc<str>,
    stream: Streaming<v1::TopologyReply>,
}

/// Waits for the first topology, and then follows updates until the client is dropped.
pub(crate) async fn follow(client: &Client) -> Result<(), Error> {
    let subscription = open(client).await?;
    let shared = Arc::downgrade(&client.shared);
    let follower = tokio::spawn(run(shared, subscription));
    client.shared.set_follower(follower.abort_handle());
    Ok(())
}

async fn run(shared: Weak<Shared>, mut subscription: Subscription) {
    loop {
        loop {
            ask_unreported_seeds(&shared).await;
            let Ok(Some(reply)) = subscription.stream.message().await else { break };
            let Some(shared) = shared.upgrade() else { return };
            if shared.seeds.write().record(&subscription.address, &reply).is_err() {
                break;
            }
            shared.set_topology(Topology::from_wire(reply));
        }
        let mut pause = REOPEN_AFTER;
        subscription = loop {
            tokio::time::sleep(pause).await;
            let Some(shared) = shared.upgrade() else { return };
            match open(&Client::new(shared)).await {
                Ok(subscription) => break subscription,
                Err(error) => tracing::debug!(%error, "failed to fetch the topology from any node"),
            }
            pause = REOPEN_LATER;
        };
    }
}

/// Opens a topology stream in the client's datacenter and applies its first reply.
async fn open(client: &Client) -> Result<Subscription, Error> {
    let shared = &client.shared;
    let settings = &shared.settings;
    let times = Timeouts { total: settings.timeout, attempt: settings.attempt_timeout, hedged: true };
    let attempt = |link: Arc<Link>, limit: Duration| async move {
        let deadline = Instant::now() + limit;
        let (reply, subscription) = subscribe(&link).await?;
        let recorded = shared.seeds.write().record(&link.address, &reply);
        match recorded {
            Ok(()) => Ok((reply, subscription)),
            Err(local) => subscribe_in(client, &local, &reply, deadline).await,
        }
    };
    let (reply, subscription) =
        client.call_in_turn(&shared.topology_sources(), times, RetryMode::Read, attempt).await?;
    shared.set_topology(Topology::from_wire(reply));
    Ok(subscription)
}

/// Subscribes in the datacenter `local`, given the topology of a node in another one. The remaining seeds are
/// asked too, because the advertised addresses may be unreachable.
async fn subscribe_in(
    client: &Client,
    local: &str,
    remote: &v1::TopologyReply,
    deadline: Instant,
) -> Result<(v1::TopologyReply, Subscription), Error> {
    let Some(listed) = remote.others.iter().find(|other| other.name == local) else {
        let others = remote.others.iter().map(|other| other.name.clone());
        let mut known: Vec<String> = others.chain([remote.datacenter.clone()]).collect();
        known.sort();
        return Err(Error::UnknownDatacenter { datacenter: local.to_owned(), known });
    };
    let advertised = listed.client_addresses.iter().take(ASKED_MAX).map(|address| address.as_str().into());
    let addresses: Vec<Arc<str>> =
        advertised.chain(client.shared.seeds.read().unreported().cloned()).collect();
    let unavailable =
        |node: &str, reason: String| Error::Unavailable { node: node.into(), reason, sent: false };
    let attempt = |link: Arc<Link>, _| async move {
        let (reply, subscription) = subscribe(&link).await?;
        let recorded = client.shared.seeds.write().record(&link.address, &reply);
        recorded.map_err(|local| unavailable(&link.address, format!("it is not in datacenter `{local}`")))?;
        Ok((reply, subscription))
    };
    if addresses.is_empty() {
        return Err(unavailable(&format!("datacenter `{local}`"), "no member has a client address".into()));
    }
    let limit = deadline.duration_since(Instant::now());
    let asked = addresses.iter().map(|address| Box::pin(client.attempt(address, limit, &attempt)));
    select_ok(asked).await.map(|(first, _)| first)
}

/// Asks the seeds that no datacenter advertises where they are, so that the local ones can take requests.
async fn ask_unreported_seeds(shared: &Weak<Shared>) {
    let Some(client) = shared.upgrade() else { return };
    let topology = Arc::clone(&client.topology.read());
    let seeds: Vec<Arc<str>> = client.seeds.read().unreported().cloned().collect();
    let unlisted = seeds.iter().filter(|seed| topology.all_addresses().all(|address| address != *seed));
    let links: Vec<Arc<Link>> = unlisted.filter_map(|seed| client.link(seed).ok()).collect();
    let limit = client.settings.attempt_timeout;
    drop(client);
    join_all(links.iter().map(|link| async move {
        let answer = tokio::time::timeout(limit, subscribe(link)).await;
        if let (Ok(Ok((reply, _))), Some(client)) = (answer, shared.upgrade()) {
            link.record_response();
            // A seed in another datacenter needs no further action.
            let _ = client.seeds.write().record(&link.address, &reply);
        }
    }))
    .await;
}

/// Opens the topology stream of one node, and returns its first reply.
async fn subscribe(link: &Link) -> Result<(v1::TopologyReply, Subscription), Error> {
    let mut cluster = ClusterClient::new(link.channel.clone());
    let reply = cluster.topology(v1::TopologyRequest {}).await;
    let mut stream = reply.map_err(|status| link.error(&status))?.into_inner();
    match stream.message().await.map_err(|status| link.error(&status))? {
        Some(reply) => Ok((reply, Subscription { address: Arc::clone(&link.address), stream })),
        None => Err(Error::Unavailable {
            node: link.address.to_string(),
            reason: "the topology stream ended without a reply".into(),
            sent: true,
        }),
    }
}
