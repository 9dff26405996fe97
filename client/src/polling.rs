//! Long polls, for watches and the change feed.
//!
//! A [`Poller`] finds a node with a poll that returns at once, and which is retried like any read. It then makes
//! long polls at that node until one fails. A poll also fails if `health` finds that its node hangs.

use crate::{
    client::{RetryMode, Timeouts, server_timeout, timeout_ms},
    error::Error,
    health::Wait,
    keyspace::Keyspace,
    link::Link,
    retry,
    scan::whole_key,
};
use bytes::Bytes;
use merganser_proto::v1::{self, scan_item::Outcome};
use rand::RngExt as _;
use std::{mem, ops::Range, sync::Arc, time::Duration};

/// How long a node may hold a poll while nothing changes.
const WAIT_MS: u32 = 60_000;
/// The pause after a failure. It is random, so that the pollers of a failed node do not all move at once.
const PAUSE_MS: Range<u64> = 100..500;

/// How long a node may take for one poll.
#[derive(Clone, Copy)]
pub(crate) struct PollTimes {
    /// For reading the replicas.
    pub(crate) timeout_ms: u32,
    /// For waiting until something changes.
    pub(crate) wait_ms: u32,
}

/// Where the next poll goes.
enum Source {
    /// No node has replied yet.
    Unknown,
    Node(Arc<str>),
    /// The last poll failed.
    Lost,
}

/// Sends the polls of one watch or feed.
pub(crate) struct Poller {
    keyspace: Keyspace,
    /// The key whose replicas are tried first.
    place: Bytes,
    source: Source,
}

impl Poller {
    pub(crate) fn new(keyspace: Keyspace, place: Bytes) -> Poller {
        Poller { keyspace, place, source: Source::Unknown }
    }

    /// Returns the next reply. The node of the previous one may wait for a change.
    pub(crate) async fn poll<T, F>(&mut self, send: impl Fn(Arc<Link>, PollTimes) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let ask = |link: Arc<Link>, timeout: Duration, wait_ms: u32| {
            let address = Arc::clone(&link.address);
            let reply = send(link, PollTimes { timeout_ms: timeout_ms(timeout), wait_ms });
            async move { Ok((address, reply.await?)) }
        };
        let client = self.keyspace.client();
        let attempt = client.shared.settings.attempt_timeout;
        if let Source::Node(node) = &self.source {
            let limit = Duration::from_millis(WAIT_MS.into()).saturating_add(attempt);
            let candidates = client.shared.candidates(None);
            let wait = (candidates.len() > 1)
                .then(|| Wait { is_long_poll: true, may_leave: client.shared.may_leave(node, &candidates) });
            let poll =
                |link: Arc<Link>, _| link.monitor(wait, |link| ask(link, server_timeout(attempt), WAIT_MS));
            if let Ok((_, reply)) = client.attempt(node, limit, &poll).await {
                return Ok(reply);
            }
        }
        if !matches!(self.source, Source::Unknown) {
            let pause_ms = client.shared.random.lock().random_range(PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        let times = Timeouts { total: self.keyspace.timeout(), attempt, hedged: false };
        let target = Some((self.keyspace.name(), &self.place[..]));
        let poll = |link, limit| ask(link, limit, 0);
        let (node, reply) = client.call_with_retries(target, times, RetryMode::Read, poll).await?;
        self.source = Source::Node(node);
        Ok(reply)
    }

    /// Makes a poller that has had no reply outlast failures too.
    pub(crate) fn count_as_started(&mut self) {
        self.source = Source::Lost;
    }

    /// Leaves the current node, and returns whether to go on: a permanent error or a failure to start is final.
    pub(crate) fn survives(&mut self, error: &Error) -> bool {
        let has_started = !matches!(mem::replace(&mut self.source, Source::Lost), Source::Unknown);
        has_started && retry::is_retryable(error)
    }

    /// Returns the key and state of an item, with a get if the state did not fit into the reply.
    pub(crate) async fn read(&self, item: v1::ScanItem) -> Result<(Bytes, v1::GetReply), Error> {
        let (keyspace, key) = (&self.keyspace, whole_key(&item)?);
        if let Some(Outcome::Reply(reply)) = item.outcome {
            return Ok((key, reply));
        }
        // Without the item's context, the get could miss a write that only the polled node has yet.
        let at_least = Vec::from_iter(Some(item.context).filter(|context| !context.is_empty()));
        let get =
            v1::GetRequest { at_least, session: None, ..keyspace.get_request(&key, v1::Want::Resolved) };
        let reply = keyspace.get_reply(&get, keyspace.timeout()).await?;
        Ok((key, v1::GetReply { acks: None, ..reply }))
    }
}
