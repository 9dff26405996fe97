//! Multiplexes all requests to one node over a single bidirectional stream.
//!
//! ```text
//!  call ──▶ waiting[id] = oneshot ──▶ queue ──▶ Kv.Pipeline ──▶ node
//!    ▲                                                            │
//!    └────────────── waiting.remove(id) ◀── reader task ◀─────────┘   any order
//! ```
//!
//! When the stream ends, all pending requests fail, and the next request opens a new stream. Retries are up
//! to the caller.

use crate::{error::Error, token::Channel};
use merganser_proto::v1::{self, kv_client::KvClient, pipeline_reply::Outcome, pipeline_request::Request};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

/// Maximum number of requests queued for sending.
const QUEUE_MAX: usize = 1024;

type Waiter = oneshot::Sender<Result<Outcome, Error>>;

/// An open `Kv.Pipeline` stream.
#[derive(Debug)]
pub(crate) struct Pipeline {
    address: Arc<str>,
    queue: mpsc::Sender<v1::PipelineRequest>,
    waiting: Arc<Mutex<Waiting>>,
    next_id: AtomicU64,
}

#[derive(Debug, Default)]
struct Waiting {
    by_id: HashMap<u64, Waiter>,
    /// Why the stream ended. Once this is set, no new waiter may be added.
    closed: Option<Error>,
}

impl Pipeline {
    /// Opens a stream, which stays open until it fails or the pipeline is dropped. Must be called inside a
    /// tokio runtime.
    pub(crate) fn open(address: Arc<str>, mut kv: KvClient<Channel>) -> Pipeline {
        let (queue, requests) = mpsc::channel(QUEUE_MAX);
        let waiting: Arc<Mutex<Waiting>> = Arc::default();
        let (reader, asked) = (Arc::clone(&waiting), Arc::clone(&address));
        tokio::spawn(async move {
            let ended = match kv.pipeline(ReceiverStream::new(requests)).await {
                Ok(replies) => read(&address, replies.into_inner(), &reader).await,
                Err(status) => Error::from_status(&address, &status),
            };
            close(&address, &reader, ended);
        });
        Pipeline { address: asked, queue, waiting, next_id: AtomicU64::new(1) }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.waiting.lock().closed.is_some()
    }

    pub(crate) async fn call(&self, request: Request, traceparent: &str) -> Result<Outcome, Error> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (waiter, outcome) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            if let Some(error) = &waiting.closed {
                return Err(error.clone());
            }
            waiting.by_id.insert(id, waiter);
        }
        // Removes the waiter if the caller cancels the request.
        let _guard = WaiterGuard { waiting: &self.waiting, id };
        let message = v1::PipelineRequest { id, request: Some(request), traceparent: traceparent.to_owned() };
        if self.queue.send(message).await.is_err() {
            tracing::debug!("the pipeline closed while a request was queued");
        }
        match outcome.await {
            Ok(outcome) => outcome,
            Err(_) => Err(lost(&self.address, "the stream was closed")),
        }
    }
}

struct WaiterGuard<'a> {
    waiting: &'a Mutex<Waiting>,
    id: u64,
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.waiting.lock().by_id.remove(&self.id);
    }
}

/// Delivers replies to their waiters until the stream ends, and returns why it ended.
async fn read(
    address: &str,
    mut replies: tonic::Streaming<v1::PipelineReply>,
    waiting: &Mutex<Waiting>,
) -> Error {
    loop {
        match replies.message().await {
            Ok(Some(reply)) => {
                // The caller may have canceled the request.
                let Some(waiter) = waiting.lock().by_id.remove(&reply.id) else { continue };
                let outcome = match reply.outcome {
                    Some(Outcome::Problem(problem)) => Err(Error::from_problem(problem)),
                    Some(outcome) => Ok(outcome),
                    None => Err(Error::protocol("pipelined reply has no outcome")),
                };
                let _ = waiter.send(outcome);
            }
            Ok(None) => return lost(address, "the node closed the stream"),
            Err(status) => return Error::from_status(address, &status),
        }
    }
}

fn close(address: &str, waiting: &Mutex<Waiting>, ended: Error) {
    // The stream's status says nothing about any individual request, so requests in flight see a lost
    // connection.
    let ended = match ended {
        // These errors are passed on as they are: the stream may have been rejected before it began.
        Error::Unavailable { .. } | Error::MissingRight { .. } => ended,
        other => lost(address, &other.what()),
    };
    let mut waiters: Vec<(u64, Waiter)> = {
        let mut waiting = waiting.lock();
        waiting.closed = Some(ended.clone());
        waiting.by_id.drain().collect()
    };
    // Fail the requests in the order in which they were made.
    waiters.sort_unstable_by_key(|(id, _)| *id);
    for (_, waiter) in waiters {
        let _ = waiter.send(Err(ended.clone()));
    }
}

fn lost(node: &str, reason: &str) -> Error {
    Error::Unavailable { node: node.into(), reason: reason.into(), sent: true }
}
