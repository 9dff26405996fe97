//! A minimal client that sends requests to one node, as unary calls or on a pipelined stream.
//!
//! It shares the machine with the servers, so it does as little as possible: no retries, no routing and no
//! client-side timeouts (requests carry their own). `merganser-client` has all of these and uses
//! correspondingly more CPU. Errors are returned as text.

use anyhow::{Context, Result};
use merganser_client::Tls;
use merganser_proto::v1::{self, kv_client::KvClient, pipeline_reply::Outcome, pipeline_request::Request};
use std::{cell::RefCell, rc::Rc, time::Duration};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to one node.
pub enum Caller {
    /// One unary call per request.
    Unary(KvClient<Channel>),
    /// All requests share one stream.
    Pipelined(Pipeline),
}

impl Caller {
    /// Connects to one node. Must run on a `LocalSet`.
    pub(crate) async fn connect(address: &str, tls: Option<&Tls>, pipelined: bool) -> Result<Caller> {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .initial_stream_window_size(2 << 20)
            .initial_connection_window_size(8 << 20);
        let endpoint = match tls {
            Some(tls) => tls.apply(endpoint)?,
            None => endpoint,
        };
        let channel = endpoint.connect().await.with_context(|| format!("failed to connect to {address}"))?;
        let kv = KvClient::new(channel);
        Ok(if pipelined { Caller::Pipelined(Pipeline::open(kv)) } else { Caller::Unary(kv) })
    }

    /// Opens `connections` connections to each node. Must run on a `LocalSet`.
    pub async fn connect_all(
        addresses: &[impl AsRef<str>],
        tls: Option<&Tls>,
        connections: u32,
        pipelined: bool,
    ) -> Result<Vec<Vec<Caller>>> {
        let mut all = Vec::new();
        for address in addresses {
            let mut callers = Vec::new();
            for _ in 0..connections {
                callers.push(Caller::connect(address.as_ref(), tls, pipelined).await?);
            }
            all.push(callers);
        }
        Ok(all)
    }

    pub(crate) async fn call(&self, request: Request) -> Result<Outcome, String> {
        match self {
            Caller::Unary(kv) => unary(kv.clone(), request).await,
            Caller::Pipelined(pipeline) => pipeline.call(request).await,
        }
    }
}

async fn unary(mut kv: KvClient<Channel>, request: Request) -> Result<Outcome, String> {
    let outcome = match request {
        Request::Get(get) => kv.get(get).await.map(|reply| Outcome::Get(reply.into_inner())),
        Request::Put(put) => kv.put(put).await.map(|reply| Outcome::Write(reply.into_inner())),
        Request::Delete(delete) => kv.delete(delete).await.map(|reply| Outcome::Write(reply.into_inner())),
        Request::Apply(apply) => kv.apply(apply).await.map(|reply| Outcome::Write(reply.into_inner())),
        Request::Query(query) => kv.query(query).await.map(|reply| Outcome::Query(reply.into_inner())),
        Request::GetOutcome(asked) => {
            kv.get_outcome(asked).await.map(|reply| Outcome::GetOutcome(reply.into_inner()))
        }
        Request::Scan(scan) => kv.scan(scan).await.map(|reply| Outcome::Scan(reply.into_inner())),
    };
    outcome.map_err(|status| format!("{:?}: {}", status.code(), status.message()))
}

/// A bidirectional stream of requests and replies.
pub struct Pipeline {
    queue: mpsc::UnboundedSender<v1::PipelineRequest>,
    waiting: Rc<RefCell<PendingRequests>>,
}

type Waiter = oneshot::Sender<Result<Outcome, String>>;

/// The callers that wait for a reply, indexed by request id. An id is reused once its reply has arrived.
#[derive(Default)]
struct PendingRequests {
    waiters: Vec<Option<Waiter>>,
    free: Vec<usize>,
    closed: Option<String>,
}

impl PendingRequests {
    fn register(&mut self, waiter: Waiter) -> usize {
        match self.free.pop() {
            Some(place) => {
                self.waiters[place] = Some(waiter);
                place
            }
            None => {
                self.waiters.push(Some(waiter));
                self.waiters.len() - 1
            }
        }
    }

    fn complete(&mut self, id: u64, outcome: Result<Outcome, String>) {
        let place = usize::try_from(id).unwrap_or(usize::MAX);
        if let Some(waiter) = self.waiters.get_mut(place).and_then(Option::take) {
            self.free.push(place);
            let _ = waiter.send(outcome);
        }
    }

    fn close(&mut self, reason: String) {
        for waiter in self.waiters.drain(..).flatten() {
            let _ = waiter.send(Err(reason.clone()));
        }
        self.closed = Some(reason);
    }
}

impl Pipeline {
    fn open(mut kv: KvClient<Channel>) -> Pipeline {
        let (queue, requests) = mpsc::unbounded_channel();
        let waiting: Rc<RefCell<PendingRequests>> = Rc::default();
        let reader = Rc::clone(&waiting);
        tokio::task::spawn_local(async move {
            let ended = match kv.pipeline(UnboundedReceiverStream::new(requests)).await {
                Ok(replies) => read(replies.into_inner(), &reader).await,
                Err(status) => status.message().to_owned(),
            };
            reader.borrow_mut().close(format!("the stream ended: {ended}"));
        });
        Pipeline { queue, waiting }
    }

    async fn call(&self, request: Request) -> Result<Outcome, String> {
        let (waiter, outcome) = oneshot::channel();
        let id = {
            let mut waiting = self.waiting.borrow_mut();
            if let Some(reason) = &waiting.closed {
                return Err(reason.clone());
            }
            waiting.register(waiter) as u64
        };
        let message = v1::PipelineRequest { id, request: Some(request), ..Default::default() };
        // If the stream is closed, the reader task fails all pending requests.
        let _ = self.queue.send(message);
        outcome.await.unwrap_or_else(|_| Err("the stream ended".into()))
    }
}

async fn read(
    mut replies: tonic::Streaming<v1::PipelineReply>,
    waiting: &RefCell<PendingRequests>,
) -> String {
    loop {
        match replies.message().await {
            Ok(Some(reply)) => {
                let outcome = match reply.outcome {
                    Some(Outcome::Problem(problem)) => Err(format!("{}: {}", problem.code, problem.message)),
                    Some(outcome) => Ok(outcome),
                    None => Err("reply has no outcome".into()),
                };
                waiting.borrow_mut().complete(reply.id, outcome);
            }
            Ok(None) => return "closed by the node".into(),
            Err(status) => return status.message().to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_reused_and_unknown_ids_are_ignored() {
        let mut waiting = PendingRequests::default();
        let (first, mut first_outcome) = oneshot::channel();
        let (second, mut second_outcome) = oneshot::channel();
        assert_eq!((waiting.register(first), waiting.register(second)), (0, 1));
        waiting.complete(7, Err("nobody's".into()));
        waiting.complete(u64::MAX, Err("nobody's".into()));
        waiting.complete(0, Err("the first's".into()));
        waiting.complete(0, Err("once more".into()));
        assert_eq!(first_outcome.try_recv().map_err(drop), Ok(Err("the first's".into())));
        let (third, _outcome) = oneshot::channel();
        assert_eq!(waiting.register(third), 0);
        waiting.close("gone".into());
        assert_eq!(second_outcome.try_recv().map_err(drop), Ok(Err("gone".into())));
    }
}
