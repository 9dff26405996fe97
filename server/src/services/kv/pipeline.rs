//! `Kv.Pipeline`: many requests over one stream, which is the cheapest way to send them.
//!
//! ```text
//!   requests ──▶ reader ──▶ driver ──▶ outcomes, one wakeup per iteration ──▶ replies
//!                  ▲                                                            │
//!                  └──────────── one slot per request in flight ◀───────────────┘
//! ```
//!
//! Replies come in any order and carry the ids of their requests. If a client does not read its replies, its
//! slots run out and the node stops reading its requests.

use super::{Answer, Headers, KvService, admit};
use crate::cluster::access::Requester;
use crate::node::inbox::ReplyTo;
use crate::observability::traces::TraceParent;
use crate::services::messages::problem;
use crate::services::sizes;
use crate::services::timing::Backlog;
use merganser_core::model::catalog::{MissingRight, Right};
use merganser_core::model::request::{Outcome, Problem, Request};
use merganser_proto::v1::{PipelineReply, PipelineRequest, pipeline_reply, pipeline_request};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::Stream;
use tonic::{Status, Streaming};

/// A stopping node ends a pipeline once it has answered everything, and no request has arrived for this long.
const QUIET: Duration = Duration::from_millis(50);
/// How long it waits for that at most, so that a busy client cannot delay the stop.
const QUIET_WAIT_MAX: Duration = Duration::from_millis(300);

/// The reply stream of a pipeline. It ends when the requests have ended and all are answered.
pub(crate) struct Replies {
    kv: KvService,
    outcomes: mpsc::UnboundedReceiver<(u64, Outcome)>,
    slots: Arc<Semaphore>,
    /// The error that ended the reader, which is sent last.
    failure: Option<oneshot::Receiver<Status>>,
}

/// Spawns a task that reads requests until they end, the node stops, or the reply stream is dropped.
pub(super) fn run(kv: KvService, headers: Headers, requests: Streaming<PipelineRequest>) -> Replies {
    let (outcomes, replies) = mpsc::unbounded_channel();
    let (failed, failure) = oneshot::channel();
    let slots = Arc::new(Semaphore::new(kv.pipelined_max));
    let reader = read(kv.clone(), headers.of_stream(), requests, outcomes, Arc::clone(&slots));
    tokio::spawn(async move {
        if let Err(status) = reader.await {
            let _ = failed.send(status);
        }
    });
    Replies { kv, outcomes: replies, slots, failure: Some(failure) }
}

async fn read(
    kv: KvService,
    headers: Headers,
    mut requests: Streaming<PipelineRequest>,
    outcomes: mpsc::UnboundedSender<(u64, Outcome)>,
    slots: Arc<Semaphore>,
) -> Result<(), Status> {
    let mut stopping = kv.shared.stopping.clone();
    // Created once, because each of these futures joins and leaves a wait list.
    let mut stopped = pin!(stopping.wait_for(|stopping| *stopping));
    let mut unread = pin!(outcomes.closed());
    let mut backlog = Backlog::default();
    loop {
        let next = async {
            if let Ok(slot) = slots.acquire().await {
                // The slot is released when the reply is taken.
                slot.forget();
            }
            let mut message = pin!(requests.message());
            std::future::poll_fn(|cx| {
                let polled = message.as_mut().poll(cx);
                if polled.is_pending() {
                    backlog.mark_empty();
                }
                polled
            })
            .await
        };
        let request = tokio::select! {
            biased;
            _ = &mut stopped => break,
            () = &mut unread => return Ok(()),
            request = next => request,
        };
        let request = request
            .map_err(|status| problem::of_decoding(&status, sizes::CALL_BYTES_MAX).unwrap_or(status))?;
        let Some(PipelineRequest { id, request, traceparent }) = request else { return Ok(()) };
        let trace = if traceparent.is_empty() { None } else { TraceParent::read(traceparent.as_bytes()) };
        let (arrival, fails_over) = (backlog.next(kv.shared.clock.now()), headers.fails_over);
        let at = Instant::now();
        match decode(&kv, &headers.requester, request)
            .and_then(|request| authenticated(&headers.requester, request))
        {
            Ok(mut request) => {
                kv.prepare(&mut request, &headers, arrival);
                if let Some(limits) = kv.shared.throttle.limit(&mut request) {
                    let (driver, outcomes) = (kv.shared.driver.clone(), outcomes.clone());
                    tokio::spawn(async move {
                        if let Some(outcome) =
                            limits.page(driver.request(request, at, trace, fails_over)).await
                        {
                            let _ = outcomes.send((id, outcome));
                        }
                    });
                    continue;
                }
                let reply = ReplyTo::Pipeline { id, outcomes: outcomes.clone() };
                kv.shared.driver.send_request(request, reply, at, trace, fails_over);
            }
            // This fails only if the reply stream was dropped, which the next iteration notices.
            Err(problem) => drop(outcomes.send((id, Outcome::Failed(problem)))),
        }
    }
    if headers.fails_over {
        // The wait for a request may have been interrupted while it held a slot.
        slots.add_permits(1);
        refuse_the_rest(&kv, &mut requests, &outcomes, &slots).await;
    }
    Err(problem::node_stopping())
}

/// Refuses the requests that arrive while the node stops. If it left them unread, their client could not tell
/// that they had no effect.
async fn refuse_the_rest(
    kv: &KvService,
    requests: &mut Streaming<PipelineRequest>,
    outcomes: &mpsc::UnboundedSender<(u64, Outcome)>,
    slots: &Semaphore,
) {
    let directory = &kv.shared.directory;
    let began = tokio::time::Instant::now();
    loop {
        let next =
            tokio::time::timeout(QUIET, async { (slots.acquire().await, requests.message().await) }).await;
        let is_quiet = match next {
            Ok((Ok(slot), Ok(Some(request)))) => {
                slot.forget();
                let refusal = Problem::NotServing { node: directory.name(directory.this) };
                let _ = outcomes.send((request.id, Outcome::Failed(refusal)));
                false
            }
            Ok(_) => return,
            Err(_) => true,
        };
        // Each request in flight holds a sender, and keeps the stream open anyway.
        if outcomes.strong_count() == 1 && (is_quiet || began.elapsed() >= QUIET_WAIT_MAX) {
            return;
        }
    }
}

/// Refuses a request whose token has ended since the stream began, even if anonymous callers have the right.
/// The guard does the same for a unary call.
fn authenticated(requester: &Requester, request: Request) -> Result<Request, Problem> {
    if requester.check_authentication().is_ok() {
        return Ok(request);
    }
    let right = if request.operation.is_write() { Right::Write } else { Right::Read };
    Err(MissingRight { principal: String::new(), right, keyspace: String::new() }.into())
}

fn decode(
    kv: &KvService,
    requester: &Requester,
    request: Option<pipeline_request::Request>,
) -> Result<Request, Problem> {
    match request {
        Some(pipeline_request::Request::Get(get)) => admit::get(requester, get),
        Some(pipeline_request::Request::Put(put)) => {
            admit::put(requester, put, &kv.ids, &kv.shared.wall_clock)
        }
        Some(pipeline_request::Request::Delete(delete)) => admit::delete(requester, delete, &kv.ids),
        Some(pipeline_request::Request::Apply(apply)) => admit::apply(requester, apply, &kv.ids),
        Some(pipeline_request::Request::Query(query)) => admit::query(requester, query),
        Some(pipeline_request::Request::Scan(scan)) => admit::scan(requester, scan),
        Some(pipeline_request::Request::GetOutcome(asked)) => admit::get_outcome(requester, asked, &kv.ids),
        None => Err(Problem::InvalidArgument { field: "request", reason: "is missing".into() }),
    }
}

impl Stream for Replies {
    type Item = Result<PipelineReply, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Poll::Ready(next) = self.outcomes.poll_recv(cx) else { return Poll::Pending };
        if let Some((id, outcome)) = next {
            self.slots.add_permits(1);
            let bytes_max = sizes::REPLY_BYTES_MAX - sizes::PIPELINE_ENVELOPE_BYTES;
            let outcome = match self.kv.answer_within(outcome, bytes_max) {
                Answer::Get(reply) => pipeline_reply::Outcome::Get(reply),
                Answer::Write(reply) => pipeline_reply::Outcome::Write(reply),
                Answer::Query(reply) => pipeline_reply::Outcome::Query(reply),
                Answer::Scan(reply) => pipeline_reply::Outcome::Scan(reply),
                Answer::GetOutcome(reply) => pipeline_reply::Outcome::GetOutcome(reply),
                Answer::Problem(problem) => pipeline_reply::Outcome::Problem(problem),
            };
            return Poll::Ready(Some(Ok(PipelineReply { id, outcome: Some(outcome) })));
        }
        // All senders are gone, so the reader has ended and has sent its error, if any.
        let Some(failure) = &mut self.failure else { return Poll::Ready(None) };
        let Poll::Ready(told) = Pin::new(failure).poll(cx) else { return Poll::Pending };
        self.failure = None;
        Poll::Ready(told.ok().map(Err))
    }
}
