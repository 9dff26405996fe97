//! The life cycle of one link: the handshake, then delivery of its frames to the driver until it closes.
//!
//! If a peer sends faster than the driver consumes, the link stops reading, which applies backpressure.
//! Dialling and retries are in `dial`.

use super::announce;
use super::bulk::{self, Bulk};
use super::handshake::{self, Credentials, NONCE_BYTES, Refusal};
use super::wire::{Ended, Keepalive, Wire};
use crate::cluster::addresses::{AddressBook, Announcement};
use crate::cluster::pairs::Pairs;
use crate::cluster::refusals::Refusals;
use crate::net::accept::Caller;
use crate::net::deltas::{Deltas, Pool};
use crate::net::frames::{self, Skipped};
use crate::net::outbox::Outbox;
use crate::net::tls::Tls;
use crate::node::inbox::{DriverHandle, Input};
use crate::observability::metrics::Metrics;
use merganser_core::base::id::NodeId;
use merganser_proto::internal::v1::{Announcements, Hello, Proof, frame};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Timeout for the whole handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the side that dials first tries its own way before it accepts a link that the peer has dialled.
const OWN_DIAL_TIMEOUT: Duration = Duration::from_millis(500);
/// That time is extended by the round trips of a dial: one for TCP, one for TLS and two for the handshake.
const DIAL_ROUND_TRIPS: u32 = 4;
/// The longest round trip that counts there, so that the peer's handshake does not time out meanwhile.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// Maximum number of frames of one peer that may be queued for the driver.
const FRAMES_WAITING_MAX: usize = 8;

/// State shared by all links of a node.
pub(super) struct Shared {
    pub(super) credentials: Credentials,
    pub(super) queue_bytes_max: usize,
    pub(super) bases: Arc<Pool>,
    pub(super) keepalive: Keepalive,
    /// `None` if links use plaintext.
    pub(super) tls: Option<Arc<Tls>>,
    pub(super) driver: DriverHandle,
    pub(super) metrics: Arc<Metrics>,
    pub(super) refusals: Arc<Refusals>,
    pub(super) addresses: Arc<AddressBook>,
    pub(super) pairs: Arc<Pairs>,
    pub(super) bulk: Bulk,
    pub(super) random: Mutex<StdRng>,
}

impl Shared {
    pub(super) fn fresh_nonce(&self) -> [u8; NONCE_BYTES] {
        self.random.lock().random()
    }

    fn wire<S: Transport>(&self, socket: S) -> Wire<S> {
        Wire::new(socket, Outbox::new(self.queue_bytes_max, Arc::clone(&self.metrics)))
    }
}

/// A byte stream that can carry a link.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Transport for S {}

/// What a connection is dialled for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Link,
    Chunk,
}

/// Why a link did not come up.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Ended(#[from] Ended),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("the handshake took more than {} s", HANDSHAKE_TIMEOUT.as_secs())]
    Slow,
    #[error("cannot resolve {name} with the DNS resolver: {reason}")]
    Lookup { name: String, reason: String },
    #[error("the two nodes are already connected")]
    Superseded,
}

/// Serves a connection that another node opened.
pub(super) async fn accepted(shared: Arc<Shared>, socket: impl Transport, caller: Caller) {
    let mut wire = shared.wire(socket);
    let (mut who, mut caller_name) = (None, None);
    let handshake = async {
        let nonce = shared.fresh_nonce();
        let theirs = next_hello(&mut wire).await?;
        who = shared.credentials.member(&theirs.node);
        caller_name = Some(theirs.node.clone());
        let verdict = shared.credentials.check_hello(&theirs, None);
        if matches!(verdict, Ok(_) | Err(Refusal::Layout { .. })) {
            // Also reply if the layouts differ, so that the dialler can report the difference too.
            wire.outbox().push_first(frame::Frame::Hello(shared.credentials.hello(&nonce)));
        }
        let peer = verdict?;
        shared.credentials.check_certificate(&theirs, caller.identity.as_deref())?;
        let replied_at = Instant::now();
        let proof = next_proof(&mut wire).await?;
        let round_trip = replied_at.elapsed();
        shared.credentials.verify(&proof, &theirs, &nonce)?;
        caller.mark_authenticated();
        if !theirs.chunk && is_linked_by_own_dial(&shared, peer, theirs.session, round_trip).await {
            return Err(Failure::Superseded);
        }
        wire.outbox().push_first(frame::Frame::Proof(shared.credentials.prove(&theirs)));
        Ok((peer, theirs))
    };
    match with_handshake_timeout(handshake).await {
        Ok((peer, theirs)) if theirs.chunk => bulk::accepted(shared, (peer, theirs.session), wire).await,
        Ok((peer, theirs)) => run(&shared, peer, &theirs, wire).await,
        Err(Failure::Superseded) => wire.close(None).await,
        Err(failure) => {
            count_refusal(&shared.metrics, &failure);
            let outsider = match &failure {
                Failure::Refused(Refusal::Cluster { .. }) => caller_name,
                Failure::Refused(Refusal::Secret { .. } | Refusal::Layout { .. }) if who.is_none() => {
                    caller_name
                }
                _ => None,
            };
            if let Some(name) = outsider {
                shared.refusals.note_outsider(&name);
            }
            // Do not log port probes, or connections whose refusal the gate has already logged.
            let is_nobody =
                who.is_none() && matches!(failure, Failure::Ended(Ended::There | Ended::Broken(_)));
            if !is_nobody && shared.refusals.note(who, &failure.to_string()) {
                tracing::warn!(from = ?caller.address, reason = %failure, "link_refused");
            }
            wire.close(Some(failure.to_string())).await;
        }
    }
}

/// Returns whether this node's own link to this boot of the peer is up, or comes up shortly. If both sides
/// kept the link that they saw last, two simultaneous links could close each other, so the side that dials
/// first prefers its own.
async fn is_linked_by_own_dial(shared: &Shared, peer: NodeId, boot_id: u64, round_trip: Duration) -> bool {
    if !shared.credentials.dials_first(peer) {
        return false;
    }
    let pair = shared.pairs.with(peer);
    pair.dial_now.notify_one();
    let timeout = OWN_DIAL_TIMEOUT + DIAL_ROUND_TRIPS * round_trip.min(ROUND_TRIP_MAX);
    tokio::time::timeout(timeout, pair.until(|boot_ids| boot_ids.contains(&boot_id))).await.is_ok()
}

/// Runs a link that this node opened to `name`. Returns `Ok` once it has been up and has ended.
pub(super) async fn dialled(shared: &Shared, name: &str, socket: impl Transport) -> Result<(), Failure> {
    let (peer, theirs, wire) = greet(shared, name, socket, Purpose::Link).await?;
    run(shared, peer, &theirs, wire).await;
    Ok(())
}

/// Performs the dialler's side of the handshake.
pub(super) async fn greet<S: Transport>(
    shared: &Shared,
    name: &str,
    socket: S,
    purpose: Purpose,
) -> Result<(NodeId, Hello, Wire<S>), Failure> {
    let (mut wire, nonce) = (shared.wire(socket), shared.fresh_nonce());
    let hello = Hello { chunk: purpose == Purpose::Chunk, ..shared.credentials.hello(&nonce) };
    wire.outbox().push_first(frame::Frame::Hello(hello));
    let handshake = async {
        let theirs = next_hello(&mut wire).await?;
        let peer = shared.credentials.check_hello(&theirs, Some(name))?;
        wire.outbox().push_first(frame::Frame::Proof(shared.credentials.prove(&theirs)));
        let proof = next_proof(&mut wire).await?;
        shared.credentials.verify(&proof, &theirs, &nonce)?;
        Ok((peer, theirs))
    };
    let (peer, theirs) = with_handshake_timeout(handshake).await.inspect_err(|failure| {
        count_refusal(&shared.metrics, failure);
        if matches!(failure, Failure::Refused(_) | Failure::Ended(Ended::Malformed(_))) {
            shared.refusals.note(shared.credentials.member(name), &failure.to_string());
        }
    })?;
    Ok((peer, theirs, wire))
}

pub(super) async fn with_handshake_timeout<T>(
    handshake: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or(Err(Failure::Slow))
}

async fn next_hello(wire: &mut Wire<impl Transport>) -> Result<Hello, Failure> {
    match wire.next().await? {
        frame::Frame::Hello(hello) => Ok(hello),
        _ => Err(Refusal::Malformed("the first frame must be a hello").into()),
    }
}

async fn next_proof(wire: &mut Wire<impl Transport>) -> Result<Proof, Failure> {
    match wire.next().await? {
        frame::Frame::Proof(proof) => Ok(proof),
        _ => Err(Refusal::Malformed("the second frame must be a proof").into()),
    }
}

/// Runs a link until it closes. The peer must be authenticated.
async fn run(shared: &Shared, peer: NodeId, theirs: &Hello, mut wire: Wire<impl Transport>) {
    wire.trust(shared.keepalive);
    wire.deltas = Deltas::new(Arc::clone(&shared.bases));
    let (name, boot_id, protocol) = (&theirs.node, theirs.session, handshake::protocol_of(theirs));
    static LINKS: AtomicU64 = AtomicU64::new(1);
    let link = LINKS.fetch_add(1, Ordering::Relaxed);
    tracing::info!(peer = %name, "link_up");
    shared.metrics.links_up.add(1);
    let pair = shared.pairs.with(peer);
    let linked = pair.link(boot_id);
    let announcer = announce::start(shared, peer, Arc::clone(wire.outbox()));
    shared.driver.send(Input::LinkUp {
        peer,
        session: boot_id,
        protocol,
        link,
        outbox: Arc::clone(wire.outbox()),
    });
    let frame_slots = Arc::new(Semaphore::new(FRAMES_WAITING_MAX));
    let reason = loop {
        let Ok(permit) = Arc::clone(&frame_slots).acquire_owned().await else { break "closed".to_owned() };
        // The driver never waits for a link, so a permit becomes available quickly.
        match wire.next().await {
            Ok(frame::Frame::Messages(mut messages)) => {
                if let Some(Announcements { addresses, linked }) = messages.announcements.take() {
                    pair.seen.lock().links = Some(linked.into_iter().map(NodeId).collect());
                    let addresses = addresses.into_iter().filter_map(Announcement::from_wire).collect();
                    shared.driver.send(Input::Announced { from: peer, link, addresses });
                }
                if let Some(report) = messages.storage.take() {
                    shared.driver.send(Input::StorageReported { from: peer, link, report });
                }
                let incoming = frames::decode(messages, &mut wire.deltas, |why| match why {
                    Skipped::BadBase => shared.metrics.peer_deltas_failed.add(1),
                    Skipped::Malformed(error) => {
                        shared.metrics.peer_messages_malformed.add(1);
                        tracing::warn!(peer = name, %error, "cannot decode a message from a peer");
                    }
                });
                shared.metrics.peer_messages_received.add(incoming.messages.len() as u64);
                shared.driver.send(Input::Frame { from: peer, link, incoming, permit });
            }
            Ok(_) => break "unexpected frame type on a link".to_owned(),
            Err(ended) => break ended.to_string(),
        }
    };
    tracing::info!(peer = %name, reason, "link_down");
    shared.metrics.links_down.add(1);
    drop((linked, announcer));
    shared.driver.send(Input::LinkDown { peer, link });
    wire.close(None).await;
}

fn count_refusal(metrics: &Metrics, failure: &Failure) {
    let refusal = match failure {
        Failure::Refused(refusal) => refusal,
        Failure::Ended(Ended::Malformed(what)) => &Refusal::Malformed(what),
        _ => return,
    };
    let counter = match refusal {
        Refusal::Secret { .. } => &metrics.links_refused_secret,
        Refusal::Cluster { .. } => &metrics.links_refused_cluster,
        Refusal::UnknownNode { .. }
        | Refusal::OtherNode { .. }
        | Refusal::OwnName { .. }
        | Refusal::NotInvited { .. }
        | Refusal::Certificate { .. } => &metrics.links_refused_node,
        Refusal::Layout { .. } => &metrics.links_refused_layout,
        Refusal::Protocol { .. } | Refusal::Unfinalized | Refusal::Malformed(_) => {
            &metrics.links_refused_protocol
        }
    };
    counter.add(1);
}
