//! The connection to one node, and its recent health.
//!
//! A `Link` makes single attempts, as unary calls or over a pipeline, and returns typed errors. If the reply
//! to a get exceeds the message size limit, it transparently repeats the get with `GetStream`. Retries and
//! the choice of node are up to the caller.

use crate::{
    error::Error,
    grpc_only::GrpcOnly,
    health::{self, Health},
    node_time::NodeTime,
    pipeline::Pipeline,
    settings::Settings,
    tls::Tls,
    token::{Channel, ClientHeaders, Token},
    write_times::WriteTimes,
};
use bytes::{Bytes, BytesMut};
use merganser_proto::v1::{
    self, get_frame::Frame, kv_client::KvClient, pipeline_reply::Outcome, pipeline_request::Request,
};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;
use tonic::{
    Status,
    service::interceptor::InterceptedService,
    transport::{self, Endpoint},
};

/// The largest message that this client accepts, including batches. Larger replies are streamed.
pub(crate) const MESSAGE_BYTES_MAX: usize = 80 << 20;
pub(crate) const TOO_OLD: &str = "the node is too old for this client; upgrade the cluster first";
/// The limit on the total size of the values in a streamed reply.
const STREAMED_BYTES_MAX: usize = 256 << 20;
/// How long a node is tried last after it has failed.
const FAILING_FOR: Duration = Duration::from_secs(5);
/// The most polls of watches on one connection. HTTP/2 recommends that servers allow at least this many calls.
const POLLS_MAX: usize = 100;

/// How to create and authenticate a channel to an endpoint.
#[derive(Clone)]
pub(crate) struct Connect {
    pub(crate) make: Arc<dyn Fn(Endpoint) -> transport::Channel + Send + Sync>,
    /// `None` for plaintext.
    pub(crate) tls: Option<Tls>,
    pub(crate) token: Option<Token>,
}

impl Connect {
    pub(crate) fn new(connect: impl Fn(Endpoint) -> transport::Channel + Send + Sync + 'static) -> Connect {
        Connect { make: Arc::new(connect), tls: None, token: None }
    }

    fn channel(&self, endpoint: &Endpoint) -> Channel {
        InterceptedService::new(GrpcOnly((self.make)(endpoint.clone())), ClientHeaders(self.token.clone()))
    }
}

impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connect(..)")
    }
}

/// The connection to one node.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) address: Arc<str>,
    pub(crate) channel: Channel,
    /// Further connections for watches, whose polls would use up the concurrent calls that a node allows on
    /// `channel`. Each poll holds a reference to one.
    poll_channels: Mutex<Vec<Arc<Channel>>>,
    endpoint: Endpoint,
    connect: Connect,
    /// `None` if pipelining is switched off.
    pipeline: Option<Pipeline>,
    failed: Mutex<Option<Instant>>,
    pub(crate) health: Health,
    /// Whether a node has ever responded at this address.
    answered: AtomicBool,
    connect_timeout: Duration,
    /// The node's clock. The lock is held while fetching it, so that concurrent requests share one `Now`
    /// call.
    time: tokio::sync::Mutex<Option<NodeTime>>,
    /// The latest reading, for callers that must not wait for that lock.
    last_time: Mutex<Option<NodeTime>>,
}

impl Link {
    /// Creates a link that connects on the first request. Must be called inside a tokio runtime.
    pub(crate) fn new(address: Arc<str>, settings: &Settings) -> Result<Link, Error> {
        let (connect, connect_timeout) = (&settings.connect, settings.connect_timeout);
        let plain = match address.strip_prefix("https://") {
            Some(_) if connect.tls.is_none() => {
                return Err(Error::InvalidArgument {
                    field: "address".into(),
                    reason: format!(
                        "`{address}` requires TLS, but this client has no certificates (--tls DIR)"
                    ),
                });
            }
            Some(plain) => plain,
            None => address.strip_prefix("http://").unwrap_or(&address),
        };
        check_address(plain).map_err(|reason| Error::InvalidArgument {
            field: "address".into(),
            reason: format!("`{address}` is not HOST:PORT ({reason})"),
        })?;
        let scheme = if connect.tls.is_some() { "https" } else { "http" };
        let endpoint =
            Endpoint::from_shared(format!("{scheme}://{plain}")).map_err(|error| Error::InvalidArgument {
                field: "address".into(),
                reason: format!("`{address}` is not HOST:PORT ({error})"),
            })?;
        let endpoint = endpoint
            .connect_timeout(connect_timeout)
            .tcp_nodelay(true)
            .tcp_keepalive(Some(Duration::from_secs(30)))
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(3))
            .keep_alive_while_idle(true)
            // Allow a value or two in flight per stream, so that 1 MiB needs no extra round trips.
            .initial_stream_window_size(2 << 20)
            .initial_connection_window_size(8 << 20)
            // With the default of 16 KiB, a node copies a large reply once more to combine its frames.
            .max_frame_size(256 << 10);
        let endpoint = match &connect.tls {
            Some(tls) => tls.apply(endpoint)?,
            None => endpoint,
        };
        let channel = connect.channel(&endpoint);
        let pipeline = (settings.pipelined != Some(false)).then(|| {
            let is_forced = settings.pipelined == Some(true);
            Pipeline::new(Arc::clone(&address), kv_on(&channel), is_forced, settings.attempt_timeout)
        });
        Ok(Link {
            address,
            channel,
            poll_channels: Mutex::default(),
            endpoint,
            connect: connect.clone(),
            pipeline,
            failed: Mutex::new(None),
            health: Health::default(),
            answered: AtomicBool::new(false),
            connect_timeout,
            time: tokio::sync::Mutex::default(),
            last_time: Mutex::new(None),
        })
    }

    /// Returns whether the node failed recently, in which case other nodes are tried first.
    pub(crate) fn failing(&self) -> bool {
        self.failed.lock().is_some_and(|at| at.elapsed() < FAILING_FOR)
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.answered.load(Ordering::Relaxed)
    }

    /// Records whether a request to this node failed.
    pub(crate) fn record_result(&self, failed: bool) {
        *self.failed.lock() = failed.then(Instant::now);
        if !failed {
            self.record_response();
        }
    }

    /// Records that a node responded, even if with an error.
    pub(crate) fn record_response(&self) {
        self.answered.store(true, Ordering::Relaxed);
    }

    pub(crate) fn kv(&self) -> KvClient<Channel> {
        kv_on(&self.channel)
    }

    /// Makes one poll of a watch.
    pub(crate) async fn watch(
        &self,
        poll: v1::WatchRequest,
        traceparent: &str,
    ) -> Result<v1::WatchReply, Error> {
        let channel = self.poll_channel();
        let mut kv = KvClient::new(Channel::clone(&channel)).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Ok(kv.watch(traced(poll, traceparent)).await.map_err(|status| self.error(&status))?.into_inner())
    }

    /// Makes one poll of the change feed.
    pub(crate) async fn changes(
        &self,
        poll: v1::ChangesRequest,
        traceparent: &str,
    ) -> Result<v1::ChangesReply, Error> {
        let channel = self.poll_channel();
        let mut kv = KvClient::new(Channel::clone(&channel)).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Ok(kv.changes(traced(poll, traceparent)).await.map_err(|status| self.error(&status))?.into_inner())
    }

    fn poll_channel(&self) -> Arc<Channel> {
        let mut channels = self.poll_channels.lock();
        if let Some(channel) = channels.iter().find(|channel| Arc::strong_count(channel) <= POLLS_MAX) {
            return Arc::clone(channel);
        }
        let channel = Arc::new(self.connect.channel(&self.endpoint));
        channels.push(Arc::clone(&channel));
        channel
    }

    /// Makes one attempt, which the caller abandons after `limit`. `traceparent` is the caller's span, or
    /// empty.
    pub(crate) async fn call(
        &self,
        mut request: Request,
        limit: Duration,
        traceparent: &str,
    ) -> Result<Outcome, Error> {
        let deadline = Instant::now() + limit;
        // The node usually has the base, so it is withheld until the node asks for it.
        let mut base = match &mut request {
            Request::Put(put) if put.can_send_base => put.base.take(),
            _ => None,
        };
        let mut was_late = false;
        let is_operation = matches!(request, Request::Apply(_));
        while let Some(times) = WriteTimes::of(&mut request) {
            let may_fail_over =
                move |time: NodeTime| !was_late && (!is_operation || time.cancels_duplicate_operations);
            times.set(self.write_deadline(deadline, may_fail_over).await?, deadline);
            match (self.send(request.clone(), traceparent).await, &mut request) {
                // The node has restarted since it reported its clock, or needs longer to store the write.
                (Err(Error::Late), _) if !was_late => {
                    was_late = true;
                    self.forget_time().await;
                }
                (Err(Error::BaseNeeded), Request::Put(put)) if base.is_some() => put.base = base.take(),
                (outcome, _) => return outcome,
            }
        }
        self.send(request, traceparent).await
    }

    /// Like [`Link::call`], for a patch.
    pub(crate) async fn patch(
        &self,
        mut patch: v1::PatchRequest,
        limit: Duration,
        traceparent: &str,
    ) -> Result<v1::WriteReply, Error> {
        let deadline = Instant::now() + limit;
        let mut base = patch.base.take();
        let mut was_late = false;
        loop {
            let until = self.write_deadline(deadline, move |_| !was_late).await?;
            WriteTimes::of_patch(&mut patch).set(until, deadline);
            let reply = self.kv().patch(traced(patch.clone(), traceparent)).await;
            match reply.map_err(|status| self.error(&status)) {
                Err(Error::Late) if !was_late => {
                    was_late = true;
                    self.forget_time().await;
                }
                Err(Error::BaseNeeded) if base.is_some() => patch.base = base.take(),
                reply => return Ok(reply?.into_inner()),
            }
        }
    }

    /// Converts `deadline` to the node's clock, erring on the early side. If the write `may_fail_over`, it also gets
    /// an earlier deadline for being stored.
    pub(crate) async fn write_deadline(
        &self,
        deadline: Instant,
        may_fail_over: impl FnOnce(NodeTime) -> bool,
    ) -> Result<v1::Moment, Error> {
        // This fails before the attempt times out, which would make an unsent write uncertain.
        let time = tokio::time::timeout_at(deadline, self.time()).await;
        let time =
            time.unwrap_or_else(|_| Err(self.not_sent(&Status::unavailable("no response in time"))))?;
        if !time.heeds_store_by {
            self.forget_time().await;
            return Err(Error::Unavailable {
                node: self.address.to_string(),
                reason: TOO_OLD.into(),
                sent: false,
            });
        }
        let mut until = time.uptime_at(deadline);
        let can_be_limited = may_fail_over(time) && !time.is_stale();
        if let Some(store_by) = health::store_by(can_be_limited) {
            until.store_by_ms = time.uptime_at(store_by).running_ms;
        }
        Ok(until)
    }

    /// Returns the node's clock, and fetches it if necessary.
    pub(crate) async fn time(&self) -> Result<NodeTime, Error> {
        let mut time = self.time.lock().await;
        let known = match *time {
            Some(known) if !known.is_stale() => known,
            older => match (Box::pin(self.fetch_time()).await, older) {
                (Ok(fetched), _) => *time.insert(fetched),
                (Err(_), Some(older)) if !older.is_too_old() => older,
                (Err(error), _) => return Err(error),
            },
        };
        Ok(known)
    }

    /// Returns whether the node has said that attempts of such a write at several nodes count once.
    pub(crate) fn cancels_duplicates(&self, is_operation: bool) -> bool {
        let time = *self.last_time.lock();
        time.is_some_and(|time| !is_operation || time.cancels_duplicate_operations)
    }

    /// Discards the cached clock so that it is fetched again.
    async fn forget_time(&self) {
        *self.time.lock().await = None;
    }

    /// Calls `Now`. The outer error means that a new link got no response within the connect timeout.
    async fn call_now(&self) -> Result<Result<tonic::Response<v1::NowReply>, Status>, Error> {
        let mut kv = self.kv();
        let asked = kv.now(v1::NowRequest {});
        if self.has_answered() {
            return Ok(asked.await);
        }
        // The other end may accept connections and never respond.
        let silent = |_| self.not_sent(&Status::unavailable("connection accepted, but no response received"));
        tokio::time::timeout(self.connect_timeout, asked).await.map_err(silent)
    }

    async fn fetch_time(&self) -> Result<NodeTime, Error> {
        let reply = self.call_now().await?.map_err(|status| self.not_sent(&status))?;
        let time = NodeTime::new(reply.into_inner());
        *self.last_time.lock() = time;
        time.ok_or_else(|| Error::protocol("the reply to `Now` has no time"))
    }

    /// Tries a new link with a harmless call, before a change that cannot be repeated. Such a change is therefore sent
    /// only on a link that [has answered](Link::has_answered).
    ///
    /// A node's refusal of the TLS handshake may arrive after the first request was sent, and the HTTP/2 library
    /// drops its type. It then looks like any lost connection, which would make the change uncertain.
    pub(crate) async fn check_connection(&self) -> Result<(), Error> {
        if self.has_answered() {
            return Ok(());
        }
        match self.call_now().await?.map_err(|status| self.not_sent(&status)) {
            Err(error @ Error::Unavailable { .. }) => Err(error),
            // Any other error is a node's response, so the connection works.
            _ => {
                self.record_response();
                Ok(())
            }
        }
    }

    /// Like [`Link::error`], for the `Now` call that precedes a write. Every node can serve that call, so a
    /// server error counts as unavailability, and the write itself was not sent.
    fn not_sent(&self, status: &Status) -> Error {
        match self.error(status) {
            Error::Unavailable { node, reason, .. } => Error::Unavailable { node, reason, sent: false },
            Error::Server { reason, .. } => {
                Error::Unavailable { node: self.address.to_string(), reason, sent: false }
            }
            other => other,
        }
    }

    /// The futures of gRPC calls take kilobytes. They are boxed, because each move of a pipelined request's future would
    /// otherwise copy them too.
    async fn send(&self, request: Request, traceparent: &str) -> Result<Outcome, Error> {
        let get = match &request {
            Request::Get(get) => Some(get.clone()),
            _ => None,
        };
        let outcome = match &self.pipeline {
            Some(pipeline) => self.pipelined(pipeline, request, traceparent).await,
            None => Box::pin(self.unary(request, traceparent)).await,
        };
        match (outcome, get) {
            (Err(error), Some(get)) if is_reply_too_large(&error) => {
                Box::pin(self.get_stream(get, traceparent)).await.map(Outcome::Get)
            }
            (outcome, _) => outcome,
        }
    }

    async fn unary(&self, request: Request, traceparent: &str) -> Result<Outcome, Error> {
        let mut kv = self.kv();
        let outcome = match request {
            Request::Get(get) => {
                kv.get(traced(get, traceparent)).await.map(|reply| Outcome::Get(reply.into_inner()))
            }
            Request::Put(put) => {
                kv.put(traced(put, traceparent)).await.map(|reply| Outcome::Write(reply.into_inner()))
            }
            Request::Delete(delete) => {
                kv.delete(traced(delete, traceparent)).await.map(|reply| Outcome::Write(reply.into_inner()))
            }
            Request::Apply(apply) => {
                kv.apply(traced(apply, traceparent)).await.map(|reply| Outcome::Write(reply.into_inner()))
            }
            Request::Query(query) => {
                kv.query(traced(query, traceparent)).await.map(|reply| Outcome::Query(reply.into_inner()))
            }
            Request::GetOutcome(asked) => kv
                .get_outcome(traced(asked, traceparent))
                .await
                .map(|reply| Outcome::GetOutcome(reply.into_inner())),
            Request::Scan(scan) => {
                kv.scan(traced(scan, traceparent)).await.map(|reply| Outcome::Scan(reply.into_inner()))
            }
        };
        outcome.map_err(|status| self.error(&status))
    }

    /// Sends a request on a stream if `pipeline` takes it, and otherwise as a unary call.
    async fn pipelined(
        &self,
        pipeline: &Pipeline,
        request: Request,
        traceparent: &str,
    ) -> Result<Outcome, Error> {
        let (_in_flight, waiting) = pipeline.begin(&request, traceparent);
        let delivery = match waiting {
            Some(waiting) => waiting.delivery().await,
            None => None,
        };
        let outcome = match delivery {
            Some(result) => result?,
            None => Box::pin(self.unary(request, traceparent)).await?,
        };
        pipeline.record(&outcome);
        Ok(outcome)
    }

    /// Performs a get whose reply is streamed in chunks.
    async fn get_stream(&self, get: v1::GetRequest, traceparent: &str) -> Result<v1::GetReply, Error> {
        let reply = self.kv().get_stream(traced(get, traceparent)).await;
        let mut frames = reply.map_err(|status| self.error(&status))?.into_inner();
        let mut assembly: Option<Assembly> = None;
        while let Some(frame) = frames.message().await.map_err(|status| self.error(&status))? {
            match (frame.frame, &mut assembly) {
                (Some(Frame::Header(header)), None) => assembly = Some(Assembly::new(header)),
                (Some(Frame::Chunk(chunk)), Some(assembly)) => assembly.add(&chunk)?,
                _ => return Err(Error::protocol("frames of a streamed get are out of order")),
            }
        }
        assembly.ok_or_else(|| Error::protocol("streamed get has no header"))?.finish()
    }

    pub(crate) fn error(&self, status: &Status) -> Error {
        Error::from_status(&self.address, status)
    }
}

fn kv_on(channel: &Channel) -> KvClient<Channel> {
    KvClient::new(channel.clone())
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Checks that `address` is exactly `HOST:PORT`, with no parts that the client would ignore.
fn check_address(address: &str) -> Result<(), &'static str> {
    if address.contains("://") {
        return Err("remove the scheme");
    }
    if address.contains(char::is_whitespace) {
        return Err("it contains whitespace; separate multiple addresses with commas");
    }
    let (host, port) = address.rsplit_once(':').ok_or("the port is missing")?;
    if host.is_empty() || (host.contains(':') && !(host.starts_with('[') && host.ends_with(']'))) {
        return Err("the host is missing, or is an IPv6 address without brackets");
    }
    match port.parse::<u16>() {
        Ok(1..) if port.bytes().all(|byte| byte.is_ascii_digit()) => Ok(()),
        _ => Err("the port is not a number from 1 to 65535"),
    }
}

/// Wraps `message` in a request with a `traceparent` header, unless the value is empty or not a valid header
/// value.
pub(crate) fn traced<T>(message: T, traceparent: &str) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let (false, Ok(value)) = (traceparent.is_empty(), traceparent.parse()) {
        request.metadata_mut().insert("traceparent", value);
    }
    request
}

/// Returns whether the node rejected the reply as too large for one message.
pub(crate) fn is_reply_too_large(error: &Error) -> bool {
    matches!(error, Error::TooLarge { what, .. } if what == "reply")
}

/// Reassembles a streamed reply.
struct Assembly {
    reply: v1::GetReply,
    values: Vec<BytesMut>,
    complete: Vec<bool>,
    total: usize,
}

impl Assembly {
    fn new(reply: v1::GetReply) -> Assembly {
        let values: Vec<BytesMut> = reply.siblings.iter().map(|_| BytesMut::new()).collect();
        // A tombstone has no value, so it needs no chunks.
        let complete = reply.siblings.iter().map(is_tombstone).collect();
        Assembly { reply, values, complete, total: 0 }
    }

    fn add(&mut self, chunk: &v1::get_frame::Chunk) -> Result<(), Error> {
        let index = chunk.index as usize;
        if self.complete.get(index) != Some(&false) {
            return Err(Error::protocol(format!(
                "unexpected chunk for sibling {index}, which is complete or does not exist"
            )));
        }
        self.total += chunk.bytes.len();
        if self.total > STREAMED_BYTES_MAX {
            return Err(Error::TooLarge {
                what: "reply".into(),
                size_bytes: self.total as u64,
                limit_bytes: STREAMED_BYTES_MAX as u64,
            });
        }
        self.values[index].extend_from_slice(&chunk.bytes);
        self.complete[index] = chunk.last;
        Ok(())
    }

    fn finish(mut self) -> Result<v1::GetReply, Error> {
        if self.complete.contains(&false) {
            return Err(Error::protocol("a streamed get ended in the middle of a value"));
        }
        for (sibling, value) in self.reply.siblings.iter_mut().zip(self.values) {
            if !is_tombstone(sibling) {
                sibling.content = Some(v1::sibling::Content::Value(Bytes::from(value)));
            }
        }
        Ok(self.reply)
    }
}

fn is_tombstone(sibling: &v1::Sibling) -> bool {
    matches!(sibling.content, Some(v1::sibling::Content::Tombstone(_)))
}

#[cfg(test)]
#[path = "link_test.rs"]
mod link_test;
