//! The Kv service: single requests, batches and streamed replies.
//!
//! Each item of a batch gets its own reply or typed problem. Pipelines are in `pipeline`.

mod admit;
mod frames;
mod pipeline;
mod quota;
pub(crate) mod retries;
mod rewrite;
mod watch_bases;
mod watch_deltas;

pub(crate) use watch_deltas::WATCH_BASE_BYTES_MAX;

use crate::base::config::Config;
use crate::cluster::access::Requester;
use crate::node::inbox::ReplyTo;
use crate::services::messages::problem::node_stopping;
use crate::services::messages::{convert, problem, shorten};
use crate::services::request_ids::{self, RANDOM_ID_WARNING, RequestIds};
use crate::services::shared::Shared;
use crate::services::sizes::{BATCH_ITEMS_MAX, BATCH_REPLY_BYTES_MAX, REPLY_BYTES_MAX};
use crate::services::timing::{Arrival, Deadline};
use frames::Frames;
use merganser_core::model::catalog::Right;
use merganser_core::model::request::{Operation, Outcome, Problem, Request};
use merganser_proto::metadata;
use merganser_proto::v1::kv_server::Kv;
use merganser_proto::v1::{
    self, ApplyRequest, BatchGetReply, BatchGetRequest, BatchWriteReply, BatchWriteRequest, DeleteRequest,
    GetReply, GetRequest, NowReply, NowRequest, PipelineRequest, PutRequest, QueryReply, QueryRequest,
    ScanReply, ScanRequest, WriteReply, get_outcome, write_item, write_outcome,
};
use prost::Message;
use quota::Quota;
use retries::RetryAge;
use rewrite::Rewrites;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;
use tonic::metadata::MetadataValue;
use tonic::{Request as Call, Response, Status, Streaming};
use watch_deltas::WatchDeltas;

/// Implements `merganser.v1.Kv`.
#[derive(Clone)]
pub(crate) struct KvService {
    pub(crate) shared: Shared,
    pub(super) ids: Arc<RequestIds>,
    pub(super) pipelined_max: usize,
    /// The reply size limit for batches that do not set their own.
    batch_reply_bytes: usize,
    watches: Arc<Quota>,
    feeds: Arc<Quota>,
    deltas: Arc<WatchDeltas>,
    rewrites: Arc<Rewrites>,
}

/// The call headers that apply to all requests of a call.
#[derive(Clone)]
pub(super) struct Headers {
    pub(super) requester: Requester,
    /// When the call's message had arrived, which is before its rights are checked.
    at: Instant,
    deadline: Option<Deadline>,
    /// Set if the caller's gRPC library has sent these writes before.
    retry: Option<RetryAge>,
    /// Whether the client tries another node when it is refused.
    pub(super) fails_over: bool,
}

impl Headers {
    /// Returns these headers for the requests of a stream.
    fn of_stream(self) -> Headers {
        Headers { deadline: self.deadline.map(Deadline::of_stream), ..self }
    }

    pub(super) fn of<T>(call: &Call<T>) -> Result<Headers, Status> {
        let deadline = call.extensions().get().copied();
        let retry = call.extensions().get().copied();
        let fails_over = call.metadata().contains_key(metadata::FAILOVER);
        Ok(Headers { requester: Requester::of(call)?, at: Instant::now(), deadline, retry, fails_over })
    }
}

/// The outcome of a request, in protobuf form.
pub(super) enum Answer {
    Get(GetReply),
    Write(WriteReply),
    Query(QueryReply),
    Scan(ScanReply),
    GetOutcome(v1::OutcomeReply),
    Problem(v1::Problem),
}

impl KvService {
    pub(crate) fn new(shared: Shared, config: &Config, seed: [u8; 32]) -> KvService {
        let pipelined_max = config.limits.pipelined as usize;
        let batch_reply_bytes = (config.limits.batch_reply_mb << 20) as usize;
        let ids = Arc::new(RequestIds::new(seed));
        let watches =
            Quota::new("limits.watches_per_user", config.limits.watches_per_user, quota::RESERVED_WATCHES);
        let feeds = Quota::new("limits.feeds_per_user", config.limits.feeds_per_user, quota::RESERVED_FEEDS);
        let rewrites = Arc::new(Rewrites::new(config.limits.plugin_threads as usize));
        KvService {
            shared,
            ids,
            pipelined_max,
            batch_reply_bytes,
            watches,
            feeds,
            deltas: Arc::default(),
            rewrites,
        }
    }

    /// Fits a request's timeout to the call's deadline, and warns about random request ids.
    pub(super) fn prepare(&self, request: &mut Request, headers: &Headers, arrival: Arrival) {
        self.shared.clock.fit(request, arrival, headers.deadline);
        if request_ids::has_random_id(request) {
            let count = &self.shared.metrics.requests_random_id;
            count.add(1);
            if count.get().is_power_of_two() {
                let mut keyspace = request.keyspace.clone();
                shorten::text(&mut keyspace, shorten::TEXT_BYTES_MIN);
                tracing::warn!(
                    keyspace,
                    count = count.get(),
                    advice = RANDOM_ID_WARNING,
                    "random_request_id"
                );
            }
        }
    }

    /// Prepares a request, and marks a write if its call is a retry.
    fn marked(&self, mut request: Request, headers: &Headers, arrival: Arrival) -> Result<Request, Problem> {
        self.prepare(&mut request, headers, arrival);
        match headers.retry {
            Some(age) => age.mark(request, &self.shared.directory),
            None => Ok(request),
        }
    }

    /// Returns the size limit for the reply to a batch.
    fn batch_reply_bytes<T>(&self, call: &Call<T>) -> Result<usize, Status> {
        let Some(given) = call.metadata().get(metadata::MAX_REPLY_BYTES) else {
            return Ok(self.batch_reply_bytes);
        };
        let bytes = given.to_str().ok().and_then(|given| given.parse::<usize>().ok());
        let bytes =
            bytes.ok_or_else(|| problem::invalid(metadata::MAX_REPLY_BYTES, "must be a number of bytes"))?;
        Ok(bytes.clamp(REPLY_BYTES_MAX, BATCH_REPLY_BYTES_MAX))
    }

    /// Sends a request to the driver and waits for its outcome.
    pub(super) async fn execute(
        &self,
        headers: &Headers,
        request: Result<Request, Problem>,
    ) -> Result<Outcome, Status> {
        let mut request =
            match request.and_then(|request| self.marked(request, headers, self.shared.clock.now())) {
                Ok(request) => request,
                Err(problem) => return Ok(Outcome::Failed(problem)),
            };
        let limits = self.shared.throttle.limit(&mut request);
        let asked =
            self.shared.driver.request(request, headers.at, headers.requester.trace, headers.fails_over);
        let outcome = match limits {
            Some(limits) => Box::pin(limits.page(asked)).await,
            None => asked.await,
        };
        outcome.ok_or_else(node_stopping)
    }

    /// Like `execute`, for a read that may wait for minutes. The token or the right may end meanwhile.
    async fn long_poll(
        &self,
        quota: &Arc<Quota>,
        headers: &Headers,
        keyspace: &str,
        mut request: Result<Request, Problem>,
    ) -> Result<Outcome, Status> {
        let permit = quota.acquire(headers.requester.name())?;
        match request.as_mut().map(|request| &mut request.operation) {
            Ok(Operation::Watch(watch)) => watch.may_use_reserve = permit.may_use_reserve,
            Ok(Operation::Changes(changes)) => changes.may_use_reserve = permit.may_use_reserve,
            _ => {}
        }
        let (service, own_headers) = (self.clone(), headers.clone());
        // Core keeps a poll whose client has gone, so a task of its own holds the permit until core replies.
        let poll = tokio::spawn(async move {
            let _permit = permit;
            service.execute(&own_headers, request).await
        });
        let outcome = poll.await.map_err(|_| node_stopping())??;
        headers.requester.require_authentication(Some(Right::Read))?;
        headers.requester.must(Right::Read, keyspace)?;
        Ok(outcome)
    }

    /// Converts an outcome to protobuf form, regardless of its size.
    fn to_proto(&self, outcome: Outcome) -> Answer {
        let directory = &self.shared.directory;
        match outcome {
            Outcome::Got(reply) => Answer::Get(convert::got(reply, directory)),
            Outcome::Wrote(reply) => Answer::Write(convert::wrote(reply, directory)),
            Outcome::Queried(reply) => Answer::Query(convert::queried(reply, directory)),
            Outcome::Scanned(reply) => Answer::Scan(convert::scanned(reply, directory)),
            Outcome::LookedUp(reply) => Answer::GetOutcome(convert::looked_up(reply, directory)),
            Outcome::Failed(problem) => Answer::Problem(problem::of(&problem, directory)),
            Outcome::Watched(_) | Outcome::Changes(_) | Outcome::Inspected(_) | Outcome::Imported(_) => {
                unreachable!("the call that asks for this outcome converts it")
            }
        }
    }

    /// Like `to_proto`, but a reply above the message size limit becomes a problem.
    fn answer(&self, outcome: Outcome) -> Answer {
        self.answer_within(outcome, REPLY_BYTES_MAX)
    }

    /// Like `to_proto`, but a reply of more than `bytes_max` bytes becomes a problem.
    pub(super) fn answer_within(&self, outcome: Outcome, bytes_max: usize) -> Answer {
        let answer = self.to_proto(outcome);
        let size = match &answer {
            Answer::Get(reply) => reply.encoded_len(),
            Answer::Query(reply) => reply.encoded_len(),
            // Other limits already bound these replies (see `sizes`).
            Answer::Write(_) | Answer::Scan(_) | Answer::GetOutcome(_) | Answer::Problem(_) => 0,
        };
        if size <= bytes_max { answer } else { Answer::Problem(self.reply_too_large(size, bytes_max)) }
    }

    fn reply_too_large(&self, size: usize, limit: usize) -> v1::Problem {
        let problem = Problem::TooLarge { what: "reply", size_bytes: size as u64, limit_bytes: limit as u64 };
        let mut problem = problem::of(&problem, &self.shared.directory);
        problem.message.push_str("; get it with GetStream");
        problem
    }

    /// Like `Kv::get`, without the limit on the size of a message.
    pub(crate) async fn get_whole(&self, call: Call<GetRequest>) -> Result<GetReply, Status> {
        let headers = Headers::of(&call)?;
        match self.to_proto(self.execute(&headers, admit::get(&headers.requester, call.into_inner())).await?)
        {
            Answer::Get(reply) => Ok(reply),
            answer => Err(unexpected(answer)),
        }
    }

    pub(super) async fn write(
        &self,
        headers: &Headers,
        request: Result<Request, Problem>,
    ) -> Result<Response<WriteReply>, Status> {
        match self.answer(self.execute(headers, request).await?) {
            Answer::Write(reply) => Ok(Response::new(reply)),
            answer => Err(unexpected(answer)),
        }
    }

    /// Sends all items to the driver at once, then waits for each outcome.
    async fn execute_all(
        &self,
        headers: &Headers,
        items: impl ExactSizeIterator<Item = Result<Request, Problem>>,
    ) -> Result<Vec<Outcome>, Status> {
        if items.len() > BATCH_ITEMS_MAX {
            let reason = format!("has {} entries; the maximum is {BATCH_ITEMS_MAX}", items.len());
            return Err(problem::invalid("items", reason));
        }
        let (arrival, trace) = (self.shared.clock.now(), headers.requester.trace);
        let asked: Vec<_> = items
            .map(|item| {
                item.and_then(|request| self.marked(request, headers, arrival)).map(|request| {
                    let (reply, outcome) = oneshot::channel();
                    self.shared.driver.send_request(
                        request,
                        ReplyTo::Call(reply),
                        headers.at,
                        trace,
                        headers.fails_over,
                    );
                    outcome
                })
            })
            .collect();
        let mut outcomes = Vec::with_capacity(asked.len());
        for item in asked {
            outcomes.push(match item {
                Ok(outcome) => outcome.await.map_err(|_| node_stopping())?,
                Err(problem) => Outcome::Failed(problem),
            });
        }
        Ok(outcomes)
    }
}

/// Returns the status for an answer that is not the expected reply.
fn unexpected(answer: Answer) -> Status {
    match answer {
        Answer::Problem(problem) => problem::status(problem),
        _ => Status::internal("unexpected reply from core"),
    }
}

#[tonic::async_trait]
impl Kv for KvService {
    type GetStreamStream = tokio_stream::Iter<Frames>;
    type PipelineStream = pipeline::Replies;

    async fn now(&self, _: Call<NowRequest>) -> Result<Response<NowReply>, Status> {
        Ok(Response::new(self.shared.driver.now().await.ok_or_else(node_stopping)?))
    }

    async fn get(&self, call: Call<GetRequest>) -> Result<Response<GetReply>, Status> {
        let headers = Headers::of(&call)?;
        match self.answer(self.execute(&headers, admit::get(&headers.requester, call.into_inner())).await?) {
            Answer::Get(reply) => Ok(Response::new(reply)),
            answer => Err(unexpected(answer)),
        }
    }

    async fn get_stream(&self, call: Call<GetRequest>) -> Result<Response<Self::GetStreamStream>, Status> {
        Ok(Response::new(tokio_stream::iter(Frames::new(self.get_whole(call).await?))))
    }

    async fn put(&self, call: Call<PutRequest>) -> Result<Response<WriteReply>, Status> {
        let headers = Headers::of(&call)?;
        self.write(
            &headers,
            admit::put(&headers.requester, call.into_inner(), &self.ids, &self.shared.wall_clock),
        )
        .await
    }

    async fn patch(&self, call: Call<v1::PatchRequest>) -> Result<Response<WriteReply>, Status> {
        let headers = Headers::of(&call)?;
        self.write(&headers, admit::patch(&headers.requester, call.into_inner(), &self.ids)).await
    }

    async fn rewrite(&self, call: Call<v1::RewriteRequest>) -> Result<Response<v1::RewriteReply>, Status> {
        Requester::of(&call)?.must(Right::Write, &call.get_ref().keyspace)?;
        self.rewrites.run(call.into_inner()).await.map(Response::new)
    }

    async fn delete(&self, call: Call<DeleteRequest>) -> Result<Response<WriteReply>, Status> {
        let headers = Headers::of(&call)?;
        self.write(&headers, admit::delete(&headers.requester, call.into_inner(), &self.ids)).await
    }

    async fn apply(&self, call: Call<ApplyRequest>) -> Result<Response<WriteReply>, Status> {
        let headers = Headers::of(&call)?;
        let request = admit::apply(&headers.requester, call.into_inner(), &self.ids);
        let has_random_id = request.as_ref().is_ok_and(request_ids::has_random_id);
        let mut reply = self.write(&headers, request).await?;
        if has_random_id {
            reply.metadata_mut().insert(metadata::WARNING, MetadataValue::from_static(RANDOM_ID_WARNING));
        }
        Ok(reply)
    }

    async fn query(&self, call: Call<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        let headers = Headers::of(&call)?;
        match self.answer(self.execute(&headers, admit::query(&headers.requester, call.into_inner())).await?)
        {
            Answer::Query(reply) => Ok(Response::new(reply)),
            answer => Err(unexpected(answer)),
        }
    }

    async fn scan(&self, call: Call<ScanRequest>) -> Result<Response<ScanReply>, Status> {
        let headers = Headers::of(&call)?;
        match self.answer(self.execute(&headers, admit::scan(&headers.requester, call.into_inner())).await?) {
            Answer::Scan(reply) => Ok(Response::new(reply)),
            answer => Err(unexpected(answer)),
        }
    }

    async fn watch(&self, call: Call<v1::WatchRequest>) -> Result<Response<v1::WatchReply>, Status> {
        let headers = Headers::of(&call)?;
        let keyspace = call.get_ref().keyspace.clone();
        let mut watch = call.into_inner();
        let base = if watch.sort_key.is_some() { watch.delta_base.take() } else { None };
        let request = admit::watch(&headers.requester, watch);
        let mut reply = match self.long_poll(&self.watches, &headers, &keyspace, request).await? {
            Outcome::Watched(reply) => convert::watched(reply, &self.shared.directory),
            other => return Err(unexpected(self.answer(other))),
        };
        if let Some(base) = base {
            self.deltas.compress(keyspace, base, &mut reply).await;
        }
        Ok(Response::new(reply))
    }

    async fn changes(&self, call: Call<v1::ChangesRequest>) -> Result<Response<v1::ChangesReply>, Status> {
        let headers = Headers::of(&call)?;
        let keyspace = call.get_ref().keyspace.clone();
        match self
            .long_poll(
                &self.feeds,
                &headers,
                &keyspace,
                admit::changes(&headers.requester, call.into_inner()),
            )
            .await?
        {
            Outcome::Changes(reply) => Ok(Response::new(convert::changed(reply, &self.shared.directory))),
            // The usual advice, to write without a condition, does not apply.
            Outcome::Failed(failure @ Problem::NotEnoughReplicas { needed, reachable, .. }) => {
                let message = format!(
                    "not enough replicas: {needed} needed, {reachable} reachable; a listing needs every node of \
                     the datacenter, while changes and a start from now need a majority; \
                     `merganser cluster status` shows which are down"
                );
                Err(problem::status(v1::Problem { message, ..problem::of(&failure, &self.shared.directory) }))
            }
            other => Err(unexpected(self.answer(other))),
        }
    }

    async fn get_outcome(
        &self,
        call: Call<v1::OutcomeRequest>,
    ) -> Result<Response<v1::OutcomeReply>, Status> {
        let headers = Headers::of(&call)?;
        let request = admit::get_outcome(&headers.requester, call.into_inner(), &self.ids);
        match self.answer(self.execute(&headers, request).await?) {
            Answer::GetOutcome(reply) => Ok(Response::new(reply)),
            answer => Err(unexpected(answer)),
        }
    }

    async fn batch_get(&self, call: Call<BatchGetRequest>) -> Result<Response<BatchGetReply>, Status> {
        let headers = Headers::of(&call)?;
        let bytes_max = self.batch_reply_bytes(&call)?;
        let requests = call.into_inner().items.into_iter().map(|get| admit::get(&headers.requester, get));
        let item = |outcome| {
            let outcome = match self.answer(outcome) {
                Answer::Get(reply) => get_outcome::Outcome::Reply(reply),
                Answer::Problem(problem) => get_outcome::Outcome::Problem(problem),
                answer => return Err(unexpected(answer)),
            };
            Ok(v1::GetOutcome { outcome: Some(outcome) })
        };
        let outcomes = self.execute_all(&headers, requests).await?.into_iter();
        let mut items: Vec<_> = outcomes.map(item).collect::<Result<_, Status>>()?;
        let size = prost::encoding::message::encoded_len_repeated(1, &items);
        shorten::batch(&mut items, bytes_max, |item| match &mut item.outcome {
            Some(get_outcome::Outcome::Problem(problem)) => shorten::texts(problem, shorten::TEXT_BYTES_MIN),
            reply => *reply = Some(get_outcome::Outcome::Problem(self.reply_too_large(size, bytes_max))),
        });
        Ok(Response::new(BatchGetReply { items }))
    }

    async fn batch_write(&self, call: Call<BatchWriteRequest>) -> Result<Response<BatchWriteReply>, Status> {
        let headers = Headers::of(&call)?;
        let bytes_max = self.batch_reply_bytes(&call)?;
        let requests = call.into_inner().items.into_iter().map(|item| match item.write {
            Some(write_item::Write::Put(put)) => {
                admit::put(&headers.requester, put, &self.ids, &self.shared.wall_clock)
            }
            Some(write_item::Write::Delete(delete)) => admit::delete(&headers.requester, delete, &self.ids),
            Some(write_item::Write::Apply(apply)) => admit::apply(&headers.requester, apply, &self.ids),
            None => {
                Err(Problem::InvalidArgument { field: "items", reason: "an item contains no write".into() })
            }
        });
        let item = |outcome| {
            let outcome = match self.answer(outcome) {
                Answer::Write(reply) => write_outcome::Outcome::Reply(reply),
                Answer::Problem(problem) if headers.retry.is_some() => {
                    write_outcome::Outcome::Problem(retries::of_all_attempts(problem))
                }
                Answer::Problem(problem) => write_outcome::Outcome::Problem(problem),
                answer => return Err(unexpected(answer)),
            };
            Ok(v1::WriteOutcome { outcome: Some(outcome) })
        };
        let outcomes = self.execute_all(&headers, requests).await?.into_iter();
        let mut items: Vec<_> = outcomes.map(item).collect::<Result<_, Status>>()?;
        shorten::writes(&mut items, bytes_max);
        Ok(Response::new(BatchWriteReply { items }))
    }

    async fn pipeline(
        &self,
        call: Call<Streaming<PipelineRequest>>,
    ) -> Result<Response<Self::PipelineStream>, Status> {
        let headers = Headers::of(&call)?;
        Ok(Response::new(pipeline::run(self.clone(), headers, call.into_inner())))
    }
}
