//! Dialling: for each member that this node is to dial, a link for as long as it is a member.
//!
//! In: the members' addresses. Out: links. After a failure the next attempt waits, twice as long
//! each time up to a cap, with jitter, so that nodes that lost each other do not come back in
//! step. Absent: what is said on a link.

use super::Peers;
use super::link::{self, Failure, Shared, Transport};
use super::wire::Ended;
use crate::config::Member;
use crate::roster::Roster;
use crate::surroundings::Network;
use crate::tls;
use merganser_core::id::NodeId;
use rand::Rng;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::either::Either;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// A node that has had no link for so long dials the later members, too.
const UNHEARD: Duration = Duration::from_secs(5);

/// Starts a dialler for each peer that this node is to dial, as they come. All end with the runtime.
pub(crate) async fn dial_all<N: Network>(
    network: N,
    peers: Peers,
    mut rosters: watch::Receiver<Arc<Roster>>,
) {
    tokio::spawn(ask_later_members(network.clone(), Arc::clone(&peers.0), rosters.clone()));
    let mut started = BTreeSet::new();
    loop {
        let roster = Arc::clone(&rosters.borrow_and_update());
        for (peer, _) in roster.entries() {
            if roster.dialled(peer).is_some() && started.insert(peer) {
                tokio::spawn(keep_up(network.clone(), Arc::clone(&peers.0), peer, rosters.clone()));
            }
        }
        if rosters.changed().await.is_err() {
            return;
        }
    }
}

/// Nobody dials a node that was given up while it was away, and all members that it would dial may have left. Such a node would serve
/// its old keys for ever. So a node without any link dials the other way, too, and hears of its leave.
///
/// Where both of a pair dial at once, each keeps the link that it saw last, and both links may end. Then [`keep_up`] alone dials again.
async fn ask_later_members<N: Network>(
    network: N,
    shared: Arc<Shared>,
    rosters: watch::Receiver<Arc<Roster>>,
) {
    loop {
        let ended = shared.metrics.links_down.get();
        tokio::time::sleep(UNHEARD).await;
        let roster = Arc::clone(&rosters.borrow());
        for member in roster.later_members() {
            // A link was up before the sleep, or has come up since.
            if shared.metrics.links_up.get() > ended {
                break;
            }
            // A member that is away is no news here: the detector tells of it.
            let _ = dial(&network, &shared, member).await;
        }
    }
}

/// A link that is up stays up when its peer leaves: the peer has to hear of that.
async fn keep_up<N: Network>(
    network: N,
    shared: Arc<Shared>,
    peer: NodeId,
    mut rosters: watch::Receiver<Arc<Roster>>,
) {
    let mut pause = PAUSE_FIRST;
    let mut told = None;
    loop {
        let wanted = rosters.wait_for(|roster| roster.dialled(peer).is_some()).await;
        let Some(member) = wanted.ok().and_then(|roster| roster.dialled(peer).cloned()) else { return };
        match dial(&network, &shared, &member).await {
            // It was up: the other side is well, or was a moment ago.
            Ok(()) => (pause, told) = (PAUSE_FIRST, None),
            Err(failure) => {
                // One line for each new reason; a peer that is away is not news twice.
                let reason = failure.to_string();
                if told.as_ref() != Some(&reason) {
                    tracing::warn!(peer = member.name, address = member.peer_address, reason, "link_failed");
                    told = Some(reason);
                }
            }
        }
        let jitter = shared.random.lock().random_range(0.5..1.0);
        tokio::time::sleep(pause.mul_f64(jitter)).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// A connection to a member's peer port, in TLS where this node speaks that.
pub(super) async fn connect<N: Network>(
    network: &N,
    shared: &Shared,
    member: &Member,
) -> Result<impl Transport + use<N>, Failure> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, network.connect(&member.peer_address)).await;
    let socket = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(Ended::Broken)?;
    let Some(tls) = &shared.tls else { return Ok(Either::Left(socket)) };
    link::within(async { Ok(Either::Right(tls.dial(member, socket).await.map_err(Ended::Broken)?)) }).await
}

async fn dial<N: Network>(network: &N, shared: &Shared, member: &Member) -> Result<(), Failure> {
    let linked = async { link::dialled(shared, &member.name, connect(network, shared, member).await?).await };
    // The other side looks at this node's certificate last, so that its refusal comes with the first read.
    linked.await.map_err(|failure| {
        let Failure::Ended(Ended::Broken(error)) = &failure else { return failure };
        let Some(reason) = tls::explain(error) else { return failure };
        shared.metrics.links_refused_tls.add(1);
        shared.refusals.note(shared.credentials.member(&member.name), &reason);
        Failure::Tls(reason)
    })
}
