//! The event loop. One task owns the [`Node`] and processes all its inputs.
//!
//! ```text
//!   DriverHandle ──▶ queue ──▶ all queued inputs ──▶ Node::handle, one by one ──▶ effects
//!                                                                                   │ once per iteration
//!         ┌──────────────────┬─────────────────┬────────────────────────────────────┤
//!      replies      one push per peer    one Db::submit        reads, answered in the same iteration
//! ```
//!
//! Batching makes the path cheap: the writes of one iteration share one submission and one sync, and its
//! messages to a peer share one frame. The driver never blocks, and leaves all replication decisions to core.

mod bodies;
mod disks;
mod encoder;
mod iteration;
mod links;
mod notices;
mod snapshot;
mod spans;
mod stalls;
mod stop;
mod subjects;
mod threads;

pub(crate) use spans::Spans;
pub(crate) use stop::Stopped;
pub(crate) use threads::Runtimes;

use crate::base::clock::Clock;
use crate::cluster::access::Access;
use crate::cluster::directory::Directory;
use crate::net::frames::Outgoing;
use crate::net::outbox::Outbox;
use crate::node::inbox::{DeletedKey, Input, ReplyTo, VerdictTo};
use crate::node::resolve::Plugins;
use crate::node::store::Readers;
use crate::node::verify::Verifier;
use crate::observability::metrics::Metrics;
use crate::observability::metrics::requests::{RequestTimer, Requests};
use bodies::Bodies;
use disks::Disks;
use encoder::MessageEncoder;
use merganser_core::Node;
use merganser_core::base::id::{ClientTicket, Millis, NodeId, Ticket};
use merganser_core::cluster::membership::{RejoinReason, StandDown};
use merganser_core::model::catalog::Protocol;
use merganser_core::model::chunk::{ChunkId, ChunkOrder};
use merganser_core::model::layout::Layout;
use merganser_core::model::request::Outcome;
use merganser_core::protocol::admin::AdminReply;
use merganser_core::protocol::event::{Effects, Event};
use merganser_proto::v1::TopologyReply;
use merganser_storage::{Db, Write};
use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use stop::Stopping;
use tokio::sync::{mpsc, oneshot, watch};

/// Maximum number of inputs per iteration, which bounds the delay of replies.
const INPUTS_PER_ITERATION: usize = 1024;
/// Interval at which the storage engine's write pressure is polled.
const PRESSURE_PERIOD_MS: u64 = 50;
/// Longest sleep of the event loop when core has no deadline.
const IDLE_PERIOD_MS: u64 = 1_000;

/// The state of the event loop; see [`Driver::run`].
pub(crate) struct Driver {
    pub(crate) node: Node,
    pub(crate) db: Db,
    pub(crate) readers: Readers,
    /// Chunks to export. Core has only one in flight at a time.
    pub(crate) exports: mpsc::UnboundedSender<(Ticket, ChunkOrder)>,
    /// Deleted keys, whose entries are to be removed from their conflict log.
    pub(crate) deleted: mpsc::Sender<DeletedKey>,
    /// `None` if background threads are not allowed, as in simulations.
    pub(crate) verifier: Option<Verifier>,
    pub(crate) plugins: Plugins,
    pub(crate) directory: Arc<Directory>,
    /// Access control, which the driver keeps in step with the node's catalog.
    pub(crate) access: Arc<Access>,
    pub(crate) topology: watch::Sender<Arc<TopologyReply>>,
    /// Whether this node accepts client requests.
    pub(crate) serving: watch::Sender<bool>,
    /// Whether the node is drained.
    pub(crate) drained: watch::Sender<bool>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Clock,
    pub(crate) spans: Spans,
    pub(crate) state: LoopState,
}

/// The driver's mutable state, including all work in flight. Starts empty.
#[derive(Default)]
pub(crate) struct LoopState {
    clients: HashMap<ClientTicket, (ReplyTo, RequestTimer)>,
    requests: Requests,
    operators: HashMap<ClientTicket, oneshot::Sender<AdminReply>>,
    chunks: HashMap<ChunkId, VerdictTo>,
    tickets: u64,
    /// The ticket of the last request that arrived while the node was not drained.
    last_before_drain: u64,
    links: BTreeMap<NodeId, Link>,
    effects: Effects,
    pending_events: Vec<Event>,
    encoder: MessageEncoder,
    bodies: Bodies,
    writes: Vec<Write>,
    replies: Vec<(ReplyTo, Outcome)>,
    topology_changed: bool,
    pressure_at: Millis,
    pressure: f32,
    disks: Disks,
    stopping: Option<Stopping>,
    rejoin_empty: Option<RejoinReason>,
    stand_down: Option<StandDown>,
    has_left: bool,
    /// The layout that was last applied to the directory.
    layout: Option<Layout>,
}

/// An established peer connection.
struct Link {
    /// Distinguishes this link from earlier and later links to the same peer.
    number: u64,
    /// The peer's boot id.
    boot_id: u64,
    /// The newest protocol version that both ends support.
    protocol: Protocol,
    outbox: Arc<Outbox>,
    /// Messages encoded in this iteration.
    messages: Vec<Outgoing>,
}

impl Driver {
    /// Runs the event loop until the node has stopped.
    pub(crate) async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) -> Stopped {
        let now = self.clock.now();
        self.db.set_clock(now.0);
        let mut effects = std::mem::take(&mut self.state.effects);
        self.node.start(now, &mut effects);
        self.state.effects = effects;
        self.state.topology_changed = true;
        self.apply(now);

        let mut batch = Vec::with_capacity(INPUTS_PER_ITERATION);
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let deadline = self.deadline();
            let armed = tokio::time::Instant::now() + Duration::from_millis(deadline);
            // Re-arm the timer only for an earlier deadline. Waking too early is harmless.
            if timer.is_elapsed() || timer.deadline() > armed {
                timer.as_mut().reset(armed);
            }
            tokio::select! {
                biased;
                _ = inputs.recv_many(&mut batch, INPUTS_PER_ITERATION) => {
                    self.gather(&mut batch, &mut inputs).await;
                }
                () = timer.as_mut() => {}
            }
            let began = Instant::now();
            let now = self.clock.now();
            self.db.set_clock(now.0);
            // All work of this iteration counts as done at this time, even if the process is paused in the
            // middle.
            self.node.set_time(self.clock.running_ms(), self.clock.wall());
            let timer_due = self.node.next_deadline().is_some_and(|deadline| deadline <= now);
            self.metrics.driver_turns.add(1);
            self.metrics.driver_events.add(batch.len() as u64);
            self.state.disks.note_finished(now, &batch);
            self.watch_disk(now);
            for input in batch.drain(..) {
                self.handle_input(now, input);
            }
            if timer_due {
                self.handle(now, Event::TimerFired);
                if self.node.metadata().layout.is_leaving(self.directory.this) {
                    self.publish_health(now);
                }
            }
            self.apply(now);
            if let Some(stopped) = self.stopped(now) {
                return stopped;
            }
            self.metrics.driver_turn_micros.add(began.elapsed().as_micros() as u64);
        }
    }

    /// Yields to tasks that are ready and collects their inputs, to make the batch larger.
    async fn gather(&self, batch: &mut Vec<Input>, inputs: &mut mpsc::UnboundedReceiver<Input>) {
        // `yield_now` would also poll the kernel for events in every iteration, mostly in vain.
        let mut has_yielded = false;
        std::future::poll_fn(|context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
        while batch.len() < INPUTS_PER_ITERATION {
            match inputs.try_recv() {
                Ok(input) => batch.push(input),
                Err(_) => return,
            }
        }
    }

    /// Returns the milliseconds until the next deadline of core or of a shutdown.
    fn deadline(&mut self) -> u64 {
        let now = self.clock.now();
        let of_node = self.node.next_deadline().map_or(IDLE_PERIOD_MS, |deadline| deadline.since(now));
        let of_stop =
            self.state.stopping.as_ref().map_or(IDLE_PERIOD_MS, |stopping| stopping.deadline.since(now));
        of_node.min(of_stop).min(IDLE_PERIOD_MS)
    }

    fn handle(&mut self, now: Millis, event: Event) {
        let effects = &mut self.state.effects;
        let (within, first) = (self.spans.on_event(&event), effects.len());
        self.node.handle(now, event, effects);
        self.spans.assign_effects(within, first..effects.len());
    }
}
