//! What comes into the hall, and the door by which it comes.
//!
//! The queue behind the door has no bound of its own: each source has one. Clients are bounded by
//! connections and streams, and core sheds beyond its own bound in the very next turn; peers by
//! frames that wait; storage and plugins by what was asked of them.

use crate::addresses::Announcement;
use crate::peers::Outbox;
use crate::traces::{Parent, TraceParent};
use bytes::Bytes;
use merganser_core::admin::{AdminReply, AdminRequest, ChainView};
use merganser_core::anti_entropy::RepairView;
use merganser_core::catalog::Protocol;
use merganser_core::chunk::{ChunkFailure, ChunkSent, Survey};
use merganser_core::event::{Record, ScanPage, StorageFailure};
use merganser_core::fence::CollectionView;
use merganser_core::handoff::HintView;
use merganser_core::hot_keys::HotKeyView;
use merganser_core::id::{NodeId, PluginHash, Ticket};
use merganser_core::layout::Layout;
use merganser_core::maintenance::{DrainView, Order};
use merganser_core::membership::MemberView;
use merganser_core::message::Message;
use merganser_core::moment::Moment;
use merganser_core::plugin::{PluginAnswer, PluginFacts};
use merganser_core::request::{Outcome, Request};
use merganser_core::ring::PlanVersion;
use merganser_core::scrub::ScrubView;
use merganser_core::transfer::TransferView;
use merganser_proto::v1::Metric;
use merganser_storage::SyncTimes;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

/// Something for the driver.
pub(crate) enum Input {
    /// A client asked, at this time, perhaps in a trace of its own. `fails_over`: it asks another node when it is refused.
    Client { request: Request, reply: ReplyTo, at: Instant, trace: Option<TraceParent>, fails_over: bool },
    /// An operator wants something of this node alone.
    Order(Order),
    /// An operator wants to know how far a drain is.
    Drain(oneshot::Sender<Option<Drain>>),
    /// An operator wants a keyspace's plugin to be asked again.
    Rearm { keyspace: String, reply: oneshot::Sender<Rearmed> },
    /// An operator asks, who was let in at this time.
    Admin { request: AdminRequest, reply: oneshot::Sender<AdminReply>, since: Instant },
    /// A client wants to know how long the node has run.
    Now(oneshot::Sender<Moment>),
    /// Someone wants to know how the node is.
    Look(oneshot::Sender<Snapshot>),
    /// A peer has proven itself.
    LinkUp { peer: NodeId, session: u64, protocol: Protocol, link: u64, outbox: Arc<Outbox> },
    /// That link is gone.
    LinkDown { peer: NodeId, link: u64 },
    /// A peer has said where members are.
    Announced { from: NodeId, link: u64, addresses: Vec<(NodeId, Announcement)> },
    /// A node that is not the member has answered at a member's address.
    AddressInDoubt,
    /// All messages of one frame. `parents`: by their places, those that belong to a trace. `room` lets the link read on when this is
    /// taken.
    Frame {
        from: NodeId,
        link: u64,
        messages: Vec<Message>,
        parents: Vec<(usize, Parent)>,
        room: OwnedSemaphorePermit,
    },
    /// A group commit.
    Committed { tickets: Vec<Ticket>, result: Result<(), StorageFailure> },
    /// A read that had to wait for the disk.
    ReadDone { ticket: Ticket, result: Result<Option<Record>, StorageFailure> },
    /// A page of a range.
    ScanDone { ticket: Ticket, result: Result<ScanPage, StorageFailure> },
    /// A chunk is durable at its receiver, or may not be.
    Exported { ticket: Ticket, result: Result<ChunkSent, ChunkFailure> },
    /// A chunk of this boot of a peer lies on the disk, and waits for core's verdict.
    ChunkStaged { from: NodeId, session: u64, placed: PlanVersion, survey: Survey, verdict: VerdictTo },
    /// Storage cannot read these, and nobody had asked.
    Damaged { ranges: Vec<(Bytes, Bytes)> },
    /// A plugin answered, or did not.
    PluginDone { ticket: Ticket, answer: PluginAnswer },
    /// A module was compiled, or refused.
    PluginLoaded { hash: PluginHash, result: Result<PluginFacts, String> },
    /// The disk failed; what is durable is unknown.
    StorageStopped(merganser_storage::Error),
    /// Finish what is in flight, within so many milliseconds, and end.
    Stop { drain_ms: u64 },
}

/// Who ingests a chunk under a ticket, or drops it.
pub(crate) type VerdictTo = oneshot::Sender<Result<Ticket, ChunkFailure>>;

/// Who waits for an outcome.
pub(crate) enum ReplyTo {
    /// A call.
    Call(oneshot::Sender<Outcome>),
    /// A request of a pipeline, by its id.
    Pipeline { id: u64, outcomes: mpsc::UnboundedSender<(u64, Outcome)> },
}

impl ReplyTo {
    /// Whether the client has cancelled its call or lost its connection.
    pub(crate) fn is_gone(&self) -> bool {
        match self {
            ReplyTo::Call(reply) => reply.is_closed(),
            ReplyTo::Pipeline { outcomes, .. } => outcomes.is_closed(),
        }
    }
}

/// How far a drain is.
pub(crate) struct Drain {
    /// Requests of clients that began before the drain and are not answered yet.
    pub(crate) requests: u64,
    /// As core sees it.
    pub(crate) view: DrainView,
}

/// What goes on again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rearmed {
    /// Breakers that were open.
    pub(crate) breakers: u64,
    /// Keys whose conflicts had been given up.
    pub(crate) keys: u64,
}

/// How the node is.
pub(crate) struct Snapshot {
    /// The actor it writes as.
    pub(crate) actor: u64,
    /// It takes no requests of clients, because an operator said so.
    pub(crate) drained: bool,
    /// The members that have come, as it takes them to be.
    pub(crate) members: Vec<MemberView>,
    /// Its document, and who votes on the next one.
    pub(crate) chain: ChainView,
    /// Who the members are, and how they change.
    pub(crate) layout: Layout,
    /// How far it is with its part of that change.
    pub(crate) transfer: TransferView,
    /// Of a voter: the members that have not said that they have done their part.
    pub(crate) unreported: Vec<NodeId>,
    /// What its tables and memtables take.
    pub(crate) stored_bytes: u64,
    /// What it keeps for others.
    pub(crate) hints: Vec<HintView>,
    /// How equal its data is to that of others.
    pub(crate) repair: Vec<RepairView>,
    /// How far the slow walk over all values is.
    pub(crate) scrub: ScrubView,
    /// How far what deletes left behind is collected.
    pub(crate) collection: CollectionView,
    /// What it is asked for most.
    pub(crate) hot_keys: Vec<HotKeyView>,
    /// All figures.
    pub(crate) metrics: Vec<Metric>,
    /// Of tables, those that are known to be damaged.
    pub(crate) damaged_pieces: u64,
    /// How long syncs of the log took.
    pub(crate) syncs: SyncTimes,
    /// Of each keyspace and plugin that was asked, whether it is open.
    pub(crate) breakers: Vec<((String, PluginHash), bool)>,
}

/// Anyone may have one.
#[derive(Clone)]
pub(crate) struct Door(mpsc::UnboundedSender<Input>);

impl Door {
    pub(crate) fn new() -> (Door, mpsc::UnboundedReceiver<Input>) {
        let (inputs, queue) = mpsc::unbounded_channel();
        (Door(inputs), queue)
    }

    /// Lost without a word once the driver has ended; who waits for an answer sees that.
    pub(crate) fn put(&self, input: Input) {
        let _ = self.0.send(input);
    }

    /// Hands over what a client asks.
    pub(crate) fn put_request(
        &self,
        request: Request,
        reply: ReplyTo,
        trace: Option<TraceParent>,
        fails_over: bool,
    ) {
        self.put(Input::Client { request, reply, at: Instant::now(), trace, fails_over });
    }

    /// None: the node is gone.
    pub(crate) async fn ask(
        &self,
        request: Request,
        trace: Option<TraceParent>,
        fails_over: bool,
    ) -> Option<Outcome> {
        let (reply, outcome) = oneshot::channel();
        self.put_request(request, ReplyTo::Call(reply), trace, fails_over);
        outcome.await.ok()
    }

    /// None: the node is gone.
    pub(crate) async fn ask_admin(&self, request: AdminRequest, since: Instant) -> Option<AdminReply> {
        let (reply, outcome) = oneshot::channel();
        self.put(Input::Admin { request, reply, since });
        outcome.await.ok()
    }

    /// None: the node is gone.
    pub(crate) async fn now(&self) -> Option<Moment> {
        let (reply, moment) = oneshot::channel();
        self.put(Input::Now(reply));
        moment.await.ok()
    }

    /// None: the node is gone; or, within, it is not drained.
    pub(crate) async fn drain(&self) -> Option<Option<Drain>> {
        let (reply, drain) = oneshot::channel();
        self.put(Input::Drain(reply));
        drain.await.ok()
    }

    /// None: the node is gone.
    pub(crate) async fn rearm(&self, keyspace: String) -> Option<Rearmed> {
        let (reply, rearmed) = oneshot::channel();
        self.put(Input::Rearm { keyspace, reply });
        rearmed.await.ok()
    }

    /// None: the node is gone.
    pub(crate) async fn look(&self) -> Option<Snapshot> {
        let (reply, snapshot) = oneshot::channel();
        self.put(Input::Look(reply));
        snapshot.await.ok()
    }
}
