//! The [`Client`] and its request loop.
//!
//! The loop makes attempts until a request succeeds, fails permanently or reaches its deadline. It only
//! carries out the decisions of `routing`, `retry`, `hedge` and `health`. The requests themselves are built in
//! `keyspace`, `batch` and `scan`.

use crate::{
    error::Error,
    health::Wait,
    limiter::{Size, Ticket},
    link::Link,
    retry::{self, RetryState, Step, WriteAttempts},
    routing::{Target, Topology},
    shared::Shared,
};
use merganser_proto::v1::{PatchRequest, Resolution, pipeline_reply::Outcome, pipeline_request::Request};
use parking_lot::Mutex;
use rand::RngExt;
use std::{
    fmt,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    task::Poll,
    time::Duration,
};
use tokio::time::Instant;

/// A client for one cluster. It is cheap to clone, and all clones share their connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    /// The caller's span; see [`Client::within_trace`].
    trace: Option<Arc<str>>,
    /// See [`Client::urgent`].
    urgent_attempt: Option<Duration>,
    /// Whether the program has set the timeout, which then includes the wait in the queue.
    is_timeout_explicit: bool,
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

/// What the attempts of a write need to know beyond its message.
#[derive(Debug, Default)]
pub(crate) struct Sending {
    /// Taken when the write leaves the queue.
    pub(crate) ticket: Option<Ticket>,
    /// When it was first sent, if an earlier call or a batch sent it.
    pub(crate) sent_before: Option<Instant>,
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

/// An abandoned attempt counts against its node if it has had no reply for this long.
const SILENT_AFTER: Duration = Duration::from_millis(50);

/// Makes a node the last to try if an attempt there is dropped. Otherwise a caller whose own timeout is shorter
/// than an attempt would never leave a paused node.
struct Unanswered {
    link: Option<Arc<Link>>,
    began: Instant,
}

impl Unanswered {
    fn dismiss(mut self) {
        self.link = None;
    }
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        if let Some(link) = &self.link
            && self.began.elapsed() >= SILENT_AFTER
        {
            link.record_result(true);
        }
    }
}

/// When a request may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryMode {
    /// The request changes nothing, so retrying is always safe.
    Read,
    /// The request has a request id. The client tracks whether any attempt may have taken effect.
    Write { is_operation: bool },
    /// The request is retried only if it certainly had no effect.
    IfNoEffect,
}

impl Client {
    pub(crate) fn new(shared: Arc<Shared>) -> Client {
        let is_timeout_explicit = shared.settings.is_timeout_explicit;
        Client { shared, trace: None, urgent_attempt: None, is_timeout_explicit }
    }

    pub(crate) fn with_explicit_timeout(&self) -> Client {
        Client { is_timeout_explicit: true, ..self.clone() }
    }

    /// Returns a client whose requests skip the queue, and make any number of attempts of at most this length.
    pub(crate) fn urgent(&self, attempt: Duration) -> Client {
        Client { urgent_attempt: Some(attempt), ..self.clone() }
    }

    /// Returns a client whose requests the nodes record as part of the caller's trace. `traceparent`
    /// identifies the caller's span in W3C Trace Context format: `00-TRACE-SPAN-FLAGS`. An invalid value is
    /// ignored.
    #[must_use]
    pub fn within_trace(&self, traceparent: &str) -> Client {
        Client { trace: Some(traceparent.into()), ..self.clone() }
    }

    /// Returns the caller's span, or an empty string outside a trace.
    pub(crate) fn traceparent(&self) -> &str {
        self.trace.as_deref().unwrap_or_default()
    }

    /// Returns the client's current view of the ring of its datacenter.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.shared.topology.read())
    }

    /// Sends a request for one key, retrying until it succeeds, fails permanently or times out.
    pub(crate) async fn request(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
    ) -> Result<Outcome, Error> {
        Ok(self.request_counted(target, timeout, request, Sending::default()).await?.0)
    }

    /// Retries a request that was first sent by other means, such as a batch, at `sent_before`.
    pub(crate) async fn request_again(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        sent_before: Instant,
    ) -> Result<Outcome, Error> {
        let sending = Sending { sent_before: Some(sent_before), ..Sending::default() };
        // A batch limits its own retries.
        Ok(self.send(target, timeout, request, sending).await?.0)
    }

    /// Like [`Client::request`], and also returns the number of attempts.
    pub(crate) async fn request_counted(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        sending: Sending,
    ) -> Result<(Outcome, u32), Error> {
        let is_read = matches!(request, Request::Get(_) | Request::Query(_));
        let size = if is_read { Size::ReplyFrom(target.0) } else { Size::Bytes(request.encoded_len()) };
        let result = self.send_in_turn(size, target, timeout, request, sending).await;
        if is_read && let Ok((outcome, _)) = &result {
            self.shared.limiter.replies.record(target.0, outcome.encoded_len());
        }
        result
    }

    async fn send_in_turn(
        &self,
        size: Size<&str>,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        sending: Sending,
    ) -> Result<(Outcome, u32), Error> {
        let permits = self.shared.limiter.try_inline(&size);
        if permits.is_some() || self.urgent_attempt.is_some() {
            return self.send(target, timeout, request, sending).await;
        }
        let (client, request) = (self.clone(), request.clone());
        let (keyspace, key) = (target.0.to_owned(), target.1.to_vec());
        // The box keeps a waiting request small.
        let send = move |timeout| async move {
            Box::pin(client.send((&keyspace, &key), timeout, &request, sending)).await
        };
        self.shared.limiter.spawn(size, timeout, self.is_timeout_explicit, send).await
    }

    async fn send(
        &self,
        target: Target<'_>,
        timeout: Duration,
        request: &Request,
        Sending { sent_before, ticket }: Sending,
    ) -> Result<(Outcome, u32), Error> {
        if ticket.is_some_and(|ticket| !ticket.take()) {
            return Err(Error::not_sent("the call was dropped"));
        }
        let attempts = &AtomicU32::new(0);
        let repeat = match request {
            Request::Get(_) | Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => {
                RetryMode::Read
            }
            Request::Put(_) | Request::Delete(_) => RetryMode::Write { is_operation: false },
            Request::Apply(_) => RetryMode::Write { is_operation: true },
        };
        // A scan page takes far longer than a get, so its latency does not indicate a slow node.
        let hedged = !matches!(request, Request::Scan(_));
        let times = Timeouts { total: timeout, attempt: self.shared.settings.attempt_timeout, hedged };
        let marks = &RetryMarks::new(sent_before);
        // The reply to a get whose merge ran out of time. Its siblings are the result if no retry does better.
        let unmerged = &Mutex::new(None);
        let outcome = self.call_with_retries(Some(target), times, repeat, |link, limit| {
            let mut request = with_timeout(request.clone(), limit);
            attempts.fetch_add(1, Ordering::Relaxed);
            let ago_ms = marks.begin_attempt();
            mark_as_retry(&mut request, ago_ms);
            async move {
                let outcome = link.call(request, limit, self.traceparent()).await;
                marks.end_attempt(ago_ms, outcome.as_ref().err());
                if let Ok(Outcome::Get(reply)) = &outcome
                    && reply.resolution.as_ref().is_some_and(Resolution::is_timeout)
                {
                    *unmerged.lock() = outcome.ok();
                    return Err(Error::plugin_timeout());
                }
                outcome
            }
        });
        let outcome = outcome.await.or_else(|error| unmerged.lock().take().ok_or(error))?;
        Ok((outcome, attempts.load(Ordering::Relaxed)))
    }

    /// Like [`Client::request_counted`], for a patch.
    pub(crate) async fn patch(
        &self,
        timeout: Duration,
        patch: &PatchRequest,
        sent_before: Option<Instant>,
    ) -> Result<(Outcome, u32), Error> {
        let bytes = patch.patch.len();
        let (client, patch) = (self.clone(), patch.clone());
        let send =
            move |timeout| async move { Box::pin(client.send_patch(timeout, &patch, sent_before)).await };
        self.shared.limiter.spawn(Size::Bytes(bytes), timeout, self.is_timeout_explicit, send).await
    }

    async fn send_patch(
        &self,
        timeout: Duration,
        patch: &PatchRequest,
        sent_before: Option<Instant>,
    ) -> Result<(Outcome, u32), Error> {
        let attempts = AtomicU32::new(0);
        let times = Timeouts { total: timeout, attempt: self.shared.settings.attempt_timeout, hedged: false };
        let marks = &RetryMarks::new(sent_before);
        let repeat = RetryMode::Write { is_operation: false };
        self.call_with_retries(Some((&patch.keyspace, &patch.key)), times, repeat, |link, limit| {
            attempts.fetch_add(1, Ordering::Relaxed);
            let retry_of_ms_ago = marks.begin_attempt();
            let patch = PatchRequest { timeout_ms: timeout_ms(limit), retry_of_ms_ago, ..patch.clone() };
            async move {
                let outcome = link.patch(patch, limit, self.traceparent()).await;
                marks.end_attempt(retry_of_ms_ago, outcome.as_ref().err());
                outcome.map(Outcome::Write)
            }
        })
        .await
        .map(|outcome| (outcome, attempts.load(Ordering::Relaxed)))
    }

    /// Like [`Client::call_in_turn`], with the nodes of the client's datacenter in the best order for `target`.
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
        self.call_in_turn(&self.shared.candidates(target), times, repeat, attempt).await
    }

    /// Tries one node after another, as `retry` decides. If `times` allows hedging, two attempts may run at
    /// once, as `hedge` decides. `attempt` receives a node and the time that the node may take.
    pub(crate) async fn call_in_turn<T, F>(
        &self,
        candidates: &[Arc<str>],
        mut times: Timeouts,
        repeat: RetryMode,
        attempt: impl Fn(Arc<Link>, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut policy = self.shared.settings.retry_policy;
        if let Some(attempt) = self.urgent_attempt {
            times.attempt = times.attempt.min(attempt);
            policy.attempts_max = u32::MAX;
        }
        let deadline = Instant::now() + times.total;
        let hedged = times.hedged && repeat == RetryMode::Read && candidates.len() > 1;
        let mut fate = WriteAttempts::default();
        let mut attempts = 0;
        let mut in_flight = Vec::new();
        let mut next = NextAttempt::At(0, Instant::now());
        // The node of the earliest attempt in flight, until it responds.
        let mut silent = None;
        // "Not enough replicas" is more informative than a later timeout at one of the missing replicas.
        let mut too_few = None;
        // The reason why a node was unreachable is more informative than a last attempt that hit the
        // deadline.
        let mut unreached = None;
        // The next attempt may take all the remaining time.
        let mut is_slow = false;
        // The duration of an administrative call says nothing about its node.
        let usual_attempt = self.shared.settings.attempt_timeout;
        let is_monitored =
            candidates.len() > 1 && repeat != RetryMode::IfNoEffect && times.attempt <= usual_attempt;
        loop {
            let alone = in_flight.is_empty();
            let (candidate, began, outcome) = tokio::select! {
                biased;
                ended = first_to_end(&mut in_flight) => ended,
                candidate = self.when_due(next, candidates.len()) => {
                    let began = Instant::now();
                    let remaining = deadline.duration_since(began);
                    let limit = if std::mem::take(&mut is_slow) { remaining } else { remaining.min(times.attempt) };
                    attempts += 1;
                    // A hedged attempt is dropped whenever the first one wins, which says nothing about its node.
                    let link = if alone { self.shared.link(&candidates[candidate]).ok() } else { None };
                    // A write that turns out to be slow is repeated, so it must have time for two attempts.
                    let may_leave = limit <= times.attempt
                        && attempts < policy.attempts_max
                        && (repeat == RetryMode::Read || remaining / 2 >= usual_attempt)
                        && self.shared.may_leave(&candidates[candidate], candidates);
                    let wait = is_monitored.then_some(Wait { is_long_poll: false, may_leave });
                    let attempt = &attempt;
                    let attempt = move |link: Arc<Link>, limit| link.monitor(wait, move |link| attempt(link, limit));
                    in_flight.push(Box::pin(async move {
                        let unanswered = Unanswered { link, began };
                        let is_checked = repeat == RetryMode::IfNoEffect;
                        let outcome = self.timed_attempt(&candidates[candidate], limit, is_checked, &attempt).await;
                        unanswered.dismiss();
                        (candidate, began, outcome)
                    }));
                    // At most two attempts of a request are in flight.
                    next = NextAttempt::None;
                    if alone {
                        silent = Some(candidate);
                        if hedged && self.shared.hedge.delay() < limit && attempts < policy.attempts_max {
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
                        self.shared.hedge.record(began.elapsed());
                    }
                    if let Some(slower) = silent {
                        self.shared.demote(&candidates[slower]);
                    }
                    return Ok(reply);
                }
                Err(error) => error,
            };
            fate.record(&error);
            if matches!(error, Error::NotEnoughReplicas { .. } | Error::NoMajority { .. }) {
                too_few = Some(error.clone());
            }
            let cancels_duplicates = match (repeat, &error) {
                (RetryMode::Write { is_operation }, Error::Uncertain(_)) => self
                    .shared
                    .link(&candidates[candidate])
                    .is_ok_and(|link| link.cancels_duplicates(is_operation)),
                _ => false,
            };
            let state = RetryState {
                attempts,
                candidate,
                candidates: candidates.len(),
                remaining: deadline.duration_since(Instant::now()),
                cancels_duplicates,
            };
            if matches!(error, Error::Unavailable { .. }) && !state.remaining.is_zero() {
                unreached = Some(error.clone());
            }
            let jitter = self.shared.random.lock().random();
            let step = match repeat {
                RetryMode::IfNoEffect if matches!(error, Error::Unavailable { sent: true, .. }) => {
                    tracing::debug!(%error, "no response to an admin change");
                    return Err(Error::UncertainChange { change: None });
                }
                // Another attempt would hit the deadline, and turn a definite failure into an uncertain one.
                RetryMode::IfNoEffect if state.remaining < 2 * began.elapsed() => Step::GiveUp,
                RetryMode::IfNoEffect if may_have_had_effect(&error) => Step::GiveUp,
                _ => retry::next(&policy, state, &error, jitter),
            };
            match step {
                // The other attempt may still succeed, unless this error is permanent.
                Step::GiveUp if !in_flight.is_empty() && retry::is_retryable(&error) => {
                    next = NextAttempt::None
                }
                Step::GiveUp => {
                    let error = too_few
                        .or(unreached)
                        .filter(|_| matches!(error, Error::Unavailable { .. }))
                        .unwrap_or(error);
                    let is_write = matches!(repeat, RetryMode::Write { .. });
                    return Err(if is_write { fate.outcome(error) } else { error });
                }
                Step::Retry { candidate, after } => {
                    tracing::debug!(%error, attempts, next = &*candidates[candidate], ?after, "retrying request");
                    next = NextAttempt::At(candidate, Instant::now() + after);
                    is_slow = error.is_plugin_timeout();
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
                tokio::time::sleep_until(since + self.shared.hedge.delay()).await;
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
        self.timed_attempt(address, limit, false, attempt).await
    }

    /// An attempt that `is_checked` sends its request only after [`Link::check_connection`], which may use up its time.
    async fn timed_attempt<T, F>(
        &self,
        address: &Arc<str>,
        limit: Duration,
        is_checked: bool,
        attempt: &impl Fn(Arc<Link>, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        // The address may come from a node's topology. If it is malformed, try the next node.
        let link = self.shared.link(address).map_err(|error| Error::Unavailable {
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
                    sent: !is_checked || link.has_answered(),
                }),
            };
        self.shared.record_result(&link, outcome.as_ref().err());
        outcome
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("seeds", &self.shared.seeds.read().all()).finish_non_exhaustive()
    }
}

/// Waits for the first of the attempts to end, and removes it. Without attempts, it waits forever.
///
/// `FuturesUnordered` would wake itself after each poll. A caller's `join_all` or `buffer_unordered` yields when that
/// happens, so its requests would be sent two at a time instead of together.
fn first_to_end<F: Future>(attempts: &mut Vec<Pin<Box<F>>>) -> impl Future<Output = F::Output> {
    std::future::poll_fn(|context| {
        for index in 0..attempts.len() {
            if let Poll::Ready(output) = attempts[index].as_mut().poll(context) {
                attempts.remove(index);
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
}

/// Returns the timeout to send to a node. It is slightly shorter than the client's own, so that the node's
/// typed error arrives before the client gives up.
pub(crate) fn server_timeout(limit: Duration) -> Duration {
    limit - (limit / 10).min(Duration::from_millis(250))
}

fn may_have_had_effect(error: &Error) -> bool {
    matches!(
        error,
        Error::Uncertain(_)
            | Error::UncertainChange { .. }
            | Error::UnconfirmedChange { .. }
            | Error::Server { .. }
    )
}

/// Converts a timeout for the wire, where 0 would mean the node's own default.
pub(crate) fn timeout_ms(limit: Duration) -> u32 {
    u32::try_from(limit.as_millis()).unwrap_or(u32::MAX).max(1)
}

pub(crate) fn with_timeout(mut request: Request, limit: Duration) -> Request {
    let limit_ms = timeout_ms(limit);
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

fn mark_as_retry(request: &mut Request, ago_ms: u64) {
    match request {
        Request::Put(put) => put.retry_of_ms_ago = ago_ms,
        Request::Delete(delete) => delete.retry_of_ms_ago = ago_ms,
        Request::Apply(apply) => apply.retry_of_ms_ago = ago_ms,
        Request::Get(_) | Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => {}
    }
}

/// Decides which attempts of a write are marked as retries: those after one that may have been applied. A busy key
/// may have to answer a marked one with `Uncertain`.
struct RetryMarks {
    first_sent: Instant,
    may_have_applied: AtomicBool,
}

impl RetryMarks {
    fn new(sent_before: Option<Instant>) -> RetryMarks {
        let may_have_applied = AtomicBool::new(sent_before.is_some());
        RetryMarks { first_sent: sent_before.unwrap_or_else(Instant::now), may_have_applied }
    }

    /// Returns the attempt's `retry_of_ms_ago`. It counts as applied in advance, because one that times out is dropped.
    fn begin_attempt(&self) -> u64 {
        if !self.may_have_applied.swap(true, Ordering::Relaxed) {
            return 0;
        }
        u64::try_from(self.first_sent.elapsed().as_millis()).unwrap_or(u64::MAX).max(1)
    }

    fn end_attempt(&self, retry_of_ms_ago: u64, error: Option<&Error>) {
        if error.is_some_and(|error| !retry::has_unknown_effect(error)) {
            self.may_have_applied.store(retry_of_ms_ago > 0, Ordering::Relaxed);
        }
    }
}
