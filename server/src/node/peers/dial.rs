//! Dials each member and keeps a link to it for as long as it is a member.
//!
//! Either side of a pair can dial, so a member is linked even if it has moved or its name resolves to an old
//! address. One side dials at once (see `Roster::dialled`), and the other only if no link is established.
//! Failed attempts back off exponentially up to a cap, with jitter, so that nodes do not reconnect in
//! lockstep.

use super::Peers;
use super::link::{self, Failure, Shared, Transport};
use super::wire::Ended;
use crate::base::environment::Network;
use crate::cluster::roster::{Entry, Roster};
use crate::net::tls;
use crate::node::inbox::Input;
use merganser_core::base::id::NodeId;
use rand::RngExt;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::either::Either;

/// Timeout for connecting to one address of a peer, after the name lookup.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF_INITIAL: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// How long the second side of a pair waits for the first to dial.
const HEAD_START: Duration = Duration::from_millis(250);

/// Spawns a dial task for each current and future member. The tasks end with the runtime.
pub(crate) async fn dial_all<N: Network>(
    network: N,
    peers: Peers,
    mut rosters: watch::Receiver<Arc<Roster>>,
) {
    let mut started = BTreeSet::new();
    loop {
        let roster = Arc::clone(&rosters.borrow_and_update());
        for (peer, _) in roster.entries() {
            if roster.peer(peer).is_some() && started.insert(peer) {
                tokio::spawn(maintain_link(network.clone(), Arc::clone(&peers.0), peer, rosters.clone()));
            }
        }
        if rosters.changed().await.is_err() {
            return;
        }
    }
}

/// Keeps a link to `peer` up. An established link stays up when the peer leaves the cluster, so that the peer
/// learns of that.
async fn maintain_link<N: Network>(
    network: N,
    shared: Arc<Shared>,
    peer: NodeId,
    mut rosters: watch::Receiver<Arc<Roster>>,
) {
    let pair = shared.pairs.with(peer);
    let mut pause = BACKOFF_INITIAL;
    // Why the last attempt failed. `None` if there has been none since the last link.
    let mut last_failure = None;
    loop {
        if pair.is_linked() {
            pair.until(<[u64]>::is_empty).await;
            (pause, last_failure) = (BACKOFF_INITIAL, None);
        } else {
            let wanted = rosters.wait_for(|roster| roster.peer(peer).is_some()).await;
            let Ok(roster) = wanted.map(|roster| Arc::clone(&roster)) else { return };
            let Some(entry) = roster.peer(peer) else { return };
            if last_failure.is_none() && roster.dialled(peer).is_none() {
                let linked = pair.until(|boot_ids| !boot_ids.is_empty());
                if timeout(HEAD_START, linked).await.is_ok() {
                    continue;
                }
            }
            match dial(&network, &shared, entry).await {
                // The link was up, so the peer was healthy until just now.
                Ok(()) => (pause, last_failure) = (BACKOFF_INITIAL, None),
                // The peer has dialled meanwhile.
                Err(_) if pair.is_linked() => continue,
                Err(failure) => {
                    record_failure(&shared, peer, &failure);
                    // Log only when the reason changes.
                    let (member, reason) = (&entry.member, failure.to_string());
                    if last_failure.as_ref() != Some(&reason) {
                        tracing::warn!(
                            peer = member.name,
                            address = member.peer_address,
                            reason,
                            "link_failed"
                        );
                        last_failure = Some(reason);
                    }
                }
            }
        }
        let jitter = shared.random.lock().random_range(0.5..1.0);
        tokio::select! {
            biased;
            () = sleep(pause.mul_f64(jitter)) => {}
            () = pair.dial_now.notified() => {}
            // A link that the peer opens resets the backoff.
            () = pair.until(|boot_ids| !boot_ids.is_empty()), if !pair.is_linked() => {}
        }
        pause = (pause * 2).min(BACKOFF_MAX);
    }
}

/// Records a failed attempt for readiness, for the status and for the topology.
fn record_failure(shared: &Shared, peer: NodeId, failure: &Failure) {
    let is_refusal = match failure {
        Failure::Refused(_) | Failure::Tls(_) => true,
        Failure::Ended(Ended::Farewell(_)) => {
            shared.refusals.note(Some(peer), &failure.to_string());
            true
        }
        _ => false,
    };
    let pair = shared.pairs.with(peer);
    let mut seen = pair.seen.lock();
    seen.was_tried |= !matches!(failure, Failure::Lookup { .. });
    if is_refusal && !std::mem::replace(&mut seen.is_foreign, true) {
        shared.driver.send(Input::AddressInDoubt);
    }
}

/// Connects to a member's peer port, with TLS if this node uses it.
pub(super) async fn connect<N: Network>(
    network: &N,
    shared: &Shared,
    entry: &Entry,
) -> Result<impl Transport + use<N>, Failure> {
    let member = &entry.member;
    let mut opened = open(network, shared, &member.name, &member.peer_address).await;
    if let (Err(_), Some(former)) = (&opened, &entry.former_peer_address) {
        // It may be a proxy that leads to the new address.
        opened = open(network, shared, &member.name, former).await.or(opened);
    }
    let socket = opened?;
    let Some(tls) = &shared.tls else { return Ok(Either::Left(socket)) };
    link::with_handshake_timeout(async {
        Ok(Either::Right(tls.dial(member, socket).await.map_err(Ended::Broken)?))
    })
    .await
}

/// Tries each address of `name` in turn.
async fn open<N: Network>(
    network: &N,
    shared: &Shared,
    peer: &str,
    name: &str,
) -> Result<N::Socket, Failure> {
    let pair = shared.pairs.with(NodeId::from_name(peer));
    let found = pair.lookups.resolve(network, name).await;
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for address in found.map_err(|reason| Failure::Lookup { name: name.to_owned(), reason })? {
        match timeout(CONNECT_TIMEOUT, network.connect(&address)).await {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(error)) => last_error = error,
            Err(_) => last_error = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(Ended::Broken(last_error).into())
}

async fn dial<N: Network>(network: &N, shared: &Shared, entry: &Entry) -> Result<(), Failure> {
    let name = &entry.member.name;
    let linked = async {
        let socket = connect(network, shared, entry).await?;
        // After a slow lookup the peer may have dialled already, and a second link would replace the first.
        if shared.pairs.with(NodeId::from_name(name)).is_linked() {
            return Err(Failure::Superseded);
        }
        link::dialled(shared, name, socket).await
    };
    // The peer verifies this node's certificate last, so its refusal arrives with the first read.
    linked.await.map_err(|failure| {
        let Failure::Ended(Ended::Broken(error)) = &failure else { return failure };
        let Some(reason) = tls::explain(error) else { return failure };
        shared.metrics.links_refused_tls.add(1);
        shared.refusals.note(shared.credentials.member(name), &reason);
        Failure::Tls(reason)
    })
}
