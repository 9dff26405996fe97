//! The client itself: links to nodes, and the loop that makes a request succeed if it
//! can.
//!
//! In: settings; requests. Out: outcomes within their deadline. The loop only carries out what
//! `routing` and `retry` decide. Absent: what a request means; that is `keyspace` and `entry`.

use crate::{
    Admin, Builder, KEY_BYTES_MAX, Keyspace,
    builder::Settings,
    entry::Written,
    error::Error,
    hedge::Hedge,
    link::Link,
    retry::{self, Fate, Standing, Step},
    routing::Topology,
    topology,
};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use merganser_core::id::RequestId;
use merganser_core::key;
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

/// A cluster. Cheap to clone; all clones share their connections.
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
    /// The first half of this client's request ids …
    session: u64,
    /// … and the last one's second half.
    sequence: AtomicU64,
    hedge: Hedge,
    follower: Mutex<Option<AbortHandle>>,
    /// Tries members that have never answered; see `reach`.
    pub(crate) search: Mutex<Option<AbortHandle>>,
}

/// How long a request may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// With all its attempts and pauses.
    pub(crate) whole: Duration,
    /// One attempt.
    pub(crate) attempt: Duration,
    /// Whether a second node is asked while the first is silent.
    pub(crate) hedged: bool,
}

/// Who is asked next.
#[derive(Clone, Copy, Debug)]
enum Next {
    Nobody,
    At(usize, Instant),
    /// The one after this one, if it goes on saying nothing.
    IfSilent {
        candidate: usize,
        since: Instant,
    },
}

/// How a request may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// It changes nothing.
    Read,
    /// It carries a request id; its fate is kept track of.
    Write,
    /// Only where it had no effect for certain.
    Never,
}

impl Client {
    /// Connects; at least one seed.
    pub(crate) async fn start(settings: Settings, seeds: Vec<Arc<str>>) -> Result<Client, Error> {
        let mut random = settings.seed.map_or_else(StdRng::from_os_rng, StdRng::seed_from_u64);
        let session = random.random();
        let inner = Inner {
            hedge: Hedge::new(settings.hedge_after),
            settings,
            seeds,
            links: Mutex::default(),
            topology: RwLock::new(Arc::new(Topology::empty())),
            random: Mutex::new(random),
            session,
            sequence: AtomicU64::new(0),
            follower: Mutex::default(),
            search: Mutex::default(),
        };
        let client = Client::of(Arc::new(inner));
        for seed in &client.inner.seeds {
            client.inner.link(seed)?;
        }
        if client.inner.settings.follow_topology {
            topology::follow(&client).await?;
        }
        Ok(client)
    }

    /// Connects with default settings: any node of the cluster will do, several are safer.
    pub async fn connect(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> {
        Client::builder().connect(addresses).await
    }

    /// Settings first.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// The keys of a keyspace. Whether it exists shows with the first request.
    pub fn keyspace(&self, name: impl Into<String>) -> Keyspace {
        Keyspace::new(self.clone(), name.into())
    }

    /// The same cluster; nodes tell their part of what is asked through it in the caller's own trace. `traceparent` names the caller's
    /// span as the header of W3C Trace Context does: `00-TRACE-SPAN-FLAGS`. What is none is left out of every trace.
    #[must_use]
    pub fn within_trace(&self, traceparent: &str) -> Client {
        Client { trace: Some(traceparent.into()), ..self.clone() }
    }

    pub(crate) fn of(inner: Arc<Inner>) -> Client {
        Client { inner, trace: None }
    }

    /// What operators ask for.
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    /// The ring as this client knows it now.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.inner.topology.read())
    }

    /// A request about one key, repeated until it succeeds, cannot, or time is up.
    pub(crate) async fn request(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
    ) -> Result<Outcome, Error> {
        self.request_counted(target, timeout, request, &AtomicU32::new(0), None).await
    }

    /// A request that was sent before, at that moment, in another way.
    pub(crate) async fn request_again(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        sent_before: Instant,
    ) -> Result<Outcome, Error> {
        self.request_counted(target, timeout, request, &AtomicU32::new(0), Some(sent_before)).await
    }

    /// As [`Client::request`]; counts how often it is sent.
    async fn request_counted(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        attempts: &AtomicU32,
        sent_before: Option<Instant>,
    ) -> Result<Outcome, Error> {
        let repeat = match request {
            Request::Get(_) | Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => Repeat::Read,
            Request::Put(_) | Request::Delete(_) | Request::Apply(_) => Repeat::Write,
        };
        // A page of keys takes far longer than a get: its time says nothing of a node that is slow.
        let hedged = !matches!(request, Request::Scan(_));
        let times = Times { whole: timeout, attempt: self.inner.settings.attempt_timeout, hedged };
        let began = Instant::now();
        self.ask(Some(target), times, repeat, |link, limit| {
            let mut request = with_timeout(request.clone(), limit);
            let is_first = attempts.fetch_add(1, Ordering::Relaxed) == 0;
            if let Some(first) = sent_before.or((!is_first).then_some(began)) {
                tell_of_first_attempt(&mut request, first.elapsed());
            }
            let traceparent = self.trace.as_deref().unwrap_or_default().to_owned();
            async move { link.call(request, limit, &traceparent).await }
        })
        .await
    }

    /// Asks node after node as `retry` decides, and where `times` allow it two at once as `hedge`
    /// decides. `attempt` gets a node and the time that the node may take.
    pub(crate) async fn ask<T, F>(
        &self,
        target: Option<Target<'_>>,
        times: Times,
        repeat: Repeat,
        attempt: impl Fn(Arc<Link>, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let settings = &self.inner.settings;
        let deadline = Instant::now() + times.whole;
        let candidates = self.inner.candidates(target);
        let hedged = times.hedged && repeat == Repeat::Read && candidates.len() > 1;
        let mut fate = Fate::default();
        let mut attempts = 0;
        let mut under_way = FuturesUnordered::new();
        let mut next = Next::At(0, Instant::now());
        // Who was asked first of those who are.
        let mut silent = None;
        // That a node misses others says more than that one of those others gave no answer.
        let mut too_few: Option<(usize, Error)> = None;
        // Why a node was not reached says more than that the deadline ended the last attempt.
        let mut unreached = None;
        loop {
            let alone = under_way.is_empty();
            let (candidate, began, outcome) = tokio::select! {
                biased;
                Some(ended) = under_way.next() => ended,
                candidate = self.when_due(next, candidates.len()) => {
                    let began = Instant::now();
                    let limit = deadline.duration_since(began).min(times.attempt);
                    attempts += 1;
                    let asked = self.attempt(&candidates[candidate], limit, &attempt);
                    under_way.push(async move { (candidate, began, asked.await) });
                    // Of one request two attempts at most are under way.
                    next = Next::Nobody;
                    if alone {
                        silent = Some(candidate);
                        if hedged && self.inner.hedge.after() < limit && attempts < settings.patience.attempts_max {
                            next = Next::IfSilent { candidate, since: began };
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
                        self.inner.hedge.note(began.elapsed());
                    }
                    let cut_off = too_few.map(|(node, _)| node).filter(|node| *node != candidate);
                    for outdone in silent.into_iter().chain(cut_off) {
                        self.inner.note_outdone(&candidates[outdone]);
                    }
                    return Ok(reply);
                }
                Err(error) => error,
            };
            fate.note(&error);
            if matches!(error, Error::NotEnoughReplicas { .. } | Error::NoMajority { .. }) {
                too_few = Some((candidate, error.clone()));
            }
            let standing = Standing {
                attempts,
                candidate,
                candidates: candidates.len(),
                remaining: deadline.duration_since(Instant::now()),
            };
            if matches!(error, Error::Unavailable { .. }) && !standing.remaining.is_zero() {
                unreached = Some(error.clone());
            }
            let jitter = self.inner.random.lock().random();
            let step = match repeat {
                Repeat::Never if matches!(error, Error::Unavailable { sent: true, .. }) => {
                    tracing::debug!(%error, "a change got no answer");
                    return Err(Error::UncertainChange { change: None });
                }
                // Another attempt would be cut short, and leave uncertain what is certain now.
                Repeat::Never if standing.remaining < 2 * began.elapsed() => Step::GiveUp,
                Repeat::Never if may_have_had_effect(&error) => Step::GiveUp,
                _ => retry::next(&settings.patience, standing, &error, jitter),
            };
            match step {
                // The other attempt may yet succeed, unless this one is for certain all that will be.
                Step::GiveUp if !under_way.is_empty() && retry::is_curable(&error) => next = Next::Nobody,
                Step::GiveUp => {
                    let error = too_few
                        .map(|(_, error)| error)
                        .or(unreached)
                        .filter(|_| matches!(error, Error::Unavailable { .. }))
                        .unwrap_or(error);
                    return Err(if repeat == Repeat::Write { fate.outcome(error) } else { error });
                }
                Step::Ask { candidate, after } => {
                    tracing::debug!(%error, attempts, next = &*candidates[candidate], ?after, "asking again");
                    next = Next::At(candidate, Instant::now() + after);
                }
            }
        }
    }

    /// Who is to be asked, once somebody is.
    async fn when_due(&self, next: Next, candidates: usize) -> usize {
        match next {
            Next::Nobody => std::future::pending().await,
            Next::At(candidate, due) => {
                if due > Instant::now() {
                    tokio::time::sleep_until(due).await;
                }
                candidate
            }
            Next::IfSilent { candidate, since } => {
                tokio::time::sleep_until(since + self.inner.hedge.after()).await;
                (candidate + 1) % candidates
            }
        }
    }

    /// One attempt at one node.
    pub(crate) async fn attempt<T, F>(
        &self,
        address: &Arc<str>,
        limit: Duration,
        attempt: &impl Fn(Arc<Link>, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        // The address may be one that a node told: that it is no address is no reason to give up.
        let link = self.inner.link(address).map_err(|error| Error::Unavailable {
            node: address.to_string(),
            reason: error.what(),
            sent: false,
        })?;
        let outcome = match tokio::time::timeout(limit, attempt(Arc::clone(&link), told(limit))).await {
            Ok(outcome) => outcome,
            Err(_) => Err(Error::Unavailable {
                node: address.to_string(),
                reason: format!("no answer within {} ms", limit.as_millis()),
                sent: true,
            }),
        };
        self.inner.note(&link, outcome.as_ref().err());
        outcome
    }

    /// Of a session and a sequence: types remember whole runs of them in little room.
    pub(crate) fn request_id(&self) -> [u8; 16] {
        let sequence = self.inner.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        (u128::from(self.inner.session) << 64 | u128::from(sequence)).to_be_bytes()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("seeds", &self.inner.seeds).finish_non_exhaustive()
    }
}

/// A keyspace and a key in it.
pub(crate) type Target<'a> = (&'a str, &'a [u8]);

/// A node is told a little less than we wait, so that its typed answer comes before we give up.
fn told(limit: Duration) -> Duration {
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

/// A retry says how long ago it was first sent, so that a register's write counts as of then.
fn tell_of_first_attempt(request: &mut Request, ago: Duration) {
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
    /// At least one, because there is at least one seed.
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
        // Connections to nodes that left are closed; the seeds stay, they are the way back.
        let kept = |address: &str| {
            topology.members().any(|member| *member.address == *address)
                || self.seeds.iter().any(|seed| **seed == *address)
        };
        self.links.lock().retain(|address, _| kept(address));
        *self.topology.write() = Arc::new(topology);
    }

    pub(crate) fn followed_by(&self, follower: AbortHandle) {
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
    /// When it was first sent; None: not yet.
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
                Err(Error::protocol("a read is not a write"))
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
                self.keyspace.learn(key, &basis_of(&self.request), &written.context);
                Ok(written)
            }
            Ok(_) => Err(Error::protocol("another kind of reply than the request's")),
            Err(Error::Uncertain(mut facts)) => {
                facts.pending = Some(PendingWrite { sent_before: Some(began), ..self.clone() });
                Err(Error::Uncertain(facts))
            }
            Err(error) => Err(error),
        }
    }
}

/// The context that a write replaces, if it has one: the one that it is answered with covers that.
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
