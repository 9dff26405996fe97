//! Decides which requests to one node share a stream. `docs/decisions/storage.md` gives the reasons.

use crate::{
    stream::{Stream, Waiting},
    token::Channel,
};
use merganser_proto::v1::{
    PipelineRequest, kv_client::KvClient, pipeline_reply::Outcome, pipeline_request::Request,
};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// A stream is opened after this many requests have overlapped with others, so that a useless one costs little.
const OVERLAPS_TO_OPEN: u64 = 32;
/// A larger message would hold up those behind it.
const MESSAGE_BYTES_MAX: usize = 32 << 10;
/// How long reads use unary calls after a larger reply.
const LARGE_REPLIES_FOR: Duration = Duration::from_secs(1);
/// The most that the id and the length of the trace add to a request.
const ENVELOPE_BYTES: usize = 16;

/// The streams to one node.
#[derive(Debug)]
pub(crate) struct Pipeline {
    address: Arc<str>,
    kv: KvClient<Channel>,
    /// Whether even a lone request waits for a stream.
    is_forced: bool,
    open_timeout: Duration,
    in_flight: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Arc<Stream>>,
    opening: Option<Arc<Stream>>,
    overlaps: u64,
    last_id: u64,
    large_reply_at: Option<Instant>,
}

impl State {
    /// Forgets retired streams, and replaces the current one once its successor is ready.
    fn advance(&mut self) {
        if let Some(opened) = self.opening.take_if(|stream| stream.is_ready() || stream.is_retired()) {
            // The old stream also goes if the new one has failed, or else each request would open another.
            if let Some(old) = self.current.replace(opened) {
                old.retire();
            }
        }
        self.current.take_if(|stream| stream.is_retired());
    }
}

/// Counts a request as in flight until it is dropped, whether it uses a stream or not.
pub(crate) struct InFlight<'a>(&'a AtomicUsize);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Pipeline {
    pub(crate) fn new(
        address: Arc<str>,
        kv: KvClient<Channel>,
        is_forced: bool,
        open_timeout: Duration,
    ) -> Pipeline {
        Pipeline {
            address,
            kv,
            is_forced,
            open_timeout,
            in_flight: AtomicUsize::new(0),
            state: Mutex::default(),
        }
    }

    /// Begins a request, and adds it to a stream unless it needs a unary call.
    pub(crate) fn begin(&self, request: &Request, traceparent: &str) -> (InFlight<'_>, Option<Waiting>) {
        let is_wanted = self.in_flight.fetch_add(1, Ordering::Relaxed) > 0 || self.is_forced;
        (InFlight(&self.in_flight), self.submit(request, traceparent, is_wanted))
    }

    /// Notes the size of a reply, whichever way it came.
    pub(crate) fn record(&self, outcome: &Outcome) {
        if matches!(outcome, Outcome::Get(_) | Outcome::Query(_)) && outcome.encoded_len() > MESSAGE_BYTES_MAX
        {
            self.state.lock().large_reply_at = Some(Instant::now());
        }
    }

    /// A request that does not want a stream uses one that is ready, but opens none.
    fn submit(&self, request: &Request, traceparent: &str, is_wanted: bool) -> Option<Waiting> {
        let is_read = match request {
            Request::Get(_) | Request::Query(_) => true,
            Request::Put(_) | Request::Delete(_) | Request::Apply(_) => false,
            Request::Scan(_) | Request::GetOutcome(_) => return None,
        };
        let size = request.encoded_len() + traceparent.len() + ENVELOPE_BYTES;
        let mut state = self.state.lock();
        let is_after_large_reply = state.large_reply_at.is_some_and(|at| at.elapsed() < LARGE_REPLIES_FOR);
        if size > MESSAGE_BYTES_MAX || (is_read && is_after_large_reply) {
            return None;
        }
        state.advance();
        if state.current.is_none() && !self.is_forced {
            state.overlaps += u64::from(is_wanted);
            if !is_wanted || !state.overlaps.is_multiple_of(OVERLAPS_TO_OPEN) {
                return None;
            }
        }

        let usage = state.current.as_ref().map_or(1.0, |stream| stream.usage(size));
        if let Some(full) = state.current.take_if(|_| usage > 1.0) {
            full.retire();
        }
        if usage > 0.5 && is_wanted && state.opening.is_none() {
            state.opening = Some(Stream::open(Arc::clone(&self.address), self.kv.clone(), self.open_timeout));
        }
        state.last_id += 1;
        let stream = match (&state.current, &state.opening) {
            (Some(current), _) => current,
            (None, Some(opening)) if self.is_forced && opening.usage(size) <= 1.0 => opening,
            _ => return None,
        };
        let (request, traceparent) = (Some(request.clone()), traceparent.to_owned());
        stream.add(PipelineRequest { id: state.last_id, request, traceparent })
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        let State { current, opening, .. } = self.state.get_mut();
        for stream in [current, opening].into_iter().flatten() {
            stream.retire();
        }
    }
}
