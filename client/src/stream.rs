//! One call of `Kv.Pipeline`, and the requests on it.
//!
//! ```text
//!  send ──▶ pending[id] ──▶ queue of ids ──▶ Kv.Pipeline ──▶ node
//!    ▲                                                         │
//!    └──────────── pending.remove(id) ◀── reader task ◀────────┘   any order
//! ```
//!
//! Requests are sent only once the node has answered a probe, so a refused stream leaves none uncertain.
//!
//! The node learns that a request was cancelled only when the others on its stream have ended. As with a unary
//! call, a write may be applied until its `until`.

use crate::{error::Error, token::Channel};
use merganser_proto::v1::{PipelineReply, PipelineRequest, kv_client::KvClient, pipeline_reply::Outcome};
use parking_lot::Mutex;
use prost::Message;
use std::{
    collections::BTreeMap,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::Instant,
};

/// How long a stream takes requests.
const AGE_MAX: Duration = Duration::from_secs(10);
/// By default, nginx ends a call whose messages together exceed 1 MiB.
const BYTES_MAX: usize = 1_000_000;
/// By default, a node stops reading a stream that has this many unanswered requests.
const PENDING_MAX: usize = 512;
/// What gRPC adds to each message.
const PREFIX_BYTES: usize = 5;

/// The result of a request, or `None` if it was not sent and needs a unary call.
pub(crate) type Delivery = Option<Result<Outcome, Error>>;

#[derive(Debug)]
pub(crate) struct Stream {
    address: Arc<str>,
    state: Mutex<State>,
    /// Tells the reader task that the stream is retired and has no requests.
    done: Notify,
}

#[derive(Debug)]
struct State {
    /// The ids of the requests to send. [`BYTES_MAX`] bounds it. `None` once the call has ended.
    queue: Option<mpsc::UnboundedSender<u64>>,
    pending: BTreeMap<u64, Pending>,
    ready_at: Option<Instant>,
    bytes: usize,
    /// Whether the stream takes no more requests. It ends with the last reply.
    is_retired: bool,
}

#[derive(Debug)]
struct Pending {
    /// The request, until it is sent.
    unsent: Option<PipelineRequest>,
    waiter: oneshot::Sender<Delivery>,
}

impl State {
    fn usage(&self, size: usize) -> f64 {
        let age = self.ready_at.map_or(0.0, |at| at.elapsed().div_duration_f64(AGE_MAX));
        let bytes = (self.bytes + PREFIX_BYTES + size) as f64 / BYTES_MAX as f64;
        let pending = (self.pending.len() + 1) as f64 / PENDING_MAX as f64;
        age.max(bytes).max(pending)
    }

    fn enqueue(&self, id: u64) {
        // If the call has ended, the reader task hands the request back.
        if let Some(queue) = &self.queue {
            let _ = queue.send(id);
        }
    }
}

impl Stream {
    /// Opens a stream, which ends unless the node answers within `timeout`. Must be called inside a tokio
    /// runtime.
    pub(crate) fn open(address: Arc<str>, kv: KvClient<Channel>, timeout: Duration) -> Arc<Stream> {
        let (queue, ids) = mpsc::unbounded_channel();
        let state = State {
            queue: Some(queue),
            pending: BTreeMap::new(),
            ready_at: None,
            bytes: 0,
            is_retired: false,
        };
        let stream = Arc::new(Stream { address, state: Mutex::new(state), done: Notify::new() });
        let reader = Reader { stream: Arc::clone(&stream), reason: "the stream was closed".into() };
        tokio::spawn(reader.run(kv, ids, timeout));
        stream
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.state.lock().ready_at.is_some()
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.state.lock().is_retired
    }

    /// Returns the highest fraction of a limit that the stream would use with another request of this size.
    pub(crate) fn usage(&self, size: usize) -> f64 {
        self.state.lock().usage(size)
    }

    /// Adds a request, unless the stream is retired.
    pub(crate) fn add(self: &Arc<Stream>, request: PipelineRequest) -> Option<Waiting> {
        let mut state = self.state.lock();
        if state.is_retired {
            return None;
        }
        let (id, (waiter, delivery)) = (request.id, oneshot::channel());
        state.bytes += PREFIX_BYTES + request.encoded_len();
        state.pending.insert(id, Pending { unsent: Some(request), waiter });
        if state.ready_at.is_some() {
            state.enqueue(id);
        }
        Some(Waiting { stream: Arc::clone(self), id, delivery })
    }

    pub(crate) fn retire(&self) {
        let mut state = self.state.lock();
        state.is_retired = true;
        self.end_if_done(&state);
    }

    fn end_if_done(&self, state: &State) {
        if state.is_retired && state.pending.is_empty() {
            self.done.notify_one();
        }
    }

    fn mark_ready(&self) {
        let mut state = self.state.lock();
        state.ready_at = Some(Instant::now());
        for id in state.pending.keys() {
            state.enqueue(*id);
        }
    }

    /// Takes a request for sending, unless its caller has given up.
    fn take_unsent(&self, id: u64) -> Option<PipelineRequest> {
        self.state.lock().pending.get_mut(&id)?.unsent.take()
    }

    fn deliver(&self, reply: PipelineReply) {
        let mut state = self.state.lock();
        let Some(pending) = state.pending.remove(&reply.id) else { return };
        self.end_if_done(&state);
        drop(state);
        let result = match reply.outcome {
            Some(Outcome::Problem(problem)) => Err(Error::from_problem(problem)),
            Some(outcome) => Ok(outcome),
            None => Err(Error::protocol("pipelined reply has no outcome")),
        };
        let _ = pending.waiter.send(Some(result));
    }

    fn lost(&self, reason: &str) -> Error {
        Error::Unavailable { node: self.address.to_string(), reason: reason.into(), sent: true }
    }
}

/// A request on a stream. Dropping it abandons the request.
pub(crate) struct Waiting {
    stream: Arc<Stream>,
    id: u64,
    delivery: oneshot::Receiver<Delivery>,
}

impl Waiting {
    pub(crate) async fn delivery(mut self) -> Delivery {
        (&mut self.delivery).await.unwrap_or_else(|_| Some(Err(self.stream.lost("the stream was closed"))))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut state = self.stream.state.lock();
        let Some(pending) = state.pending.remove(&self.id) else { return };
        // A request that was sent still counts toward the node's limit, and only the end of the stream can
        // cancel it.
        state.is_retired |= pending.unsent.is_none();
        self.stream.end_if_done(&state);
    }
}

/// The messages of the call: the probe, and then the queued requests.
struct Outgoing {
    stream: Arc<Stream>,
    ids: mpsc::UnboundedReceiver<u64>,
    has_probed: bool,
}

impl futures::Stream for Outgoing {
    type Item = PipelineRequest;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<PipelineRequest>> {
        if !self.has_probed {
            self.has_probed = true;
            // Every node answers an empty request with an error and without any effect.
            return Poll::Ready(Some(PipelineRequest::default()));
        }
        while let Some(id) = ready!(self.ids.poll_recv(cx)) {
            if let Some(request) = self.stream.take_unsent(id) {
                return Poll::Ready(Some(request));
            }
        }
        Poll::Ready(None)
    }
}

/// The task that makes the call. However it ends, no request is left waiting.
struct Reader {
    stream: Arc<Stream>,
    /// Why the call ended.
    reason: String,
}

impl Reader {
    async fn run(mut self, mut kv: KvClient<Channel>, ids: mpsc::UnboundedReceiver<u64>, timeout: Duration) {
        let stream = Arc::clone(&self.stream);
        let requests = Outgoing { stream: Arc::clone(&stream), ids, has_probed: false };
        let probed = tokio::time::timeout(timeout, async {
            let mut replies = kv.pipeline(requests).await.ok()?.into_inner();
            replies.message().await.ok()??;
            Some(replies)
        });
        let mut done = pin!(stream.done.notified());
        let mut replies = tokio::select! {
            biased;
            () = &mut done => return,
            probed = probed => match probed {
                Ok(Some(replies)) => replies,
                _ => return,
            },
        };
        stream.mark_ready();
        let mut expiry = pin!(tokio::time::sleep(AGE_MAX));
        let mut has_expired = false;
        loop {
            tokio::select! {
                biased;
                reply = replies.message() => match reply {
                    Ok(Some(reply)) => stream.deliver(reply),
                    Ok(None) => return,
                    Err(status) => {
                        self.reason = match Error::from_status(&stream.address, &status) {
                            Error::Unavailable { reason, .. } => reason,
                            other => other.what(),
                        };
                        return;
                    }
                },
                () = &mut done => return,
                () = &mut expiry, if !has_expired => {
                    has_expired = true;
                    stream.retire();
                }
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.stream.state.lock();
        (state.is_retired, state.queue) = (true, None);
        let pending = std::mem::take(&mut state.pending);
        drop(state);
        // Whatever ended the stream says nothing about the effect of a request on it.
        for Pending { unsent, waiter } in pending.into_values() {
            let _ = waiter.send(unsent.is_none().then(|| Err(self.stream.lost(&self.reason))));
        }
    }
}
