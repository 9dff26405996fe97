//! The inputs of the event loop, and the handle through which they are sent.
//!
//! The queue is unbounded, because every source has its own bound. Clients are limited by connections and
//! streams, and core sheds excess requests in the next iteration. Peers are limited by the number of queued
//! frames. Storage and plugins only answer what the driver has submitted.

use crate::cluster::addresses::Announcement;
use crate::net::frames::Incoming;
use crate::net::outbox::Outbox;
use crate::observability::traces::TraceParent;
use bytes::Bytes;
use merganser_core::DatacenterView;
use merganser_core::base::id::{NodeId, PluginHash, Ticket};
use merganser_core::base::maintenance::{DrainView, Order};
use merganser_core::base::ring::PlanVersion;
use merganser_core::cluster::membership::MemberView;
use merganser_core::model::catalog::Protocol;
use merganser_core::model::chunk::{ChunkFailure, ChunkSent, Survey};
use merganser_core::model::hot_keys::HotKeyView;
use merganser_core::model::layout::{Layout, Remedy};
use merganser_core::model::plugin::{PluginAnswer, PluginFacts};
use merganser_core::model::request::{Outcome, Request};
use merganser_core::model::version::Deletion;
use merganser_core::protocol::admin::{AdminReply, AdminRequest, MetadataLogView};
use merganser_core::protocol::event::{Record, ScanPage, StorageFailure};
use merganser_core::services::anti_entropy::RepairView;
use merganser_core::services::handoff::HintView;
use merganser_core::services::scrub::ScrubView;
use merganser_core::services::tombstone_gc::CollectionView;
use merganser_core::services::transfer::TransferView;
use merganser_proto::internal::v1::StorageReport;
use merganser_proto::v1::Metric;
use merganser_proto::v1::NowReply;
use merganser_storage::SyncTimes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

/// An input to the event loop.
pub(crate) enum Input {
    /// A client request that arrived at time `at`, optionally within a client's trace. `fails_over` is set if
    /// the client tries another node when it is refused.
    Client { request: Request, reply: ReplyTo, at: Instant, trace: Option<TraceParent>, fails_over: bool },
    /// An operator command that concerns only this node.
    Order(Order),
    /// Requests the progress of a drain.
    Drain(oneshot::Sender<Option<Drain>>),
    /// Re-enables a keyspace's suspended plugin.
    Rearm { keyspace: String, reply: oneshot::Sender<Rearmed> },
    /// An admin request that was admitted at time `since`.
    Admin { request: AdminRequest, reply: oneshot::Sender<AdminReply>, since: Instant },
    /// Requests the node's uptime and health.
    Now(oneshot::Sender<NowReply>),
    /// Requests a snapshot of the node's state.
    Snapshot(oneshot::Sender<Snapshot>),
    /// A link to an authenticated peer is up.
    LinkUp { peer: NodeId, session: u64, protocol: Protocol, link: u64, outbox: Arc<Outbox> },
    /// A link has closed.
    LinkDown { peer: NodeId, link: u64 },
    /// A peer has sent address announcements.
    Announced { from: NodeId, link: u64, addresses: Vec<(NodeId, Announcement)> },
    /// A peer has reported the state of its disk.
    StorageReported { from: NodeId, link: u64, report: StorageReport },
    /// A different node has answered at a member's address.
    AddressInDoubt,
    /// All messages of one frame. Dropping `permit` lets the link read another frame.
    Frame { from: NodeId, link: u64, incoming: Incoming, permit: OwnedSemaphorePermit },
    /// A group commit.
    Committed { tickets: Vec<Ticket>, result: Result<(), StorageFailure> },
    /// The result of a read that blocked on the disk.
    ReadDone { ticket: Ticket, result: Result<Option<Record>, StorageFailure> },
    /// A page of a range scan.
    ScanDone { ticket: Ticket, result: Result<ScanPage, StorageFailure> },
    /// The result of sending a chunk. On success it is durable at the receiver.
    Exported { ticket: Ticket, result: Result<ChunkSent, ChunkFailure> },
    /// A chunk from this boot of a peer is staged on disk, and core must accept or reject it.
    ChunkStaged { from: NodeId, boot_id: u64, placed: PlanVersion, survey: Survey, verdict: VerdictTo },
    /// Key ranges that background verification found unreadable.
    Damaged { ranges: Vec<(Bytes, Bytes)> },
    /// A plugin call has completed or failed.
    PluginDone { ticket: Ticket, answer: PluginAnswer },
    /// A module was compiled or rejected.
    PluginLoaded { hash: PluginHash, result: Result<PluginFacts, String> },
    /// The disk failed, and it is unknown which writes are durable.
    StorageStopped(merganser_storage::Error),
    /// Finish the work in flight within `drain_ms` milliseconds, and stop.
    Stop { drain_ms: u64 },
}

/// Receives core's decision on a staged chunk: a ticket under which to ingest it, or the reason to drop it.
pub(crate) type VerdictTo = oneshot::Sender<Result<Ticket, ChunkFailure>>;

/// Where to send the outcome of a request.
pub(crate) enum ReplyTo {
    /// A unary call.
    Call(oneshot::Sender<Outcome>),
    /// The request with this id on a pipeline stream.
    Pipeline { id: u64, outcomes: mpsc::UnboundedSender<(u64, Outcome)> },
}

impl ReplyTo {
    /// Sends the outcome. Returns `false` if the client is gone.
    pub(super) fn send(self, outcome: Outcome) -> bool {
        match self {
            ReplyTo::Call(reply) => reply.send(outcome).is_ok(),
            ReplyTo::Pipeline { id, outcomes } => outcomes.send((id, outcome)).is_ok(),
        }
    }

    /// Whether the client has cancelled its call or lost its connection.
    pub(crate) fn is_gone(&self) -> bool {
        match self {
            ReplyTo::Call(reply) => reply.is_closed(),
            ReplyTo::Pipeline { outcomes, .. } => outcomes.is_closed(),
        }
    }
}

/// A key whose delete this node has coordinated, in a keyspace with a conflict log.
pub(crate) struct DeletedKey {
    pub(crate) keyspace: String,
    pub(crate) key: Bytes,
    pub(crate) deletion: Deletion,
}

/// The progress of a drain.
pub(crate) struct Drain {
    /// Unanswered client requests that began before the drain.
    pub(crate) requests: u64,
    /// Core's view of the drain.
    pub(crate) view: DrainView,
}

/// What rearming a plugin has resumed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rearmed {
    /// Number of circuit breakers that were open.
    pub(crate) breakers: u64,
    /// Number of keys whose conflict resolution had been stopped.
    pub(crate) keys: u64,
}

/// A snapshot of the node's state, for status calls and metrics.
pub(crate) struct Snapshot {
    /// The actor under which the node issues dots.
    pub(crate) actor: u64,
    /// Whether the node is drained and refuses client requests.
    pub(crate) drained: bool,
    /// The members that have joined, as this node sees them.
    pub(crate) members: Vec<MemberView>,
    /// The latest reports of this node and its linked peers.
    pub(crate) storage: BTreeMap<NodeId, StorageReport>,
    /// The state of the metadata log, and its voters.
    pub(crate) metadata_log: MetadataLogView,
    /// The members, and any membership change in progress.
    pub(crate) layout: Layout,
    /// What an operator must do about lost members.
    pub(crate) remedy: Option<Remedy>,
    /// The protocol for which the cluster is finalized, or will be by its next change.
    pub(crate) coming_protocol: Protocol,
    /// This node's progress in the membership change.
    pub(crate) transfer: TransferView,
    /// On a voter: the members that have not yet reported finishing their part of the change.
    pub(crate) unreported: Vec<NodeId>,
    /// Total size of tables and memtables.
    pub(crate) stored_bytes: u64,
    /// Hints stored for other nodes.
    pub(crate) hints: Vec<HintView>,
    /// The state of anti-entropy with other nodes.
    pub(crate) repair: Vec<RepairView>,
    /// Replication to the other datacenters.
    pub(crate) datacenters: Vec<DatacenterView>,
    /// The progress of the scrub.
    pub(crate) scrub: ScrubView,
    /// The progress of tombstone GC.
    pub(crate) collection: CollectionView,
    /// The most requested keys.
    pub(crate) hot_keys: Vec<HotKeyView>,
    /// All metrics.
    pub(crate) metrics: Vec<Metric>,
    /// Number of table pieces that are known to be damaged.
    pub(crate) damaged_pieces: u64,
    /// Latencies of write-ahead log syncs.
    pub(crate) syncs: SyncTimes,
    /// Whether the circuit breaker is open, for each keyspace and plugin that has been called.
    pub(crate) breakers: Vec<((String, PluginHash), bool)>,
}

/// A cloneable handle for sending inputs to the event loop.
#[derive(Clone)]
pub(crate) struct DriverHandle(mpsc::UnboundedSender<Input>);

impl DriverHandle {
    pub(crate) fn new() -> (DriverHandle, mpsc::UnboundedReceiver<Input>) {
        let (inputs, queue) = mpsc::unbounded_channel();
        (DriverHandle(inputs), queue)
    }

    /// Queues an input. If the driver has ended, the input is dropped, which closes its reply channel.
    pub(crate) fn send(&self, input: Input) {
        let _ = self.0.send(input);
    }

    /// Queues a client request. `at` must precede the check of its rights, so that the driver can tell whether
    /// the cluster may still have been open then.
    pub(crate) fn send_request(
        &self,
        request: Request,
        reply: ReplyTo,
        at: Instant,
        trace: Option<TraceParent>,
        fails_over: bool,
    ) {
        self.send(Input::Client { request, reply, at, trace, fails_over });
    }

    /// Sends a client request and waits for its outcome. Returns `None` if the node has stopped.
    pub(crate) async fn request(
        &self,
        request: Request,
        at: Instant,
        trace: Option<TraceParent>,
        fails_over: bool,
    ) -> Option<Outcome> {
        let (reply, outcome) = oneshot::channel();
        self.send_request(request, ReplyTo::Call(reply), at, trace, fails_over);
        outcome.await.ok()
    }

    /// Sends an admin request and waits for the reply. Returns `None` if the node has stopped.
    pub(crate) async fn admin_request(&self, request: AdminRequest, since: Instant) -> Option<AdminReply> {
        let (reply, outcome) = oneshot::channel();
        self.send(Input::Admin { request, reply, since });
        outcome.await.ok()
    }

    /// Returns the node's uptime and health, or `None` if it has stopped.
    pub(crate) async fn now(&self) -> Option<NowReply> {
        let (reply, uptime) = oneshot::channel();
        self.send(Input::Now(reply));
        uptime.await.ok()
    }

    /// Returns the progress of a drain: `None` if the node has stopped, and `Some(None)` if it is not
    /// drained.
    pub(crate) async fn drain(&self) -> Option<Option<Drain>> {
        let (reply, drain) = oneshot::channel();
        self.send(Input::Drain(reply));
        drain.await.ok()
    }

    /// Re-enables the keyspace's plugin. Returns `None` if the node has stopped.
    pub(crate) async fn rearm(&self, keyspace: String) -> Option<Rearmed> {
        let (reply, rearmed) = oneshot::channel();
        self.send(Input::Rearm { keyspace, reply });
        rearmed.await.ok()
    }

    /// Returns a snapshot of the node's state, or `None` if it has stopped.
    pub(crate) async fn snapshot(&self) -> Option<Snapshot> {
        let (reply, snapshot) = oneshot::channel();
        self.send(Input::Snapshot(reply));
        snapshot.await.ok()
    }
}
