//! Three scripted nodes, which store no data.
//!
//! They share one list of answers, so a scenario need not know which node a client tries first. Once the list
//! is empty, they answer as healthy nodes would. They record each request.

use crate::{
    driver::{Driver, with},
    tables,
    topology::{self, Place},
};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream::BoxStream};
use merganser_proto::v1::{
    self, cluster_server, keyspaces_server, kv_server, pipeline_reply, pipeline_request::Request as Asked,
    write_item::Write,
};
use prost::Message as _;
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
    time::Instant,
};
use tokio::{net::TcpListener, sync::Notify, task::JoinSet};
use tonic::{
    Code, Extensions, Request, Response, Status, metadata::MetadataMap, transport::server::TcpIncoming,
};

/// The uptime that every node reports.
pub(crate) const RUNNING_MS: u64 = 5_000_000_000;
/// The most concurrent calls that a node allows on one connection.
pub(crate) const CALLS_MAX: u32 = 100;
/// The header that a node adds to the requests of a pipeline, with the stream's number.
const STREAM_HEADER: &str = "scripted-stream";

/// What becomes of a call of `Pipeline`.
#[derive(Clone, Copy, Default)]
pub(crate) enum Streams {
    #[default]
    Served,
    Refused,
    /// It gets no response, as at a proxy that waits for the end of the requests.
    Buffered,
}

/// How a node that hangs answers `Now`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Hang {
    Paused,
    StalledDisk,
}

/// The answer to one request, or to one item of a batch.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Healthy,
    Problem(v1::Problem),
    /// A problem with a detail that no client knows.
    Future(v1::Problem),
    /// A status without details, which ends a pipeline.
    Status(Code),
    Silence,
    /// Silence, after which the node hangs until the next answers are set.
    Hang(Hang),
    /// A healthy answer that waits for a notification.
    After(Arc<Notify>),
    Get(v1::GetReply),
    Queried(v1::QueryReply),
    Frames(Vec<v1::get_frame::Frame>),
    Page(v1::ScanReply),
    Polled(v1::WatchReply),
    Changes(v1::ChangesReply),
}

impl Answer {
    /// Returns the answer for a failure in `failures.json`.
    pub(crate) fn failure(name: &str) -> Answer {
        let failure = &tables::failures()[name];
        let problem = tables::problem(failure).unwrap();
        if failure["detail"] == "future" { Answer::Future(problem) } else { Answer::Problem(problem) }
    }
}

/// A request that a node has received.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) node: usize,
    pub(crate) at: Instant,
    pub(crate) headers: MetadataMap,
    /// `None` for an administrative change or a poll.
    pub(crate) asked: Option<Asked>,
    poll: Option<v1::WatchRequest>,
    pub(crate) changes: Option<v1::ChangesRequest>,
}

impl Seen {
    /// Returns the number of the pipeline that it came on, if any.
    pub(crate) fn stream(&self) -> Option<&[u8]> {
        self.headers.get(STREAM_HEADER).map(|number| number.as_bytes())
    }

    pub(crate) fn poll(&self) -> anyhow::Result<&v1::WatchRequest> {
        self.poll.as_ref().ok_or_else(|| anyhow::anyhow!("expected a poll: {self:?}"))
    }

    pub(crate) fn get(&self) -> anyhow::Result<&v1::GetRequest> {
        let Some(Asked::Get(get)) = &self.asked else { anyhow::bail!("expected a get: {self:?}") };
        Ok(get)
    }

    pub(crate) fn put(&self) -> anyhow::Result<&v1::PutRequest> {
        let Some(Asked::Put(put)) = &self.asked else { anyhow::bail!("expected a put: {self:?}") };
        Ok(put)
    }

    pub(crate) fn apply(&self) -> anyhow::Result<&v1::ApplyRequest> {
        let Some(Asked::Apply(apply)) = &self.asked else { anyhow::bail!("expected an operation: {self:?}") };
        Ok(apply)
    }

    /// Returns the request id, `until` and `timeout_ms` of a write.
    pub(crate) fn write(&self) -> Option<(&Bytes, Option<v1::Moment>, u32)> {
        match self.asked.as_ref()? {
            Asked::Put(put) => Some((&put.request_id, put.until, put.timeout_ms)),
            Asked::Delete(delete) => Some((&delete.request_id, delete.until, delete.timeout_ms)),
            Asked::Apply(apply) => Some((&apply.request_id, apply.until, apply.timeout_ms)),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(crate) struct State {
    answers: VecDeque<Answer>,
    seen: Vec<Seen>,
    pub(crate) restarts: u64,
    pub(crate) now_calls: usize,
    pub(crate) now_fails: bool,
    /// Whether the nodes answer `Now` like those that are too old for the clients.
    pub(crate) ignores_store_by: bool,
    /// Whether `Now` says that all modules have the `attempts` interface.
    pub(crate) cancels_duplicate_operations: bool,
    /// When each node first answered `Now` since the answers were set.
    pub(crate) clock_read_at: [Option<Instant>; 3],
    hangs: [Option<Hang>; 3],
    pub(crate) topology_calls: usize,
    /// The node that answers no request on data.
    pub(crate) silent: Option<usize>,
    pub(crate) streams: Streams,
    pub(crate) streams_opened: usize,
}

impl State {
    /// Returns a node's boot id, which no 64-bit float can hold.
    pub(crate) fn boot_id(&self, node: usize) -> u64 {
        u64::MAX - 1 - node as u64 - 8 * self.restarts
    }
}

pub(crate) struct Script {
    pub(crate) addresses: Vec<String>,
    /// Whether clients are told to pipeline even lone requests.
    is_pipelined: bool,
    state: Arc<Mutex<State>>,
    places: Arc<Mutex<Vec<Place>>>,
    /// Dropping this stops the nodes.
    _servers: JoinSet<Result<(), tonic::transport::Error>>,
}

impl Script {
    pub(crate) async fn start(is_pipelined: bool) -> Script {
        let (state, mut addresses, mut servers) = (Arc::default(), Vec::new(), JoinSet::new());
        let places = Arc::default();
        for index in 0..3 {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            let node = Node { index, state: Arc::clone(&state) };
            let server = tonic::transport::Server::builder()
                .max_concurrent_streams(CALLS_MAX)
                .add_service(cluster_server::ClusterServer::new(topology::Node {
                    index,
                    places: Arc::clone(&places),
                    state: Arc::clone(&state),
                }))
                .add_service(kv_server::KvServer::new(node.clone()))
                .add_service(keyspaces_server::KeyspacesServer::new(node));
            servers.spawn(server.serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true))));
        }
        let script = Script { addresses, is_pipelined, state, places, _servers: servers };
        script.place(["default"; 3], None);
        script
    }

    /// Sets the nodes' datacenters, and the address that they all advertise instead of their own, if any.
    pub(crate) fn place(&self, datacenters: [&'static str; 3], advertised: Option<&str>) {
        let place = |(datacenter, own): (&'static str, &String)| Place {
            datacenter,
            advertised: advertised.unwrap_or(own).into(),
        };
        *self.places.lock().unwrap() = datacenters.into_iter().zip(&self.addresses).map(place).collect();
    }

    pub(crate) async fn connect(&self, driver: &mut Driver, options: Value) -> anyhow::Result<()> {
        driver.ok(self.connect_command(options)).await.map(drop)
    }

    /// Returns the command that connects to these nodes, with timeouts that a loaded machine does not reach.
    pub(crate) fn connect_command(&self, options: Value) -> Value {
        let mut connect = json!({"op": "connect", "addresses": self.addresses, "timeout_ms": 60_000, "attempt_timeout_ms": 20_000});
        if self.is_pipelined {
            connect["pipelined"] = true.into();
        }
        with(connect, options)
    }

    /// Sets the next answers, and forgets the requests so far.
    pub(crate) fn answer(&self, answers: impl IntoIterator<Item = Answer>) {
        let mut state = self.state();
        (state.answers, state.seen) = (answers.into_iter().collect(), Vec::new());
        (state.clock_read_at, state.hangs) = Default::default();
    }

    pub(crate) fn seen(&self) -> Vec<Seen> {
        self.state().seen.clone()
    }

    /// Returns the requests, of which there must be `COUNT`.
    pub(crate) fn exactly<const COUNT: usize>(&self) -> anyhow::Result<[Seen; COUNT]> {
        self.seen().try_into().map_err(|seen| anyhow::anyhow!("expected {COUNT} requests: {seen:?}"))
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

/// Returns the reply to a get that finds these values.
pub(crate) fn found(values: &[&'static str], context: &str) -> v1::GetReply {
    let sibling = |value: &&'static str| v1::Sibling {
        content: Some(v1::sibling::Content::Value((*value).into())),
        ..Default::default()
    };
    v1::GetReply {
        state: if values.is_empty() { v1::State::NotFound } else { v1::State::Found }.into(),
        siblings: values.iter().map(sibling).collect(),
        context: context.to_owned().into(),
        heeds_at_least: true,
        ..Default::default()
    }
}

fn status(problem: &v1::Problem, unknown_field: &[u8]) -> Status {
    let code = Code::from(problem.code as i32);
    // A failure of the connection has no details.
    if problem.effect() == v1::problem::Effect::Unspecified {
        return Status::new(code, &problem.message);
    }
    let value = [&problem.encode_to_vec(), unknown_field].concat();
    let any = prost_types::Any { type_url: "type.googleapis.com/merganser.v1.Problem".into(), value };
    let details =
        tonic_types::Status { code: code as i32, message: problem.message.clone(), details: vec![any] };
    Status::with_details(code, &problem.message, details.encode_to_vec().into())
}

fn problem_in(status: &Status) -> Option<v1::Problem> {
    let details = tonic_types::Status::decode(status.details()).ok()?.details;
    v1::Problem::decode(&details.first()?.value[..]).ok()
}

#[derive(Clone)]
struct Node {
    index: usize,
    state: Arc<Mutex<State>>,
}

impl Node {
    /// Records a request and takes its answer. A write for an earlier boot is refused and not recorded.
    fn take(&self, headers: &MetadataMap, asked: Option<Asked>) -> Answer {
        self.record(Seen { asked, ..self.arrival(headers.clone()) })
    }

    fn arrival(&self, headers: MetadataMap) -> Seen {
        Seen { node: self.index, at: Instant::now(), headers, asked: None, poll: None, changes: None }
    }

    fn record(&self, seen: Seen) -> Answer {
        let mut state = self.state.lock().unwrap();
        if seen
            .write()
            .and_then(|write| write.1)
            .is_some_and(|until| until.session != state.boot_id(self.index))
        {
            return Answer::failure("late");
        }
        if state.silent == Some(seen.node) {
            return Answer::Silence;
        }
        state.seen.push(seen);
        let answer = state.answers.pop_front().unwrap_or(Answer::Healthy);
        if let Answer::Hang(hang) = answer {
            state.hangs[self.index] = Some(hang);
            return Answer::Silence;
        }
        answer
    }

    async fn call<T>(&self, request: Request<T>, asked: fn(T) -> Option<Asked>) -> Result<Answer, Status> {
        let (headers, _, message) = request.into_parts();
        Node::deliver(self.take(&headers, asked(message))).await
    }

    async fn deliver(answer: Answer) -> Result<Answer, Status> {
        match answer {
            Answer::Problem(problem) => Err(status(&problem, &[])),
            // An empty message in field 59.
            Answer::Future(problem) => Err(status(&problem, &[0xda, 0x03, 0x00])),
            Answer::Status(code) => Err(Status::new(code, "scripted")),
            Answer::Silence => std::future::pending().await,
            Answer::After(release) => {
                release.notified().await;
                Ok(Answer::Healthy)
            }
            answer => Ok(answer),
        }
    }

    /// Answers a request of a pipeline like its unary call. A failure without a problem ends the stream.
    async fn pipelined(
        self,
        headers: MetadataMap,
        request: v1::PipelineRequest,
    ) -> Result<v1::PipelineReply, Status> {
        use kv_server::Kv;
        use pipeline_reply::Outcome;
        let call = Request::from_parts(headers, Extensions::default(), ());
        let write = |reply: Response<v1::WriteReply>| Outcome::Write(reply.into_inner());
        let outcome = match request.request {
            Some(Asked::Get(get)) => {
                Kv::get(&self, call.map(|()| get)).await.map(|reply| Outcome::Get(reply.into_inner()))
            }
            Some(Asked::Put(put)) => self.put(call.map(|()| put)).await.map(write),
            Some(Asked::Delete(delete)) => self.delete(call.map(|()| delete)).await.map(write),
            Some(Asked::Apply(apply)) => self.apply(call.map(|()| apply)).await.map(write),
            Some(Asked::Query(query)) => {
                self.query(call.map(|()| query)).await.map(|reply| Outcome::Query(reply.into_inner()))
            }
            Some(_) => return Err(Status::unimplemented("no scenario pipelines this request")),
            None => {
                Ok(Outcome::Problem(v1::Problem { code: Code::InvalidArgument as u32, ..Default::default() }))
            }
        };
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(status) => Outcome::Problem(problem_in(&status).ok_or(status)?),
        };
        Ok(v1::PipelineReply { id: request.id, outcome: Some(outcome) })
    }

    /// Returns a write's reply, whose context names the request's position: `w1`, `w2`, … So does its
    /// `primary_copies`.
    fn written(&self) -> v1::WriteReply {
        let counter = self.state.lock().unwrap().seen.len() as u64;
        let (dot, context) = (Some(v1::Dot { actor: u64::MAX, counter }), format!("w{counter}").into());
        v1::WriteReply { dot, context, siblings: 1, primary_copies: counter as u32, ..Default::default() }
    }
}

fn get_reply(answer: Answer) -> v1::GetReply {
    match answer {
        Answer::Get(reply) => reply,
        _ => found(&["found"], "read"),
    }
}

type Reply<T> = Result<Response<T>, Status>;
type Replies<T> = BoxStream<'static, Result<T, Status>>;

fn unscripted<T>() -> Reply<T> {
    Err(Status::unimplemented("no scenario makes this call"))
}

#[tonic::async_trait]
impl kv_server::Kv for Node {
    type GetStreamStream = Replies<v1::GetFrame>;
    type PipelineStream = Replies<v1::PipelineReply>;

    async fn now(&self, _: Request<v1::NowRequest>) -> Reply<v1::NowReply> {
        let hang = self.state.lock().unwrap().hangs[self.index];
        if hang == Some(Hang::Paused) {
            return std::future::pending().await;
        }
        let mut state = self.state.lock().unwrap();
        state.now_calls += 1;
        state.clock_read_at[self.index].get_or_insert_with(Instant::now);
        if state.now_fails {
            return Err(Status::unavailable("scripted"));
        }
        let moment =
            v1::Moment { session: state.boot_id(self.index), running_ms: RUNNING_MS, store_by_ms: 0 };
        Ok(Response::new(v1::NowReply {
            moment: Some(moment),
            heeds_store_by: !state.ignores_store_by,
            disk_stalled: hang.is_some(),
            cancels_duplicate_operations: state.cancels_duplicate_operations,
        }))
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Reply<v1::GetReply> {
        Ok(Response::new(get_reply(self.call(request, |get| Some(Asked::Get(get))).await?)))
    }

    async fn get_stream(&self, request: Request<v1::GetRequest>) -> Reply<Replies<v1::GetFrame>> {
        let Answer::Frames(frames) = self.call(request, |get| Some(Asked::Get(get))).await? else {
            return unscripted();
        };
        let frames = futures::stream::iter(frames).map(|frame| Ok(v1::GetFrame { frame: Some(frame) }));
        Ok(Response::new(frames.boxed()))
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Reply<v1::WriteReply> {
        let accepts_base = request.get_ref().can_send_base || request.get_ref().base.is_some();
        self.call(request, |put| Some(Asked::Put(put))).await?;
        Ok(Response::new(v1::WriteReply { accepts_base, ..self.written() }))
    }

    /// Records a patch as a put of its text, because `Asked` has no patches.
    async fn rewrite(&self, _: Request<v1::RewriteRequest>) -> Reply<v1::RewriteReply> {
        Err(Status::unimplemented("the table of behaviors covers rewrites"))
    }

    async fn patch(&self, request: Request<v1::PatchRequest>) -> Reply<v1::WriteReply> {
        self.put(request.map(|patch| {
            let v1::PatchRequest {
                patch: value,
                context,
                base,
                request_id,
                until,
                retry_of_ms_ago,
                may_be_retry,
                ..
            } = patch;
            v1::PutRequest {
                value,
                context,
                base,
                request_id,
                until,
                retry_of_ms_ago,
                may_be_retry,
                ..Default::default()
            }
        }))
        .await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> Reply<v1::WriteReply> {
        self.call(request, |delete| Some(Asked::Delete(delete))).await.map(|_| Response::new(self.written()))
    }

    async fn apply(&self, request: Request<v1::ApplyRequest>) -> Reply<v1::WriteReply> {
        self.call(request, |apply| Some(Asked::Apply(apply))).await.map(|_| Response::new(self.written()))
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Reply<v1::QueryReply> {
        match self.call(request, |query| Some(Asked::Query(query))).await? {
            Answer::Queried(reply) => Ok(Response::new(reply)),
            _ => unscripted(),
        }
    }

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Reply<v1::WatchReply> {
        let (headers, _, poll) = request.into_parts();
        let is_first = poll.cursor.is_empty();
        let seen = Seen { poll: Some(poll), ..self.arrival(headers) };
        Ok(Response::new(match Node::deliver(self.record(seen)).await? {
            Answer::Polled(reply) => reply,
            _ if is_first => v1::WatchReply {
                cursor: "idle".into(),
                reset: true,
                listing_done: true,
                ..Default::default()
            },
            _ => std::future::pending().await,
        }))
    }

    async fn changes(&self, request: Request<v1::ChangesRequest>) -> Reply<v1::ChangesReply> {
        let (headers, _, poll) = request.into_parts();
        match Node::deliver(self.record(Seen { changes: Some(poll), ..self.arrival(headers) })).await? {
            Answer::Changes(reply) => Ok(Response::new(reply)),
            _ => unscripted(),
        }
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Reply<v1::ScanReply> {
        match self.call(request, |scan| Some(Asked::Scan(scan))).await? {
            Answer::Page(page) => Ok(Response::new(page)),
            _ => Ok(Response::new(v1::ScanReply::default())),
        }
    }

    async fn get_outcome(&self, request: Request<v1::OutcomeRequest>) -> Reply<v1::OutcomeReply> {
        self.call(request, |asked| Some(Asked::GetOutcome(asked))).await?;
        let effect = v1::outcome_reply::Effect::Live.into();
        Ok(Response::new(v1::OutcomeReply { effect, dot: self.written().dot, acks: None }))
    }

    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Reply<v1::BatchGetReply> {
        use v1::get_outcome::Outcome;
        let (headers, _, batch) = request.into_parts();
        check_batch(batch.items.len())?;
        let items = batch.items.into_iter().map(|get| match self.take(&headers, Some(Asked::Get(get))) {
            Answer::Problem(problem) => Outcome::Problem(problem),
            answer => Outcome::Reply(get_reply(answer)),
        });
        let items = items.map(|outcome| v1::GetOutcome { outcome: Some(outcome) }).collect();
        Ok(Response::new(v1::BatchGetReply { items }))
    }

    async fn batch_write(&self, request: Request<v1::BatchWriteRequest>) -> Reply<v1::BatchWriteReply> {
        use v1::write_outcome::Outcome;
        let (headers, _, batch) = request.into_parts();
        check_batch(batch.items.len())?;
        let items = batch.items.into_iter().map(|item| {
            let asked = item.write.map(|write| match write {
                Write::Put(put) => Asked::Put(put),
                Write::Delete(delete) => Asked::Delete(delete),
                Write::Apply(apply) => Asked::Apply(apply),
            });
            let outcome = match self.take(&headers, asked) {
                Answer::Problem(problem) => Outcome::Problem(problem),
                _ => Outcome::Reply(self.written()),
            };
            v1::WriteOutcome { outcome: Some(outcome) }
        });
        Ok(Response::new(v1::BatchWriteReply { items: items.collect() }))
    }

    async fn pipeline(
        &self,
        request: Request<tonic::Streaming<v1::PipelineRequest>>,
    ) -> Reply<Self::PipelineStream> {
        let (mut headers, _, requests) = request.into_parts();
        let streams = {
            let mut state = self.state.lock().unwrap();
            state.streams_opened += 1;
            headers.insert(STREAM_HEADER, state.streams_opened.into());
            state.streams
        };
        match streams {
            Streams::Served => {}
            Streams::Refused => return unscripted(),
            Streams::Buffered => std::future::pending().await,
        }
        let node = self.clone();
        let replies =
            requests.map_ok(move |request| node.clone().pipelined(headers.clone(), request).boxed());
        Ok(Response::new(replies.try_buffer_unordered(1_000).boxed()))
    }
}

fn check_batch(items: usize) -> Result<(), Status> {
    if items > 1000 { Err(Status::invalid_argument("a batch has at most 1,000 items")) } else { Ok(()) }
}

#[tonic::async_trait]
impl keyspaces_server::Keyspaces for Node {
    async fn create(&self, request: Request<v1::CreateKeyspaceRequest>) -> Reply<v1::KeyspaceReply> {
        let v1::CreateKeyspaceRequest { name, settings, .. } = request.get_ref().clone();
        self.call(request, |_| None).await?;
        Ok(Response::new(v1::KeyspaceReply {
            keyspace: Some(v1::Keyspace { name, settings, ..Default::default() }),
        }))
    }

    async fn update(&self, _: Request<v1::UpdateKeyspaceRequest>) -> Reply<v1::KeyspaceReply> {
        unscripted()
    }

    async fn get(&self, _: Request<v1::GetKeyspaceRequest>) -> Reply<v1::KeyspaceReply> {
        unscripted()
    }

    async fn list(&self, _: Request<v1::ListKeyspacesRequest>) -> Reply<v1::ListKeyspacesReply> {
        unscripted()
    }

    async fn drop(&self, _: Request<v1::DropKeyspaceRequest>) -> Reply<v1::KeyspaceReply> {
        unscripted()
    }

    async fn restore(&self, _: Request<v1::RestoreKeyspaceRequest>) -> Reply<v1::KeyspaceReply> {
        unscripted()
    }

    async fn truncate(&self, _: Request<v1::TruncateKeyspaceRequest>) -> Reply<v1::KeyspaceReply> {
        unscripted()
    }
}
