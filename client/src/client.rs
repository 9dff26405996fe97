//! The [`Client`], its connections to nodes, and the request loop.
//!
//! The loop makes attempts until a request succeeds, fails permanently or reaches its deadline. It only
//! carries out the decisions of `routing`, `retry` and `hedge`. The requests themselves are built in
//! `keyspace` and `entry`.

use crate::{
    Admin, Builder, KEY_BYTES_MAX, Keyspace,
    builder::Settings,
    entry::Written,
    error::Error,
    hedge::Hedge,
    link::Link,
    retry::{self, RetryState, Step, WriteAttempts},
    routing::Topology,
    topology,
};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use merganser_primitives::id::RequestId;
use merganser_primitives::key;
use merganser_proto::v1::{pipeline_reply::Outcome, pipeline_request::Request};
use parking_lot::{Mutex, RwLock};
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{task::AbortHandle, time::Instant};

/// A client for one cluster. It is cheap to clone, and all clones share their connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
    /// The caller's span; see [`Client::within_trace`].
    trace: Option<Arc<str>>,
}

pub(crate) struct Inner {
    pub(crate) settings: Settings,
    seeds: Vec<Arc<str>>,
    pub(crate) links: Mutex<HashMap<Arc<str>, Arc<Link>>>,
    pub(crate) topology: RwLock<Arc<Topology>>,
    random: Mutex<StdRng>,
    /// The first half of this client's request ids, chosen at random.
    client_id: u64,
    /// The second half of the most recent request id.
    sequence: AtomicU64,
    hedge: Hedge,
    follower: Mutex<Option<AbortHandle>>,
    /// The task that probes members that have never responded; see `reach`.
    pub(crate) search: Mutex<Option<AbortHandle>>,
}

/// The timeouts of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// Timeout for the whole request, including all attempts and backoff.
    pub(crate) total: Duration,
    /// Timeout for one attempt.
    pub(crate) attempt: Duration,
    /// Whether a second node is tried while the first has not responded.
    pub(crate) hedged: bool,
}

/// The next attempt to start.
#[derive(Clone, Copy, Debug)]
enum NextAttempt {
    None,
    At(usize, Instant),
    /// Hedge: try the node after `candidate` if `candidate` still has not responded after the hedge delay.
    Hedge {
        candidate: usize,
        since: Instant,
    },
}

/// When a request may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryMode {
    /// The request changes nothing, so retrying is always safe.
    Read,
    /// The request has a request id. The client tracks whether any attempt may have taken effect.
    Write,
    /// The request is retried only if it certainly had no effect.
    IfNoEffect,
}

impl Client {
    /// Connects to the cluster. `seeds` must not be empty.
    pub(crate) async fn start(settings: Settings, seeds: Vec<Arc<str>>) -> Result<Client, Error> {
        let mut random = settings.seed.map_or_else(StdRng::from_os_rng, StdRng::seed_from_u64);
        let client_id = random.random();
        let inner = Inner {
            hedge: Hedge::new(settings.hedge_after),
            settings,
            seeds,
            links: Mutex::default(),
            topology: RwLock::new(Arc::new(Topology::empty())),
            random: Mutex::new(random),
            client_id,
            sequence: AtomicU64::new(0),
            follower: Mutex::default(),
            search: Mutex::default(),
        };
        let client = Client::from_inner(Arc::new(inner));
        for seed in &client.inner.seeds {
            client.inner.link(seed)?;
        }
        if client.inner.settings.follow_topology {
            topology::follow(&client).await?;
        }
        Ok(client)
    }

    /// Connects with the default settings. The address of any one node is enough, but several allow
    /// connecting while one is down.
    pub async fn connect(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> {
        Client::builder().connect(addresses).await
    }

    /// Returns a [`Builder`] for connecting with custom settings.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Returns a handle to a keyspace. Whether the keyspace exists is not checked until the first request.
    pub fn keyspace(&self, name: impl Into<String>) -> Keyspace {
        Keyspace::new(self.clone(), name.into())
    }

    /// Returns a client whose requests the nodes record as part of the caller's trace. `traceparent`
    /// identifies the caller's span in W3C Trace Context format: `00-TRACE-SPAN-FLAGS`. An invalid value is
    /// ignored.
    #[must_use]
    pub fn within_trace(&self, traceparent: &str) -> Client {
        Client { trace: Some(traceparent.into()), ..self.clone() }
    }

    pub(crate) fn from_inner(inner: Arc<Inner>) -> Client {
        Client { inner, trace: None }
    }

    /// Returns a handle for administrative calls.
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// Returns the client's current view of the ring.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.inner.topology.read())
    }

    /// Sends a request for one key, retrying until it succeeds, fails permanently or times out.
    pub(crate) async fn request(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
    ) -> Result<Outcome, Error> {
        self.request_counted(target, timeout, request, &AtomicU32::new(0), None).await
    }

    /// Retries a request that was first sent by other means, such as a batch, at `sent_before`.
    pub(crate) async fn request_again(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        sent_before: Instant,
    ) -> Result<Outcome, Error> {
        self.request_counted(target, timeout, request, &AtomicU32::new(0), Some(sent_before)).await
    }

    /// Like [`Client::request`], and counts the attempts in `attempts`.
    async fn request_counted(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        attempts: &AtomicU32,
        sent_before: Option<Instant>,
    ) -> Result<Outcome, Error> {
        let repeat = match request {
            Request::Get(_) | Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => {
                RetryMode::Read
            }
            Request::Put(_) | Request::Delete(_) | Request::Apply(_) => RetryMode::Write,
        };
        // A scan page takes far longer than a get, so its latency does not indicate a slow node.
        let hedged = !matches!(request, Request::Scan(_));
        let times = Timeouts { total: timeout, attempt: self.inner.settings.attempt_timeout, hedged };
        let began = Instant::now();
        self.call_with_retries(Some(target), times, repeat, |link, limit| {
            let mut request = with_timeout(request.clone(), limit);
            let is_first = attempts.fetch_add(1, Ordering::Relaxed) == 0;
            if let Some(first) = sent_before.or((!is_first).then_some(began)) {
                mark_as_retry(&mut request, first.elapsed());
            }
            let traceparent = self.trace.as_deref().unwrap_or_default().to_owned();
            async move { link.call(request, limit, &traceparent).await }
        })
        .await
    }

    /// Tries one node after another, as `retry` decides. If `times` allows hedging, two attempts may run at
    /// once, as `hedge` decides. `attempt` receives a node and the time that the node may take.
    pub(crate) async fn call_with_retries<T, F>(
        &self,
        target: Option<Target<'_>>,
        times: Timeouts,
        repeat: RetryMode,
        attempt: impl Fn(Arc<Link>, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let settings = &self.inner.settings;
        let deadline = Instant::now() + times.total;
        let candidates = self.inner.candidates(target);
        let hedged = times.hedged && repeat == RetryMode::Read && candidates.len() > 1;
        let mut fate = WriteAttempts::default();
        let mut attempts = 0;
        let mut in_flight = FuturesUnordered::new();
        let mut next = NextAttempt::At(0, Instant::now());
        // The node of the earliest attempt in flight, until it responds.
        let mut silent = None;
        // "Not enough replicas" is more informative than a later timeout at one of the missing replicas.
        let mut too_few: Option<(usize, Error)> = None;
        // The reason why a node was unreachable is more informative than a last attempt that hit the
        // deadline.
        let mut unreached = None;
        loop {
            let alone = in_flight.is_empty();
            let (candidate, began, outcome) = tokio::select! {
                biased;
                Some(ended) = in_flight.next() => ended,
                candidate = self.when_due(next, candidates.len()) => {
                    let began = Instant::now();
                    let limit = deadline.duration_since(began).min(times.attempt);
                    attempts += 1;
                    let asked = self.attempt(&candidates[candidate], limit, &attempt);
                    in_flight.push(async move { (candidate, began, asked.await) });
                    // At most two attempts of a request are in flight.
                    next = NextAttempt::None;
                    if alone {
                        silent = Some(candidate);
                        if hedged && self.inner.hedge.delay() < limit && attempts < settings.retry_policy.attempts_max {
                            next = NextAttempt::Hedge { candidate, since: began };
                        }
                    }
                    continue;
                }
            };
            if silent == Some(candidate) {
                silent = None;
            }
            let error = match outcome {
                Ok(reply) => {
                    if hedged {
                        self.inner.hedge.record(began.elapsed());
                    }
                    let isolated = too_few.map(|(node, _)| node).filter(|node| *node != candidate);
                    for slower in silent.into_iter().chain(isolated) {
                        self.inner.demote(&candidates[slower]);
                    }
                    return Ok(reply);
                }
                Err(error) => error,
            };
            fate.record(&error);
            if matches!(error, Error::NotEnoughReplicas { .. } | Error::NoMajority { .. }) {
                too_few = Some((candidate, error.clone()));
            }
            let state = RetryState {
                attempts,
                candidate,
                candidates: candidates.len(),
                remaining: deadline.duration_since(Instant::now()),
            };
            if matches!(error, Error::Unavailable { .. }) && !state.remaining.is_zero() {
                unreached = Some(error.clone());
            }
            let jitter = self.inner.random.lock().random();
            let step = match repeat {
                RetryMode::IfNoEffect if matches!(error, Error::Unavailable { sent: true, .. }) => {
                    tracing::debug!(%error, "no response to an admin change");
                    return Err(Error::UncertainChange { change: None });
                }
                // Another attempt would hit the deadline, and turn a definite failure into an uncertain one.
                RetryMode::IfNoEffect if state.remaining < 2 * began.elapsed() => Step::GiveUp,
                RetryMode::IfNoEffect if may_have_had_effect(&error) => Step::GiveUp,
                _ => retry::next(&settings.retry_policy, state, &error, jitter),
            };
            match step {
                // The other attempt may still succeed, unless this error is permanent.
                Step::GiveUp if !in_flight.is_empty() && retry::is_retryable(&error) => {
                    next = NextAttempt::None
                }
                Step::GiveUp => {
                    let error = too_few
                        .map(|(_, error)| error)
                        .or(unreached)
                        .filter(|_| matches!(error, Error::Unavailable { .. }))
                        .unwrap_or(error);
                    return Err(if repeat == RetryMode::Write { fate.outcome(error) } else { error });
                }
                Step::Retry { candidate, after } => {
                    tracing::debug!(%error, attempts, next = &*candidates[candidate], ?after, "retrying request");
                    next = NextAttempt::At(candidate, Instant::now() + after);
                }
            }
        }
    }

    /// Waits until the next attempt is due, and returns the index of its candidate.
    async fn when_due(&self, next: NextAttempt, candidates: usize) -> usize {
        match next {
            NextAttempt::None => std::future::pending().await,
            NextAttempt::At(candidate, due) => {
                if due > Instant::now() {
                    tokio::time::sleep_until(due).await;
                }
                candidate
            }
            NextAttempt::Hedge { candidate, since } => {
                tokio::time::sleep_until(since + self.inner.hedge.delay()).await;
                (candidate + 1) % candidates
            }
        }
    }

    /// Makes one attempt at one node.
    pub(crate) async fn attempt<T, F>(
        &self,
        address: &Arc<str>,
        limit: Duration,
        attempt: &impl Fn(Arc<Link>, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        // The address may come from a node's topology. If it is malformed, try the next node.
        let link = self.inner.link(address).map_err(|error| Error::Unavailable {
            node: address.to_string(),
            reason: error.what(),
            sent: false,
        })?;
        let outcome =
            match tokio::time::timeout(limit, attempt(Arc::clone(&link), server_timeout(limit))).await {
                Ok(outcome) => outcome,
                Err(_) => Err(Error::Unavailable {
                    node: address.to_string(),
                    reason: format!("no response within {} ms", limit.as_millis()),
                    sent: true,
                }),
            };
        self.inner.record_result(&link, outcome.as_ref().err());
        outcome
    }

    /// Returns a new request id: the client's random id followed by a sequence number. Replicated types store
    /// runs of consecutive ids compactly.
    pub(crate) fn request_id(&self) -> [u8; 16] {
        let sequence = self.inner.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        (u128::from(self.inner.client_id) << 64 | u128::from(sequence)).to_be_bytes()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("seeds", &self.inner.seeds).finish_non_exhaustive()
    }
}

/// A keyspace and a key in it.
pub(crate) type Target<'a> = (&'a str, &'a [u8]);

/// Returns the timeout to send to a node. It is slightly shorter than the client's own, so that the node's
/// typed error arrives before the client gives up.
fn server_timeout(limit: Duration) -> Duration {
    limit - (limit / 10).min(Duration::from_millis(250))
}

fn may_have_had_effect(error: &Error) -> bool {
    matches!(error, Error::Uncertain(_) | Error::UncertainChange { .. } | Error::Server { .. })
}

pub(crate) fn with_timeout(mut request: Request, limit: Duration) -> Request {
    // 0 would mean the node's own default.
    let limit_ms = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX).max(1);
    match &mut request {
        Request::Get(get) => get.timeout_ms = limit_ms,
        Request::Put(put) => put.timeout_ms = limit_ms,
        Request::Delete(delete) => delete.timeout_ms = limit_ms,
        Request::Apply(apply) => apply.timeout_ms = limit_ms,
        Request::Query(query) => query.timeout_ms = limit_ms,
        Request::Scan(scan) => scan.timeout_ms = limit_ms,
        Request::GetOutcome(asked) => asked.timeout_ms = limit_ms,
    }
    request
}

/// Marks a retry with the time since its first attempt, so that an `lww` write is timestamped as of that
/// attempt.
fn mark_as_retry(request: &mut Request, ago: Duration) {
    let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX).max(1);
    match request {
        Request::Put(put) => put.retry_of_ms_ago = ago_ms,
        Request::Delete(delete) => delete.retry_of_ms_ago = ago_ms,
        Request::Apply(_)
        | Request::Get(_)
        | Request::Query(_)
        | Request::Scan(_)
        | Request::GetOutcome(_) => {}
    }
}

impl Inner {
    /// Returns the nodes to try, in order. Never empty, because there is at least one seed.
    pub(crate) fn candidates(&self, target: Option<Target<'_>>) -> Vec<Arc<str>> {
        let topology = Arc::clone(&self.topology.read());
        let candidates = topology.candidates(target, &self.seeds, |address| self.reach(address));
        assert!(!candidates.is_empty(), "a client has seeds");
        candidates
    }

    pub(crate) fn link(&self, address: &Arc<str>) -> Result<Arc<Link>, Error> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(address) {
            return Ok(Arc::clone(link));
        }
        let settings = &self.settings;
        let (pipelined, timeout) = (settings.pipelined, settings.connect_timeout);
        let link = Arc::new(Link::new(Arc::clone(address), pipelined, timeout, &settings.connect)?);
        links.insert(Arc::clone(address), Arc::clone(&link));
        Ok(link)
    }

    pub(crate) fn set_topology(&self, topology: Topology) {
        // Close connections to nodes that have left. Keep the seeds, which the client needs to rediscover the
        // cluster.
        let kept = |address: &str| {
            topology.members().any(|member| *member.address == *address)
                || self.seeds.iter().any(|seed| **seed == *address)
        };
        self.links.lock().retain(|address, _| kept(address));
        *self.topology.write() = Arc::new(topology);
    }

    pub(crate) fn set_follower(&self, follower: AbortHandle) {
        *self.follower.lock() = Some(follower);
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        for task in [self.follower.get_mut(), self.search.get_mut()].into_iter().flatten() {
            task.abort();
        }
    }
}

/// A logical write: everything that its attempts have in common.
#[derive(Clone, Debug)]
pub(crate) struct PendingWrite {
    pub(crate) keyspace: Keyspace,
    pub(crate) request: Request,
    /// When the write was first sent, or `None` if it has not been sent yet.
    pub(crate) sent_before: Option<Instant>,
}

impl PendingWrite {
    pub(crate) fn request_id(&self) -> Option<RequestId> {
        let id = match &self.request {
            Request::Put(put) => &put.request_id,
            Request::Delete(delete) => &delete.request_id,
            Request::Apply(apply) => &apply.request_id,
            Request::Get(_) | Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => return None,
        };
        id[..].try_into().ok().map(RequestId)
    }

    pub(crate) fn key(&self) -> Result<&Bytes, Error> {
        match &self.request {
            Request::Put(put) => Ok(&put.key),
            Request::Delete(delete) => Ok(&delete.key),
            Request::Apply(apply) => Ok(&apply.key),
            Request::Get(_) | Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => {
                Err(Error::protocol("expected a write request, found a read"))
            }
        }
    }

    pub(crate) async fn send(&self) -> Result<Written, Error> {
        let key = self.key()?;
        check_key(key)?;
        let attempts = AtomicU32::new(0);
        let target = (self.keyspace.name(), key.as_ref());
        let began = self.sent_before.unwrap_or_else(Instant::now);
        let sent_before = self.sent_before;
        let (client, timeout) = (self.keyspace.client(), self.keyspace.timeout());
        match client.request_counted(target, timeout, &self.request, &attempts, sent_before).await {
            Ok(Outcome::Write(reply)) => {
                let written = Written::from_wire(reply, Some(attempts.load(Ordering::Relaxed)));
                self.keyspace.update_session(key, &basis_of(&self.request), &written.context);
                Ok(written)
            }
            Ok(_) => Err(Error::protocol("unexpected reply type for the request")),
            Err(Error::Uncertain(mut facts)) => {
                facts.pending = Some(PendingWrite { sent_before: Some(began), ..self.clone() });
                Err(Error::Uncertain(facts))
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns the context that a write replaces, if any. The context in the write's reply covers it.
pub(crate) fn basis_of(request: &Request) -> Vec<Bytes> {
    let (context, unchanged_since) = match request {
        Request::Put(put) => (&put.context, &put.if_unchanged_since),
        Request::Delete(delete) => (&delete.context, &delete.if_unchanged_since),
        Request::Apply(_)
        | Request::Get(_)
        | Request::Query(_)
        | Request::Scan(_)
        | Request::GetOutcome(_) => return Vec::new(),
    };
    [context, unchanged_since].into_iter().filter(|context| !context.is_empty()).cloned().collect()
}

pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    match key::size_bytes(key) {
        0 => Err(Error::InvalidArgument { field: "key".into(), reason: "it is empty".into() }),
        1..=KEY_BYTES_MAX => Ok(()),
        size => Err(Error::TooLarge {
            what: "key".into(),
            size_bytes: size as u64,
            limit_bytes: KEY_BYTES_MAX as u64,
        }),
    }
}
